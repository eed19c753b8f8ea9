//! Signed JWTs with all algorithms of public keys (RFC 7515; RFC 7518, section 3). ES512 is done here, because the library for
//! JWTs lacks it.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation, decode};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256, Sha384, Sha512};

use crate::logical::{Error, Result};
use holdfast_base::limits;
use holdfast_base::text::json::parse_field;

pub const ES512: &str = "ES512";

/// Length of a coordinate of P-521 in bytes.
const COORDINATE: usize = 66;

/// Returns the claim that binds an ID token to an access token or a code: the left half of its hash.
pub fn half_hash(algorithm: &str, text: &str) -> String {
    let hash = match algorithm {
        "RS384" | "PS384" | "ES384" => Sha384::digest(text).to_vec(),
        "RS512" | "PS512" | "ES512" | "EdDSA" => Sha512::digest(text).to_vec(),
        _ => Sha256::digest(text).to_vec(),
    };
    URL_SAFE_NO_PAD.encode(&hash[..hash.len() / 2])
}

/// The header of a token. Its signature is not verified.
#[derive(Debug, Deserialize)]
pub struct JwsHeader {
    #[serde(rename = "alg")]
    pub algorithm: String,
    #[serde(rename = "kid")]
    pub key_id: Option<String>,
    /// Extensions that the reader must support. This server has none of them.
    #[serde(default)]
    crit: Value,
    #[serde(default)]
    b64: Value,
}

impl JwsHeader {
    /// Returns the header of a token; `None` if the text is no signed JWT within the limits.
    pub fn from_token(token: &str) -> Option<JwsHeader> {
        decode_part(split_token(token)?[0])
    }
}

/// Refuses a token that is too long, with an error that names the limit. The functions here treat it as invalid.
pub fn check_size(field: &str, token: &str) -> Result<()> {
    match token.len() <= limits::JWT_BYTES {
        true => Ok(()),
        false => Err(Error::field(field, &format!("the token is longer than {} bytes", limits::JWT_BYTES))),
    }
}

/// Returns the claims of a token without a check of its signature.
pub fn unverified_claims(token: &str) -> Option<Value> {
    decode_part(token.split('.').nth(1).filter(|_| token.len() <= limits::JWT_BYTES)?)
}

/// Returns the claims of a token if the key has signed it with this algorithm. Checks neither times nor audiences.
pub fn verify(token: &str, algorithm: &str, key: &DecodingKey) -> Option<Map<String, Value>> {
    // The library has no limits.
    JwsHeader::from_token(token)?;
    if algorithm == ES512 {
        return verify_es512(token, key);
    }
    let mut validation = Validation::new(algorithm.parse().ok()?);
    (validation.validate_exp, validation.validate_aud) = (false, false);
    validation.required_spec_claims.clear();
    decode(token.as_bytes(), key, &validation).ok().map(|decoded| decoded.claims)
}

/// Returns a key without zero bytes in front of its RSA numbers. Programs in Java write such a byte for the sign.
pub fn without_leading_zeros(mut key: Jwk) -> Jwk {
    if let AlgorithmParameters::RSA(numbers) = &mut key.algorithm {
        for number in [&mut numbers.n, &mut numbers.e] {
            if let Ok(bytes) = URL_SAFE_NO_PAD.decode(&*number) {
                *number = URL_SAFE_NO_PAD.encode(&bytes[bytes.iter().take_while(|byte| **byte == 0).count()..]);
            }
        }
    }
    key
}

fn verify_es512(token: &str, key: &DecodingKey) -> Option<Map<String, Value>> {
    let head = JwsHeader::from_token(token)?;
    if head.algorithm != ES512 || !head.crit.is_null() || !head.b64.is_null() || key.family() != AlgorithmFamily::Ec {
        return None;
    }
    let (signed, signature) = token.rsplit_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let public = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key.try_get_as_bytes().ok()?);
    public.verify(signed.as_bytes(), &signature).ok()?;
    decode_part(signed.split_once('.')?.1)
}

fn split_token(token: &str) -> Option<[&str; 3]> {
    if token.len() > limits::JWT_BYTES {
        return None;
    }
    token.splitn(4, '.').collect::<Vec<_>>().try_into().ok()
}

