//! Revocation through ACME, by the account that got the certificate, or by the certificate's own key.

use serde_json::Value;
use x509_cert::Certificate;

use super::super::authority::{Authority, serial};
use super::super::store;
use super::jws::{self, Signed};
use super::nonce::Nonces;
use super::problem::{Failure, Kind, Problem, malformed};
use super::{Answer, Place};
use crate::backend::{Call, der};

pub(super) async fn revoke(call: &mut Call<'_>, place: &Place, nonces: &Nonces) -> Result<Answer, Failure> {
    let signed = Signed::open(call, place, nonces).await?;
    let account = signed.account_if_named(place)?;
    let field = |name: &str| signed.payload.as_ref().and_then(|payload| payload.get(name));
    let text = field("certificate")
        .and_then(Value::as_str)
        .ok_or_else(|| malformed("missing required field 'certificate'"))?;
    let certificate = der::decode::<Certificate>(&jws::bytes("certificate", text)?);
    let certificate = certificate.map_err(|_| malformed("the certificate is invalid"))?;
    if field("reason").is_some_and(|reason| !reason.is_null() && reason.as_u64() != Some(0)) {
        return Err(Problem::new(Kind::BadRevocationReason, "only the reason 0 is supported").into());
    }
    let number = serial(&certificate);
    let stored = store::get(call.txn, &number).await?.filter(|stored| stored.is(&certificate));
    let stored = stored.ok_or_else(|| malformed("this mount did not issue the certificate"))?;
    let is_own = match account {
        Some(account) => stored.account == account.id,
        None => jws::is_same(&signed.key, &certificate.tbs_certificate.subject_public_key_info),
    };
    if !is_own {
        let text =
            "the request is signed neither by the account that got the certificate, nor by the certificate's key";
        return Err(Problem::new(Kind::Unauthorized, text).into());
    }
    if stored.revoked.is_some() {
        return Err(Problem::new(Kind::AlreadyRevoked, "the certificate is revoked already").into());
    }
    let authority = Authority::load(call.txn).await?;
    let response = store::end(call.txn, &authority, &number, stored, call.now).await?;
    Ok(Answer::json(200, &Value::Object(response.data.unwrap_or_default())))
}
