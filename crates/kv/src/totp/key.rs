//! Keys for time-based one-time passwords (RFC 6238), and their `otpauth://` URLs.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::BASE32_NOPAD;
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::secret::Secret;
use holdfast_base::url::UrlParts;

/// A key with its settings.
#[derive(Serialize, Deserialize)]
pub struct Key {
    /// Secret, in base64.
    pub secret: String,
    pub issuer: String,
    pub account: String,
    /// Seconds for which a code is valid.
    pub period: u64,
    pub digits: u32,
    pub algorithm: Algorithm,
    /// Number of periods before and after the current one whose codes are accepted.
    pub skew: u64,
    /// Periods whose codes were used, as long as their codes would still be accepted.
    #[serde(default)]
    pub used: Vec<u64>,
}

/// Hash algorithm of the codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    #[serde(rename = "SHA1")]
    Sha1,
    #[serde(rename = "SHA256")]
    Sha256,
    #[serde(rename = "SHA512")]
    Sha512,
}

impl Algorithm {
    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Sha1 => "SHA1",
            Algorithm::Sha256 => "SHA256",
            Algorithm::Sha512 => "SHA512",
        }
    }

    pub fn from_name(name: &str) -> Result<Algorithm> {
        match name {
            "SHA1" => Ok(Algorithm::Sha1),
            "SHA256" => Ok(Algorithm::Sha256),
            "SHA512" => Ok(Algorithm::Sha512),
            _ => Err(Error::invalid("the algorithm value is not valid")),
        }
    }

    fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        macro_rules! tag {
            ($hash:ty) => {{
                let mut mac = Hmac::<$hash>::new_from_slice(key).expect("HMAC takes a key of any length");
                mac.update(data);
                mac.finalize().into_bytes().to_vec()
            }};
        }
        match self {
            Algorithm::Sha1 => tag!(sha1::Sha1),
            Algorithm::Sha256 => tag!(sha2::Sha256),
            Algorithm::Sha512 => tag!(sha2::Sha512),
        }
    }
}

impl Key {
    /// Returns a key with default settings.
    pub fn new(secret: &Secret) -> Key {
        Key {
            secret: STANDARD.encode(secret.danger_expose()),
            issuer: String::new(),
            account: String::new(),
            period: 30,
            digits: 6,
            algorithm: Algorithm::Sha1,
            skew: 1,
            used: Vec::new(),
        }
    }

    fn secret(&self) -> Secret {
        Secret::new(STANDARD.decode(&self.secret).unwrap_or_default())
    }

    /// Returns the number of the period at a given time.
    pub fn time_step(&self, now: UnixTime) -> u64 {
        u64::try_from(now.seconds()).unwrap_or(0) / self.period.max(1)
    }

    /// Returns the end of a period, in seconds since 1970.
    pub fn step_end(&self, step: u64) -> u64 {
        (step + 1) * self.period
    }

    /// Returns the code of a period: HOTP with the period's number (RFC 4226, section 5.3).
    pub fn code(&self, step: u64) -> String {
        let tag = self.algorithm.hmac(self.secret().danger_expose(), &step.to_be_bytes());
        let at = usize::from(tag[tag.len() - 1] & 0xf);
        let number = u32::from_be_bytes([tag[at] & 0x7f, tag[at + 1], tag[at + 2], tag[at + 3]]);
        format!("{:0width$}", number % 10_u32.pow(self.digits), width = self.digits as usize)
    }

    /// Returns the period to which a code belongs, if the code is valid now.
    pub fn find_matching_step(&self, code: &str, now: UnixTime) -> Option<u64> {
        let present = self.time_step(now);
        let secret = Secret::from(code);
        (present.saturating_sub(self.skew)..=present + self.skew)
            .find(|step| secret.constant_time_eq(self.code(*step).as_bytes()))
    }

    /// Returns the URL for authenticator apps.
    pub fn url(&self) -> String {
        const PATH: &AsciiSet = &CONTROLS.add(b' ').add(b'?').add(b'#').add(b'%').add(b'"').add(b'<').add(b'>');
        const QUERY: &AsciiSet = &PATH.add(b'&').add(b'+').add(b'=');
        let path = |text| utf8_percent_encode(text, PATH).to_string();
        format!(
            "otpauth://totp/{}:{}?algorithm={}&digits={}&issuer={}&period={}&secret={}",
            path(&self.issuer),
            path(&self.account),
            self.algorithm.name(),
            self.digits,
            utf8_percent_encode(&self.issuer, QUERY),
            self.period,
            encode_base32(self.secret().danger_expose()),
        )
    }
}

/// Settings of a key from a URL.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct OtpauthUrl {
    pub issuer: String,
    pub account: String,
    pub secret: Option<String>,
    pub period: Option<Duration>,
    pub digits: Option<i64>,
    pub algorithm: Option<String>,
}

