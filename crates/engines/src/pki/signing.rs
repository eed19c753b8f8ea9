//! Signs a certificate with an issuer, within the limits of that issuer.

use x509_cert::Certificate;

use super::authority::{Authority, Issuer, Key, subject_key_id};
use super::certificate::{CertificateContent, Signer, ValidityPeriod, format_unix_seconds, issue};
use super::encoded::OriginalDer;
use super::key_pair::RsaSignatureForm;
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::Pool;

/// Returns the issuer that a request to a path below `root/` names.
pub(super) fn requested_issuer(request: &Request) -> Result<String> {
    Ok(request.text("issuer_ref")?.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".into()))
}

/// Finds an issuer that may issue certificates, and its private key.
pub(super) fn find_signing_issuer<'a>(
    authority: &'a Authority,
    reference: &str,
) -> Result<(&'a str, &'a Issuer, &'a Key)> {
    let (id, issuer) = authority.issuer(reference)?;
    let missing = || Error::invalid(format!("the issuer {id} cannot sign: its private key is not stored here"));
    let key = authority.keys.get(&issuer.key).ok_or_else(missing)?;
    if !issuer.allows_usage("issuing-certificates") || issuer.revoked.is_some() {
        return Err(Error::invalid(format!(
            "the issuer {id} may not issue certificates: its usage lacks issuing-certificates"
        )));
    }
    Ok((id, issuer, key))
}

/// Checks the lifetime of a certificate against the end of its issuer. Shortens or refuses it, as the issuer's setting
/// says; with `cuts`, only `always_enforce_err` refuses it.
pub(super) fn limit_to_issuer_validity(issuer: &Issuer, life: ValidityPeriod, cuts: bool) -> Result<ValidityPeriod> {
    let end = issuer.certificate()?.tbs_certificate.validity.not_after.to_unix_duration();
    let end = i64::try_from(end.as_secs()).unwrap_or(i64::MAX);
    match issuer.leaf_not_after.as_str() {
        _ if life.to <= end => Ok(life),
        "permit" if !cuts => Ok(life),
        behavior if cuts && behavior != "always_enforce_err" => Ok(ValidityPeriod { to: end, ..life }),
        "truncate" => Ok(ValidityPeriod { to: end, ..life }),
        _ => Err(Error::invalid(format!(
            "cannot satisfy request, as TTL would result in notAfter of {} that is beyond the expiration of the CA \
             certificate at {}",
            format_unix_seconds(life.to),
            format_unix_seconds(end)
        ))),
    }
}

/// Signs a certificate. RSA signatures are computed on another thread, because they are slow.
pub(super) async fn sign_certificate(
    call: &mut Call<'_>,
    issuer: &Issuer,
    key: &Key,
    content: CertificateContent,
    form: RsaSignatureForm,
) -> Result<OriginalDer<Certificate>> {
    let (own, pair) = (issuer.encoded_certificate()?, key.pair.clone());
    let entropy = call.entropy.clone();
    let sign = move || {
        let id = subject_key_id(&own.tbs_certificate);
        issue(&content, &Signer { name: &own.subject()?, key_id: &id, pair: &pair, form }, &entropy)
    };
    if key.pair.kind.is_rsa() { call.offload.run(Pool::Compute, sign).await } else { sign() }
}
