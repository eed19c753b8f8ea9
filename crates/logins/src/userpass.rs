//! `userpass`: people and programs log in with a name and a password.

mod import;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use argon2::{Algorithm, Argon2, Params, PasswordHash, PasswordHasher, PasswordVerifier, Version};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::roles::{self, Role};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::policy::aliases::{PathAlias, alias};
use holdfast_backend::token_params::{FIELDS, OLDER, OLDER_FIELDS, TokenParams};
use holdfast_backend::{
    Alias, Backend, BoxResult, Call, Description, Effect, Login, Logins, MountTxn, RenewalLimits, fields,
};
use holdfast_base::limits;
use holdfast_base::runtime::{Entropy, Offload, Pool};
use holdfast_base::sync::Mutex;

pub struct Userpass;

const NAME: Field =
    Field::new("username", FieldKind::Text, "The user's name; upper and lower case are the same.").ignores_case();
const PASSWORD: Field = Field::new("password", FieldKind::Text, "The user's password.").main().secret();
const PASSWORD_HASH: Field =
    Field::new("password_hash", FieldKind::Text, "An argon2 or bcrypt hash of the password, instead of the password.")
        .secret();

static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "users",
        about: "All users.",
        fields: &[fields::AFTER, fields::LIMIT],
        verbs: &[list("Lists the names of the users.", serve!(roles::list::<User>))
            .with_response_fields(&[fields::KEYS])
            .daily("Users")],
    },
    Endpoint {
        path: "users/{username}",
        about: "A user: the password, and the settings of the user's tokens.",
        fields: joined![&[NAME, PASSWORD, PASSWORD_HASH], &FIELDS, &OLDER_FIELDS],
        verbs: &[
            read("Returns the user without the password.", serve!(roles::read::<User>, param(0)))
                .with_response_fields(&FIELDS),
            update("Creates a user, or changes the given fields.", serve!(roles::write::<User>, param(0)))
                .with_exists_check(roles::exists::<User>),
            delete("Deletes the user and its alias, and ends its tokens.", serve!(delete_user, param(0))),
        ],
    },
    Endpoint {
        path: "users/{username}/password",
        about: "The password of a user.",
        fields: &[NAME.names_from("users"), PASSWORD, PASSWORD_HASH],
        verbs: &[update("Changes the password.", serve!(change_password, param(0))).daily("Change the password")],
    },
    Endpoint {
        path: "users/{username}/policies",
        about: "The policies of a user.",
        fields: &[
            NAME,
            Field::new("token_policies", FieldKind::List, "Policies of the user's tokens.")
                .names_from("/sys/policies/acl"),
            field_named(&OLDER_FIELDS, "policies"),
        ],
        verbs: &[update("Changes the policies.", serve!(change_policies, param(0)))],
    },
    Endpoint {
        path: "login/{username}",
        about: "Logs a user in.",
        fields: &[NAME, PASSWORD.required()],
        verbs: &[update("Returns a token.", serve!(log_in, param(0))).without_authentication()],
    },
];

/// The stored record of a user.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct User {
    /// In the form `$argon2id$...`, or a bcrypt hash until a login has converted it. Empty if a rollback of an earlier
    /// release has removed it.
    password_hash: String,
    token: TokenParams,
}

impl Backend for Userpass {
    fn about(&self) -> &'static str {
        "Logs people and programs in by a name and a password."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            locks_out_users: true,
            path_aliases: PATH_ALIASES,
            named_records: &[("users/", ObjectKind::Users, "users/")],
            unnamed_records: &["deleted-users/", "password-times/"],
            importer: Some(&Userpass),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }
}

impl Logins for Userpass {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(async move {
            let name = remembered.get("username").map(String::as_str).unwrap_or_default();
            let user: Option<User> = roles::get(call.txn, name).await?;
            let user = user.ok_or_else(|| Error::invalid("the user of this token does not exist any more"))?;
            Ok(roles::renewal_with_same_policies(user.token))
        })
    }
}

