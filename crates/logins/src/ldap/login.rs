//! The login of `ldap`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{self, Config, DEREFERENCE, fill_filter_template};
use super::entries::EntryIdentity;
use super::mappings::{self, MappingKind};
use super::names::{NO_ATTRIBUTES, UserEntry, UserNames, build_user_filter};
use super::refused_passwords::RefusedPasswords;
use crate::cloud_api::{attach_question, current_reply};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, ExternalContext, Login, MountTxn, RenewalLimits, fields};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;
use holdfast_ldap::connection::{BindResult, LdapConnection, Search, SearchEntry};
use holdfast_ldap::filter::escape;

/// Names of the values that a token remembers for its renewals. With `binddn`, a token from before 0.5.0 has no password.
pub(super) const USERNAME: &str = "username";
pub(super) const PASSWORD: &str = "password";
/// Time of the login, in seconds since 1970.
const SINCE: &str = "since";

/// The directory's clock may be ahead, and users log in right after a change of their password.
const SKEW: Duration = Duration::from_secs(60);

/// The attribute of Active Directory with the properties of an account, and the bit of a disabled account.
const ACCOUNT_CONTROL: &str = "userAccountControl";
const DISABLED: u32 = 2;

/// Finds accounts that OpenLDAP and others have locked (draft-behera-ldap-password-policy, section 5.3.3). A directory
/// without this attribute finds nothing.
const LOCKED: &str = "(pwdAccountLockedTime=*)";

/// The attribute of Active Directory with the ids of all groups of a user, including groups of groups. Only a search
/// for a single entry returns it.
const TOKEN_GROUPS: &str = "tokenGroups";

/// The directory's answers about a user.
#[derive(Debug, Default, Serialize, Deserialize)]
struct UserLookup {
    /// Whether the password is right; at a renewal without a password, whether the user still exists and is neither
    /// disabled nor locked.
    holds: bool,
    /// The user's name in the directory; empty if the password is wrong.
    name: String,
    /// The user's name in the directory, if it was searched before the password was checked. Failed logins are counted
    /// by this name, since a directory may accept other spellings of it.
    found: String,
    /// Whether a search has shown that no single user has the name.
    #[serde(default)]
    is_unknown: bool,
    /// Whether the bind has failed in a way that counts towards a lock.
    #[serde(default)]
    has_wrong_password: bool,
    /// Whether the search before the check of the password has found an entry without `userattr`.
    #[serde(default)]
    lacks_name: bool,
    /// Whether `name` differs from the name of the login, but would have found the same entry.
    #[serde(default)]
    is_respelled: bool,
    /// Whether the distinguished name begins with `userattr`.
    #[serde(default)]
    is_named_by_userattr: bool,
    /// With `username_as_alias`: the names by which the user can log in.
    #[serde(default)]
    login_names: Vec<String>,
    groups: Vec<String>,
    /// Empty at a renewal, and if no search has found the entry.
    #[serde(default)]
    entry: EntryIdentity,
}

impl UserLookup {
    fn from_json(reply: &Value) -> Result<UserLookup> {
        serde_json::from_value(reply.clone()).map_err(|error| Error::Internal(error.to_string()))
    }
}

