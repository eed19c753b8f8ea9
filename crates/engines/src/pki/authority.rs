//! The main record of a PKI mount: its issuers, their keys, and the settings for all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};
use x509_cert::name::Name;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::certificate::{Urls, encoding_error, format_serial_bytes, key_id};
use super::chain::IssuerGraph;
use super::encoded::OriginalDer;
use super::key_pair::{PkiKeyPair, RsaSignatureForm};
use crate::reference::find_by_reference;
use crate::transit::encode_pem;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::template::TemplateBudget;
use holdfast_backend::{Call, MountTxn, json, record_cache};
use holdfast_base::limits;

/// Issuers, keys and settings of a mount.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Authority {
    pub issuers: BTreeMap<String, Issuer>,
    pub keys: BTreeMap<String, Key>,
    pub default_issuer: String,
    pub default_key: String,
    pub follows_latest: bool,
    pub urls: Urls,
    pub url_templates: bool,
    pub cluster_path: String,
    pub cluster_aia_path: String,
    pub crl: CrlSettings,
}

/// A CA certificate, with the settings for issuing under it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Issuer {
    pub name: String,
    /// Id of the private key; empty if the key is not stored here.
    pub key: String,
    /// Certificate, DER in base64.
    certificate: String,
    /// Action for a certificate that would outlive this issuer: `err`, `always_enforce_err`, `truncate` or `permit`.
    pub leaf_not_after: String,
    pub usage: Vec<String>,
    pub urls: Option<Urls>,
    /// Whether the URLs contain placeholders such as `{{issuer_id}}`.
    #[serde(default)]
    pub url_templates: bool,
    /// Revocation time, in seconds since 1970.
    #[serde(default)]
    pub revoked: Option<i64>,
    /// Ids of the issuers to return as the CA chain, starting with this one; empty to find the chain automatically.
    #[serde(default)]
    pub manual_chain: Vec<String>,
    /// Signature algorithm for CRLs; empty for the default of the key.
    #[serde(default)]
    pub list_algorithm: String,
}

/// A private key, usually of an issuer.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Key {
    pub name: String,
    pub pair: PkiKeyPair,
    /// Whether the mount has stored each certificate of this key. Never so for a key that was imported or exported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_certificates: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CrlSettings {
    pub disable: bool,
    pub expiry: String,
    /// Number of certificates in a CRL above which the log warns; -1 for no warning.
    pub max_crl_entries: i64,
    pub auto_rebuild: bool,
    pub auto_rebuild_grace_period: String,
    pub enable_delta: bool,
    pub delta_rebuild_interval: String,
    pub ocsp_disable: bool,
    pub ocsp_expiry: String,
    pub allow_expired_cert_revocation: bool,
}

impl Default for CrlSettings {
    fn default() -> CrlSettings {
        CrlSettings {
            disable: false,
            expiry: "72h".into(),
            max_crl_entries: 100_000,
            auto_rebuild: false,
            auto_rebuild_grace_period: "12h".into(),
            enable_delta: false,
            delta_rebuild_interval: "15m".into(),
            ocsp_disable: false,
            ocsp_expiry: "12h".into(),
            allow_expired_cert_revocation: false,
        }
    }
}

/// Allowed uses of an issuer.
pub(super) const USAGES: [&str; 4] = ["read-only", "issuing-certificates", "crl-signing", "ocsp-signing"];

impl Issuer {
    pub fn new(name: &str, key: &str, certificate: &OriginalDer<Certificate>) -> Issuer {
        Issuer {
            name: name.into(),
            key: key.into(),
            certificate: STANDARD.encode(certificate.der()),
            leaf_not_after: "err".into(),
            usage: USAGES.map(String::from).to_vec(),
            urls: None,
            url_templates: false,
            revoked: None,
            manual_chain: Vec::new(),
            list_algorithm: String::new(),
        }
    }

    pub fn der(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate).unwrap_or_default()
    }

    pub fn certificate(&self) -> Result<Certificate> {
        Certificate::from_der(&self.der())
            .map_err(|_| Error::Internal("the stored certificate of an issuer is invalid".into()))
    }

    pub fn encoded_certificate(&self) -> Result<OriginalDer<Certificate>> {
        OriginalDer::parse_trusted(self.der())
    }

    /// Returns the certificate in PEM, without the last line end.
    pub fn pem(&self) -> String {
        encode_pem("CERTIFICATE", &self.der()).trim_end().to_string()
    }

    /// Returns the signature form for CRLs. Only RSA keys have a choice.
    pub fn crl_signature_form(&self) -> RsaSignatureForm {
        let bits = [384_u32, 512].into_iter().find(|bits| self.list_algorithm.contains(&bits.to_string())).unwrap_or(0);
        RsaSignatureForm { bits, pss: self.list_algorithm.ends_with("PSS") }
    }

    pub fn allows_usage(&self, usage: &str) -> bool {
        self.usage.iter().any(|known| known == usage)
    }
}