impl Role for User {
    const FOLDER: &'static str = "users/";

    fn add_to_json(&mut self, _: &mut Map<String, Value>) {}

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(mut call: Call<'_>, name: &str, found: Option<User>) -> Result<Effect> {
        let request = call.request;
        let is_new = found.is_none();
        let mut user = found.unwrap_or_default();
        match requested_hash(&mut call).await? {
            Some(hash) => user.password_hash = hash,
            None if is_new => return Err(missing_password_error()),
            None => {}
        }
        user.token.apply_fields_with_legacy_names(request, &OLDER)?;
        roles::put(call.txn, name, &user);
        Ok(Response::empty().into())
    }
}

/// Returns the hash to store for the field `password`, or else for `password_hash`.
async fn requested_hash(call: &mut Call<'_>) -> Result<Option<String>> {
    if let Some(password) = parse_password(call.request)? {
        return hash_password(call.offload, call.entropy, password).await.map(Some);
    }
    let Some(hash) = call.request.text("password_hash")?.filter(|hash| !hash.is_empty()) else { return Ok(None) };
    check_hash(&hash)?;
    Ok(Some(hash))
}

/// # Errors
/// 400 if the text is no argon2 or bcrypt hash, or if its cost exceeds the limits.
fn check_hash(hash: &str) -> Result<()> {
    let is_argon2 = PasswordHash::new(hash).is_ok_and(|hash| hash.algorithm.as_str().starts_with("argon2"));
    let expected = match bcrypt_cost(hash) {
        None if !is_argon2 => "an argon2 hash in its `$argon2id$...` form, or a bcrypt hash".to_string(),
        _ if is_within_cost_limits(hash, 1) => return Ok(()),
        Some(_) => format!("a bcrypt cost from {BCRYPT_COST_MIN} to {}", limits::BCRYPT_COST),
        None => {
            let (memory, work, lanes) = (limits::ARGON2_MEMORY, limits::ARGON2_WORK, limits::ARGON2_LANES);
            format!("m up to {memory}, m times t up to {work}, and p up to {lanes}")
        }
    };
    Err(Error::field("password_hash", &format!("expected {expected}")))
}

const PATH_ALIASES: &[PathAlias] = &[alias("users/{name}/policies", "users/{name}").narrower()];

async fn delete_user(call: Call<'_>, name: &str) -> Result<Effect> {
    let name = name.to_lowercase();
    // A user that an earlier release has deleted may still have tokens and an alias.
    User::delete(call, &name).await?;
    Ok(Effect::DeleteUser { login_path: format!("login/{name}"), alias: name })
}

async fn change_password(mut call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let mut user = require_user(call.txn, &name).await?;
    user.password_hash = requested_hash(&mut call).await?.ok_or_else(missing_password_error)?;
    roles::put(call.txn, &name, &user);
    Ok(Response::empty())
}

async fn change_policies(call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let mut user = require_user(call.txn, &name).await?;
    user.token
        .apply_fields_with_legacy_names(&call.request.with_only_fields(&["token_policies", "policies"]), &OLDER)?;
    // At this path, Vault converts the names to lower case.
    user.token.policies = holdfast_backend::policy::name::normalize_in_order(&user.token.policies);
    roles::put(call.txn, &name, &user);
    Ok(Response::empty())
}

async fn require_user(txn: &mut dyn MountTxn, name: &str) -> Result<User> {
    roles::get(txn, name).await?.ok_or_else(|| Error::invalid("username does not exist"))
}

fn missing_password_error() -> Error {
    Error::invalid("missing password")
}