pub(super) async fn log_in(mut call: Call<'_>, name: &str) -> Result<Effect> {
    fields::check_write_path(name)?;
    let config = require_config(call.txn).await?;
    let password = call.request.required_text("password")?;
    // A directory ignores repeated spaces and the case of letters in a name. So lockouts and aliases ignore them, too.
    let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
    let question = build_query(&config, &name, Some(&password));
    let Some(reply) = current_reply(call.told, &question) else {
        return Ok(Effect::Ask(question));
    };
    let answer = UserLookup::from_json(reply)?;
    let tried = if answer.found.is_empty() { name.to_lowercase() } else { answer.found.to_lowercase() };
    if !answer.holds {
        let error = Error::invalid("ldap operation failed: failed to bind as user");
        return Ok(match answer.is_unknown {
            true => Effect::RefuseUnknown { name: tried, error },
            false => Effect::Refuse { name: tried, error },
        });
    }
    // A filter may find the entry by several names, and each name would get its own entity, without a second factor.
    if answer.lacks_name && !config.username_as_alias {
        return Err(Error::invalid(
            "the user's LDAP entry has no readable userattr for the alias: correct userattr, or set username_as_alias",
        ));
    }
    RefusedPasswords::of(call.kept).remove(&name, &password);
    // Only a bind shows all reasons for which a directory refuses a user.
    let mut remembered = BTreeMap::from([(USERNAME.to_string(), name.clone()), (PASSWORD.to_string(), password)]);
    if !config.binddn.is_empty() {
        remembered.insert(SINCE.into(), call.now.seconds().to_string());
    }
    let entry = answer.entry.clone();
    let mut login = build_login(call.txn, call.accessor, config.clone(), &name, answer).await?;
    if let Some(alias) = &mut login.alias {
        alias.name = entry.bind_alias(&mut call, &config, std::mem::take(&mut alias.name)).await?;
    }
    Ok(Effect::Login(Box::new(Login { tried: Some(tried), remembered, ..login })))
}

async fn require_config(txn: &mut dyn MountTxn) -> Result<Config> {
    config::load(txn).await?.ok_or_else(|| Error::invalid("ldap backend not configured"))
}

/// The question for [`query_directory`]. Without a password it only asks whether the user exists.
fn build_query(config: &Config, name: &str, password: Option<&str>) -> Value {
    json!({ "config": config, "username": name, "password": password })
}

/// Renews a token if its owner may still log in at the directory. The server asks with its own `binddn`, and with the
/// user's password if the token has it.
pub(super) async fn renew(call: Call<'_>, remembered: &BTreeMap<String, String>) -> Result<RenewalLimits> {
    let config = require_config(call.txn).await?;
    let password = remembered.get(PASSWORD);
    let name = remembered.get(USERNAME).filter(|_| password.is_some() || !config.binddn.is_empty());
    let name = name.ok_or_else(|| {
        Error::invalid("cannot ask the LDAP directory about the owner of this token any more: log in again")
    })?;
    let departed = || Error::invalid("the owner of this token cannot log in at the LDAP directory any more");
    let refused = RefusedPasswords::of(call.kept);
    if password.is_some_and(|password| refused.contains(name, password, call.now)) {
        return Err(departed());
    }
    let mut question = build_query(&config, name, password.map(String::as_str));
    question[SINCE] = json!(remembered.get(SINCE).and_then(|seconds| seconds.parse::<u32>().ok()));
    let Some(reply) = current_reply(call.told, &question) else {
        return Ok(RenewalLimits::with_question(question));
    };
    let answer = UserLookup::from_json(reply)?;
    if !answer.holds {
        if let Some(password) = password.filter(|_| answer.has_wrong_password) {
            refused.insert(name, password, call.now);
        }
        return Err(departed());
    }
    let login = build_login(call.txn, call.accessor, config, name, answer).await?;
    let renewal = login.token.renewal_limits();
    Ok(RenewalLimits { login: Some(Box::new(login)), ..renewal })
}

/// The login of a user whom the directory has accepted.
async fn build_login(
    txn: &mut dyn MountTxn,
    accessor: &str,
    config: Config,
    name: &str,
    answer: UserLookup,
) -> Result<Login> {
    let mut folded = name.to_lowercase();
    if config.username_as_alias {
        let usual = answer.is_respelled.then(|| answer.name.to_lowercase());
        let names =
            UserNames { typed: folded, usual, prefers_usual: answer.is_named_by_userattr, all: answer.login_names };
        folded = names.choose_alias(txn, accessor).await?;
    }
    let (mut groups, mut policies) = (BTreeSet::from_iter(answer.groups), Vec::new());
    let spellings = [Some(name), answer.is_respelled.then_some(answer.name.as_str())];
    let spellings = BTreeSet::from_iter(spellings.into_iter().flatten().map(|name| config.normalize_name(name)));
    for name in spellings {
        let known = mappings::get(txn, MappingKind::User, &name).await?.unwrap_or_default();
        groups.extend(known.groups);
        policies.extend(known.policies);
    }
    for group in &groups {
        if let Some(group) = mappings::get(txn, MappingKind::Group, &config.normalize_name(group)).await? {
            policies.extend(group.policies);
        }
    }
    let alias = match config.username_as_alias || answer.name.is_empty() {
        true => folded.clone(),
        false => answer.name,
    };
    Ok(Login {
        alias: Some(Alias { name: alias, metadata: [("name".to_string(), folded.clone())].into() }),
        display_name: folded.clone(),
        policies,
        metadata: [(USERNAME.to_string(), folded)].into(),
        groups: groups.into_iter().collect(),
        token: config.token,
        ..Login::default()
    })
}