impl Authority {
    pub async fn load(txn: &mut dyn MountTxn) -> Result<Authority> {
        Ok(json::get(txn, AUTHORITY).await?.unwrap_or_default())
    }

    /// Like [`Authority::load`], for a request that changes no issuer. Its keys are parsed only once.
    pub async fn cached(call: &mut Call<'_>) -> Result<Arc<Authority>> {
        Ok(record_cache::get(call.txn, call.kept, AUTHORITY, json::decode).await?.unwrap_or_default())
    }

    pub fn store(&self, txn: &mut dyn MountTxn) {
        txn.put(AUTHORITY, &zeroize::Zeroizing::new(json::encode(self)));
    }

    /// Notes that an issuer signs a certificate that is not stored, so that OCSP does not call it unknown.
    pub async fn note_unstored_certificate(&self, txn: &mut dyn MountTxn, issuer: &Issuer) -> Result<()> {
        if self.keys.get(&issuer.key).is_some_and(|key| key.has_all_certificates) {
            let mut changed = Authority::load(txn).await?;
            changed.keys.entry(issuer.key.clone()).and_modify(|key| key.has_all_certificates = false);
            changed.store(txn);
        }
        Ok(())
    }

    /// Finds an issuer by id or name. `default` is the mount's default issuer.
    ///
    /// # Errors
    /// 400 if the issuer does not exist.
    pub fn issuer(&self, reference: &str) -> Result<(&str, &Issuer)> {
        let found = find_by_reference(&self.issuers, &self.default_issuer, reference, |issuer| &issuer.name);
        found.ok_or_else(|| {
            Error::invalid(match reference {
                "default" => "no default issuer currently configured".to_string(),
                _ => format!("unable to find PKI issuer for reference: {reference}"),
            })
        })
    }

    /// Finds a key by id or name. `default` is the mount's default key.
    ///
    /// # Errors
    /// 400 if the key does not exist.
    pub fn key(&self, reference: &str) -> Result<(&str, &Key)> {
        let found = find_by_reference(&self.keys, &self.default_key, reference, |key| &key.name);
        let missing = || Error::invalid(format!("unable to find PKI key for reference: {reference}"));
        found.ok_or_else(missing)
    }

    /// Adds a key, unless it exists already, and links the issuers that lack it. Returns its id.
    pub fn add_key(&mut self, id: String, name: &str, pair: PkiKeyPair) -> Result<String> {
        let public = pair.public_key_info()?;
        let id = self.find_key_id(&public)?.map_or(id, String::from);
        if !self.keys.contains_key(&id) {
            if self.keys.len() >= limits::PKI_ISSUERS {
                return Err(Error::invalid(format!("a mount has at most {} keys", limits::PKI_ISSUERS)));
            }
            if self.keys.is_empty() {
                self.default_key = id.clone();
            }
            self.keys.insert(id.clone(), Key { name: name.into(), pair, has_all_certificates: false });
        }
        for issuer in self.issuers.values_mut().filter(|issuer| issuer.key.is_empty()) {
            if issuer.certificate()?.tbs_certificate.subject_public_key_info == public {
                issuer.key = id.clone();
            }
        }
        Ok(id)
    }

    fn find_key_id(&self, public: &SubjectPublicKeyInfoOwned) -> Result<Option<&str>> {
        for (id, key) in &self.keys {
            if key.pair.public_key_info()? == *public {
                return Ok(Some(id.as_str()));
            }
        }
        Ok(None)
    }

    /// Adds an issuer and links its key, unless the issuer exists already. Returns its id, and whether it is new.
    pub fn add_issuer(
        &mut self,
        id: String,
        name: &str,
        certificate: &OriginalDer<Certificate>,
    ) -> Result<(String, bool)> {
        let public = &certificate.tbs_certificate.subject_public_key_info;
        let own = self.find_key_id(public)?.unwrap_or_default();
        let issuer = Issuer::new(name, own, certificate);
        if let Some((known, _)) = self.issuers.iter().find(|(_, known)| known.certificate == issuer.certificate) {
            return Ok((known.clone(), false));
        }
        if self.issuers.len() >= limits::PKI_ISSUERS {
            return Err(Error::invalid(format!("a mount has at most {} issuers", limits::PKI_ISSUERS)));
        }
        if self.default_issuer.is_empty() || self.follows_latest && !issuer.key.is_empty() {
            self.default_issuer = id.clone();
        }
        self.issuers.insert(id.clone(), issuer);
        Ok((id, true))
    }

    /// # Errors
    /// 400 if the name is invalid, or used by another issuer.
    pub fn check_issuer_name(&self, name: &str, own: &str) -> Result<()> {
        check_name("issuer", name)?;
        match self.issuers.iter().any(|(id, issuer)| id != own && !name.is_empty() && issuer.name == name) {
            true => Err(Error::invalid("issuer name already in use")),
            false => Ok(()),
        }
    }

