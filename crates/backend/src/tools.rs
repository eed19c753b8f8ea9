//! Hashes and random bytes for the API: `sys/tools` and transit use them.

use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{DecodeError, Engine};
use serde_json::json;
use sha2::Digest;

use crate::logical::route::{Field, FieldKind};
use crate::logical::{Error, Request, Response, Result};
use holdfast_base::runtime::Entropy;

const FORMAT: Field =
    Field::new("format", FieldKind::Text, "Encoding of the result: `hex` or `base64`.").one_of(&["hex", "base64"]);
pub const HASH_FORMAT: Field =
    FORMAT.defaults_to("hex").refused_with("unsupported encoding format {}; must be \"hex\" or \"base64\"");
pub const RANDOM_FORMAT: Field =
    FORMAT.defaults_to("base64").refused_with("unsupported encoding format {:?}; must be \"hex\" or \"base64\"");
pub const BYTES: Field = Field::new("bytes", FieldKind::Integer, "Number of random bytes, at most 131072; default 32.")
    .defaults_to("32")
    .main();
pub const SOURCE: Field =
    Field::new("source", FieldKind::Text, "`platform`, `seal` or `all`. All three use the platform's random source.");
const SOURCES: &[&str] = &["platform", "seal", "all"];
pub const COUNT: Field = Field::new("urlbytes", FieldKind::Text, "Number of random bytes, at most 131072.");
pub const SUM: &[Field] = &[Field::new("sum", FieldKind::Text, "The hash.")];
pub const RANDOM: &[Field] = &[Field::new("random_bytes", FieldKind::Text, "The random bytes in the chosen encoding.")];
pub const HASHED: Field =
    Field::new("input", FieldKind::Text, "Data to hash, base64-encoded.").user_data().base64().main();