async fn log_in(call: Call<'_>, name: &str) -> Result<Effect> {
    let name = name.to_lowercase();
    let password = Zeroizing::new(call.request.required_text("password")?);
    let user: Option<User> = roles::get(call.txn, &name).await?;
    let user = user.filter(|user| {
        let is_usable = is_within_cost_limits(&user.password_hash, STORED_HASH_FACTOR);
        if !is_usable {
            let reason = if user.password_hash.is_empty() { "was removed by a rollback" } else { "exceeds the limits" };
            tracing::warn!(user = name, "login refused: the user's password hash {reason}; set a new password");
        }
        is_usable
    });
    // A hash is checked also for an unknown user: neither the time nor the error reveals which users exist.
    let known = user.as_ref().map_or_else(|| HASH_OF_NOBODY.clone(), |user| user.password_hash.clone());
    let (fits, password) =
        call.offload.run(Pool::Compute, move || (verify_password(&known, &password), password)).await;
    let error = Error::invalid("invalid username or password");
    let user = match user {
        Some(user) if fits => user,
        Some(_) => return Ok(Effect::Refuse { name, error }),
        None => return Ok(Effect::RefuseUnknown { name, error }),
    };
    let conversions = call.kept.get_or_default::<Conversions>("conversions");
    let is_converted = store_conversions(call.txn, &conversions).await?.contains(&name);
    // bcrypt reads only the first bytes, and repeats a short password after a zero byte. So another password than the
    // user's own may fit in these two cases, and must not replace it.
    let is_exact = password.len() < BCRYPT_PASSWORD_BYTES && !password.contains('\0');
    if bcrypt_cost(&user.password_hash).is_some() && is_exact && !is_converted {
        let (name, old, salt) = (name.clone(), user.password_hash, call.entropy.bytes());
        let convert = move || {
            let new = compute_hash(&password, &salt);
            conversions.lock().extend(new.map(|new| Conversion { name, old, new }));
        };
        // The login does not wait for the job. If no thread is free, a later login starts it.
        call.offload.run(Pool::Compute, convert).now_or_never();
    }
    let username = || [("username".to_string(), name.clone())].into();
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: name.clone(), ..Alias::default() }),
        metadata: username(),
        remembered: username(),
        display_name: name,
        token: user.token,
        ..Login::default()
    })))
}

/// An argon2 hash that is to replace a user's bcrypt hash.
struct Conversion {
    name: String,
    old: String,
    new: String,
}

type Conversions = Mutex<Vec<Conversion>>;

/// Stores the hashes that were computed since the mount's last login. Returns the names of their users.
async fn store_conversions(txn: &mut dyn MountTxn, conversions: &Conversions) -> Result<Vec<String>> {
    let (finished, mut names) = (std::mem::take(&mut *conversions.lock()), Vec::new());
    for Conversion { name, old, new } in finished {
        if let Some(user) = roles::get::<User>(txn, &name).await?.filter(|user| user.password_hash == old) {
            roles::put(txn, &name, &User { password_hash: new, ..user });
            names.push(name);
        }
    }
    Ok(names)
}

fn parse_password(request: &Request) -> Result<Option<Zeroizing<String>>> {
    Ok(request.text("password")?.filter(|password| !password.is_empty()).map(Zeroizing::new))
}

/// 19 MiB and two passes: the minimum for argon2id in OWASP's password storage cheat sheet.
fn argon2() -> Argon2<'static> {
    let params = Params::new(19 * 1024, 2, 1, None).unwrap_or_default();
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

async fn hash_password(offload: &Offload, entropy: &Entropy, password: Zeroizing<String>) -> Result<String> {
    let salt = entropy.bytes();
    offload.run(Pool::Compute, move || compute_hash(&password, &salt)).await
}

fn compute_hash(password: &str, salt: &[u8; 16]) -> Result<String> {
    let hash = argon2().hash_password_with_salt(password.as_bytes(), salt);
    hash.map(|hash| hash.to_string()).map_err(|error| Error::Internal(format!("cannot hash the password: {error}")))
}

/// Earlier releases stored hashes of any cost. Those up to this multiple of the limits still work.
const STORED_HASH_FACTOR: u64 = 2;

