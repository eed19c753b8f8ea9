//! The block `control_group` of a rule: the approvals that a request needs.

use std::time::Duration;

use super::capability::{Capabilities, Capability};
use super::parse::{check_keys, parse_duration, parse_strings, repeated_items, wrong_type_message};
use holdfast_base::hcl::{Block, Body};

pub(super) const KEY: &str = "control_group";

/// Nodes of earlier versions cannot parse a policy with this block.
pub const CLUSTER_VERSION: u32 = 8;

pub const APPROVALS_MAX: usize = 100;

const FACTORS_MAX: usize = 16;
const DEFAULT_TTL: Duration = Duration::from_secs(24 * 3600);
const CONTROLLED: &str = "controlled_capabilities";

/// OpenBao's and Vault's names of one setting.
const SELF_APPROVAL: [&str; 2] = ["self_auth_allowed", "self_authorization"];

/// A number of approvals by the members of some groups. A request needs all factors that control it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Factor {
    pub name: String,
    pub group_names: Vec<String>,
    pub group_ids: Vec<String>,
    pub approvals: usize,
    /// Whether the requester's own approval counts.
    pub allows_requester: bool,
    /// How long a request waits.
    pub ttl: Duration,
    /// The path from the token's namespace down to that of the policy, which has the groups.
    pub prefix: String,
    /// `None` stands for all.
    controlled: Option<Capabilities>,
}

impl Factor {
    /// `sudo` is no request of its own, so a factor for it controls the whole rule. A patch is an update by another method.
    pub fn controls(&self, capability: Capability) -> bool {
        let same = if capability == Capability::Patch { Capability::Update } else { capability };
        self.controlled
            .is_none_or(|controlled| [capability, same, Capability::Sudo].into_iter().any(|it| controlled.has(it)))
    }
}

/// Returns the factors of a rule that grants these capabilities.
pub(super) fn parse(rule: &Body, granted: Capabilities) -> Result<Vec<Factor>, String> {
    let mut factors = Vec::new();
    for group in rule.blocks(KEY).map_err(|item| wrong_type_message(item, "a block"))? {
        check_block(group.body, &["ttl", "factor", SELF_APPROVAL[0], SELF_APPROVAL[1]])?;
        let blocks =
            group.body.labelled_blocks("factor").map_err(|item| wrong_type_message(item, "factor \"...\" { ... }"))?;
        if blocks.is_empty() || factors.len() + blocks.len() > FACTORS_MAX {
            return Err(format!("{KEY} on line {} needs 1 to {FACTORS_MAX} factors", group.line));
        }
        for block in &blocks {
            let factor = parse_factor(group.body, block, granted);
            factors
                .push(factor.map_err(|reason| format!("factor {:?} on line {}: {reason}", block.label, block.line))?);
        }
    }
    Ok(factors)
}

fn parse_factor(group: &Body, factor: &Block<'_>, granted: Capabilities) -> Result<Factor, String> {
    check_block(factor.body, &[CONTROLLED, "identity"])?;
    let identities = factor.body.blocks("identity").map_err(|item| wrong_type_message(item, "a block"))?;
    let [Block { body: identity, .. }] = identities[..] else { return Err("it needs one block identity".into()) };
    check_block(identity, &["group_names", "group_ids", "approvals", SELF_APPROVAL[0], SELF_APPROVAL[1]])?;
    let (group_names, group_ids) = (parse_strings(identity, "group_names")?, parse_strings(identity, "group_ids")?);
    if group_names.is_empty() && group_ids.is_empty() {
        return Err("it needs group_names or group_ids".into());
    }
    let approvals = identity.get("approvals").and_then(|item| item.value.value.text()?.parse().ok());
    let approvals = approvals.filter(|number| (1..=APPROVALS_MAX).contains(number));
    let mut controlled: Option<Capabilities> = None;
    for word in parse_strings(factor.body, CONTROLLED)? {
        let is_granted = |capability: &Capability| granted.has(*capability) || granted.has(Capability::Deny);
        let capability = Capability::parse(&word).filter(is_granted);
        let capability =
            capability.ok_or_else(|| format!("{CONTROLLED} has {word:?}, which the rule does not grant"))?;
        controlled.get_or_insert_default().add(capability);
    }
    Ok(Factor {
        name: factor.label.to_string(),
        group_names,
        group_ids,
        approvals: approvals.ok_or_else(|| format!("approvals must be a number from 1 to {APPROVALS_MAX}"))?,
        allows_requester: allows_requester([group, identity])?,
        ttl: parse_duration(group, "ttl")?.unwrap_or(DEFAULT_TTL),
        prefix: String::new(),
        controlled,
    })
}

