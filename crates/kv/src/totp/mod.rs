//! TOTP: creates and checks time-based one-time passwords (RFC 6238).

mod import;
pub mod key;
pub mod qr;

use serde_json::{Value, json};

use self::key::{Algorithm, Key, OtpauthUrl, decode_base32};
use holdfast_backend::MountTxn;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{self, AFTER, KEYS as NAMES, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::objects::Objects;
use holdfast_backend::{Backend, Call, Description, MountRecovery, json};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::secret::Secret;

pub struct Totp;

impl Backend for Totp {
    fn about(&self) -> &'static str {
        "Creates and checks time-based one-time passwords (TOTP)."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            mount_recovery: MountRecovery::Allowed,
            unnamed_records: &[DELETED_CODES],
            split_record: Objects::of_key,
            importer: Some(&Totp),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn find(&self, path: &str) -> Option<&'static Endpoint> {
        let (endpoint, params) = Endpoint::find(ENDPOINTS.iter(), path)?;
        params.iter().all(|name| is_valid_name(name)).then_some(endpoint)
    }
}

/// Creates a key, or imports one.
async fn create_key(call: Call<'_>, name: &str) -> Result<Response> {
    let request = call.request;
    let text = |field: &str| Ok::<_, Error>(request.text(field)?.unwrap_or_default());
    let (given, url) = (text("key")?, text("url")?);
    let is_own = request.flag("generate")?.unwrap_or(false);
    let secret = match is_own {
        true if !given.is_empty() => return Err(Error::invalid("a key should not be passed if generate is true")),
        true if !url.is_empty() => return Err(Error::invalid("a url should not be passed if generate is true")),
        true => {
            let size = request.integer("key_size")?.unwrap_or_default();
            let size = usize::try_from(size).ok().filter(|size| *size > 0);
            let size = size.ok_or_else(|| Error::invalid("the key_size value must be greater than zero"))?;
            if size > KEY_BYTES {
                return Err(Error::invalid(format!("the key_size value must be at most {KEY_BYTES}")));
            }
            let mut secret = vec![0; size];
            call.entropy.fill(&mut secret);
            Some(Secret::new(secret))
        }
        false => None,
    };
    let described = if url.is_empty() { OtpauthUrl::default() } else { OtpauthUrl::parse(&url)? };
    let secret = match secret {
        Some(secret) => secret,
        None => {
            let given = described.secret.clone().filter(|secret| !secret.is_empty()).unwrap_or(given);
            if given.is_empty() {
                return Err(Error::invalid("the key value is required"));
            }
            decode_base32(&given)?
        }
    };
    let mut key = Key {
        issuer: if described.issuer.is_empty() { text("issuer")? } else { described.issuer },
        account: if described.account.is_empty() { text("account_name")? } else { described.account },
        period: match described.period.or(request.duration("period")?).unwrap_or_default().as_secs() {
            0 => return Err(Error::invalid("the period value must be greater than zero")),
            seconds => seconds,
        },
        digits: match described.digits.or(request.integer("digits")?) {
            Some(6) => 6,
            Some(8) => 8,
            _ => return Err(Error::invalid("the digits value can only be 6 or 8")),
        },
        algorithm: Algorithm::from_name(&described.algorithm.unwrap_or(text("algorithm")?))?,
        skew: match request.integer("skew")?.unwrap_or_default() {
            skew @ 0..=1 => skew.unsigned_abs(),
            _ => return Err(Error::invalid("the skew value must be 0 or 1")),
        },
        ..Key::new(&secret)
    };
    let old: Option<Key> = json::get(call.txn, &storage_key(name)).await?;
    if let Some(old) = old {
        key.used = old.used.iter().copied().filter(|step| old.code(*step) == key.code(*step)).collect();
    }
    let used = load_deleted_codes(call.txn, call.now).await?;
    let used: Vec<u64> =
        used.iter().filter(|it| it.key == name && it.code == key.code(it.step)).map(|it| it.step).collect();
    key.used.extend(used);
    let answer = if is_own { export_new_key(request, &key)? } else { None };
    call.txn.put(&storage_key(name), &zeroize::Zeroizing::new(json::encode(&key)));
    Ok(answer.map_or_else(Response::empty, Response::data))
}

/// Returns the URL and QR code of a new key. Its secret is not shown again.
fn export_new_key(request: &Request, key: &Key) -> Result<Option<Value>> {
    if key.account.is_empty() {
        return Err(Error::invalid("the account_name value is required for generated keys"));
    }
    if key.issuer.is_empty() {
        return Err(Error::invalid("the issuer value is required for generated keys"));
    }
    let size = request.integer("qr_size")?.unwrap_or_default();
    let size = u32::try_from(size).map_err(|_| {
        let text = if size < 0 { "greater than or equal to zero" } else { "smaller" };
        Error::invalid(format!("the qr_size value must be {text}"))
    })?;
    if !request.flag("exported")?.unwrap_or_default() {
        return Ok(None);
    }
    let url = key.url();
    Ok(Some(match size {
        0 => json!({ "url": url }),
        _ => json!({ "barcode": qr::render_png(&url, size)?, "url": url }),
    }))
}

