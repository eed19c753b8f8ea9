//! `userpass`: people and programs log in with a name and a password.

mod import;

use std::sync::LazyLock;

use argon2::password_hash::{PasswordHash, PasswordHasher, PasswordVerifier, SaltString};
use argon2::{Algorithm, Argon2, Params, Version};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::roles::{self, Role};
use crate::backend::endpoint::{Endpoint, serve};
use crate::backend::import::Importer;
use crate::backend::token_params::{FIELDS, OLDER, OLDER_FIELDS, TokenParams, with_token_fields};
use crate::backend::{Alias, Backend, Call, Effect, Login, MountTxn, RenewalLimits, fields};
use crate::limits;
use crate::logical::endpoint::{delete, list, read, update};
use crate::logical::route::{Field, FieldKind, joined};
use crate::logical::{Error, Request, Response, Result};
use crate::runtime::{Entropy, Offload, Pool};

pub struct Userpass;

const NAME: Field =
    Field::new("username", FieldKind::Text, "The user's name; upper and lower case are the same.").ignores_case();
const PASSWORD: Field = Field::new("password", FieldKind::Text, "The user's password.").secret();

static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "users",
        about: "All users.",
        fields: &[fields::AFTER, fields::LIMIT],
        verbs: &[
            list("Lists the names of the users.", serve!(roles::list::<User>)).with_response_fields(&[fields::KEYS])
        ],
    },
    Endpoint {
        path: "users/{username}",
        about: "A user: the password, and the settings of the user's tokens.",
        fields: joined![
            with_token_fields![
                NAME,
                PASSWORD,
                Field::new(
                    "password_hash",
                    FieldKind::Text,
                    "An argon2 hash of the password, instead of the password."
                )
                .secret(),
            ],
            &OLDER_FIELDS
        ],
        verbs: &[
            read("Returns the user without the password.", serve!(roles::read::<User>, 0))
                .with_response_fields(&FIELDS),
            update("Creates a user, or changes the given fields.", serve!(roles::write::<User>, 0))
                .with_exists_check(roles::exists::<User>),
            delete("Deletes the user. The user's tokens stay valid.", serve!(roles::delete::<User>, 0)),
        ],
    },
    Endpoint {
        path: "users/{username}/password",
        about: "The password of a user.",
        fields: &[
            NAME,
            PASSWORD.required(),
            Field::unsupported("password_hash", "is not supported here: write it to users/NAME"),
        ],
        verbs: &[update("Changes the password.", serve!(change_password, 0))],
    },
    Endpoint {
        path: "users/{username}/policies",
        about: "The policies of a user.",
        fields: &[
            NAME,
            Field::new("token_policies", FieldKind::List, "Policies of the user's tokens."),
            OLDER_FIELDS[4],
        ],
        verbs: &[update("Changes the policies.", serve!(change_policies, 0))],
    },
    Endpoint {
        path: "login/{username}",
        about: "Logs a user in.",
        fields: &[NAME, PASSWORD.required()],
        verbs: &[update("Returns a token.", serve!(log_in, 0)).without_authentication()],
    },
];

/// The stored record of a user.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct User {
    /// In the form `$argon2id$...`.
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

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Userpass)
    }

    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a std::collections::BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        Box::pin(async move {
            let name = remembered.get("username").map(String::as_str).unwrap_or_default();
            let user: Option<User> = roles::get(call.txn, name).await?;
            // The tokens of a deleted user stay valid until they end, but are not renewed.
            let user = user.ok_or_else(|| Error::invalid("the user of this token does not exist any more"))?;
            Ok(user.token.renewal_limits())
        })
    }
}

impl Role for User {
    const FOLDER: &'static str = "users/";

    fn add_to_json(&mut self, _: &mut Map<String, Value>) {}

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<User>) -> Result<Effect> {
        let request = call.request;
        let is_new = found.is_none();
        let mut user = found.unwrap_or_default();
        match (parse_password(request)?, request.text("password_hash")?.filter(|hash| !hash.is_empty())) {
            (Some(password), _) => user.password_hash = hash_password(call.offload, call.entropy, password).await?,
            (None, Some(hash)) => {
                let parsed = PasswordHash::new(&hash).ok();
                parsed.filter(|hash| hash.algorithm.as_str().starts_with("argon2")).ok_or_else(|| {
                    Error::field("password_hash", "expected an argon2 hash in its `$argon2id$...` form")
                })?;
                if !is_within_cost_limits(&hash, 1) {
                    let (memory, work, lanes) = (limits::ARGON2_MEMORY, limits::ARGON2_WORK, limits::ARGON2_LANES);
                    let text = format!("expected m up to {memory}, m times t up to {work}, and p up to {lanes}");
                    return Err(Error::field("password_hash", &text));
                }
                user.password_hash = hash;
            }
            (None, None) if is_new => return Err(missing_password_error()),
            (None, None) => {}
        }
        user.token.apply_fields_with_legacy_names(request, &OLDER)?;
        roles::put(call.txn, name, &user);
        Ok(Response::empty().into())
    }
}

