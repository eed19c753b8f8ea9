//! Targets for formats inside the fields of a request: JSON, JWTs, DER and LDIF.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_backend::logical::Request;
use holdfast_backend::{der as bounded, jws};
use holdfast_http::fields;
use holdfast_ldap::{ber, ldif};
use x509_cert::Certificate;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::request::CertReq;
use x509_ocsp::{BasicOcspResponse, OcspRequest};

/// JSON as a body, as the text of a field, and as the parts of a JWT. The input has three lines, and the second one is
/// repeated: a short input then shows what a long one costs.
pub fn fuzz_json(data: &[u8]) {
    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    let [first, repeated, last] = [(); 3].map(|()| lines.next().unwrap_or_default());
    for bytes in REPEATED_TO {
        let text = [first, &repeated.repeat(bytes / repeated.len().max(1)), last].concat();
        let _ = fields::parse_body(&text, false);
        let mut request = Request::internal("");
        request.data.insert("options".into(), String::from_utf8_lossy(&text).into());
        let _ = request.map("options");
        let part = URL_SAFE_NO_PAD.encode(&text);
        for token in [format!("{part}.e30."), format!("e30.{part}.")] {
            let _ = (jws::JwsHeader::from_token(&token), jws::unverified_claims(&token));
        }
    }
}

/// Sizes just below the limits of a JWT and of a field, and one above both.
const REPEATED_TO: [usize; 3] = [90 << 10, 1000 << 10, 4 << 20];

/// DER as each of the types that clients and OCSP services send.
pub fn fuzz_der(data: &[u8]) {
    let _ = bounded::decode::<OcspRequest>(data);
    let _ = bounded::decode::<BasicOcspResponse>(data);
    let _ = bounded::decode::<CertReq>(data);
    let _ = bounded::decode_crl(data);
    if let Ok(certificate) = bounded::decode::<Certificate>(data) {
        let _ = certificate.tbs_certificate.get::<SubjectAltName>();
    }
}

/// LDIF of a dynamic role. Each record must become exactly one request.
pub fn fuzz_ldif(data: &[u8]) {
    for change in ldif::parse(&String::from_utf8_lossy(data)).unwrap_or_default() {
        let (request, _) = change.encode();
        assert_eq!(ber::first_value_length(&request), Ok(Some(request.len())));
        assert!(!change.dn.is_empty() && change.parts().len() <= data.len());
    }
}

#[cfg(test)]
mod tests {
    use x509_cert::der::{Encode, Length};

    fn der_element(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag][..], &Length::try_from(content.len()).unwrap().to_der().unwrap(), content].concat()
    }

    /// The input is too long for the corpus.
    #[test]
    fn a_large_set_stays_within_the_bounds() {
        let attribute =
            |number| [der_element(6, &[0x55, 4, 3]), der_element(12, format!("{number:05}").as_bytes())].concat();
        let set: Vec<u8> = (0..15_000).rev().flat_map(|number| der_element(0x30, &attribute(number))).collect();
        let requestor = der_element(0xa1, &der_element(0xa4, &der_element(0x30, &der_element(0x31, &set))));
        crate::run("der", &der_element(0x30, &der_element(0x30, &[requestor, der_element(0x30, &[])].concat())));
    }
}
