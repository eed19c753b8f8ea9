//! The endpoints of revocation lists (CRLs). A list holds for the certificates of the CA that issued it.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Map, Value, json};
use x509_parser::num_bigint::BigUint;

use super::crl_der::{Crl, SignedCrl};
use super::crl_store::{self, LISTS};
use super::role::Role;
use super::{crl_source, ocsp, trust};
use crate::{http_client, roles};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn, fields};
use holdfast_base::limits::{self, CERT_CRL_BYTES};
use holdfast_base::runtime::Offload;

/// A list that a client or a CA has sent.
pub(super) struct ReceivedCrl {
    der: Bytes,
    crl: Crl,
}

impl ReceivedCrl {
    /// Estimates the size of the DER and of the parsed entries.
    pub(super) fn memory_bytes(&self) -> usize {
        2 * self.der.len()
    }

    /// Reads a list in PEM or DER: the distribution points of CAs usually return DER.
    ///
    /// # Errors
    /// 400 if the bytes are no list, or the list is too long.
    pub(super) async fn parse(bytes: Bytes, offload: &Offload) -> Result<ReceivedCrl> {
        let size = bytes.len();
        let read = move || {
            let lists: Vec<_> = CertificateRevocationListDer::pem_slice_iter(&bytes).take(2).collect();
            let der = match lists.as_slice() {
                [Ok(der)] => Bytes::copy_from_slice(der),
                [Ok(_), _] => return Err(Error::field("crl", "has several lists: write each under its own name")),
                _ => bytes,
            };
            if der.len() > CERT_CRL_BYTES {
                return Err(Error::field("crl", &format!("the list has more than {CERT_CRL_BYTES} bytes in DER")));
            }
            Ok(ReceivedCrl { crl: Crl::parse(&der)?, der })
        };
        offload.compute(size, read).await
    }
}

pub(super) async fn list(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, LISTS, "").await
}

pub(super) async fn read(mut call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let lists = crl_store::load_all(&mut call).await?;
    let crl = lists.by_name.get(&name).ok_or_else(|| Error::invalid(format!("no such CRL {name}")))?;
    let serials = crl.revoked.keys().map(|serial| (BigUint::from_bytes_be(serial).to_string(), json!({}))).collect();
    let mut shown = Map::from_iter([("serials".to_string(), Value::Object(serials))]);
    if let Some(source) = crl_source::get(call.txn, &name).await? {
        shown.insert("url".into(), source.url.into());
    }
    Ok(Response::data(Value::Object(shown)))
}

pub(super) async fn delete(mut call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    crl_store::delete(&mut call, &name).await?;
    crl_source::delete(call.txn, &name);
    Ok(Response::empty())
}

pub(super) async fn write(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let (name, request) = (name.to_lowercase(), call.request);
    let (text, url) = (request.text("crl")?.unwrap_or_default(), request.text("url")?.unwrap_or_default());
    let is_fetched = text.trim().is_empty();
    let bytes = match (is_fetched, url.is_empty(), call.told) {
        (false, ..) => text.into_bytes(),
        (true, true, _) => return Err(Error::invalid("one of 'crl' or 'url' must be provided")),
        (true, false, None) => return Ok(Effect::Ask(json!({ "url": url }))),
        (true, false, Some(reply)) => {
            let bytes = reply.as_str().and_then(|text| STANDARD.decode(text).ok());
            bytes.ok_or_else(|| Error::Internal("cannot read the fetched revocation list".into()))?
        }
    };
    let new = ReceivedCrl::parse(bytes.into(), call.offload).await?;
    crl_store::check_room(call.txn, &name).await?;
    let mut response = Response::empty();
    if is_fetched {
        crl_source::put(&mut call, &name, &url, new.crl.ends);
        match is_signed_by_role_ca(call.txn, &new).await? {
            Some(true) => {}
            _ if !has_tls(&url) => {
                let text = "no CA certificate of the roles fits the signature of this list, so anybody on the way could \
                            have changed it: write a role with its CA first, or use https";
                return Err(Error::field("url", text));
            }
            Some(false) => {
                response = response.warn(
                    "no CA certificate of the roles fits the signature of this list: check the URL. The server stores \
                     later lists from it only if a role has their CA",
                );
            }
            None => {}
        }
    } else {
        crl_source::delete(call.txn, &name);
    }
    crl_store::put(&mut call, &name, new.der).await?;
    Ok(response.into())
}

