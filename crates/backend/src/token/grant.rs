//! Decides which policies a new token may get.

use std::collections::BTreeSet;

use super::role::Role;
use crate::policy::name;
use holdfast_base::text::glob::GlobSet;

/// Requested policies of a new token, and the rights of the client.
pub struct PolicyRequest<'a> {
    /// The requested policies, folded; `None` if the request has no list. An empty list, or one with only empty names,
    /// gives no policies: probably a variable of a script was not set, and then the new token must not inherit all
    /// policies of the client's token.
    pub policies: Option<Vec<String>>,
    /// Whether to leave out the policy `default`.
    pub no_default_policy: bool,
    /// Policies of the client's token.
    pub makers: &'a [String],
    /// Whether the client has the capability `sudo` on this path.
    pub sudo: bool,
}

/// Decides on the policies of a new token.
///
/// If a role names allowed policies, only these can be given. If a role only names forbidden policies, the client may
/// give any other. Without either, the client may give only policies of its own token, unless it has `sudo`. Only a
/// root token can create a root token.
///
/// # Errors
/// If the client may not give a requested policy.
pub fn grant_policies(asked: PolicyRequest<'_>, role: Option<&Role>) -> Result<Vec<String>, GrantError> {
    let inherits = asked.policies.is_none();
    let no_default = asked.no_default_policy || role.is_some_and(|role| role.no_default_policy);
    let naming = role.filter(|role| role.has_allowed_policies());
    let forbidding = role.filter(|role| has_disallowed_policies(role));
    // In this case the client needs the policy `default` itself to give it.
    let is_of_the_makers = !asked.sudo && naming.is_none() && forbidding.is_none();
    let adds_default = !no_default
        && role.is_none_or(|role| role.find_disallowed(&[name::DEFAULT]).is_none())
        && (!is_of_the_makers || asked.makers.iter().any(|policy| policy == name::DEFAULT));
    let mut given = match (asked.policies, naming) {
        (Some(policies), _) => policies,
        (None, Some(role)) => role.allowed_policies.clone(),
        (None, None) => asked.makers.to_vec(),
    };
    let is_root = given.iter().any(|policy| policy == name::ROOT);
    if adds_default && !is_root && (!inherits || naming.is_some() || forbidding.is_some()) {
        given.push(name::DEFAULT.into());
    }
    let mut given = name::normalize_for_token(&given);
    name::check_assignable(&given)?;
    if let Some(role) = naming {
        let mut allowed = role.allowed_policies.clone();
        allowed.extend(adds_default.then(|| name::DEFAULT.to_string()));
        let allowed = name::normalize_for_token(&allowed);
        let globs = &role.allowed_policies_glob;
        let patterns = GlobSet::new(globs.iter().map(String::as_str), given.len());
        if !given.iter().all(|policy| allowed.binary_search(policy).is_ok() || patterns.matches(policy)) {
            return Err(GrantError::NotAllowed {
                given: format_list(&given),
                allowed: format_list(&allowed),
                globs: format_list(globs),
            });
        }
    } else if is_of_the_makers && !BTreeSet::from_iter(&given).is_subset(&BTreeSet::from_iter(asked.makers)) {
        return Err(GrantError::NotOfTheMaker);
    }
    if let Some(policy) = role.and_then(|role| role.find_disallowed(&given)) {
        return Err(GrantError::Disallowed(policy.into()));
    }
    if is_root && !asked.makers.iter().any(|policy| policy == name::ROOT) {
        return Err(GrantError::Root);
    }
    // A client that requests `default` by name gets it, even under a role that does not add it.
    if asked.no_default_policy || no_default && inherits && naming.is_none() {
        given.retain(|policy| policy != name::DEFAULT);
    }
    Ok(given)
}

fn has_disallowed_policies(role: &Role) -> bool {
    !role.disallowed_policies.is_empty() || !role.disallowed_policies_glob.is_empty()
}

/// Formats a list of texts as the API's errors do.
fn format_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