fn decode_part<T: serde::de::DeserializeOwned>(part: &str) -> Option<T> {
    parse_field(URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// A private key for ES512.
pub struct Es512Key(EcdsaKeyPair);

impl Es512Key {
    /// Reads a key in PKCS #8 and PEM; `None` if it is no key of the curve P-521.
    pub fn from_pem(text: &str) -> Option<Es512Key> {
        let der = pem::parse(text).ok()?;
        EcdsaKeyPair::from_pkcs8(&ECDSA_P521_SHA512_FIXED_SIGNING, der.contents()).ok().map(Es512Key)
    }

    /// Returns the public key as a JWK without an id.
    pub fn public_jwk(&self) -> Value {
        // Format of an uncompressed point: 4, x, y.
        let point = &self.0.public_key().as_ref()[1..];
        let [x, y] = [&point[..COORDINATE], &point[COORDINATE..]].map(|half| URL_SAFE_NO_PAD.encode(half));
        json!({ "kty": "EC", "crv": "P-521", "x": x, "y": y, "alg": ES512 })
    }

    /// Returns a token with these claims.
    pub fn sign(&self, key_id: &str, claims: &Map<String, Value>) -> Option<String> {
        let head = json!({ "typ": "JWT", "alg": ES512, "kid": key_id }).to_string();
        let claims = serde_json::to_vec(claims).ok()?;
        let text = format!("{}.{}", URL_SAFE_NO_PAD.encode(head), URL_SAFE_NO_PAD.encode(claims));
        let signature = self.0.sign(&SystemRandom::new(), text.as_bytes()).ok()?;
        Some(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7515, appendix A.4: the example of ES512. Its payload is no JSON, so only the signature can be compared.
    const EXAMPLE: [&str; 3] = [
        "eyJhbGciOiJFUzUxMiJ9.UGF5bG9hZA",
        "AdwMgeerwtHoh-l192l60hp9wAHZFVJbLfD_UxMi70cwnZOYaRI1bKPWROc-mZZqwqT2SI-KGDKB34XO0aw_7XdtAG8GaSwFKdCAPZgoXD2YBJZCPEX3xKpRw\
         cdOO8KpEHwJjyqOgzDO7iKvU8vcnwNrmxYbSW9ERBXukOXolLzeO_Jn",
        "AekpBQ8ST8a8VcfVOTNl353vSrDCLLJXmPk06wTjxrrjcBpXp5EOnYG_NjFZ6OvLFV1jSfS9tsz4qUxcWceqwQGk",
    ];
    const EXAMPLE_Y: &str = "ADSmRA43Z1DSNx_RvcLI87cdL07l6jQyyBXMoxVg_l2Th-x3S1WDhjDly79ajL4Kkd0AZMaZmh9ubmf63e3kyMj2";

    #[test]
    fn the_example_of_the_standard() {
        let [text, signature, x] = EXAMPLE;
        let key = DecodingKey::from_ec_components(x, EXAMPLE_Y).unwrap();
        let public = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key.try_get_as_bytes().unwrap());
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        assert!(public.verify(text.as_bytes(), &signature).is_ok());
    }

    #[test]
    fn only_the_right_key_verifies_a_token() {
        let key = || {
            let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
            Es512Key::from_pem(&pair.serialize_pem()).unwrap()
        };
        let public = |key: &Es512Key| {
            let jwk = serde_json::from_value(key.public_jwk()).unwrap();
            DecodingKey::from_jwk(&jwk).unwrap()
        };
        let (own, other) = (key(), key());
        let claims = Map::from_iter([("sub".to_string(), json!("ann"))]);
        let token = own.sign("k1", &claims).unwrap();
        let head = JwsHeader::from_token(&token).unwrap();
        assert_eq!((head.algorithm.as_str(), head.key_id.as_deref()), (ES512, Some("k1")));
        assert_eq!(verify(&token, ES512, &public(&own)), Some(claims));
        assert_eq!(verify(&token, ES512, &public(&other)), None);
        assert_eq!(verify(&token, "ES384", &public(&own)), None);
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let changed = format!("{}.{signature}", signed.replace('.', ".e30"));
        assert_eq!(verify(&changed, ES512, &public(&own)), None);
    }

    #[test]
    fn long_and_deep_tokens_are_not_parsed() {
        let token = |crit: &str| {
            let part = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"RS256","crit":{crit}}}"#));
            format!("{part}.{part}.")
        };
        assert!(JwsHeader::from_token(&token("[]")).is_some() && unverified_claims(&token("[]")).is_some());
        let long = token(&format!("[{}0]", r#"{"":0},"#.repeat(20_000)));
        assert!(check_size("jwt", &long).unwrap_err().to_string().contains("longer than 131072 bytes"));
        for token in [long, token(&("[".repeat(110) + &"]".repeat(110)))] {
            assert!(JwsHeader::from_token(&token).is_none() && unverified_claims(&token).is_none());
        }
    }
}