/// Returns whether the memory and time of a hash are within `factor` times the limits.
fn is_within_cost_limits(hash: &str, factor: u64) -> bool {
    if let Some(cost) = bcrypt_cost(hash) {
        return (BCRYPT_COST_MIN..=limits::BCRYPT_COST).contains(&cost);
    }
    let Ok(hash) = PasswordHash::new(hash) else { return false };
    // Reads the numbers before the library does, because it multiplies the lanes without a check for overflow.
    let largest = |name: &str, default: u32| {
        let values = hash.params.iter().filter(|(known, _)| known.as_str() == name);
        u64::from(values.map(|(_, value)| value.decimal().unwrap_or(u32::MAX)).max().unwrap_or(default))
    };
    let memory = largest("m", Params::DEFAULT_M_COST);
    memory <= limits::ARGON2_MEMORY * factor
        && memory * largest("t", Params::DEFAULT_T_COST) <= limits::ARGON2_WORK * factor
        && largest("p", Params::DEFAULT_P_COST) <= limits::ARGON2_LANES * factor
}

const BCRYPT_COST_MIN: u32 = 4;

/// Number of bytes of a password that bcrypt reads.
const BCRYPT_PASSWORD_BYTES: usize = 72;

/// Returns the cost of a bcrypt hash; `None` for any other text. `$2x$` marks the hashes of a faulty program.
fn bcrypt_cost(hash: &str) -> Option<u32> {
    let rest = ["$2a$", "$2b$", "$2y$"].iter().find_map(|version| hash.strip_prefix(version))?;
    let (cost, digits) = rest.split_once('$')?;
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"./".contains(&byte);
    (cost.len() == 2 && digits.len() == 53 && digits.bytes().all(is_digit)).then(|| cost.parse().ok())?
}

fn verify_password(known: &str, password: &str) -> bool {
    if bcrypt_cost(known).is_some() {
        return bcrypt::verify(password, known).unwrap_or(false);
    }
    PasswordHash::new(known).is_ok_and(|hash| argon2().verify_password(password.as_bytes(), &hash).is_ok())
}