impl OtpauthUrl {
    /// # Errors
    /// 400 if a number in the URL is invalid.
    pub fn parse(url: &str) -> Result<OtpauthUrl> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (front, query) = url.split_once('?').unwrap_or((url, ""));
        // A label may contain `#`.
        let parts = UrlParts::split(front).filter(|parts| parts.scheme == "otpauth");
        let label = parts.and_then(|parts| parts.after_authority.strip_prefix('/')).unwrap_or_default();
        let label = decode(label);
        let (issuer, account) = label.split_once(':').unwrap_or(("", &label));
        let mut found = OtpauthUrl { issuer: issuer.into(), account: account.into(), ..OtpauthUrl::default() };
        for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
            let number = || {
                let text = format!("an error occurred while parsing {name} value in url");
                value.parse::<u32>().map_err(|_| Error::invalid(text))
            };
            match name.as_str() {
                "issuer" => found.issuer = value,
                "secret" => found.secret = Some(value),
                "period" => found.period = Some(Duration::from_secs(number()?.into())),
                "digits" => found.digits = Some(number()?.into()),
                "algorithm" => found.algorithm = Some(value),
                _ => {}
            }
        }
        Ok(found)
    }
}

/// Encodes base32 without padding (RFC 4648), the format that apps show.
fn encode_base32(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes)
}

/// Decodes base32 in upper or lower case, with or without padding.
///
/// # Errors
/// 400 with the position of the first invalid character.
pub fn decode_base32(text: &str) -> Result<Secret> {
    let text = text.trim().trim_end_matches('=').to_ascii_uppercase();
    // Some services create keys of random letters in any number. Apps ignore the bits that fill no byte.
    let filled = format!("{text}{}", "A".repeat(text.len().next_multiple_of(8) - text.len()));
    let mut bytes = BASE32_NOPAD.decode(filled.as_bytes()).map_err(|error| {
        Error::invalid(format!("invalid key value: illegal base32 data at input byte {}", error.position))
    })?;
    bytes.truncate(text.len() * 5 / 8);
    Ok(Secret::new(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test values of RFC 6238, appendix B.
    #[test]
    fn codes_match_the_rfc() {
        let digits = "1234567890".repeat(7);
        for (algorithm, length, codes) in [
            (Algorithm::Sha1, 20, ["94287082", "07081804", "14050471", "89005924", "69279037", "65353130"]),
            (Algorithm::Sha256, 32, ["46119246", "68084774", "67062674", "91819424", "90698825", "77737706"]),
            (Algorithm::Sha512, 64, ["90693936", "25091201", "99943326", "93441116", "38618901", "47863826"]),
        ] {
            let key = Key { algorithm, digits: 8, ..Key::new(&Secret::from(&digits[..length])) };
            let times = [59, 1_111_111_109, 1_111_111_111, 1_234_567_890, 2_000_000_000, 20_000_000_000_u64];
            for (seconds, code) in times.into_iter().zip(codes) {
                // The last time is too late for a clock in nanoseconds, but its period number is valid.
                assert_eq!(key.code(seconds / 30), code, "{algorithm:?} {seconds}");
            }
        }
    }

    /// Test values of RFC 4648, section 10.
    #[test]
    fn base32_matches_the_rfc() {
        for (text, encoded) in [("", ""), ("f", "MY"), ("fo", "MZXQ"), ("foo", "MZXW6"), ("foobar", "MZXW6YTBOI")] {
            assert_eq!(encode_base32(text.as_bytes()), encoded);
            assert!(
                decode_base32(&format!("{}===", encoded.to_lowercase()))
                    .expect("bytes")
                    .constant_time_eq(text.as_bytes())
            );
        }
        assert!(decode_base32("MY1").unwrap_err().to_string().ends_with("input byte 2"));
        assert!(decode_base32("MZXW6YTBO").expect("bytes").constant_time_eq(b"fooba"));
    }

    #[test]
    fn a_url_describes_a_key() {
        let url =
            "otpauth://totp/Google:test@gmail.com?secret=MZXW6&issuer=Go%20ogle&digits=8&period=60&algorithm=SHA512";
        let found = OtpauthUrl::parse(url).expect("a description");
        assert_eq!((found.issuer.as_str(), found.account.as_str()), ("Go ogle", "test@gmail.com"));
        assert_eq!((found.digits, found.period), (Some(8), Some(Duration::from_secs(60))));
        assert!(OtpauthUrl::parse("otpauth://totp/a:b?digits=x").is_err());
        let key = Key { issuer: "Va ult".into(), account: "u@x".into(), ..Key::new(&Secret::from("foo")) };
        let url = "otpauth://totp/Va%20ult:u@x?algorithm=SHA1&digits=6&issuer=Va%20ult&period=30&secret=MZXW6";
        assert_eq!(key.url(), url);
    }
}
