//! `backup/` and `restore/`: a key with all its versions as one text, in the format of Vault and OpenBao.

use std::collections::BTreeMap;

use aws_lc_rs::encoding::{AsBigEndian, EcPrivateKeyBin};
use aws_lc_rs::signature::{EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use num_bigint::BigUint;
use pkcs8::der::asn1::{BitStringRef, UintRef};
use pkcs8::der::{Decode, Encode};
use serde_json::{Value, json};

use super::key::{BackupInfo, Key, is_valid_name, storage_key};
use super::kind::KeyKind;
use super::version::{KeyVersion, encode_ecdsa_private, encode_pem, signing_curve};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::tools::decode_base64;
use holdfast_backend::{Call, rsa};
use holdfast_base::runtime::UnixTime;
use holdfast_base::secret::Secret;

/// Returns a key as a backup text.
pub(super) async fn backup(mut call: Call<'_>, name: &str) -> Result<Response> {
    let for_openbao = call.request.text("target")?.as_deref() == Some("openbao");
    let found = Key::load(&mut call, name).await?;
    let mut key = Key::clone(&*found.ok_or_else(|| Error::invalid(format!("key {name:?} not found")))?);
    key.check_usable()?;
    if !key.exportable {
        return Err(Error::invalid("exporting is disallowed on the policy"));
    }
    if !key.plaintext_backup {
        return Err(Error::invalid("plaintext backup is disallowed on the policy"));
    }
    key.backed_up = Some(BackupInfo { time: call.now, version: key.latest });
    key.store(call.txn, name);
    let text = zeroize::Zeroizing::new(encode_backup(&key, name, for_openbao)?.to_string());
    let response = Response::data(json!({ "backup": STANDARD.encode(&*text) }));
    if key.kind != KeyKind::Hmac || call.request.field("target").is_some_and(|target| target != "") {
        return Ok(response);
    }
    Ok(response.warn(
        "OpenBao and older releases of Holdfast restore this HMAC key with another type: for them, read the backup with \
         target=openbao",
    ))
}

/// Creates a key from a backup, under its own name or another.
pub(super) async fn restore(call: Call<'_>, name: Option<&str>) -> Result<Response> {
    let text = call.request.required_text("backup")?;
    let text = zeroize::Zeroizing::new(decode_base64(&text)?);
    let backup = holdfast_base::text::json::parse(&text);
    let backup = backup.map_err(|error| Error::invalid(format!("invalid backup: {error}")))?;
    let (own, mut key) = decode_backup(&backup)?;
    let name = name.unwrap_or(&own);
    if !is_valid_name(name) {
        return Err(Error::invalid(format!("{name:?} is not a valid key name")));
    }
    if !call.request.flag("force")?.unwrap_or(false) && call.txn.get(&storage_key(name)).await?.is_some() {
        return Err(Error::invalid(format!("key {name:?} already exists")));
    }
    key.restored = Some(BackupInfo { time: call.now, version: key.latest });
    key.store(call.txn, name);
    Ok(Response::empty())
}

/// A field of a backup that Vault and OpenBao ignore.
const FULL_NONCES_FROM: &str = "holdfast_full_nonces_from";

/// Returns the name in the backup of a request, which a restore without a name replaces.
pub(super) fn restored_name(request: &Request) -> Option<String> {
    let text = zeroize::Zeroizing::new(decode_base64(&request.text("backup").ok()??).ok()?);
    Some(holdfast_base::text::json::parse::<Value>(&text).ok()?["policy"]["name"].as_str()?.to_string())
}

fn encode_backup(key: &Key, name: &str, for_openbao: bool) -> Result<Value> {
    let versions = key.versions.iter().map(|(number, version)| Ok((*number, encode_version(key, version)?)));
    let versions = versions.collect::<Result<BTreeMap<u32, Value>>>()?;
    let moment = |moment: Option<BackupInfo>| match moment {
        Some(moment) => json!({ "time": moment.time.rfc3339(), "version": moment.version }),
        None => Value::Null,
    };
    // The list starts with version `archive_min_version`. Version 0 never exists, so it is an empty object.
    let archived = key.min_available..=key.latest;
    let archived = archived.map(|number| versions.get(&number).cloned().unwrap_or_else(|| json!({})));
    let archived: Vec<Value> = archived.collect();
    let shown: BTreeMap<u32, Value> =
        versions.into_iter().filter(|(number, _)| *number >= key.min_decryption).collect();
    let mut backup = json!({
        "policy": {
            "name": name,
            "key_size": key.size,
            "keys": shown,
            "derived": key.derived,
            "kdf": u8::from(key.derived && !key.counter_kdf),
            "convergent_encryption": key.convergent,
            "convergent_version": if key.convergent { -1 } else { 0 },
            "exportable": key.exportable,
            "min_decryption_version": key.min_decryption,
            "min_encryption_version": key.min_encryption,
            "latest_version": key.latest,
            "archive_version": key.latest,
            "archive_min_version": key.min_available,
            "min_available_version": key.min_available,
            "deletion_allowed": key.deletable,
            "type": key.kind.backup_type_number(for_openbao),
            "backup_info": moment(key.backed_up),
            "restore_info": moment(key.restored),
            "allow_plaintext_backup": key.plaintext_backup,
            "version_template": "",
            "storage_prefix": "",
            // Go durations are in nanoseconds.
            "auto_rotate_period": key.rotates_after * 1_000_000_000,
            "Imported": key.imported.is_some(),
            "AllowImportedKeyRotation": key.imported == Some(true),
            "soft_deleted": key.soft_deleted,
        },
        "archived_keys": { "keys": archived },
    });
    if let Some(first) = key.full_nonces_from {
        backup["policy"][FULL_NONCES_FROM] = first.into();
    }
    Ok(backup)
}

fn encode_version(key: &Key, version: &KeyVersion) -> Result<Value> {
    let unread = || Error::Internal(format!("a stored key of type {} is invalid", key.kind.name()));
    let mut shown = json!({
        "key": null,
        "hmac_key": STANDARD.encode(version.hmac.danger_expose()),
        "time": version.created.rfc3339(),
        "creation_time": version.created.seconds(),
        "public_key": version.export_public_key(key.kind),
        "convergent_version": if key.convergent { CONVERGENT } else { 0 },
        "certificate_chain": pem_to_der_list(&version.certificates),
        "external_key_ref": "",
        "ec_x": null, "ec_y": null, "ec_d": null, "rsa_key": null, "rsa_public_key": null,
    });
    let private = version.private.danger_expose();
    if key.kind.is_ecdsa() && !private.is_empty() {
        let pair = EcdsaKeyPair::from_pkcs8(signing_curve(key.kind), private).map_err(|_| unread())?;
        let point = pair.public_key().as_ref();
        let (x, y) = point[1..].split_at(point.len() / 2);
        let secret: EcPrivateKeyBin<'_> = pair.private_key().as_be_bytes().map_err(|_| unread())?;
        shown["ec_x"] = big_number_to_json(x);
        shown["ec_y"] = big_number_to_json(y);
        shown["ec_d"] = big_number_to_json(secret.as_ref());
    } else if key.kind.is_rsa() && !private.is_empty() {
        let info = pkcs8::PrivateKeyInfo::try_from(private).map_err(|_| unread())?;
        let rsa = pkcs1::RsaPrivateKey::from_der(info.private_key).map_err(|_| unread())?;
        let show = |part: UintRef<'_>| big_number_to_json(part.as_bytes());
        shown["rsa_public_key"] = json!({ "N": show(rsa.modulus), "E": show(rsa.public_exponent) });
        shown["rsa_key"] = json!({
            "N": show(rsa.modulus),
            "E": show(rsa.public_exponent),
            "D": show(rsa.private_exponent),
            "Primes": [show(rsa.prime1), show(rsa.prime2)],
            "Precomputed": {
                "Dp": show(rsa.exponent1), "Dq": show(rsa.exponent2), "Qinv": show(rsa.coefficient), "CRTValues": [],
            },
        });
    } else if key.kind.is_rsa() || key.kind.is_ecdsa() {
        // Vault reads a public key from its numbers, not from its PEM.
        let info = pkcs8::SubjectPublicKeyInfoRef::from_der(&version.public).map_err(|_| unread())?;
        let public = info.subject_public_key.raw_bytes();
        if key.kind.is_rsa() {
            let rsa = pkcs1::RsaPublicKey::from_der(public).map_err(|_| unread())?;
            let show = |part: UintRef<'_>| big_number_to_json(part.as_bytes());
            shown["rsa_public_key"] = json!({ "N": show(rsa.modulus), "E": show(rsa.public_exponent) });
        } else if let [4, point @ ..] = public {
            let (x, y) = point.split_at(point.len() / 2);
            shown["ec_x"] = big_number_to_json(x);
            shown["ec_y"] = big_number_to_json(y);
        }
    } else if !private.is_empty() {
        shown["key"] = json!(STANDARD.encode(private));
    }
    Ok(shown)
}

/// Returns the name and the key of a backup.
pub(super) fn decode_backup(backup: &Value) -> Result<(String, Key)> {
    let policy = &backup["policy"];
    let unsigned = |field: &str| policy[field].as_u64().unwrap_or(0);
    let version = |field: &str| {
        u32::try_from(unsigned(field)).map_err(|_| Error::invalid(format!("the backup has an invalid {field:?}")))
    };
    let flag = |field: &str| policy[field].as_bool().unwrap_or(false);
    let kind = policy["type"].as_u64().and_then(|number| KeyKind::from_backup_number(number, unsigned("key_size")));
    let kind = kind.ok_or_else(|| Error::invalid("the key type of the backup is unknown"))?;
    let name = policy["name"].as_str().unwrap_or_default().to_string();
    let latest = version("latest_version")?;
    let none = Vec::new();
    let archived = backup["archived_keys"]["keys"].as_array().unwrap_or(&none);
    // Earlier releases of this server always started the list with an empty object for version 0.
    let archived_from = match archived.first() {
        Some(Value::Object(item)) if item.is_empty() => 0,
        _ => version("archive_min_version")?,
    };
    let mut versions = BTreeMap::new();
    for number in version("min_available_version")?.max(1)..=latest {
        // The backup contains every version, so a wrong range ends the loop at the first missing version.
        let text = match &policy["keys"][number.to_string()] {
            Value::Null => number.checked_sub(archived_from).and_then(|at| archived.get(at as usize)),
            text => Some(text),
        };
        let text = text.ok_or_else(|| Error::invalid(format!("the backup lacks version {number}")))?;
        if flag("convergent_encryption") && text["convergent_version"].as_u64() != Some(u64::from(CONVERGENT)) {
            return Err(Error::invalid("convergent encryption of versions 1 and 2 is not supported"));
        }
        let read = decode_version(kind, text);
        versions.insert(number, read.ok_or_else(|| Error::invalid(format!("version {number} is invalid")))?);
    }
    let first = versions.values().next().cloned().ok_or_else(|| Error::invalid("the backup has no key"))?;
    if flag("derived") && unsigned("kdf") > 1 {
        return Err(Error::invalid("the key derivation of the backup is unknown"));
    }
    // Counter mode gives 32 bytes, too few for Ed25519 or convergent encryption. Such keys were never used with it.
    let counter_kdf = flag("derived") && unsigned("kdf") == 0 && kind.is_aead() && !flag("convergent_encryption");
    let key = Key {
        counter_kdf,
        versions,
        latest,
        min_decryption: version("min_decryption_version")?.max(1),
        min_encryption: version("min_encryption_version")?,
        min_available: version("min_available_version")?,
        exportable: flag("exportable"),
        plaintext_backup: flag("allow_plaintext_backup"),
        deletable: flag("deletion_allowed"),
        size: usize::try_from(unsigned("key_size")).unwrap_or(0),
        rotates_after: unsigned("auto_rotate_period") / 1_000_000_000,
        imported: flag("Imported").then(|| flag("AllowImportedKeyRotation")),
        soft_deleted: flag("soft_deleted"),
        backed_up: decode_backup_info(&policy["backup_info"]),
        full_nonces_from: Some(version(FULL_NONCES_FROM)?).filter(|first| *first > 0),
        ..Key::new(kind, flag("derived"), flag("convergent_encryption"), first)?
    };
    Ok((name, key))
}

pub(super) fn decode_backup_info(text: &Value) -> Option<BackupInfo> {
    let version = u32::try_from(text["version"].as_u64()?).ok()?;
    Some(BackupInfo { time: UnixTime::parse_rfc3339(text["time"].as_str()?)?, version })
}

fn decode_version(kind: KeyKind, text: &Value) -> Option<KeyVersion> {
    let bytes = |field: &str| STANDARD.decode(text[field].as_str()?).ok();
    let created = UnixTime::parse_rfc3339(text["time"].as_str()?)?;
    let hmac = Secret::new(bytes("hmac_key")?);
    let private = if kind.can_sign() && ["key", "ec_d", "rsa_key"].iter().all(|field| text[*field].is_null()) {
        Secret::default()
    } else if kind.is_ecdsa() {
        let length = match kind {
            KeyKind::P256 => 32,
            KeyKind::P384 => 48,
            _ => 66,
        };
        let (x, y) = (big_number_from_json(&text["ec_x"], length)?, big_number_from_json(&text["ec_y"], length)?);
        let point = [&[4], x.as_slice(), y.as_slice()].concat();
        let secret = big_number_from_json(&text["ec_d"], length)?;
        encode_ecdsa_private(kind, &secret, &point)?
    } else if kind.is_rsa() {
        rsa_to_pkcs8(&text["rsa_key"])?
    } else {
        Secret::new(bytes("key")?)
    };
    let chain = text["certificate_chain"].as_array().map(Vec::as_slice).unwrap_or_default();
    let chain = chain.iter().map(|der| Some(encode_pem("CERTIFICATE", &STANDARD.decode(der.as_str()?).ok()?)));
    let certificates = chain.collect::<Option<String>>()?;
    if !private.is_empty() || !kind.can_sign() {
        return Some(KeyVersion { hmac, certificates, ..KeyVersion::without_hmac_key(kind, private, created)? });
    }
    // Only the public key was imported.
    let public = text["public_key"].as_str().filter(|public| !public.is_empty());
    let public = match kind {
        KeyKind::Ed25519 => STANDARD.decode(public?).ok()?,
        _ if kind.is_rsa() && public.is_none() => encode_rsa_public_key(&text["rsa_public_key"])?,
        _ => pem::parse(public?).ok()?.into_contents(),
    };
    let (read, checks) = Default::default();
    Some(KeyVersion { created, private, public, hmac, certificates, parsed_private: read, parsed_public: checks })
}

/// Encodes the numbers of a public RSA key as a SubjectPublicKeyInfo.
fn encode_rsa_public_key(numbers: &Value) -> Option<Vec<u8>> {
    let (modulus, exponent) = (big_number_from_json(&numbers["N"], 0)?, big_number_from_json(&numbers["E"], 0)?);
    let (modulus, public_exponent) = (UintRef::new(&modulus).ok()?, UintRef::new(&exponent).ok()?);
    let key = pkcs1::RsaPublicKey { modulus, public_exponent }.to_der().ok()?;
    let subject_public_key = BitStringRef::from_bytes(&key).ok()?;
    pkcs8::SubjectPublicKeyInfoRef { algorithm: pkcs1::ALGORITHM_ID, subject_public_key }.to_der().ok()
}

/// Encodes the numbers of an RSA key as PKCS #8.
fn rsa_to_pkcs8(numbers: &Value) -> Option<Secret> {
    let read = |number: &Value| big_number_from_json(number, 0);
    let (modulus, public, private) = (read(&numbers["N"])?, read(&numbers["E"])?, read(&numbers["D"])?);
    let (first, second) = (read(&numbers["Primes"][0])?, read(&numbers["Primes"][1])?);
    let key = rsa::RsaComponents {
        modulus: &modulus,
        public_exponent: &public,
        private_exponent: &private,
        primes: [&first, &second],
        coefficient: &read(&numbers["Precomputed"]["Qinv"])?,
    };
    Some(Secret::new(pkcs8::PrivateKeyInfo::new(pkcs1::ALGORITHM_ID, &key.to_pkcs1()?).to_der().ok()?))
}

/// Encodes a number of any length as JSON.
fn big_number_to_json(bytes: &[u8]) -> Value {
    let text = BigUint::from_bytes_be(bytes).to_string();
    text.parse().map_or(Value::Null, Value::Number)
}

/// Returns the bytes of a number, padded with leading zeros to `length`.
fn big_number_from_json(number: &Value, length: usize) -> Option<zeroize::Zeroizing<Vec<u8>>> {
    let Value::Number(number) = number else { return None };
    // Limit the length, because parsing time grows with its square. A modulus of 8192 bits has 2467 digits.
    let text = Some(number.to_string()).filter(|text| text.len() <= 2500)?;
    let bytes = text.parse::<BigUint>().ok()?.to_bytes_be();
    let missing = length.checked_sub(bytes.len()).or((length == 0).then_some(0))?;
    Some(zeroize::Zeroizing::new([vec![0; missing], bytes].concat()))
}

/// Converts PEM certificates to a list of their DER.
fn pem_to_der_list(text: &str) -> Value {
    let blocks = pem::parse_many(text).unwrap_or_default();
    match blocks.is_empty() {
        true => Value::Null,
        false => blocks.iter().map(|block| json!(STANDARD.encode(block.contents()))).collect(),
    }
}

/// Version of convergent encryption: the nonce is an HMAC of the text, with a key derived together
/// with the cipher's key.
const CONVERGENT: u8 = 3;