/// Asks the directory to check the password, and for the user's groups.
pub(super) async fn query_directory(question: &Value, outside: ExternalContext<'_>) -> Result<Value> {
    let unread =
        |error: serde_json::Error| Error::Internal(format!("cannot read the question to the LDAP directory: {error}"));
    let config: Config = serde_json::from_value(question["config"].clone()).map_err(unread)?;
    let name = question["username"].as_str().unwrap_or_default();
    let since = question[SINCE].as_u64().map(|seconds| UnixTime(0).plus(Duration::from_secs(seconds)));
    let answer = check_user(&config, name, question["password"].as_str(), since, outside).await?;
    Ok(attach_question(serde_json::to_value(answer).map_err(unread)?, question))
}

/// Without a password, which needs a `binddn`, the user only has to exist and be neither disabled nor locked. Account and
/// password must also be those of the login at `since`.
async fn check_user(
    config: &Config,
    username: &str,
    password: Option<&str>,
    since: Option<UnixTime>,
    outside: ExternalContext<'_>,
) -> Result<UserLookup> {
    let mut directory = LdapConnection::connect(outside.runtime, &config.connection).await?;
    let dereference = DEREFERENCE.iter().position(|name| *name == config.dereference_aliases).unwrap_or(0) as u32;
    let by_search = config.discoverdn || !config.binddn.is_empty();
    let principal = format!("{username}@{}", config.upndomain);
    let filter = build_user_filter(config, username, by_search)?;
    let search = Search { base: &config.userdn, filter: &filter, attribute: config.userattr() };
    let mut user = None;
    if by_search {
        if !config.bind_as_server(&mut directory).await? {
            return Err(binddn_error());
        }
        let mut found = directory.search(&search, dereference).await?;
        // If the search finds several users, it is not clear which one logs in.
        user = found.pop().filter(|_| found.is_empty());
        if user.is_none() {
            return Ok(UserLookup { is_unknown: true, ..UserLookup::default() });
        }
    }
    let found = user.as_ref().and_then(|user| user.values.first().cloned()).unwrap_or_default();
    let dn = match &user {
        Some(user) => user.dn.clone(),
        None if !config.upndomain.is_empty() => principal,
        None => format!("{}={},{}", config.userattr(), escape_dn_value(username), config.userdn),
    };
    let (has_binddn, is_renewal) = (!config.binddn.is_empty(), since.is_some() || password.is_none());
    // This check comes before the bind, because binds with an outdated password can lock the account.
    let ended = ended_account_filter(outside.now, since);
    if has_binddn && is_renewal && is_account_blocked(&mut directory, &search, &ended, dereference).await? {
        return Ok(UserLookup { found, ..UserLookup::default() });
    }
    let bound = match password {
        // A directory may treat an empty name with any password as an anonymous login.
        Some(password) if !dn.is_empty() => directory.try_password(&dn, password).await?,
        None if has_binddn => BindResult::Accepted,
        _ => BindResult::Refused,
    };
    if bound != BindResult::Accepted {
        return Ok(UserLookup {
            found,
            has_wrong_password: bound == BindResult::WrongPassword,
            ..UserLookup::default()
        });
    }
    if user.is_none() && (!config.userdn.is_empty() || config.has_restrictive_filter()) {
        let found = match config.upndomain.is_empty() {
            // Another entry below `userdn` may have the same name, and belong to somebody else.
            true => directory.search_entry(&Search { base: &dn, ..search }, dereference).await,
            false => directory.search(&search, dereference).await,
        };
        // Many directories do not allow their users to search.
        let mut found = match found {
            Err(Error::Forbidden(_)) => Vec::new(),
            found => found?,
        };
        user = found.pop().filter(|_| found.is_empty());
        // A bind by principal name succeeds in the whole domain, so only the search shows that the user is below `userdn`.
        if user.is_none() && (config.has_restrictive_filter() || !config.upndomain.is_empty()) {
            tracing::warn!(
                "login refused: the LDAP directory accepts the password, but a search by this user with userfilter does \
                 not find exactly one entry below userdn. If users may not search, configure a binddn"
            );
            return Ok(UserLookup::default());
        }
    }
    let needs_names = config.username_as_alias && by_search && !is_renewal;
    let user = user.unwrap_or_default();
    let is_found = !user.dn.is_empty();
    let dn = if is_found { user.dn } else { dn };
    let name = user.values.into_iter().next().unwrap_or_default();
    let has_other_name = !name.is_empty() && name != username;
    // The user may not be allowed to search.
    if has_binddn
        && (has_other_name || needs_names || !config.anonymous_group_search)
        && !config.bind_as_server(&mut directory).await?
    {
        // A failed bind leaves the connection anonymous, and the search would miss the user's groups.
        return Err(binddn_error());
    }
    let identity = match is_found && !is_renewal {
        true => EntryIdentity::read(&mut directory, &dn, dereference).await?,
        false => EntryIdentity::default(),
    };
    let entry = UserEntry { config, dn: &dn, dereference };
    // No spelling may escape the groups and the mapping of the usual one.
    let is_respelled = has_other_name && entry.has_login_name(&mut directory, &name).await?;
    // Without a search, the bind has accepted only spellings of one name.
    let login_names = if needs_names {
        entry.login_names(&mut directory, username).await?
    } else {
        Vec::from_iter(username.is_ascii().then(|| username.to_lowercase()))
    };
    if config.anonymous_group_search && !directory.bind("", "").await? {
        return Err(Error::Unavailable("the LDAP directory refused the bind of anonymous_group_search".into()));
    }
    let mut groups = search_groups(config, &mut directory, username, &dn, dereference).await?;
    if is_respelled && !config.use_token_groups {
        groups.extend(search_groups(config, &mut directory, &name, &dn, dereference).await?);
    }
    Ok(UserLookup {
        holds: true,
        name,
        lacks_name: by_search && found.is_empty(),
        found,
        is_unknown: false,
        has_wrong_password: false,
        is_respelled,
        login_names,
        is_named_by_userattr: dn
            .split_once('=')
            .is_some_and(|(first, _)| first.eq_ignore_ascii_case(config.userattr())),
        groups,
        entry: identity,
    })
}

