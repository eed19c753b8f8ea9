//! Comparison of names. No other file decides whether two names are equal.

/// Prefixes of the accessors of mounts whose names are case-sensitive: subjects and groups of token issuers (OpenID
/// Connect Core, section 2), and role ids. Names from directories and of local users ignore case. Names in certificates
/// ignore it only in the plain index: see [`HASHED`].
const WITH_CAPITALS: [&str; 3] = ["auth_approle_", "auth_jwt_", "auth_oidc_"];

/// Prefixes of the accessors of mounts whose entity aliases are indexed by a hash of their exact names.
/// A role id is a credential, and a CA may give `Admin` and `admin` to two owners.
pub(super) const HASHED: [&str; 2] = ["auth_approle_", "auth_cert_"];

/// Returns whether a mount can have two aliases that differ only in case: see [`super::twins`].
pub fn can_have_twins(accessor: &str) -> bool {
    WITH_CAPITALS.iter().chain(&HASHED).any(|kind| accessor.starts_with(kind))
}

/// Returns the name of an entity or a group in the form for comparisons.
pub fn normalize_name(name: &str) -> String {
    name.to_lowercase()
}

/// Returns the form that twins share. Vault lowers each letter alone and to one letter, whereas [`str::to_lowercase`]
/// turns `İ` into two, and `Σ` at the end of a word into `ς`.
pub(super) fn twin_name(name: &str) -> String {
    name.chars().flat_map(|letter| letter.to_lowercase().take(1)).collect()
}

/// Returns the name of an alias in the form of the plain index at this mount. Names must be equal exactly if the auth
/// method treats them as equal, so that two users never share a name, and one user never has two.
pub fn normalize_alias_name(accessor: &str, name: &str) -> String {
    match WITH_CAPITALS.iter().any(|kind| accessor.starts_with(kind)) {
        true => name.to_string(),
        false => normalize_name(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_matters_where_the_auth_method_distinguishes_it() {
        for (accessor, counts) in [
            ("auth_jwt_0a1b2c3d", true),
            ("auth_oidc_0a1b2c3d", true),
            ("auth_approle_0a1b2c3d", true),
            ("auth_ldap_0a1b2c3d", false),
            ("auth_userpass_0a1b2c3d", false),
            ("auth_token_0a1b2c3d", false),
        ] {
            assert_eq!(
                normalize_alias_name(accessor, "Ann") != normalize_alias_name(accessor, "ann"),
                counts,
                "{accessor}"
            );
        }
    }
}