/// Reason why a request for a token is refused with status 400.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// Only the server gives this policy.
    #[error(transparent)]
    Name(#[from] name::NameError),
    /// The role does not allow a policy.
    #[error(
        "token policies ({given}) must be subset of the role's allowed policies ({allowed}) or glob policies ({globs})"
    )]
    NotAllowed {
        given: String,
        /// The role's allowed policies.
        allowed: String,
        /// The role's patterns of allowed policies.
        globs: String,
    },
    #[error("token policy {0:?} is disallowed by this role")]
    Disallowed(String),
    #[error("child policies must be subset of parent")]
    NotOfTheMaker,
    #[error("root tokens may not be created without parent token being root")]
    Root,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(String::from).collect()
    }

    /// Returns the requested policies. An empty text is a request without a list, a dash a request with an empty list.
    fn requested_policies(text: &str) -> Option<Vec<String>> {
        (!text.is_empty()).then(|| names(text.trim_matches('-')))
    }

    /// A comparison of each pair would take minutes.
    #[test]
    fn long_lists_of_a_role_meet_a_long_request() {
        let list = |shape: &str| Vec::from_iter((0..40_000).map(|number| shape.replace('#', &number.to_string())));
        let role = Role {
            allowed_policies: list("named-#"),
            allowed_policies_glob: list("*-#-app"),
            disallowed_policies: list("other-#"),
            disallowed_policies_glob: list("*-#-admin*"),
            ..Role::default()
        };
        let grant = |last: &str| {
            let policies = Some([list("team-#-app"), names(last)].concat());
            let asked = PolicyRequest { policies, no_default_policy: true, makers: &[], sudo: false };
            grant_policies(asked, Some(&role)).map(|given| given.len())
        };
        assert_eq!(grant("named-7"), Ok(40_001));
        assert_eq!(grant("x-7-admin-7-app"), Err(GrantError::Disallowed("x-7-admin-7-app".into())));
    }

    /// Parses allowed / disallowed / allowed globs / disallowed globs, and `!` for a role without `default`.
    fn role(text: &str) -> Option<Role> {
        let no_default_policy = text.ends_with('!');
        let parts: Vec<Vec<String>> = text.trim_end_matches('!').split('/').map(names).collect();
        let [allowed_policies, disallowed_policies, allowed_policies_glob, disallowed_policies_glob] =
            parts.try_into().ok()?;
        Some(Role {
            allowed_policies,
            disallowed_policies,
            allowed_policies_glob,
            disallowed_policies_glob,
            no_default_policy,
            ..Role::default()
        })
    }

    /// Measured on Vault, except for the role that only has `no_default_policy`: in Vault that counts only together
    /// with names.
    #[test]
    fn the_creator_and_the_role_limit_the_policies() {
        let maker = names("creator default web");
        let root = names("root");
        let bare = names("web");
        for (text, role_text, expected) in [
            ("web", "", "default web"),
            ("", "", "creator default web"),
            ("web2", "", "child policies must be subset of parent"),
            ("root", "", "child policies must be subset of parent"),
            ("web", "///", "default web"),
            ("web2", "///", "child policies must be subset of parent"),
            ("web", "///!", "web"),
            ("default", "///!", "default"),
            ("default web", "///!", "default web"),
            ("", "///!", "creator web"),
            ("default", "/web2//!", "default"),
            ("", "default web2///!", "default web2"),
            ("web2", "/web2//", "token policy \"web2\" is disallowed by this role"),
            ("creator web", "/web2//", "creator default web"),
            ("other", "/web2//", "default other"),
            ("root", "/web2//", "root tokens may not be created without parent token being root"),
            ("", "/web2//", "creator default web"),
            ("web2", "default web2///", "default web2"),
            ("", "default web2///", "default web2"),
            ("", "web2///", "default web2"),
            ("default", "web2///", "default"),
            (
                "creator",
                "default web2///",
                "token policies ([\"creator\" \"default\"]) must be subset of the role's allowed policies ([\"default\" \
                 \"web2\"]) or glob policies ([])",
            ),
            ("", "web2/default//", "web2"),
            ("web2", "web2/default//", "web2"),
            ("", "root///", "root tokens may not be created without parent token being root"),
            ("", "//web*/web2*", "default"),
            ("webby", "//web*/web2*", "default webby"),
            ("web2", "//web*/web2*", "token policy \"web2\" is disallowed by this role"),
            (
                "creator",
                "//web*/web2*",
                "token policies ([\"creator\" \"default\"]) must be subset of the role's allowed policies ([\"default\"]) or \
                 glob policies ([\"web*\"])",
            ),
            ("nn", "///web2*", "default nn"),
            ("web", "///def*", "web"),
            ("", "web2///!", "web2"),
            (
                "default web2",
                "web2///!",
                "token policies ([\"default\" \"web2\"]) must be subset of the role's allowed policies ([\"web2\"]) or glob \
                 policies ([])",
            ),
            ("response-wrapping", "", "cannot assign policy \"response-wrapping\""),
            ("-", "", "default"),
            ("-", "web2///", "default"),
            ("-", "/web2//", "default"),
            ("-", "//web*/", "default"),
            ("-", "web2///!", ""),
        ] {
            let asked_for = PolicyRequest {
                policies: requested_policies(text),
                no_default_policy: false,
                makers: &maker,
                sudo: false,
            };
            let given = grant_policies(asked_for, role(role_text).as_ref());
            let shown = given.map_or_else(|error| error.to_string(), |given| given.join(" "));
            assert_eq!(shown, expected, "{text:?} with {role_text:?}");
        }
        for (text, no_default_policy, makers, sudo, expected) in [
            ("", false, &root, true, "root"),
            ("root web", false, &root, true, "root"),
            ("nope", false, &root, true, "default nope"),
            ("web2", false, &maker, true, "default web2"),
            ("root", false, &maker, true, "root tokens may not be created without parent token being root"),
            ("web", true, &maker, false, "web"),
            ("default web", true, &maker, false, "web"),
            ("", true, &maker, false, "creator web"),
            ("web", false, &bare, false, "web"),
            ("", false, &bare, false, "web"),
            ("default", false, &bare, false, "child policies must be subset of parent"),
            ("web", false, &bare, true, "default web"),
            ("-", false, &root, true, "default"),
            ("-", true, &root, true, ""),
            ("-", false, &bare, false, ""),
        ] {
            let asked_for = PolicyRequest { policies: requested_policies(text), no_default_policy, makers, sudo };
            let shown = grant_policies(asked_for, None).map_or_else(|error| error.to_string(), |given| given.join(" "));
            assert_eq!(shown, expected, "{text:?}");
        }
    }
}