    /// # Errors
    /// 400 if the name is invalid, or used by another key.
    pub fn check_key_name(&self, name: &str, own: &str) -> Result<()> {
        check_name("key", name)?;
        match self.keys.iter().any(|(id, key)| id != own && !name.is_empty() && key.name == name) {
            true => Err(Error::invalid("key name already in use")),
            false => Ok(()),
        }
    }

    /// Returns an issuer and those above it, as far as they are stored here.
    pub fn chain(&self, id: &str) -> Result<Vec<&Issuer>> {
        Ok(IssuerGraph::new(self)?.chain(id))
    }

    /// Returns the subjects of the issuers that have this key, that of the default issuer first.
    pub fn subjects_of_key(&self, public: &SubjectPublicKeyInfoOwned) -> Result<Vec<OriginalDer<Name>>> {
        let mut found = Vec::new();
        for issuer in self.issuers.get(&self.default_issuer).into_iter().chain(self.issuers.values()) {
            let certificate = issuer.encoded_certificate()?;
            if certificate.tbs_certificate.subject_public_key_info == *public {
                found.push(certificate.subject()?);
            }
        }
        Ok(found)
    }

    /// Returns the id of an issuer's CRLs, which depends on its name and key. An issuer that was renewed with the same
    /// key continues the CRLs of its predecessor, because clients cannot tell them apart.
    pub fn crl_id(&self, id: &str) -> Result<String> {
        let Some(issuer) = self.issuers.get(id) else { return Ok(id.to_string()) };
        let own = issuer.certificate()?.tbs_certificate;
        // Stored revocations have this id, so it must use the sorted name instead of the original bytes.
        let name = own.subject.to_der().map_err(encoding_error)?;
        let key = own.subject_public_key_info.to_der().map_err(encoding_error)?;
        Ok(blake3::hash(&[name, key].concat()).to_string())
    }

    /// Returns an issuer that may sign the CRLs of the issuer `id`: that issuer, or else one with the same name and key.
    pub fn crl_signer(&self, id: &str) -> Result<Option<(&str, &Issuer)>> {
        let shared = self.crl_id(id)?;
        for (other, issuer) in self.issuers.get_key_value(id).into_iter().chain(&self.issuers) {
            if issuer.allows_usage("crl-signing") && self.crl_id(other)? == shared {
                return Ok(Some((other.as_str(), issuer)));
            }
        }
        Ok(None)
    }

    /// Returns the URLs for certificates of this issuer: its own, or else the mount's. `issuer` is `None`
    /// while it is created.
    ///
    /// # Errors
    /// 400 if a placeholder in the URLs has no value.
    pub fn issuer_urls(&self, id: &str, issuer: Option<&Issuer>) -> Result<Urls> {
        let own = issuer.and_then(|issuer| Some((issuer.urls.as_ref()?, issuer.url_templates)));
        let (urls, are_templates) = own.unwrap_or((&self.urls, self.url_templates));
        if !are_templates {
            return Ok(urls.clone());
        }
        let known = [
            ("{{issuer_id}}", id),
            ("{{cluster_path}}", self.cluster_path.as_str()),
            ("{{cluster_aia_path}}", self.cluster_aia_path.as_str()),
        ];
        let budget = TemplateBudget::default();
        let fill = |url: &String| {
            if let Some((name, _)) = known.iter().find(|(name, value)| url.contains(name) && value.is_empty()) {
                return Err(Error::invalid(format!("the URL {url} uses {name}: set it in config/cluster")));
            }
            let filled =
                budget.replace(url, &known).map_err(|error| Error::invalid(format!("in the URLs, {error}")))?;
            match filled.contains("{{") || !filled.contains("://") {
                true => Err(Error::invalid(format!("the URL {url} would become {filled}, which is invalid"))),
                false => Ok(filled),
            }
        };
        let all = |urls: &[String]| urls.iter().map(fill).collect::<Result<Vec<_>>>();
        Ok(Urls {
            issuing: all(&urls.issuing)?,
            crl: all(&urls.crl)?,
            delta_crl: all(&urls.delta_crl)?,
            ocsp: all(&urls.ocsp)?,
        })
    }
}

/// Returns the subject key id of a certificate.
pub(super) fn subject_key_id(certificate: &x509_cert::TbsCertificate) -> Vec<u8> {
    match certificate.get::<x509_cert::ext::pkix::SubjectKeyIdentifier>() {
        Ok(Some((_, id))) => id.0.as_bytes().to_vec(),
        _ => key_id(&certificate.subject_public_key_info),
    }
}

/// Returns the serial number of a certificate in the API's format.
pub(super) fn format_serial(certificate: &Certificate) -> String {
    format_serial_bytes(certificate.tbs_certificate.serial_number.as_bytes())
}

fn check_name(what: &str, name: &str) -> Result<()> {
    let fits = name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    match name {
        "default" => Err(Error::invalid(format!("reserved keyword 'default' can not be used as {what} name"))),
        _ if !fits => Err(Error::invalid(format!("{what} name contained invalid characters"))),
        _ => Ok(()),
    }
}

pub(super) const AUTHORITY: &str = "authority";
