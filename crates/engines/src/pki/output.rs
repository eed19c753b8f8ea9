//! Certificates, CSRs and private keys in responses, in the requested `format`.

use serde_json::{Map, Value, json};
use x509_cert::Certificate;

use super::authority::{Issuer, format_serial};
use super::certificate::authority_key_id;
use super::encoded::OriginalDer;
use super::key_pair::{PkiKeyPair, kind_name, pem_body};
use crate::transit::encode_pem;
use holdfast_backend::logical::{Request, Result};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OutputFormat {
    Pem,
    /// DER in base64.
    Der,
    /// PEM, with the private key, the certificate and its chain in one field.
    PemBundle,
}

impl OutputFormat {
    pub fn from_request(request: &Request) -> Result<OutputFormat> {
        Ok(match request.text("format")?.as_deref() {
            Some("der") => OutputFormat::Der,
            Some("pem_bundle") => OutputFormat::PemBundle,
            _ => OutputFormat::Pem,
        })
    }

    pub fn encode(self, label: &str, der: &[u8]) -> String {
        let text = encode_pem(label, der);
        if self == OutputFormat::Der { pem_body(&text) } else { text.trim_end().to_string() }
    }

    pub fn encode_chain(self, chain: &[&Issuer]) -> Vec<String> {
        chain.iter().map(|issuer| self.encode("CERTIFICATE", &issuer.der())).collect()
    }

    /// Returns the response fields of a certificate, except for `ca_chain`. The chain of a new root is empty.
    pub fn certificate_fields(self, certificate: &OriginalDer<Certificate>, chain: &[&Issuer]) -> Map<String, Value> {
        let (own, chain) = (self.encode("CERTIFICATE", certificate.der()), self.encode_chain(chain));
        let issuing = chain.first().unwrap_or(&own).clone();
        let text = if self == OutputFormat::PemBundle { [vec![own], chain].concat().join("\n") } else { own };
        let end = certificate.tbs_certificate.validity.not_after.to_unix_duration();
        Map::from_iter([
            ("certificate".to_string(), json!(text)),
            ("issuing_ca".to_string(), json!(issuing)),
            ("serial_number".to_string(), json!(format_serial(certificate))),
            ("expiration".to_string(), json!(end.as_secs())),
            ("authority_key_id".to_string(), json!(authority_key_id(certificate.der()))),
        ])
    }
}

/// Adds a private key to a response that has a certificate or a CSR.
pub(super) fn add_private_key(answer: &mut Map<String, Value>, request: &Request, pair: &PkiKeyPair) -> Result<()> {
    let form = request.text("private_key_format")?.unwrap_or_default();
    let format = OutputFormat::from_request(request)?;
    let key = pair.export_private_key(form == "pkcs8", format == OutputFormat::Der)?;
    for field in ["certificate", "csr"] {
        if let (OutputFormat::PemBundle, Some(Value::String(text))) = (format, answer.get_mut(field)) {
            *text = format!("{key}\n{text}");
        }
    }
    answer.insert("private_key".into(), json!(key));
    answer.insert("private_key_type".into(), json!(kind_name(pair.kind)));
    Ok(())
}