/// Replaces a list by a newer one of the same CA. Returns the end of the list that now counts, if it has one.
pub(super) async fn replace(call: &mut Call<'_>, name: &str, url: &str, new: ReceivedCrl) -> Result<Option<i64>> {
    let lists = crl_store::load_all(call).await?;
    let Some(old) = lists.by_name.get(name) else { return Ok(None) };
    // A CA may issue two lists within a second.
    let is_newer =
        new.crl.begins > old.begins || new.crl.revoked.keys().any(|serial| !old.revoked.contains_key(serial));
    let is_signed = if is_newer { is_signed_by_role_ca(call.txn, &new).await? } else { Some(true) };
    // The sender of this CRL is not verified, so the CRL may add revocations, but remove none.
    let der = match is_signed.is_none() && !has_tls(url) {
        true => {
            let (stored, lists, name) =
                (crl_store::load_der(call.txn, name).await?, Arc::clone(&lists), name.to_string());
            let (size, der) = (stored.len() + new.der.len(), new.der.clone());
            let extend = move || lists.by_name.get(&name)?.extended_by(&stored, &der);
            call.offload.compute(size, extend).await.filter(|der| der.len() <= CERT_CRL_BYTES).map(Bytes::from)
        }
        false => Some(new.der),
    };
    // Whoever answers at the URL could otherwise bring back a list without the latest revocations, write one, or keep out
    // all later ones.
    let reason = if new.crl.issuer != old.issuer && !old.is_for_any_ca() {
        Some("it belongs to another CA")
    } else if new.crl.begins < old.begins {
        Some("it is older")
    } else if new.crl.begins > call.now.plus(ocsp::SKEW).seconds() {
        Some("it begins in the future")
    } else if is_signed == Some(false) {
        Some("no CA certificate of the roles fits its signature")
    } else if der.is_none() {
        Some("no role has its CA, and together with the stored entries it is too long")
    } else {
        None
    };
    if let Some(reason) = reason {
        tracing::warn!(
            mount = call.mount,
            list = name,
            reason,
            "cannot use the revocation list at the URL: keeping the stored one"
        );
        return Ok(old.ends);
    }
    if let Some(der) = der.filter(|_| is_newer) {
        crl_store::put(call, name, der).await?;
    }
    Ok(new.crl.ends)
}

fn has_tls(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("https"))
}

/// Whether a CA of the roles signed the list. `None` if no role has a CA with the name of the list's issuer, since
/// roles may name only a CA above it, or single certificates.
async fn is_signed_by_role_ca(txn: &mut dyn MountTxn, list: &ReceivedCrl) -> Result<Option<bool>> {
    let Some(signed) = SignedCrl::parse(&list.der) else { return Ok(Some(false)) };
    let (mut last, mut is_known) = (String::new(), false);
    loop {
        let names = roles::list_page::<Role>(txn, &last).await?;
        for name in &names {
            let Some(role) = roles::get::<Role>(txn, name).await? else { continue };
            match trust::has_signed_crl(&role.certificate, &list.crl.issuer, &signed) {
                Some(true) => return Ok(Some(true)),
                Some(false) => is_known = true,
                None => {}
            }
        }
        match names.last().filter(|_| names.len() == limits::LIST_PAGE) {
            Some(name) => last.clone_from(name),
            None => return Ok(is_known.then_some(false)),
        }
    }
}

/// Fetches a list from the URL in the question.
pub(super) async fn fetch(question: &Value, mut outside: ExternalContext<'_>) -> Result<Value> {
    let list = download(question["url"].as_str().unwrap_or_default(), &mut outside).await?;
    Ok(outside.runtime.offload.compute(list.len(), move || STANDARD.encode(list)).await.into())
}

pub(super) async fn download(url: &str, outside: &mut ExternalContext<'_>) -> Result<Bytes> {
    let failed = |reason: String| Error::invalid(format!("cannot fetch the revocation list from {url}: {reason}"));
    // A list in PEM has less than one and a half times its size in DER.
    let http = http_client::download_client(outside, CERT_CRL_BYTES / 2 * 3);
    let answer = http.fetch(url).await.map_err(|error| failed(error.to_string()))?;
    match answer.status.is_success() {
        true => Ok(answer.body),
        false => Err(failed(format!("status {}", answer.status))),
    }
}