pub(super) fn binddn_error() -> Error {
    Error::Unavailable("the LDAP directory refused binddn and bindpass of the configuration".into())
}

/// Finds accounts that are locked or expired, or whose entry or password is younger than the login at `since`. It names the
/// attributes of OpenLDAP, 389 Directory Server, FreeIPA and Active Directory; an unknown one matches nothing.
fn ended_account_filter(now: UnixTime, since: Option<UnixTime>) -> String {
    let generalized = |time: UnixTime| format!("{}.0Z", &time.file_stamp().replace('-', "")[..14]);
    // Tenths of microseconds since 1601.
    let windows = |time: UnixTime| (time.seconds() + 11_644_473_600) * 10_000_000;
    let mut filter = format!("(|{LOCKED}(nsAccountLock=TRUE)(&(accountExpires>=1)(accountExpires<={}))", windows(now));
    filter.extend(["pwdEndTime", "krbPrincipalExpiration"].map(|name| format!("({name}<={})", generalized(now))));
    if let Some(later) = since.map(|since| since.plus(SKEW)) {
        let names = ["createTimestamp", "whenCreated", "pwdChangedTime", "krbLastPwdChange"];
        filter.extend(names.map(|name| format!("({name}>={})", generalized(later))));
        filter.extend([format!("(pwdLastSet>={})", windows(later))]);
    }
    filter + ")"
}

