//! Issued certificates and their revocation.

use serde::{Deserialize, Serialize};
use serde_json::json;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::authority::{Authority, format_serial};
use super::certificate::{authority_key_id, encoding_error, format_unix_seconds};
use super::crl;
use super::encoded::OriginalDer;
use super::key_pair::PkiKeyPair;
use crate::transit::encode_pem;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, MountTxn, fields, json};
use holdfast_base::runtime::UnixTime;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredCertificate {
    /// Certificate, DER in base64.
    certificate: String,
    /// Id of the issuer.
    pub issuer: String,
    pub not_after: i64,
    #[serde(default)]
    pub revoked: Option<UnixTime>,
    /// ACME account that got the certificate; empty if issued without ACME.
    #[serde(default)]
    pub account: String,
}

pub(super) fn put(
    txn: &mut dyn MountTxn,
    certificate: &OriginalDer<Certificate>,
    issuer: &str,
    revoked: Option<UnixTime>,
) {
    let not_after = certificate.tbs_certificate.validity.not_after.to_unix_duration().as_secs();
    let stored = StoredCertificate {
        certificate: STANDARD.encode(certificate.der()),
        issuer: issuer.into(),
        not_after: i64::try_from(not_after).unwrap_or(i64::MAX),
        revoked,
        account: String::new(),
    };
    json::put(txn, &format!("{CERTS}{}", format_serial(certificate)), &stored);
}

/// Stores the ACME account that got a certificate.
pub(super) async fn set_acme_account(txn: &mut dyn MountTxn, serial: &str, account: &str) -> Result<()> {
    if let Some(stored) = get(txn, serial).await? {
        json::put(txn, &format!("{CERTS}{serial}"), &StoredCertificate { account: account.into(), ..stored });
    }
    Ok(())
}

pub(super) async fn get(txn: &mut dyn MountTxn, serial: &str) -> Result<Option<StoredCertificate>> {
    json::get(txn, &format!("{CERTS}{serial}")).await
}

/// Lists the serial numbers of all certificates.
pub(super) async fn list(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, CERTS, "").await
}

/// Lists the serial numbers of revoked certificates.
pub(super) async fn list_revoked(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, crl::REVOKED, "").await
}

/// Lists certificates with names, keys and validity.
pub(super) async fn list_detailed(mut call: Call<'_>) -> Result<Response> {
    let (numbers, has_more) = fields::page_of_names(&mut call, CERTS, "").await?;
    let mut page = ListPage::default();
    for number in numbers {
        let der = get(call.txn, &number).await?.map(|stored| stored.der()).unwrap_or_default();
        let Ok((_, read)) = X509Certificate::from_der(&der) else {
            page.push_name(number);
            continue;
        };
        let names = read.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let names = names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None });
        let common_name = read.subject().iter_common_name().last();
        let common_name = common_name
            .and_then(|name| holdfast_base::x509::decode_name_text(name.attr_value().tag().0, name.as_slice()));
        let (kind, bits) = match Certificate::from_der(&der) {
            Ok(certificate) => super::key_pair::key_type_and_bits(&certificate.tbs_certificate.subject_public_key_info),
            Err(_) => ("", 0),
        };
        let shown = json!({
            "common_name": common_name.unwrap_or_default(),
            "dns_names": names.collect::<Vec<_>>(),
            "issuer": read.issuer().to_string(),
            "key_type": kind,
            "key_bits": bits,
            "not_before": format_unix_seconds(read.validity().not_before.timestamp()),
            "not_after": format_unix_seconds(read.validity().not_after.timestamp()),
        });
        page.push(&number, shown);
        if page.is_full() {
            break;
        }
    }
    page.finish(has_more)
}

/// Converts a serial number in any usual format to the stored format.
pub(super) fn normalize_serial(text: &str) -> String {
    text.replace('-', ":").to_ascii_lowercase()
}

