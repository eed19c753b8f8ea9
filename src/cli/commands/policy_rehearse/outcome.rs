//! Compares the decisions of two sets of rules about a request whose parameters may be hashed.

use super::loader::{Doubt, RuleSets};
use crate::cli::commands::audit_entry::is_hashed;
use holdfast_backend::logical::route::Field;
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::explanation::Explanation;
use holdfast_backend::policy::parameters::Parameters;
use holdfast_backend::policy::synonyms::names_of_field;
use holdfast_backend::policy::{AclRequest, EndpointTerms};

/// The effect of the new text on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// Both texts decide the same, but the log has the other decision.
    DiffersFromLog,
    Denied,
    Allowed,
    Unknown(Doubt),
}

#[derive(Debug, PartialEq)]
enum Decision<'a> {
    Allowed(bool),
    /// These limits restrict a value of which the log has only a hash.
    Hashed(&'a Parameters),
}

impl Change {
    pub fn is_change(self) -> bool {
        !matches!(self, Change::None | Change::DiffersFromLog)
    }
}

impl Doubt {
    /// Returns the name in JSON, and the end of a sentence that begins with "because".
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Doubt::HashedParameter => ("hashed_parameter", "a rule restricts a value of which the log has only a hash"),
            Doubt::HashedPath => ("hashed_path", "the log has a hash in place of a part of the path"),
            Doubt::Policy => ("policy", "another policy of the caller cannot be read"),
            Doubt::Entity => ("entity", "a template needs an entity or a group that is deleted or cannot be read"),
            Doubt::Mount => ("mount", "the decision depends on a setting of the mount, which the log lacks"),
            Doubt::Operation => ("operation", "this program does not know the operation"),
            Doubt::Namespace => {
                ("namespace", "the deciding rule changes, and the caller also has policies of another namespace")
            }
            Doubt::Shortened => ("shortened", "the entry was too long, and lacks the policies or the parameters"),
            Doubt::Objects => (
                "objects",
                "a changed rule may apply to the objects of a move, copy, search or token list, or to the source of a recovery",
            ),
        }
    }
}

/// Returns the effect of the new text, and the explanations under the present and the new text.
pub(super) fn compare(
    rules: &RuleSets,
    request: &AclRequest<'_>,
    terms: &EndpointTerms<'_>,
    fields: &[Field],
    aliases: MountAliases,
    is_recovery: bool,
    was_denied: bool,
) -> (Change, [Explanation; 2]) {
    let [present, new] = [&rules.present.acl, &rules.new.acl].map(|acl| match is_recovery {
        true => acl.explain_recovery(
            request,
            terms,
            crate::features::builtin_rows().recovery_needs_sudo(request.path),
            aliases,
        ),
        false => acl.explain_with_fields(request, terms, fields, aliases),
    });
    let change = match (to_decision(&present, request, fields), to_decision(&new, request, fields)) {
        (Decision::Allowed(one), Decision::Allowed(other)) if one == other && one == was_denied => {
            Change::DiffersFromLog
        }
        (present, new) if present == new => Change::None,
        (_, Decision::Hashed(_)) => Change::Unknown(Doubt::HashedParameter),
        // The server has compared the values with the present limits, and the log has the result.
        (Decision::Hashed(_), Decision::Allowed(is_allowed)) if is_allowed != was_denied => Change::None,
        (_, Decision::Allowed(true)) => Change::Allowed,
        (_, Decision::Allowed(false)) => Change::Denied,
    };
    (change, [present, new])
}

fn to_decision<'a>(explanation: &'a Explanation, request: &AclRequest<'_>, fields: &[Field]) -> Decision<'a> {
    let limits = explanation.rule.as_ref().and_then(|rule| rule.parameters.as_deref());
    let Some(limits) = limits.filter(|_| explanation.is_conditional) else {
        return Decision::Allowed(explanation.allowed);
    };
    // The limits as they would act if all hashed values were good, and if all were bad.
    let (mut best, mut worst) = (limits.clone(), limits.clone());
    let hashed = request.data.iter().filter(|(_, value)| is_hashed(value));
    for (given, name) in hashed.flat_map(|(given, _)| {
        let given = given.to_lowercase();
        let names: Vec<String> = names_of_field(&given, fields).into_iter().map(String::from).collect();
        names.into_iter().map(move |name| (given.clone(), name))
    }) {
        if let Some(values) = best.allowed.get_mut(&name).filter(|values| !values.is_empty()) {
            values.clear();
            worst.denied.insert(given.clone(), Vec::new());
        }
        if limits.denied.get(&name).is_some_and(|values| !values.is_empty() && values.iter().all(|value| value != "*"))
        {
            best.denied.remove(&name);
            worst.denied.insert(given, Vec::new());
        }
    }
    // The log also has only a hash of the size of a page.
    if request.data.get("limit").is_some_and(is_hashed) {
        best.lists.pagination_limit = None;
    }
    let permits = |limits: &Parameters| limits.permit_fields(request.operation, request.data, request.wrap_ttl, fields);
    if permits(&best) == permits(&worst) { Decision::Allowed(explanation.allowed) } else { Decision::Hashed(limits) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use holdfast_backend::logical::Operation;
    use holdfast_backend::policy::Policy;
    use holdfast_backend::policy::rule_set::RuleSet;
    use holdfast_base::runtime::UnixTime;

    #[test]
    fn a_hash_matters_only_if_a_changed_limit_needs_its_value() {
        let rules = |body: &str| {
            let policy = Policy::parse("p", &format!("path \"a\" {{ {body} }}")).unwrap();
            RuleSet::new(&[Arc::new(policy)], UnixTime(0), &|_| None)
        };
        let data = json!({ "name": "hmac-sha256:00", "count": 1 });
        let request =
            AclRequest { operation: Operation::Update, path: "a", data: data.as_object().unwrap(), wrap_ttl: None };
        let (open, closed) = (r#"policy = "write""#, r#"policy = "read""#);
        let with = |limit: &str| format!("{open} {limit}");
        let by_value = with(r#"allowed_parameters = { name = ["x"] count = [] }"#);
        let unknown = Change::Unknown(Doubt::HashedParameter);
        for (present, new, was_denied, expected) in [
            (open, closed.to_string(), false, Change::Denied),
            (closed, open.to_string(), true, Change::Allowed),
            (open, open.to_string(), true, Change::DiffersFromLog),
            (open, by_value.clone(), false, unknown),
            (open, with(r#"denied_parameters = { name = ["x"] }"#), false, unknown),
            (open, with(r#"denied_parameters = { name = [] }"#), false, Change::Denied),
            (open, with(r#"denied_parameters = { count = [2] }"#), false, Change::None),
            (open, with(r#"allowed_parameters = { name = ["x"] count = [2] }"#), false, Change::Denied),
            (by_value.as_str(), by_value.clone(), false, Change::None),
            (by_value.as_str(), closed.to_string(), false, Change::Denied),
            (by_value.as_str(), closed.to_string(), true, Change::None),
        ] {
            let both = RuleSets { present: rules(present), new: rules(&new), doubt: None };
            let terms = EndpointTerms::new("a", None, None, None, &[]);
            assert_eq!(
                compare(&both, &request, &terms, &[], MountAliases::default(), false, was_denied).0,
                expected,
                "{present} -> {new}"
            );
        }
    }
}