/// Returns the current code.
async fn generate_code(call: Call<'_>, name: &str) -> Result<Response> {
    let now = call.now;
    let key = load_key(call, name).await?.ok_or_else(|| unknown_key_error(name))?;
    let step = key.time_step(now);
    Ok(Response::data(json!({
        "code": key.code(step),
        "generated": now.seconds(),
        "expire_time": key.step_end(step),
        "period": format!("{}s", key.period),
    })))
}

/// Checks a code. A valid code is accepted once.
async fn validate_code(call: Call<'_>, name: &str) -> Result<Response> {
    let code = call.request.required_text("code")?;
    let mut key: Key = json::get(call.txn, &storage_key(name)).await?.ok_or_else(|| unknown_key_error(name))?;
    let Some(step) = key.find_matching_step(&code, call.now) else {
        return Ok(Response::data(json!({ "valid": false })));
    };
    plant!("totp-code-reused", key.used.clear());
    if key.used.contains(&step) {
        return Err(Error::invalid("code already used; wait until the next time period"));
    }
    let oldest = key.time_step(call.now).saturating_sub(key.skew);
    key.used.retain(|used| *used >= oldest);
    key.used.push(step);
    call.txn.put(&storage_key(name), &zeroize::Zeroizing::new(json::encode(&key)));
    Ok(Response::data(json!({ "valid": true })))
}

async fn list_keys(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, FOLDER, "").await
}

/// The record of the used codes of deleted keys: an import of the same secret must not make them valid again.
const DELETED_CODES: &str = "used-codes";

#[derive(serde::Serialize, serde::Deserialize)]
struct UsedCode {
    key: String,
    step: u64,
    code: String,
    /// Seconds since 1970.
    valid_until: u64,
}

async fn load_deleted_codes(txn: &mut dyn MountTxn, now: UnixTime) -> Result<Vec<UsedCode>> {
    let mut codes: Vec<UsedCode> = json::get(txn, DELETED_CODES).await?.unwrap_or_default();
    codes.retain(|code| code.valid_until >= now.seconds().unsigned_abs());
    Ok(codes)
}

async fn delete_key(call: Call<'_>, name: &str) -> Result<Response> {
    let key: Option<Key> = json::get(call.txn, &storage_key(name)).await?;
    if let Some(key) = key.filter(|key| key.used.iter().any(|step| step + key.skew >= key.time_step(call.now))) {
        let mut codes = load_deleted_codes(call.txn, call.now).await?;
        codes.extend(key.used.iter().map(|&step| UsedCode {
            key: name.into(),
            step,
            code: key.code(step),
            valid_until: key.step_end(step + key.skew),
        }));
        json::put(call.txn, DELETED_CODES, &codes);
    }
    call.txn.delete(&storage_key(name));
    Ok(Response::empty())
}

async fn read_key(call: Call<'_>, name: &str) -> Result<Response> {
    let key = load_key(call, name).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "account_name": key.account,
        "algorithm": key.algorithm.name(),
        "digits": key.digits,
        "issuer": key.issuer,
        "period": key.period,
    })))
}

async fn load_key(call: Call<'_>, name: &str) -> Result<Option<Key>> {
    json::get(call.txn, &storage_key(name)).await
}

fn unknown_key_error(name: &str) -> Error {
    Error::invalid(format!("unknown key: {name}"))
}

fn storage_key(name: &str) -> String {
    format!("{FOLDER}{name}")
}

/// Returns whether the text is a valid name: letters, digits and `_`. In the middle, `-`, `.` and `@` are allowed too.
fn is_valid_name(name: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.starts_with(word) && name.ends_with(word) && name.chars().all(|c| word(c) || "-.@".contains(c))
}

const FOLDER: &str = "keys/";

/// Maximum size of a new key, in bytes.
const KEY_BYTES: usize = 512;

