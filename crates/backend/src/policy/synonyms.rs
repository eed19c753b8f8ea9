//! The fields that have several names.

use crate::logical::route::Field;

/// Names that set the same value, in a row that has several of them. A test of the rows finds missing ones.
const SYNONYMS: &[&[&str]] = &[
    &["bound_instance_groups", "bound_instance_group"],
    &["bound_projects", "project_id"],
    &["bound_regions", "bound_region"],
    &["bound_service_accounts", "service_accounts"],
    &["bound_zones", "bound_zone"],
    &["canonical_id", "entity_id"],
    &["consul_policies", "policies"],
    &["hash_algorithm", "algorithm"],
    &["paths", "path"],
    &["policy", "rules"],
    &["policy_arns", "arn"],
    &["policy_document", "policy"],
    &["role_arns", "arn"],
    &["secret_id_bound_cidrs", "bound_cidr_list"],
    &["tidy_revoked_certs", "tidy_revocation_list"],
    &["token_bound_cidrs", "bound_cidrs"],
    &["token_explicit_max_ttl", "explicit_max_ttl"],
    &["token_max_ttl", "max_ttl"],
    &["token_num_uses", "num_uses"],
    &["token_period", "period"],
    &["token_policies", "policies"],
    &["token_ttl", "ttl", "lease"],
];

/// Returns the name, and the other names under which an endpoint with these fields takes the same value.
pub fn names_of_field<'a>(name: &'a str, fields: &[Field]) -> Vec<&'a str> {
    let is_declared = |name: &str| fields.iter().any(|field| field.name == name);
    let mut names = vec![name];
    for group in SYNONYMS.iter().filter(|group| group.contains(&name) && is_declared(name)) {
        names.extend(group.iter().copied().filter(|other| *other != name && is_declared(other)));
    }
    names
}