/// Returns a certificate by its serial number.
pub(super) async fn read(call: Call<'_>, serial: &str) -> Result<Response> {
    let stored = get(call.txn, &normalize_serial(serial)).await?.ok_or(Error::Absent)?;
    let revoked = stored.revocation_time(call.txn, &normalize_serial(serial)).await?;
    let mut shown = json!({
        "certificate": stored.pem(),
        "revocation_time": revoked.map_or(0, UnixTime::seconds),
        "revocation_time_rfc3339": revoked.map(UnixTime::rfc3339).unwrap_or_default(),
        "authority_key_id": authority_key_id(&stored.der()),
    });
    if revoked.is_some() {
        shown["issuer_id"] = json!(stored.issuer);
    }
    Ok(Response::data(shown))
}

impl StoredCertificate {
    /// The revocation of an issuer is not in this record: it is in the issuer, and in the CRL above it if there is one.
    async fn revocation_time(&self, txn: &mut dyn MountTxn, serial: &str) -> Result<Option<UnixTime>> {
        if let Some(time) = self.revoked.or(crl::listed_since(txn, serial).await?) {
            return Ok(Some(time));
        }
        let seconds = Authority::load(txn).await?.issuers.values().find_map(|issuer| {
            issuer.revoked.filter(|_| issuer.certificate().is_ok_and(|own| self.holds_certificate(&own)))
        });
        Ok(seconds.map(|seconds| UnixTime(seconds.saturating_mul(1_000_000_000))))
    }

    /// Returns whether this record holds exactly this certificate.
    pub fn holds_certificate(&self, certificate: &Certificate) -> bool {
        Certificate::from_der(&self.der()).is_ok_and(|own| own == *certificate)
    }

    pub fn der(&self) -> Vec<u8> {
        STANDARD.decode(&self.certificate).unwrap_or_default()
    }

    /// Returns the id of the issuer. If it was deleted, one that was renewed with the same name and key replaces it.
    pub fn find_issuer_id<'a>(&'a self, authority: &'a Authority) -> Result<&'a str> {
        if !authority.issuers.contains_key(&self.issuer)
            && let Ok(certificate) = OriginalDer::<Certificate>::parse_trusted(self.der())
        {
            for (id, issuer) in &authority.issuers {
                if crl::is_issued_by(&certificate, issuer)? {
                    return Ok(id);
                }
            }
        }
        Ok(&self.issuer)
    }

    fn pem(&self) -> String {
        encode_pem("CERTIFICATE", &self.der()).trim_end().to_string()
    }
}