async fn change_password(call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let mut user = require_user(call.txn, &name).await?;
    let password = parse_password(call.request)?.ok_or_else(missing_password_error)?;
    user.password_hash = hash_password(call.offload, call.entropy, password).await?;
    roles::put(call.txn, &name, &user);
    Ok(Response::empty())
}

async fn change_policies(call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let mut user = require_user(call.txn, &name).await?;
    user.token
        .apply_fields_with_legacy_names(&call.request.with_only_fields(&["token_policies", "policies"]), &OLDER)?;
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
    let password = parse_password(call.request)?.ok_or_else(missing_password_error)?;
    let user: Option<User> = roles::get(call.txn, &name).await?;
    let user = user.filter(|user| {
        let is_usable = is_within_cost_limits(&user.password_hash, STORED_HASH_FACTOR);
        if !is_usable {
            tracing::warn!(
                user = name,
                "login refused: the user's password hash exceeds the limits; set a new password"
            );
        }
        is_usable
    });
    // A hash is checked also for an unknown user: neither the time nor the error reveals which users exist.
    let known = user.as_ref().map_or_else(|| HASH_OF_NOBODY.clone(), |user| user.password_hash.clone());
    let fits = call.offload.run(Pool::Compute, move || verify_password(&known, &password)).await;
    let error = Error::invalid("invalid username or password");
    let user = match user {
        Some(user) if fits => user,
        Some(_) => return Ok(Effect::Refuse { name, error }),
        None => return Ok(Effect::RefuseUnknown { name, error }),
    };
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

fn parse_password(request: &Request) -> Result<Option<Zeroizing<String>>> {
    Ok(request.text("password")?.filter(|password| !password.is_empty()).map(Zeroizing::new))
}

/// 19 MiB and two passes: the minimum for argon2id in OWASP's password storage cheat sheet.
fn argon2() -> Argon2<'static> {
    let params = Params::new(19 * 1024, 2, 1, None).unwrap_or_default();
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
}

async fn hash_password(offload: &Offload, entropy: &Entropy, password: Zeroizing<String>) -> Result<String> {
    let salt: [u8; 16] = entropy.bytes();
    let made = offload.run(Pool::Compute, move || {
        let salt = SaltString::encode_b64(&salt)?;
        argon2().hash_password(password.as_bytes(), &salt).map(|hash| hash.to_string())
    });
    made.await.map_err(|error| Error::Internal(format!("cannot hash the password: {error}")))
}

/// Earlier releases stored hashes of any cost. Those up to this multiple of the limits still work.
const STORED_HASH_FACTOR: u64 = 2;

/// Returns whether the memory and time of a hash are within `factor` times the limits.
fn is_within_cost_limits(hash: &str, factor: u64) -> bool {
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

fn verify_password(known: &str, password: &str) -> bool {
    PasswordHash::new(known).is_ok_and(|hash| argon2().verify_password(password.as_bytes(), &hash).is_ok())
}

/// The hash of a password that no user has, made with the same parameters as the hashes of users.
static HASH_OF_NOBODY: LazyLock<String> = LazyLock::new(|| {
    let salt = SaltString::encode_b64(&[7; 16]);
    let hash = salt.and_then(|salt| argon2().hash_password(b"\0nobody", &salt).map(|hash| hash.to_string()));
    hash.unwrap_or_default()
});

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::backend::testing::TestMount;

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
        mount.store("users/me", &crate::backend::json::encode(&user));
        let refused = mount.login("login/me", json!({"password": "any"})).map(|login| login.display_name);
        assert_eq!(refused, Err(Error::invalid("invalid username or password")));
        assert!(is_within_cost_limits(&hash_with_costs("m=262144,t=3,p=1"), STORED_HASH_FACTOR));
    }
}