/// Whether the account is disabled or locked.
async fn is_account_blocked(
    directory: &mut LdapConnection,
    user: &Search<'_>,
    ended: &str,
    dereference: u32,
) -> Result<bool> {
    let search = Search { base: user.base, filter: user.filter, attribute: ACCOUNT_CONTROL };
    let found = directory.search(&search, dereference).await?;
    let mut controls = found.iter().flat_map(|user| &user.values).filter_map(|value| value.parse::<u32>().ok());
    if controls.any(|control| control & DISABLED != 0) {
        return Ok(true);
    }
    for condition in [ended, LOCKED] {
        let filter = format!("(&{}{condition})", user.filter);
        let search = Search { base: user.base, filter: &filter, attribute: NO_ATTRIBUTES };
        match directory.search(&search, dereference).await {
            // Some directories refuse filters with attributes that they do not know, or that this user may not read.
            Err(Error::Invalid(_) | Error::Forbidden(_)) => {}
            found => return Ok(!found?.is_empty()),
        }
    }
    Ok(false)
}

async fn search_groups(
    config: &Config,
    directory: &mut LdapConnection,
    username: &str,
    dn: &str,
    dereference: u32,
) -> Result<Vec<String>> {
    if config.use_token_groups {
        return search_token_groups(config, directory, dn, dereference).await;
    }
    if config.groupfilter.is_empty() || config.groupdn.is_empty() {
        return Ok(Vec::new());
    }
    let values = [("UserDN", &*escape(dn)), ("Username", &*escape(username))];
    let filter = fill_filter_template("groupfilter", &config.groupfilter, &values)?;
    let search = Search { base: &config.groupdn, filter: &filter, attribute: config.groupattr() };
    Ok(directory.search(&search, dereference).await?.into_iter().flat_map(|found| group_names(config, found)).collect())
}

async fn search_token_groups(
    config: &Config,
    directory: &mut LdapConnection,
    dn: &str,
    dereference: u32,
) -> Result<Vec<String>> {
    let ids = directory.read_entry(dn, TOKEN_GROUPS, dereference).await?.unwrap_or_default().bytes;
    let mut groups = Vec::new();
    if ids.len() > limits::GROUPS_OF_A_LOGIN {
        return Err(Error::invalid(format!("the user is in more than {} groups", limits::GROUPS_OF_A_LOGIN)));
    }
    for id in &ids {
        // The directory has no groups of other domains. No attribute is requested, so that the group's own name is
        // taken and not the groups in its `memberOf`.
        let group = directory.read_entry(&format!("<SID={}>", hex::encode(id)), NO_ATTRIBUTES, dereference).await?;
        groups.extend(group.into_iter().flat_map(|found| group_names(config, found)));
    }
    Ok(groups)
}

/// The names of the groups in a found entry.
fn group_names(config: &Config, found: SearchEntry) -> Vec<String> {
    let only_capitals = config.use_pre111_group_cn_behavior;
    match found.values.is_empty() {
        true => common_name(&found.dn, only_capitals).or(only_capitals.then_some(found.dn)).into_iter().collect(),
        // `memberOf` has distinguished names.
        false => found.values.into_iter().map(|value| common_name(&value, only_capitals).unwrap_or(value)).collect(),
    }
}

/// The first `cn` of a distinguished name; `None` if there is none.
fn common_name(dn: &str, only_capitals: bool) -> Option<String> {
    let mut rest = dn;
    loop {
        let end = first_rdn_end(rest);
        let (name, value) = rest[..end].split_once('=')?;
        if name.trim() == "CN" || (!only_capitals && name.trim().eq_ignore_ascii_case("cn")) {
            return Some(unescape_dn_value(value.trim()));
        }
        rest = rest.get(end + 1..)?;
    }
}

/// Position of the end of the first part of a distinguished name.
fn first_rdn_end(dn: &str) -> usize {
    let mut escaped = false;
    for (at, character) in dn.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            ',' => return at,
            _ => {}
        }
    }
    dn.len()
}

/// Escapes a text for use as a value in a distinguished name (RFC 4514, section 2.4).
fn escape_dn_value(text: &str) -> String {
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        let at_an_end = character == ' ' && (at == 0 || at + 1 == text.len()) || character == '#' && at == 0;
        match character {
            '\0' => escaped.push_str("\\00"),
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' | '=' => escaped.extend(['\\', character]),
            _ if at_an_end => escaped.extend(['\\', character]),
            _ => escaped.push(character),
        }
    }
    escaped
}

