//! Token roles: they set properties of the tokens that are created through them, whatever the client requests.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use holdfast_base::cidr::Cidr;
use holdfast_base::records::codec::{self, Record, UnreadableRecord};
use holdfast_base::records::schema::{Kind, NAMESPACE_ROOT, key};
use holdfast_base::text::glob::{GlobSet, matches_glob};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Allowed policies. If set, the tokens do not inherit the policies of the client's token.
    pub allowed_policies: Vec<String>,
    pub disallowed_policies: Vec<String>,
    /// Like [`Role::allowed_policies`], with `*` for any text.
    pub allowed_policies_glob: Vec<String>,
    /// Like [`Role::disallowed_policies`], with `*` for any text.
    pub disallowed_policies_glob: Vec<String>,
    pub orphan: bool,
    pub renewable: bool,
    /// Suffix of the path that look-ups show for a token.
    pub path_suffix: String,
    /// CIDR blocks from which the tokens may be used; empty for any address.
    pub bound_cidrs: Vec<Cidr>,
    /// The longest lifetime of a token, read again at each renewal; zero for no limit.
    pub explicit_max_ttl: Duration,
    /// The lifetime after each renewal; zero for tokens without a period.
    pub period: Duration,
    /// Uses of each token; zero for no limit.
    pub num_uses: u64,
    /// Whether tokens get the policy `default` only on request.
    pub no_default_policy: bool,
    pub token_type: TokenType,
    /// Aliases that a client may name for a token, with `*` for any text; `None` if never set.
    pub allowed_entity_aliases: Option<Vec<String>>,
    /// Fields that were last set by an older name. Answers then contain that name too.
    pub older_names: LegacyFieldNames,
}

impl Record for Role {
    const NAME: &'static str = "token role";
}

/// Fields that have an older name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyFieldNames {
    pub period: bool,
    pub explicit_max_ttl: bool,
    pub bound_cidrs: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenType {
    /// Always service tokens.
    Service,
    /// Always batch tokens.
    Batch,
    /// Service tokens, unless the client requests batch tokens.
    #[default]
    DefaultService,
    /// Batch tokens, unless the client requests service tokens.
    DefaultBatch,
}

impl TokenType {
    pub fn name(self) -> &'static str {
        match self {
            TokenType::Service => "service",
            TokenType::Batch => "batch",
            TokenType::DefaultService => "default-service",
            TokenType::DefaultBatch => "default-batch",
        }
    }

    pub fn parse(name: &str) -> Option<TokenType> {
        let all = [TokenType::Service, TokenType::Batch, TokenType::DefaultService, TokenType::DefaultBatch];
        all.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns whether to create a batch token. `asked` is `Some(true)` if the client requests one, `Some(false)`
    /// for a service token.
    pub fn makes_batch(self, asked: Option<bool>) -> bool {
        match self {
            TokenType::Service => false,
            TokenType::Batch => true,
            TokenType::DefaultService => asked.unwrap_or(false),
            TokenType::DefaultBatch => asked.unwrap_or(true),
        }
    }
}

impl Default for Role {
    fn default() -> Role {
        Role {
            allowed_policies: Vec::new(),
            disallowed_policies: Vec::new(),
            allowed_policies_glob: Vec::new(),
            disallowed_policies_glob: Vec::new(),
            orphan: false,
            renewable: true,
            path_suffix: String::new(),
            bound_cidrs: Vec::new(),
            explicit_max_ttl: Duration::ZERO,
            period: Duration::ZERO,
            num_uses: 0,
            no_default_policy: false,
            token_type: TokenType::default(),
            allowed_entity_aliases: None,
            older_names: LegacyFieldNames::default(),
        }
    }
}

impl Role {
    pub fn key(name: &str) -> Bytes {
        key(Kind::TokenRole, &[NAMESPACE_ROOT.to_be_bytes().as_slice(), name.as_bytes()].concat())
    }

    /// Returns the prefix of all roles' keys.
    pub fn key_prefix() -> Bytes {
        Role::key("")
    }

    /// Reverses [`Role::key`].
    pub fn name_of(key: &[u8]) -> Option<String> {
        String::from_utf8(key.get(5..)?.to_vec()).ok()
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self).to_vec()
    }

    /// Decodes a record. `key` is its storage key, for the error.
    ///
    /// # Errors
    /// If a newer version wrote the record, or it is damaged.
    pub fn decode(key: &[u8], bytes: &[u8]) -> Result<Role, UnreadableRecord> {
        codec::decode(key, bytes)
    }

    /// Returns whether tokens get policies of the role, not of the client's token.
    pub fn has_allowed_policies(&self) -> bool {
        !self.allowed_policies.is_empty() || !self.allowed_policies_glob.is_empty()
    }

    /// Returns the first of these policies that the role forbids.
    pub(super) fn find_disallowed<'a, S: AsRef<str>>(&self, policies: &'a [S]) -> Option<&'a str> {
        let names = BTreeSet::from_iter(self.disallowed_policies.iter().map(String::as_str));
        let globs = GlobSet::new(self.disallowed_policies_glob.iter().map(String::as_str), policies.len());
        policies.iter().map(S::as_ref).find(|policy| names.contains(policy) || globs.matches(policy))
    }

    pub fn allows_alias(&self, alias: &str) -> bool {
        let alias = alias.to_lowercase();
        self.allowed_entity_aliases.iter().flatten().any(|glob| matches_glob(glob, &alias))
    }
}

/// Returns whether the text is a valid name of a role: letters, digits and `_`. In the middle, `-` and
/// `.` are allowed too.
pub fn is_valid_name(name: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.chars().all(|c| is_word(c) || c == '-' || c == '.') && name.starts_with(is_word) && name.ends_with(is_word)
}

/// Returns whether the text is a valid path suffix: like a name, with at least three characters.
pub fn is_path_suffix(suffix: &str) -> bool {
    suffix.len() >= 3 && is_valid_name(suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_suffixes() {
        for (name, is, suffix) in [
            ("a", true, false),
            ("ab", true, false),
            ("a-b", true, true),
            ("A.b_9", true, true),
            ("", false, false),
            ("-abc", false, false),
            ("abc-", false, false),
            ("a b", false, false),
            ("a/b", false, false),
            ("é1", false, false),
        ] {
            assert_eq!((is_valid_name(name), is_path_suffix(name)), (is, suffix), "{name}");
        }
        assert_eq!(Role::name_of(&Role::key("web")).as_deref(), Some("web"));
    }

    #[test]
    fn the_role_or_the_client_chooses_the_type() {
        for (name, asked, batch) in [
            ("service", Some(true), false),
            ("batch", Some(false), true),
            ("default-service", None, false),
            ("default-service", Some(true), true),
            ("default-batch", None, true),
            ("default-batch", Some(false), false),
        ] {
            assert_eq!(TokenType::parse(name).expect(name).makes_batch(asked), batch, "{name}");
        }
        assert_eq!(TokenType::parse("default"), None);
    }

    #[test]
    fn golden_bytes() {
        let role = Role {
            allowed_policies: vec!["a".into()],
            allowed_policies_glob: vec!["b*".into()],
            orphan: true,
            path_suffix: "suffix".into(),
            explicit_max_ttl: Duration::from_secs(60),
            period: Duration::from_secs(3600),
            num_uses: 2,
            allowed_entity_aliases: Some(vec!["x".into()]),
            older_names: LegacyFieldNames { period: true, ..LegacyFieldNames::default() },
            ..Role::default()
        };
        codec::assert_stored_as(&role, "01010161000102622a00010106737566666978003c00901c0002000201010178010000");
    }
}
