//! Chooses the alias with `username_as_alias`. A directory accepts several names and spellings for one user, and none may
//! escape the restrictions of the user's entity.

use holdfast_backend::MountTxn;
use holdfast_backend::logical::{Error, Result};
use holdfast_ldap::connection::{LdapConnection, Search};
use holdfast_ldap::filter::escape;

use super::config::{Config, fill_filter_template};

/// Asks for an entry without attributes (RFC 4511, section 4.5.1.8).
pub(super) const NO_ATTRIBUTES: &str = "1.1";

/// Stands for the name while the filter is examined. No escaping changes it.
const MARKER: &str = "0name0of0the0login0";

/// Each name costs one search.
const NAMES_MAX: usize = 32;

/// A user's entry in the directory.
pub(super) struct UserEntry<'a> {
    pub config: &'a Config,
    pub dn: &'a str,
    pub dereference: u32,
}

impl UserEntry<'_> {
    fn filter(&self, name: &str) -> Result<String> {
        build_user_filter(self.config, name, self.config.discoverdn || !self.config.binddn.is_empty())
    }

    /// Returns whether a login as `name` would find only this entry.
    pub(super) async fn has_login_name(&self, directory: &mut LdapConnection, name: &str) -> Result<bool> {
        let search = Search { base: &self.config.userdn, filter: &self.filter(name)?, attribute: NO_ATTRIBUTES };
        match directory.search(&search, self.dereference).await {
            Err(Error::Forbidden(_)) => Ok(false),
            found => Ok(matches!(&found?[..], [only] if only.dn == self.dn)),
        }
    }

    /// Returns the names by which this user can log in, in lower case and in the order of the filter.
    pub(super) async fn login_names(&self, directory: &mut LdapConnection, typed: &str) -> Result<Vec<String>> {
        let (filter, typed, mut names) = (self.filter(MARKER)?.to_lowercase(), typed.to_lowercase(), Vec::new());
        for [attribute, prefix, suffix] in find_comparisons(&filter) {
            let values = match directory.read_entry(self.dn, attribute, self.dereference).await {
                Err(Error::Forbidden(_)) => continue,
                entry => entry?.unwrap_or_default().values,
            };
            for value in values.iter().take(NAMES_MAX).map(|value| value.to_lowercase()) {
                let name = value.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix)).map(String::from);
                let Some(name) = name.filter(|name| !name.is_empty() && !names.contains(name)) else { continue };
                // A user may have written the name of somebody else into an attribute.
                if name == typed || self.has_login_name(directory, &name).await? {
                    names.push(name);
                }
            }
        }
        Ok(names)
    }
}

/// Returns each attribute that the filter compares with the name, and the texts before and after the name.
fn find_comparisons(filter: &str) -> Vec<[&str; 3]> {
    let comparisons = filter.split(['(', ')']).filter_map(|item| {
        let (attribute, value) = item.split_once('=')?;
        let (prefix, suffix) = value.split_once(MARKER)?;
        Some([attribute.split([':', '~']).next()?.trim(), prefix.trim_matches('*'), suffix.trim_matches('*')])
    });
    comparisons.collect()
}

/// The names of one user, in lower case.
pub(super) struct UserNames {
    pub typed: String,
    /// The value of `userattr`, if the user could log in by it too.
    pub usual: Option<String>,
    /// Whether the distinguished name begins with `userattr`. Vault then takes the usual name.
    pub prefers_usual: bool,
    pub all: Vec<String>,
}

impl UserNames {
    /// Prefers a name that has an alias.
    pub(super) async fn choose_alias(self, txn: &mut dyn MountTxn, accessor: &str) -> Result<String> {
        let UserNames { typed, usual, prefers_usual, all } = self;
        let mut own = Vec::from_iter(usual.clone());
        own.insert(if prefers_usual { own.len() } else { 0 }, typed.clone());
        for name in &own {
            if txn.has_entity_alias(accessor, name).await? {
                return Ok(name.clone());
            }
        }
        for name in &all {
            // The login does not get that entity, because a user can inherit the email address of a former colleague.
            if txn.has_entity_alias(accessor, name).await? {
                return Err(Error::Forbidden(format!(
                    "permission denied: this user's name {name:?} already has an entity alias. Use that name if it is your \
                     own, or ask an operator to rename or delete the alias"
                )));
            }
        }
        // A later login would not find the alias of a spelling that the entry lacks.
        let listed = own.into_iter().find(|name| all.contains(name) || usual.as_ref() == Some(name));
        Ok(listed.or(all.into_iter().next()).unwrap_or(typed))
    }
}

/// The search filter for a user: `userfilter`, which may keep out people who have a right password. If the user has
/// already logged in at the directory with one name, the filter has only that name: another name could belong to another
/// user.
pub(super) fn build_user_filter(config: &Config, username: &str, by_search: bool) -> Result<String> {
    let name = escape(username);
    let with = |attribute: &str, name: &str| {
        fill_filter_template("userfilter", config.userfilter(), &[("UserAttr", attribute), ("Username", name)])
    };
    if config.upndomain.is_empty() {
        return with(config.userattr(), &name);
    }
    let principal = with("userPrincipalName", &format!("{name}@{}", escape(&config.upndomain)))?;
    Ok(match by_search && config.enable_samaccountname_login {
        true => format!("(|{principal}{})", with("sAMAccountName", &name)?),
        false => principal,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comparisons_with_the_name_count() {
        let filter =
            "(&(memberof=cn=staff)(|(uid=N)(mail=N@shop.test)(proxy:caseignorematch:=smtp:N*)))".replace('N', MARKER);
        assert_eq!(find_comparisons(&filter), [["uid", "", ""], ["mail", "", "@shop.test"], ["proxy", "smtp:", ""]]);
    }
}