fn unescape_dn_value(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let in_hex = after.get(..2).and_then(|digits| hex::decode(digits).ok());
        match (first, in_hex) {
            (b'\\', Some(byte)) => {
                bytes.extend(byte);
                rest = &after[2..];
            }
            (b'\\', None) => {
                bytes.extend(after.first());
                rest = after.get(1..).unwrap_or_default();
            }
            _ => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    // Two groups must not get the same name.
    String::from_utf8(bytes).unwrap_or_else(|_| text.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_have_two_names() {
        let config = |enable_samaccountname_login: bool| Config {
            upndomain: "shop.test".into(),
            enable_samaccountname_login,
            ..Config::default()
        };
        let principal = "(userPrincipalName=a\\2a@shop.test)";
        assert_eq!(
            build_user_filter(&config(true), "a*", true).unwrap(),
            format!("(|{principal}(sAMAccountName=a\\2a))")
        );
        assert_eq!(build_user_filter(&config(true), "a*", false).unwrap(), principal);
        assert_eq!(build_user_filter(&config(false), "a*", true).unwrap(), principal);
    }

    /// Else everybody in the directory could log in where the filter names a group.
    #[test]
    fn the_filter_counts_for_each_name() {
        let staff = "(&({{.UserAttr}}={{.Username}})(memberOf=cn=staff))";
        let config = Config { userfilter: staff.into(), upndomain: "shop.test".into(), ..Config::default() };
        let principal = "(&(userPrincipalName=ann@shop.test)(memberOf=cn=staff))";
        for by_search in [true, false] {
            assert_eq!(build_user_filter(&config, "ann", by_search).unwrap(), principal);
        }
        let both = Config { enable_samaccountname_login: true, ..config.clone() };
        let account = "(&(sAMAccountName=ann)(memberOf=cn=staff))";
        assert_eq!(build_user_filter(&both, "ann", true).unwrap(), format!("(|{principal}{account})"));
        let plain = Config { upndomain: String::new(), userattr: "uid".into(), ..config };
        assert_eq!(build_user_filter(&plain, "ann", true).unwrap(), "(&(uid=ann)(memberOf=cn=staff))");
    }

    #[test]
    fn an_empty_setting_stands_for_the_default() {
        let empty =
            Config { userfilter: " ".into(), userattr: String::new(), groupattr: String::new(), ..Config::default() };
        assert_eq!(build_user_filter(&empty, "ann", true).unwrap(), "(cn=ann)");
        assert_eq!((empty.groupattr(), empty.has_restrictive_filter()), ("cn", false));
    }

    /// Else nobody could log in at a directory that does not allow its users to search.
    #[test]
    fn a_filter_that_finds_every_user_is_not_selective() {
        for (userfilter, is_selective) in [
            ("(uid={{.Username}})", false),
            ("(UID={{.Username}})", false),
            ("({{ .UserAttr }}={{ .Username }})", false),
            ("({{UserAttr}}={{Username}})", false),
            ("(cn={{.Username}})", true),
            ("(uid=ann)", true),
            ("(&({{.UserAttr}}={{.Username}})(memberOf=cn=staff))", true),
        ] {
            let config = Config { userfilter: userfilter.into(), userattr: "uid".into(), ..Config::default() };
            assert_eq!(config.has_restrictive_filter(), is_selective, "{userfilter}");
        }
    }

    #[test]
    fn names_within_names() {
        assert_eq!(escape_dn_value("a,ou=x"), r"a\,ou\=x");
        assert_eq!(escape_dn_value(" #a "), r"\ #a\ ");
        for (dn, name) in [
            ("cn=dev,ou=x", Some("dev")),
            (r"ou=y,CN=a\, b\c3\a4,dc=z", Some("a, bä")),
            ("ou=x,dc=cn", None),
            ("dev", None),
            ("", None),
        ] {
            assert_eq!(common_name(dn, false).as_deref(), name, "{dn}");
        }
    }
}