pub const ALGORITHM: Field = Field::new("algorithm", FieldKind::Text, "Hash algorithm; default `sha2-256`.")
    .one_of(&["sha2-224", "sha2-256", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384", "sha3-512"])
    .defaults_to(DEFAULT_HASH)
    .or_blank()
    .checked_by_function()
    .main();
const DEFAULT_HASH: &str = "sha2-256";

/// Maximum number of random bytes in one response.
const RANDOM_MAX: i64 = 128 * 1024;

/// Returns the hash of the field `input`. An algorithm in the path wins over the field `algorithm`.
///
/// # Errors
/// 400 if a field is invalid.
pub fn hash(request: &Request, in_path: Option<&str>) -> Result<Response> {
    let given = request.text("algorithm")?.filter(|name| !name.is_empty());
    let algorithm = in_path.map(String::from).or(given).unwrap_or_else(|| DEFAULT_HASH.into());
    let input = request.text("input")?.unwrap_or_default();
    let input =
        decode_base64(&input).map_err(|error| Error::invalid(format!("unable to decode input as base64: {error}")))?;
    let sum = match algorithm.as_str() {
        "sha2-224" => sha2::Sha224::digest(&input).to_vec(),
        "sha2-256" => sha2::Sha256::digest(&input).to_vec(),
        "sha2-384" => sha2::Sha384::digest(&input).to_vec(),
        "sha2-512" => sha2::Sha512::digest(&input).to_vec(),
        "sha3-224" => sha3::Sha3_224::digest(&input).to_vec(),
        "sha3-256" => sha3::Sha3_256::digest(&input).to_vec(),
        "sha3-384" => sha3::Sha3_384::digest(&input).to_vec(),
        "sha3-512" => sha3::Sha3_512::digest(&input).to_vec(),
        _ => return Err(Error::invalid(format!("unsupported algorithm {algorithm}"))),
    };
    Ok(Response::data(json!({ "sum": encode(request, &sum)? })))
}

/// Decodes base64 as Go does: ignores line ends, and accepts any trailing bits.
///
/// # Errors
/// 400 with the position of the first invalid byte.
pub fn decode_base64(text: &str) -> Result<Vec<u8>> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
    let decoded = match text.contains(['\r', '\n']) {
        true => LENIENT.decode(text.replace(['\r', '\n'], "")),
        false => LENIENT.decode(text),
    };
    decoded.map_err(|error| {
        let at = match error {
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol(at, _) => at,
            DecodeError::InvalidLength(length) => length / 4 * 4,
            DecodeError::InvalidPadding => 0,
        };
        Error::invalid(format!("illegal base64 data at input byte {at}"))
    })
}

/// Returns random bytes. A count in the path wins over the field `bytes`.
///
/// # Errors
/// 400 if a field is invalid.
pub fn random(request: &Request, in_path: &[&str], entropy: &Entropy) -> Result<Response> {
    let (source, count) = match in_path {
        [] => (None, None),
        [source] if SOURCES.contains(source) => (Some(*source), None),
        [count] => (None, Some(*count)),
        [source, count, ..] => (Some(*source), Some(*count)),
    };
    let bytes = match count {
        Some(count) => count.parse().map_err(|_| {
            let text = format!("error parsing url-set byte count: strconv.Atoi: parsing {count:?}: invalid syntax");
            Error::invalid(text)
        })?,
        None => request.integer("bytes")?.unwrap_or_default(),
    };
    match bytes {
        ..1 => return Err(Error::invalid("'bytes' cannot be less than 1")),
        1..=RANDOM_MAX => {}
        _ => return Err(Error::invalid(format!("'bytes' should be less than {RANDOM_MAX}"))),
    }
    if let Some(source) = source.filter(|source| !SOURCES.contains(source)) {
        let text = format!("unsupported entropy source {source:?}; must be \"platform\" or \"seal\", or \"all\"");
        return Err(Error::invalid(text));
    }
    let mut drawn = vec![0; usize::try_from(bytes).unwrap_or(0)];
    entropy.fill(&mut drawn);
    let response = Response::data(json!({ "random_bytes": encode(request, &drawn)? }));
    Ok(match source {
        Some("seal") => response.warn("no seal/entropy augmentation available, using platform entropy source"),
        _ => response,
    })
}

fn encode(request: &Request, bytes: &[u8]) -> Result<String> {
    Ok(if request.text("format")?.as_deref() == Some("hex") { hex::encode(bytes) } else { STANDARD.encode(bytes) })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::logical::Operation;
    use crate::logical::contract::EndpointContract;

    fn request(fields: &'static [Field], data: Value) -> Result<Request> {
        let request = Request { defaults: fields, ..crate::testing::request(Operation::Update, "tools", data) };
        EndpointContract { path: "tools", fields }.filter_request(&request).map(std::borrow::Cow::into_owned)
    }

    fn hashed(data: Value, in_path: Option<&str>) -> Result<Response> {
        hash(&request(&[HASHED, ALGORITHM, HASH_FORMAT], data)?, in_path)
    }

    #[test]
    fn hashes_match_the_peer() {
        let sum = |algorithm: &str| {
            let response = hashed(json!({ "input": "aGVsbG8=" }), Some(algorithm)).expect("a hash");
            response.data.expect("data")["sum"].as_str().expect("a sum").to_string()
        };
        for (algorithm, begins, length) in [
            ("sha2-224", "ea09ae9cc6768c50", 56),
            ("sha2-256", "2cf24dba5fb0a30e", 64),
            ("sha2-384", "59e1748777448c69", 96),
            ("sha2-512", "9b71d224bd62f378", 128),
            ("sha3-224", "b87f88c72702fff1", 56),
            ("sha3-256", "3338be694f50c5f3", 64),
            ("sha3-384", "720aea11019ef064", 96),
            ("sha3-512", "75d527c368f2efe8", 128),
        ] {
            let sum = sum(algorithm);
            assert!(sum.starts_with(begins) && sum.len() == length, "{algorithm}: {sum}");
        }
        let refused = |data| hashed(data, None).expect_err("an error").to_string();
        assert_eq!(refused(json!({ "algorithm": "md5" })), "unsupported algorithm md5");
        assert!(refused(json!({ "input": "a" })).starts_with("unable to decode input as base64"));
        assert!(refused(json!({ "format": "foo" })).starts_with("unsupported encoding format foo"));
        assert!(hashed(json!({}), None).is_ok());
    }

    const UNKNOWN_SOURCE: &str =
        "unsupported entropy source \"nonsense\"; must be \"platform\" or \"seal\", or \"all\"";

    #[test]
    fn random_bytes_have_the_requested_length() {
        let entropy = Entropy::seeded_u64(1);
        let draw = |path: &[&str], data| random(&request(&[BYTES, RANDOM_FORMAT], data)?, path, &entropy);
        let drawn = |path: &[&str], data: Value| match draw(path, data) {
            Ok(response) => {
                let text = response.data.expect("data")["random_bytes"].as_str().expect("bytes").to_string();
                format!("{} {}", text.len(), response.warnings.len())
            }
            Err(error) => error.to_string(),
        };
        for (path, data, expected) in [
            (&[][..], json!({}), "44 0"),
            (&["16"], json!({ "format": "hex" }), "32 0"),
            (&["platform"], json!({ "format": "hex", "bytes": 4 }), "8 0"),
            (&["seal", "16"], json!({ "format": "hex" }), "32 1"),
            (&["nonsense", "8"], json!({}), UNKNOWN_SOURCE),
            (&["8"], json!({ "format": "" }), "unsupported encoding format \"\"; must be \"hex\" or \"base64\""),
            (&["0"], json!({}), "'bytes' cannot be less than 1"),
            (&["200000"], json!({}), "'bytes' should be less than 131072"),
            (&["16", "x"], json!({}), "error parsing url-set byte count: strconv.Atoi: parsing \"x\": invalid syntax"),
            (&["8"], json!({ "format": "x" }), "unsupported encoding format \"x\"; must be \"hex\" or \"base64\""),
        ] {
            assert_eq!(drawn(path, data), expected, "{path:?}");
        }
    }
}