/// The hash of a password that no user has, made with the same parameters as the hashes of users.
static HASH_OF_NOBODY: LazyLock<String> = LazyLock::new(|| compute_hash("\0nobody", &[7; 16]).unwrap_or_default());

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::json;
    use holdfast_backend::testing::TestMount;

    #[test]
    fn a_user_logs_in_with_the_password_alone() {
        let mut mount = TestMount::new(Userpass);
        let wrong = Err(Error::invalid("invalid username or password"));
        mount.update("users/Ann", json!({"password": "sesame", "token_policies": "dev", "token_ttl": "1h"})).unwrap();
        let login = mount.login("login/ANN", json!({"password": "sesame"})).unwrap();
        assert_eq!((login.display_name.as_str(), login.token.policies.as_slice()), ("ann", &["dev".to_string()][..]));
        for (name, password) in [("ann", "Sesame"), ("ann", "\0nobody"), ("bob", "\0nobody"), ("bob", "sesame")] {
            let refused = mount.login(&format!("login/{name}"), json!({ "password": password }));
            assert_eq!(refused.map(|login| login.display_name), wrong, "{name} {password}");
        }
        mount.update("users/ann/password", json!({"password": "other"})).unwrap();
        assert!(mount.login("login/ann", json!({"password": "sesame"})).is_err());
        let shown = mount.read("users/ann", json!({})).unwrap().data.unwrap();
        assert_eq!((&shown["token_ttl"], shown.get("password_hash")), (&json!(3600), None));
        assert_eq!(mount.update("users/new", json!({})).unwrap_err(), Error::invalid("missing password"));
    }

    fn bcrypt_hash(password: &str) -> String {
        bcrypt::hash_with_salt(password, BCRYPT_COST_MIN, [7; 16]).unwrap().to_string()
    }

    fn stored_hash(mount: &TestMount<Userpass>) -> String {
        json::decode::<User>("", &mount.stored_value("users/ann").unwrap()).unwrap().password_hash
    }

    #[test]
    fn logins_replace_a_bcrypt_hash() {
        let mut mount = TestMount::new(Userpass);
        for (path, password) in [("users/ann", "sesame"), ("users/ann/password", "other")] {
            mount.update(path, json!({ "password_hash": bcrypt_hash(password) })).unwrap();
            assert!(mount.login("login/ann", json!({"password": "wrong"})).is_err());
            assert_eq!(stored_hash(&mount), bcrypt_hash(password));
            mount.login("login/ann", json!({ "password": password })).unwrap();
            for _ in 0..2 {
                mount.login("login/ann", json!({ "password": password })).unwrap();
                assert!(stored_hash(&mount).starts_with("$argon2id$"), "{path}");
            }
        }
    }

    #[test]
    fn a_conversion_brings_no_replaced_password_back() {
        let mut mount = TestMount::new(Userpass);
        mount.update("users/ann", json!({ "password_hash": bcrypt_hash("old") })).unwrap();
        mount.login("login/ann", json!({ "password": "old" })).unwrap();
        mount.update("users/ann", json!({ "password": "new" })).unwrap();
        mount.login("login/ann", json!({ "password": "new" })).unwrap();
        assert!(mount.login("login/ann", json!({ "password": "old" })).is_err());
    }

    #[test]
    fn a_password_that_bcrypt_confuses_replaces_nothing() {
        let mut mount = TestMount::new(Userpass);
        let long = "a".repeat(72);
        for (own, confused) in [(format!("{long}b"), long), ("ab".into(), "ab\0ab".into())] {
            mount.update("users/ann", json!({ "password_hash": bcrypt_hash(&own) })).unwrap();
            for _ in 0..2 {
                mount.login("login/ann", json!({ "password": confused })).unwrap();
            }
            assert_eq!(stored_hash(&mount), bcrypt_hash(&own));
        }
    }

    #[test]
    fn the_cost_of_a_bcrypt_hash_is_limited() {
        let mut mount = TestMount::new(Userpass);
        let hash = |front: &str| format!("{front}{}", &bcrypt_hash("sesame")[7..]);
        for (front, is_taken) in
            [("$2a$14$", true), ("$2y$04$", true), ("$2b$15$", false), ("$2b$03$", false), ("$2x$10$", false)]
        {
            assert_eq!(mount.update("users/ann", json!({ "password_hash": hash(front) })).is_ok(), is_taken, "{front}");
        }
        let user = User { password_hash: hash("$2b$31$"), ..User::default() };
        mount.store("users/ann", &json::encode(&user));
        assert!(mount.login("login/ann", json!({"password": "sesame"})).is_err());
    }

    fn hash_with_costs(costs: &str) -> String {
        format!("$argon2id$v=19${costs}$c2FsdHNhbHQ${}", "A".repeat(43))
    }

    #[test]
    fn costly_hashes_are_refused() {
        let mut mount = TestMount::new(Userpass);
        let mut write = |costs| mount.update("users/me", json!({ "password_hash": hash_with_costs(costs) }));
        for costs in ["m=65536,t=3,p=4", "m=102400,t=2,p=8", "m=7168,t=5,p=1"] {
            assert!(write(costs).is_ok(), "{costs}");
        }
        for costs in ["m=4294967295,t=1,p=1", "m=19456,t=200,p=1", "m=19456,t=1,p=4294967295", "m=8,m=4294967295,t=1"] {
            assert!(write(costs).unwrap_err().to_string().contains("password_hash"), "{costs}");
        }
    }

    #[test]
    fn a_stored_costly_hash_is_not_computed() {
        let mut mount = TestMount::new(Userpass);
        let user = User { password_hash: hash_with_costs("m=4294967295,t=1,p=1"), ..User::default() };
        mount.store("users/me", &json::encode(&user));
        let refused = mount.login("login/me", json!({"password": "any"})).map(|login| login.display_name);
        assert_eq!(refused, Err(Error::invalid("invalid username or password")));
        assert!(is_within_cost_limits(&hash_with_costs("m=262144,t=3,p=1"), STORED_HASH_FACTOR));
    }
}
