//! Certificates for the template function `pkiCert`. After a restart, the certificate in the destination is used until it
//! is about to expire, if it answers the same request.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pem::Pem;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::response::{SHORTEST, make_record};
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::pem::{blocks, encode, is_private_key};
use holdfast_config::template::Value;

pub struct Certificate {
    /// The value that `pkiCert` returns.
    pub value: Value,
    /// Time until a new certificate is needed.
    pub good_for: Duration,
}

/// A certificate that is no CA, with its key.
pub struct Leaf {
    certificate: Pem,
    key: Option<Pem>,
}

/// Returns the file beside a destination that says which request has made each of its certificates. It has no secret.
pub fn receipts_path(destination: &Path) -> PathBuf {
    destination.with_file_name(format!(".{}.pki", destination.file_name().unwrap_or_default().to_string_lossy()))
}

pub fn request_id(path: &str, arguments: &BTreeMap<String, String>) -> String {
    hex::encode(Sha256::digest(json!([path, arguments]).to_string()))
}

/// Returns the entry of that file for a value of `pkiCert`.
pub fn receipt(value: &Json) -> Json {
    json!({ "certificate": value["Cert"], "ca_chain": value["CAChain"], "has_key": value["Key"] != "" })
}

/// Returns the certificate of a file and its CAs, if the request with this id has made it.
pub fn find_in_file(file: &[u8], receipts: &[u8], id: &str) -> Option<(Leaf, String)> {
    let (leaf, receipt) = (Leaf::find(file)?, serde_json::from_slice::<Json>(receipts).ok()?.get_mut(id)?.take());
    let issued = Leaf::find(receipt["certificate"].as_str()?.as_bytes())?;
    let chain = receipt["ca_chain"].as_array()?.iter().filter_map(Json::as_str).collect();
    (issued.certificate == leaf.certificate && receipt["has_key"] == leaf.key.is_some()).then_some((leaf, chain))
}

impl Leaf {
    /// Returns the only leaf among the PEM blocks of a text.
    pub fn find(text: &[u8]) -> Option<Leaf> {
        let blocks = blocks(text).ok()?;
        let leaves = distinct(blocks.iter().filter(|block| parse(block).is_some_and(|parsed| !parsed.is_ca())));
        match (&leaves[..], &distinct(blocks.iter().filter(|block| is_private_key(block)))[..]) {
            ([certificate], keys @ ([] | [_])) => {
                Some(Leaf { certificate: (*certificate).clone(), key: keys.first().copied().cloned() })
            }
            _ => None,
        }
    }

    /// Returns the serial number, as the API shows it.
    pub fn serial(&self) -> Option<String> {
        let number = parse(&self.certificate)?.raw_serial_as_string();
        Some(number.strip_prefix("00:").unwrap_or(&number).to_string())
    }

    /// Returns `None` if the certificate has expired or is about to.
    pub fn with_chain(self, chain: &str, now: UnixTime) -> Option<Certificate> {
        let validity = parse(&self.certificate)?.validity().clone();
        let good_for = time_until_reissue(validity.not_before.timestamp(), validity.not_after.timestamp(), now)?;
        let chain: Vec<String> = distinct(blocks(chain.as_bytes()).ok()?.iter()).into_iter().map(encode).collect();
        let fields = vec![
            ("Cert", encode(&self.certificate).into()),
            ("Key", self.key.as_ref().map(encode).unwrap_or_default().into()),
            ("CA", chain.first().cloned().unwrap_or_default().into()),
            ("CAChain", chain.into_iter().map(Value::from).collect()),
        ];
        Some(Certificate { value: make_record("a certificate", fields), good_for })
    }
}

fn parse(block: &Pem) -> Option<X509Certificate<'_>> {
    Some(X509Certificate::from_der(block.contents()).ok()?.1)
}

fn distinct<'a>(blocks: impl Iterator<Item = &'a Pem>) -> Vec<&'a Pem> {
    let mut seen = BTreeSet::new();
    blocks.filter(|block| seen.insert(block.contents())).collect()
}

fn seconds(number: i64) -> Duration {
    Duration::from_secs(u64::try_from(number).unwrap_or(0))
}

/// Returns nine tenths of the certificate's remaining time, or `None` if little of its lifetime is left.
fn time_until_reissue(begin: i64, end: i64, now: UnixTime) -> Option<Duration> {
    let (whole, left) = (seconds(end - begin), seconds(end - now.seconds()));
    let good_for = left.mul_f64(0.9);
    (good_for > whole / 10).then(|| good_for.max(SHORTEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_answers_only_the_request_that_made_it() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["a.example".to_string()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 1, 11);
        let certificate = params.self_signed(&key).unwrap().pem();
        let file = format!("key: {}\ncert:\n{certificate}{certificate}", key.serialize_pem());
        let arguments = |name: &str| BTreeMap::from([("common_name".to_string(), name.to_string())]);
        let id = request_id("pki/issue/web", &arguments("a"));
        let receipts =
            json!({ id.clone(): receipt(&json!({ "Cert": certificate, "Key": "secret", "CAChain": [] })) }).to_string();
        assert!(!receipts.contains("secret"));
        let find = |file: &str, id: &str| find_in_file(file.as_bytes(), receipts.as_bytes(), id);
        let at = |day: i64| UnixTime((1_767_225_600 + day * 86400) * 1_000_000_000);
        let good_for = |day| Some(find(&file, &id)?.0.with_chain("", at(day))?.good_for);
        assert_eq!([good_for(0), good_for(9)], [Some(Duration::from_secs(9 * 86400)), None]);
        for other in [request_id("pki/issue/client", &arguments("a")), request_id("pki/issue/web", &arguments("b"))] {
            assert!(find(&file, &other).is_none());
        }
        assert!(find(&certificate, &id).is_none(), "no key");
        let other = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        assert!(find(&(key.serialize_pem() + &other), &id).is_none(), "another certificate");
    }
}
