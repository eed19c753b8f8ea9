//! Certificates for the template function `pkiCert`. After a restart, the certificate in the destination is used until it
//! is about to expire, if it answers the same request.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use pem::Pem;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509CertificationRequest};

use super::response::{SHORTEST, make_record};
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::pem::{blocks, encode, is_private_key};
use holdfast_base::text::split_list;
use holdfast_config::template::Value;

/// The arguments that list the names of a certificate.
const NAME_ARGUMENTS: [&str; 4] = ["common_name", "alt_names", "ip_sans", "uri_sans"];

/// A server may date a certificate back by this time, against wrong clocks.
const BACKDATING: Duration = Duration::from_secs(60);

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

/// Returns the certificate of a file, if it is certain that `arguments` ask for one like it.
pub fn find_in_file(file: &[u8], arguments: &BTreeMap<String, String>) -> Option<Leaf> {
    let leaf = Leaf::find(file)?;
    let parsed = parse(&leaf.certificate)?;
    let wanted = NAME_ARGUMENTS.iter().filter_map(|name| arguments.get(*name)).flat_map(|names| split_list(names));
    let (wanted, found): (BTreeSet<String>, _) = (wanted.map(str::to_lowercase).collect(), list_names(&parsed));
    let fits = |(name, value): (&String, &String)| match name.as_str() {
        "csr" => has_key_of_request(&parsed, value),
        "ttl" => holdfast_base::duration::parse(value).is_some_and(|ttl| {
            seconds(parsed.validity().not_after.timestamp() - parsed.validity().not_before.timestamp())
                <= ttl.saturating_add(BACKDATING)
        }),
        name => NAME_ARGUMENTS.contains(&name),
    };
    // A signing request has names of its own, and its key stays with its owner.
    let is_complete =
        if arguments.contains_key("csr") { wanted.is_subset(&found) } else { wanted == found && leaf.key.is_some() };
    (is_complete && arguments.iter().all(fits)).then_some(leaf)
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

    /// Returns whether the first CA of `chain` has issued the certificate. Two mounts may have CAs of one name.
    pub fn is_issued_by(&self, chain: &str) -> bool {
        let Ok(issuer) = pem::parse(chain) else { return false };
        let (Some(leaf), Some(issuer)) = (parse(&self.certificate), parse(&issuer)) else { return false };
        let authority = leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        });
        issuer.extensions().iter().any(|extension| {
            matches!(extension.parsed_extension(), ParsedExtension::SubjectKeyIdentifier(id) if Some(id) == authority)
        })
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

/// Returns the common name and the alternative names, in lower case.
fn list_names(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok()).map(str::to_lowercase);
    let others = certificate.subject_alternative_name().ok().flatten().into_iter();
    let others = others.flat_map(|names| &names.value.general_names).map(|name| match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => text.to_lowercase(),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.map(|address| address.to_string()).unwrap_or_default()
        }
        other => other.to_string(),
    });
    common.chain(others).collect()
}

fn has_key_of_request(certificate: &X509Certificate<'_>, request: &str) -> bool {
    let Ok(request) = pem::parse(request) else { return false };
    X509CertificationRequest::from_der(request.contents())
        .is_ok_and(|(_, request)| request.certification_request_info.subject_pki.raw == certificate.public_key().raw)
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
        let mut params = rcgen::CertificateParams::new(["a.example", "10.0.0.1"].map(String::from)).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "a.example");
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 1, 11);
        let certificate = params.self_signed(&key).unwrap().pem();
        let file = format!("key: {}\ncert:\n{certificate}{certificate}", key.serialize_pem());
        let find = |file: &str, changes: &[(&str, &str)]| {
            let arguments = [("common_name", "A.example"), ("ip_sans", "10.0.0.1")].iter().chain(changes);
            find_in_file(
                file.as_bytes(),
                &arguments.map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            )
        };
        let at = |day: i64| UnixTime((1_767_225_600 + day * 86400) * 1_000_000_000);
        let good_for = |day| Some(find(&file, &[("ttl", "240h")])?.with_chain("", at(day))?.good_for);
        assert_eq!([good_for(0), good_for(9)], [Some(Duration::from_secs(9 * 86400)), None]);
        for change in [
            ("common_name", "b.example"),
            ("alt_names", "b.example"),
            ("ip_sans", ""),
            ("ttl", "1h"),
            ("user_ids", "b"),
        ] {
            assert!(find(&file, &[change]).is_none(), "{change:?}");
        }
        assert!(find(&certificate, &[]).is_none(), "no key");
        let other = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        assert!(find(&(file + &other), &[]).is_none(), "two certificates");
    }
}
