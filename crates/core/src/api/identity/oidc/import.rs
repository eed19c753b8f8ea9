//! Imports the keys, roles and providers of identity tokens from Vault and OpenBao. Tokens that the old cluster has
//! signed stay valid, because the keys keep their ids.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use super::keys::{ALGORITHMS, KEYS, KEYS_MAX, NamedKey, RetiredKey, SigningKeyPair, generate_pem};
use super::provider::{self, DEFAULT};
use super::{CONFIG, Config, ROLES, Role, parse_issuer, template};
use holdfast_backend::import::{Import, ImportError, ImportResult, Object};
use holdfast_backend::rsa::RsaComponents;
use holdfast_base::runtime::UnixTime;

/// The fields of a JWK that are public (RFC 7518, section 6).
const PUBLIC_FIELDS: [&str; 9] = ["alg", "crv", "e", "kid", "kty", "n", "use", "x", "y"];

/// Object identifiers in DER: that of elliptic keys, and those of the curves (RFC 5480, section 2.1.1).
const EC_PUBLIC_KEY: &[u8] = &[6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const CURVES: [(&str, &[u8]); 3] = [
    ("P-256", &[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7]),
    ("P-384", &[6, 5, 0x2b, 0x81, 4, 0, 0x22]),
    ("P-521", &[6, 5, 0x2b, 0x81, 4, 0, 0x23]),
];

pub fn import_records(import: &mut Import<'_>) -> ImportResult<()> {
    for_each_object(import, "oidc_tokens/config/", CONFIG, |import, _, old| {
        import.put_json(CONFIG, &Config { issuer: parse_issuer(&old.text("issuer")?)? })
    })?;
    let mut keys = 0;
    for_each_object(import, "oidc_tokens/named_keys/", KEYS, |import, name, old| {
        // Both servers create the default key when the first client needs it.
        if name == DEFAULT && !old.is_set("signing_key") {
            return Ok(());
        }
        if keys == KEYS_MAX {
            return Err(ImportError::unusable(format!("a cluster has at most {KEYS_MAX} keys")));
        }
        let key = parse_named_key(import, old)?;
        keys += 1;
        import.count("OIDC keys");
        import.put_json(&format!("{KEYS}{name}"), &key)
    })?;
    for_each_object(import, "oidc_tokens/roles/", ROLES, |import, name, old| {
        let role = Role {
            key: old.text("key")?,
            client_id: old.text("client_id")?,
            template: template::parse_template(&old.text("template")?)?,
            ttl: old.duration("token_ttl")?,
        };
        import.count("OIDC roles");
        import.put_json(&format!("{ROLES}{name}"), &role)
    })?;
    provider::import::import_records(import)
}

/// Calls `convert` for each record below `prefix`. An unusable one is reported below `path`.
pub(super) fn for_each_object(
    import: &mut Import<'_>,
    prefix: &str,
    path: &str,
    mut convert: impl FnMut(&mut Import<'_>, &str, &Object) -> ImportResult<()>,
) -> ImportResult<()> {
    import.for_each(prefix, |import, name, stored| {
        let converted = Object::parse(stored).and_then(|old| convert(import, name, &old));
        import.or_leave_out(&format!("{path}{name}"), converted).map(drop)
    })
}

fn parse_named_key(import: &Import<'_>, old: &Object) -> ImportResult<NamedKey> {
    let (algorithm, rotation_period) = (old.text("signing_algorithm")?, old.duration("rotation_period")?);
    if !ALGORITHMS.contains(&algorithm.as_str()) {
        return Err(ImportError::unusable(format!("unknown signing algorithm {algorithm:?}")));
    }
    let next_rotation = old.time("next_rotation")?.unwrap_or(import.now);
    let since = UnixTime(next_rotation.0.saturating_sub(UnixTime(0).plus(rotation_period).0));
    let signing = parse_key_pair(&algorithm, &old.object("signing_key")?, since)?;
    let next = match old.is_set("next_signing_key") {
        true => parse_key_pair(&algorithm, &old.object("next_signing_key")?, since)?,
        false => signing.clone(),
    };
    let mut retired = Vec::new();
    for member in old.objects("key_ring")?.iter().rev() {
        // The present key and the next one have no end.
        let Some(until) = member.time("expire_at")?.filter(|until| *until > import.now) else { continue };
        let public = import.get_object(&format!("oidc_tokens/public_keys/{}", member.text("key_id")?))?;
        retired.extend(public.map(|jwk| RetiredKey { public: public_jwk(&jwk), until }));
    }
    let (verification_ttl, allowed_client_ids) = (old.duration("verification_ttl")?, old.list("allowed_client_ids")?);
    Ok(NamedKey { algorithm, rotation_period, verification_ttl, allowed_client_ids, signing, next, old: retired })
}

/// Reads a private JWK, and tries to sign with it.
fn parse_key_pair(algorithm: &str, jwk: &Object, since: UnixTime) -> ImportResult<SigningKeyPair> {
    let pair =
        private_pem(jwk).map(|pem| SigningKeyPair { pem, public: public_jwk(jwk), since, ..SigningKeyPair::default() });
    let pair = pair.filter(|pair| pair.sign(algorithm, &Map::new()).is_ok());
    pair.ok_or_else(|| ImportError::unusable("its private key cannot be read"))
}

fn public_jwk(jwk: &Object) -> Value {
    PUBLIC_FIELDS.into_iter().filter_map(|name| Some((name, jwk.value(name)?.clone()))).collect()
}

fn private_pem(jwk: &Object) -> Option<String> {
    let number = |name: &str| URL_SAFE_NO_PAD.decode(jwk.value(name)?.as_str()?).ok();
    let (label, der) = match jwk.value("kty")?.as_str()? {
        "OKP" => return generate_pem("EdDSA", &number("d")?.try_into().ok()?).ok(),
        "RSA" => {
            let key = RsaComponents {
                modulus: &number("n")?,
                public_exponent: &number("e")?,
                private_exponent: &number("d")?,
                primes: [&number("p")?, &number("q")?],
                coefficient: &number("qi")?,
            };
            ("RSA PRIVATE KEY", key.to_pkcs1()?.to_vec())
        }
        "EC" => {
            // PKCS #8 (RFC 5208) around the private key of RFC 5915, with an uncompressed point.
            let (_, curve) = CURVES.into_iter().find(|(name, _)| jwk.value("crv").is_some_and(|own| own == name))?;
            let point = der_element(3, &[&[0, 4], &number("x")?, &number("y")?])?;
            let key =
                der_element(0x30, &[&[2, 1, 1], &der_element(4, &[&number("d")?])?, &der_element(0xa1, &[&point])?])?;
            let algorithm = der_element(0x30, &[EC_PUBLIC_KEY, curve])?;
            ("PRIVATE KEY", der_element(0x30, &[&[2, 1, 0], &algorithm, &der_element(4, &[&key])?])?)
        }
        _ => return None,
    };
    Some(pem::encode(&pem::Pem::new(label, der)))
}

/// Encodes a DER element. That of an elliptic key has less than 256 bytes.
fn der_element(tag: u8, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let content = parts.concat();
    let head = match u8::try_from(content.len()).ok()? {
        length @ ..0x80 => vec![tag, length],
        length => vec![tag, 0x81, length],
    };
    Some([head, content].concat())
}