/// One `false` outweighs a `true` in the other place or spelling.
fn allows_requester(bodies: [&Body; 2]) -> Result<bool, String> {
    let items = bodies.into_iter().flat_map(|body| SELF_APPROVAL.iter().filter_map(|key| body.get(key)));
    let flags =
        items.map(|item| item.value.value.to_json().as_bool().ok_or_else(|| wrong_type_message(item, "a flag")));
    let flags = flags.collect::<Result<Vec<bool>, String>>()?;
    Ok(!flags.is_empty() && !flags.contains(&false))
}

fn check_block(body: &Body, known: &[&str]) -> Result<(), String> {
    check_keys(body, known)?;
    match repeated_items(body).find(|item| item.key() != "factor") {
        Some(item) => Err(format!("key {:?} is given again on line {}", item.key(), item.line)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::Map;

    use crate::logical::Operation;
    use crate::policy::{Acl, AclRequest, EndpointTerms, Policy};
    use holdfast_base::runtime::UnixTime;

    const IDENTITY: &str = r#"identity { group_names = ["leads"] approvals = 2 }"#;

    fn rule(path: &str, factor: &str) -> String {
        let group = format!(r#"control_group = {{ factor "leads" {{ {factor} }} }}"#);
        format!(r#"path "{path}" {{ capabilities = ["read", "list", "update"] {group} }}"#)
    }

    /// Returns whether the request is allowed at once, and after its approvals, with the number of their factors.
    fn decide(policies: &[&str], operation: Operation, path: &str) -> (bool, bool, usize) {
        let policies = Vec::from_iter(policies.iter().map(|text| Arc::new(Policy::parse("p", text).unwrap())));
        let (acl, terms) = (Acl::new(&policies, UnixTime(0)), EndpointTerms::new(path, None, None, None, &[]));
        let request = AclRequest { operation, path, data: &Map::new(), wrap_ttl: None };
        let factors = acl.factors(&request, &terms);
        let [before, after] = [&acl, &acl.with_approval(&factors)].map(|acl| acl.decide(&request, &terms).allowed);
        (before, after, factors.len())
    }

    #[test]
    fn only_controlled_operations_wait() {
        let updates = rule("a/*", &format!(r#"controlled_capabilities = ["update"] {IDENTITY}"#));
        assert_eq!(decide(&[&updates], Operation::Read, "a/b"), (true, true, 0));
        assert_eq!(decide(&[&updates], Operation::Update, "a/b"), (false, true, 1));
        let patches = r#"path "a/*" { capabilities = ["patch"] }"#;
        assert_eq!(decide(&[&updates, patches], Operation::Patch, "a/b"), (false, true, 1));
        assert_eq!(decide(&[&rule("a/*", IDENTITY)], Operation::Read, "a/b"), (false, true, 1));
        assert_eq!(decide(&[&rule("a/*", IDENTITY)], Operation::Delete, "a/b"), (false, false, 1));
    }

    #[test]
    fn no_other_rule_or_path_avoids_a_factor() {
        let (plain, other) = (r#"path "a/*" { policy = "write" }"#, rule("a/*", &IDENTITY.replace("leads", "audit")));
        assert_eq!(decide(&[&rule("a/*", IDENTITY), plain, &other], Operation::Read, "a/b"), (false, true, 2));
        assert_eq!(decide(&[&rule("a/b/*", IDENTITY), plain], Operation::List, "a/b/"), (false, true, 1));
        let older = r#"path "sys/policy/*" { policy = "write" }"#;
        for operation in [Operation::Read, Operation::Update] {
            let policies = [&rule("sys/policies/acl/*", IDENTITY), older];
            assert_eq!(decide(&policies, operation, "sys/policy/x"), (false, false, 0));
        }
    }

    #[test]
    fn json_has_the_same_factors() {
        let json = r#"{"path": {"a": {"capabilities": ["read", "list", "update"], "control_group":
            {"factor": {"leads": {"identity": {"group_names": ["leads"], "approvals": 2}}}}}}}"#;
        assert_eq!(Policy::parse("p", json).unwrap().rules, Policy::parse("p", &rule("a", IDENTITY)).unwrap().rules);
    }

    #[test]
    fn errors_name_the_cause() {
        for (factor, cause) in [
            ("", "it needs one block identity"),
            ("identity { approvals = 1 }", "it needs group_names or group_ids"),
            (r#"identity { group_names = ["a"] approvals = 0 }"#, "approvals must be a number from 1 to 100"),
            (r#"identity { group_names = ["a"] approvals = 2 approvals = 1 }"#, "\"approvals\" is given again"),
            (r#"identity { group_names = ["a"] aprovals = 1 }"#, "invalid key \"aprovals\" on line 1"),
            (&format!(r#"controlled_capabilities = ["delete"] {IDENTITY}"#), "which the rule does not grant"),
        ] {
            let error = Policy::parse("p", &rule("a", factor)).unwrap_err().to_string();
            assert!(error.contains("factor \"leads\" on line 1") && error.contains(cause), "{error}");
        }
        assert!(Policy::parse("p", r#"path "a" { control_group = {} }"#).is_err());
    }
}
