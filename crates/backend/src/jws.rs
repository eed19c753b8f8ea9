//! Signed JWTs with all algorithms of public keys (RFC 7515; RFC 7518, section 3). The library for JWTs checks them, except for
//! ES512, which it lacks. It would parse a private key for each signature, so tokens are signed here.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED,
    ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384,
    RSA_PKCS1_SHA512, RsaEncoding, RsaKeyPair, UnparsedPublicKey,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation, decode};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256, Sha384, Sha512};
use zeroize::Zeroizing;

use crate::logical::{Error, Result};
use holdfast_base::limits;
use holdfast_base::text::json::parse_field;

pub const ES512: &str = "ES512";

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

/// A private key that signs tokens with one algorithm. It is parsed once, because that takes longer than a signature.
pub struct JwsSigner {
    algorithm: String,
    pair: SignerKey,
}

enum SignerKey {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    /// With the name of the curve.
    Ecdsa(EcdsaKeyPair, &'static str),
    Ed25519(Ed25519KeyPair),
}

impl JwsSigner {
    /// Reads a key in PEM: PKCS #8, or PKCS #1 for RSA. Returns `None` if the algorithm is unknown, or the key does not fit it.
    pub fn from_pem(algorithm: &str, text: &str) -> Option<JwsSigner> {
        let block = pem::parse(text).ok()?;
        let parse_rsa = if block.tag() == "RSA PRIVATE KEY" { RsaKeyPair::from_der } else { RsaKeyPair::from_pkcs8 };
        let der = Zeroizing::new(block.into_contents());
        let rsa = |encoding: &'static dyn RsaEncoding| Some(SignerKey::Rsa(parse_rsa(&der).ok()?, encoding));
        let ecdsa = |form, curve| Some(SignerKey::Ecdsa(EcdsaKeyPair::from_pkcs8(form, &der).ok()?, curve));
        let pair = match algorithm {
            "RS256" => rsa(&RSA_PKCS1_SHA256),
            "RS384" => rsa(&RSA_PKCS1_SHA384),
            "RS512" => rsa(&RSA_PKCS1_SHA512),
            "ES256" => ecdsa(&ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
            "ES384" => ecdsa(&ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            ES512 => ecdsa(&ECDSA_P521_SHA512_FIXED_SIGNING, "P-521"),
            "EdDSA" => Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).ok().map(SignerKey::Ed25519),
            _ => None,
        };
        Some(JwsSigner { algorithm: algorithm.into(), pair: pair? })
    }

    /// Returns the public key as a JWK without an id.
    pub fn public_jwk(&self) -> Option<Value> {
        let (algorithm, encode) = (&self.algorithm, |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes));
        Some(match &self.pair {
            SignerKey::Rsa(pair, _) => {
                let public = pkcs1::RsaPublicKey::try_from(pair.public_key().as_ref()).ok()?;
                let (modulus, exponent) =
                    (encode(public.modulus.as_bytes()), encode(public.public_exponent.as_bytes()));
                json!({ "kty": "RSA", "n": modulus, "e": exponent, "alg": algorithm })
            }
            SignerKey::Ecdsa(pair, curve) => {
                // Format of an uncompressed point: 4, x, y.
                let point = &pair.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({ "kty": "EC", "crv": curve, "x": encode(x), "y": encode(y), "alg": algorithm })
            }
            SignerKey::Ed25519(pair) => {
                json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key().as_ref()), "alg": algorithm })
            }
        })
    }

    /// Returns a token with these claims.
    pub fn sign(&self, key_id: &str, claims: &Map<String, Value>) -> Option<String> {
        let head = json!({ "typ": "JWT", "alg": self.algorithm, "kid": key_id }).to_string();
        let claims = serde_json::to_vec(claims).ok()?;
        let text = format!("{}.{}", URL_SAFE_NO_PAD.encode(head), URL_SAFE_NO_PAD.encode(claims));
        let signature = match &self.pair {
            SignerKey::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*encoding, &SystemRandom::new(), text.as_bytes(), &mut signature).ok()?;
                signature
            }
            SignerKey::Ecdsa(pair, _) => pair.sign(&SystemRandom::new(), text.as_bytes()).ok()?.as_ref().to_vec(),
            SignerKey::Ed25519(pair) => pair.sign(text.as_bytes()).as_ref().to_vec(),
        };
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
        for (algorithm, kind) in [
            ("RS256", &rcgen::PKCS_RSA_SHA256),
            ("RS384", &rcgen::PKCS_RSA_SHA256),
            ("RS512", &rcgen::PKCS_RSA_SHA256),
            ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
            ("ES384", &rcgen::PKCS_ECDSA_P384_SHA384),
            (ES512, &rcgen::PKCS_ECDSA_P521_SHA512),
            ("EdDSA", &rcgen::PKCS_ED25519),
        ] {
            let key = || JwsSigner::from_pem(algorithm, &rcgen::KeyPair::generate_for(kind).unwrap().serialize_pem());
            let public = |key: &JwsSigner| {
                let jwk = serde_json::from_value(key.public_jwk().unwrap()).unwrap();
                DecodingKey::from_jwk(&jwk).unwrap()
            };
            let (own, other) = (key().unwrap(), key().unwrap());
            let claims = Map::from_iter([("sub".to_string(), json!("ann"))]);
            let token = own.sign("k1", &claims).unwrap();
            let head = JwsHeader::from_token(&token).unwrap();
            assert_eq!((head.algorithm.as_str(), head.key_id.as_deref()), (algorithm, Some("k1")));
            assert_eq!(verify(&token, algorithm, &public(&own)), Some(claims));
            assert_eq!(verify(&token, algorithm, &public(&other)), None);
            let wrong = if algorithm == "ES384" { ES512 } else { "ES384" };
            assert_eq!(verify(&token, wrong, &public(&own)), None);
            let (signed, signature) = token.rsplit_once('.').unwrap();
            let changed = format!("{}.{signature}", signed.replace('.', ".e30"));
            assert_eq!(verify(&changed, algorithm, &public(&own)), None);
        }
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