static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "keys",
        about: "Keys for one-time passwords.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the keys.", serve!(list_keys)).with_response_fields(&[NAMES]).daily("Keys")],
    },
    Endpoint {
        path: "keys/{name}",
        about: "A key for one-time passwords.",
        fields: &[
            Field::new("generate", FieldKind::Flag, "Whether to create the key here.").main(),
            EXPORTED,
            KEY_SIZE,
            QR_SIZE,
            Field::new("key", FieldKind::Text, "An existing key, base32.").main().secret(),
            Field::new(
                "url",
                FieldKind::Text,
                "An otpauth:// URL with an existing key. Its settings override the other fields.",
            )
            .main()
            .secret(),
            ACCOUNT,
            ISSUER,
            ALGORITHM,
            DIGITS,
            PERIOD,
            SKEW,
        ],
        verbs: &[
            read("Returns the settings of the key, without its secret.", serve!(read_key, param(0)))
                .with_response_fields(&[ACCOUNT, ISSUER, ALGORITHM, DIGITS, PERIOD]),
            update(
                "Imports a key, or creates one and returns it. It is not shown again.",
                serve!(create_key, param(0)),
            )
            .daily("Add a key")
            .replaces_object()
            .with_response_fields(&[
                Field::new("url", FieldKind::Text, "URL for authenticator apps.").secret(),
                Field::new("barcode", FieldKind::Text, "The URL as a QR code: a PNG in base64.").secret(),
            ])
            .may_be_empty(),
            delete("Deletes the key.", serve!(delete_key, param(0))),
        ],
    },
    Endpoint {
        path: "code/{name}",
        about: "One-time passwords of a key.",
        fields: &[
            Field::new("name", FieldKind::Text, "Name of the key.").names_from("keys"),
            Field::new("code", FieldKind::Text, "The code to check.").required_with("the code value is required"),
        ],
        verbs: &[
            read("Returns the current code.", serve!(generate_code, param(0)))
                .issues_credential()
                .daily("Show the code")
                .with_response_fields(&[
                    Field::new("code", FieldKind::Text, "The code."),
                    Field::new(
                        "generated",
                        FieldKind::Integer,
                        "Time when the code was created, in seconds since 1970.",
                    ),
                    Field::new("expire_time", FieldKind::Integer, "Time when the code expires, in seconds since 1970."),
                    Field::new("period", FieldKind::Text, "Time for which a code is valid."),
                ]),
            update("Checks a code. Each code is accepted once.", serve!(validate_code, param(0)))
                .daily("Check a code")
                .with_response_fields(&[Field::new("valid", FieldKind::Flag, "Whether the code is valid.")]),
        ],
    },
];

const ACCOUNT: Field = Field::new("account_name", FieldKind::Text, "Account to which the key belongs.").main();
const ISSUER: Field = Field::new("issuer", FieldKind::Text, "Service that asks for the codes.").main();
const ALGORITHM: Field =
    Field::new("algorithm", FieldKind::Text, "Hash algorithm: SHA1 (the default), SHA256 or SHA512.")
        .defaults_to("SHA1")
        .one_of(&["SHA1", "SHA256", "SHA512"])
        .checked_by_function();
const DIGITS: Field =
    Field::new("digits", FieldKind::Integer, "Number of digits in a code: 6 (the default) or 8.").defaults_to("6");
const PERIOD: Field =
    Field::new("period", FieldKind::Duration, "Time for which a code is valid; default 30 seconds.").defaults_to("30s");
const EXPORTED: Field =
    Field::new("exported", FieldKind::Flag, "Whether to return a new key; default true.").defaults_to("true");
const KEY_SIZE: Field =
    Field::new("key_size", FieldKind::Integer, "Size of a new key in bytes; default 20.").defaults_to("20");
const QR_SIZE: Field =
    Field::new("qr_size", FieldKind::Integer, "Width of the QR code in pixels; default 200; 0 for no QR code.")
        .defaults_to("200");
const SKEW: Field =
    Field::new("skew", FieldKind::Integer, "Whether the codes before and after the current one are valid too: 1 or 0.")
        .defaults_to("1");

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::testing::TestMount;

    #[test]
    fn a_code_is_valid_once_and_for_its_period() {
        let mut mount = TestMount::new(Totp);
        let body = json!({ "generate": true, "issuer": "Vault", "account_name": "u@x" });
        let made = mount.update("keys/a", body).expect("an answer").data.expect("data");
        assert!(made["barcode"].as_str().expect("text").starts_with("iVBORw0KGgo"));
        let code = |mount: &mut TestMount<Totp>| {
            mount.read("code/a", json!({})).expect("a code").data.expect("data")["code"].clone()
        };
        let check = |mount: &mut TestMount<Totp>, code: &Value| mount.update("code/a", json!({ "code": code }));
        let first = code(&mut mount);
        assert_eq!(check(&mut mount, &first).expect("an answer").data.expect("data")["valid"], true);
        assert!(check(&mut mount, &first).is_err());
        mount.update("keys/a", json!({ "url": made["url"] })).expect("the same key");
        assert!(check(&mut mount, &first).expect_err("used").to_string().contains("already used"));
        mount.run(holdfast_backend::logical::Operation::Delete, "keys/a", json!({})).expect("a deletion");
        mount.update("keys/a", json!({ "url": made["url"] })).expect("the same key");
        assert!(check(&mut mount, &first).expect_err("used").to_string().contains("already used"));
        let second = {
            mount.now = mount.now.plus(std::time::Duration::from_secs(30));
            code(&mut mount)
        };
        assert!(check(&mut mount, &first).is_err());
        mount.now = mount.now.plus(std::time::Duration::from_secs(60));
        assert_eq!(check(&mut mount, &second).expect("an answer").data.expect("data")["valid"], false);
        assert_eq!(check(&mut mount, &json!("1")).expect("an answer").data.expect("data")["valid"], false);
        for body in
            [json!({}), json!({ "generate": true }), json!({ "key": "!!" }), json!({ "key": "MZXW6", "digits": 7 })]
        {
            assert!(mount.update("keys/b", body.clone()).is_err(), "{body}");
        }
    }
}