/// Revokes a certificate, which the request names by serial number or contains. With `with_key`, the client must send
/// the private key too.
pub(super) async fn revoke(mut call: Call<'_>, with_key: bool) -> Result<Response> {
    let request = call.request;
    let text = |field: &str| Ok::<_, Error>(request.text(field)?.filter(|text| !text.is_empty()));
    let (number, certificate) = match (text("serial_number")?, text("certificate")?) {
        (Some(_), Some(_)) => {
            return Err(Error::invalid("Must provide either the certificate or the serial to revoke; not both."));
        }
        (None, None) => return Err(Error::invalid("The serial number or certificate to revoke must be provided.")),
        (Some(serial), None) => (normalize_serial(&serial), None),
        (None, Some(text)) => {
            let block = pem::parse(text).map_err(|_| Error::invalid("certificate contained no PEM data"))?;
            let read = OriginalDer::<Certificate>::parse(block.contents());
            let read = read.map_err(|why| Error::invalid(format!("certificate could not be parsed: {why}")))?;
            (format_serial(&read), Some(read))
        }
    };
    let authority = Authority::cached(&mut call).await?;
    if authority.issuers.values().any(|issuer| issuer.certificate().is_ok_and(|own| format_serial(&own) == number)) {
        return Err(Error::invalid("adding issuer to its own CRL is not allowed: revoke it at the CA that issued it"));
    }
    let stored = match (get(call.txn, &number).await?, certificate) {
        (Some(stored), _) => stored,
        (None, Some(certificate)) => {
            // A certificate that is not stored is accepted if an issuer of this mount signed it.
            let tbs = &certificate.tbs_certificate;
            let mut found = None;
            for (id, issuer) in &authority.issuers {
                if crl::is_issued_by(&certificate, issuer)? {
                    found = Some(id.clone());
                }
            }
            let issuer = found.ok_or_else(|| Error::invalid("certificate was not issued by this mount"))?;
            let not_after = i64::try_from(tbs.validity.not_after.to_unix_duration().as_secs()).unwrap_or(i64::MAX);
            StoredCertificate {
                certificate: STANDARD.encode(certificate.der()),
                issuer,
                not_after,
                revoked: None,
                account: String::new(),
            }
        }
        (None, None) => return Err(Error::invalid(format!("certificate with serial {number} not found."))),
    };
    if with_key {
        // Vault names a missing certificate first.
        let missing = || Error::invalid("Must have private key to revoke via the /revoke-with-key path.");
        let text = text("private_key")?.ok_or_else(missing)?;
        let block = pem::parse(text).map_err(|_| Error::field("private_key", "expected a private key in PEM"))?;
        let shown = PkiKeyPair::from_pem(&block, call.entropy, call.now)?.public_key_info()?;
        let certificate = Certificate::from_der(&stored.der()).map_err(encoding_error)?;
        if certificate.tbs_certificate.subject_public_key_info.subject_public_key != shown.subject_public_key {
            return Err(Error::invalid("provided private key does not match certificate's public key"));
        }
    }
    let issuer = stored.find_issuer_id(&authority)?.to_string();
    let response = revoke_stored_certificate(call.txn, &authority, &number, stored, call.now).await?;
    crl::rebuild_if_short(&mut call, &authority, &issuer).await?;
    Ok(response)
}

/// The secret of a lease.
#[derive(Deserialize)]
pub(super) struct LeasedCertificate {
    serial_number: String,
}

/// Revokes the certificate of a lease that ended. Does nothing if the certificate is no longer stored.
pub(super) async fn revoke_leased_certificate(secret: LeasedCertificate, mut call: Call<'_>) -> Result<()> {
    let number = secret.serial_number.as_str();
    let Some(stored) = get(call.txn, number).await? else { return Ok(()) };
    let authority = Authority::cached(&mut call).await?;
    revoke_stored_certificate(call.txn, &authority, number, stored, call.now).await.map(drop)
}

/// Revokes a certificate, unless it is revoked or expired already.
pub(super) async fn revoke_stored_certificate(
    txn: &mut dyn MountTxn,
    authority: &Authority,
    number: &str,
    stored: StoredCertificate,
    now: UnixTime,
) -> Result<Response> {
    let time = stored.revoked.unwrap_or(now);
    let is_over = stored.not_after <= now.seconds() && !authority.crl.allow_expired_cert_revocation;
    if stored.revoked.is_none() && !is_over {
        let changed = StoredCertificate { revoked: Some(now), ..stored.clone() };
        let lists = authority.crl_id(changed.find_issuer_id(authority)?)?;
        crl::check_entry_limit(txn, authority, &lists).await?;
        crl::add_revocation(txn, &lists, number, now, changed.not_after).await?;
        json::put(txn, &format!("{CERTS}{number}"), &changed);
    }
    let response = Response::data(json!({
        "revocation_time": time.seconds(),
        "revocation_time_rfc3339": time.rfc3339(),
        "state": "revoked",
    }));
    Ok(match is_over {
        true => {
            Response::empty().warn(format!("certificate with serial {number} already expired; refusing to add to CRL"))
        }
        false => response,
    })
}

/// Storage prefix of the certificates.
pub(super) const CERTS: &str = "certs/";
