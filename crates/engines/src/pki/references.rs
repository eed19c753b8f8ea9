//! Finds all names of the issuer or key that a request names, so that a `deny` on one of them holds.

use super::authority::Authority;
use crate::reference::{equivalent_references, split_reference};
use holdfast_backend::MountTxn;
use holdfast_backend::logical::{Request, Result};
use holdfast_backend::policy::aliases::ObjectNames;

pub(super) async fn object_names(path: &str, request: &Request, txn: &mut dyn MountTxn) -> Result<Option<ObjectNames>> {
    if let Some((reference, suffix)) = split_reference(path, "key") {
        let all = Authority::load(txn).await?;
        let names = equivalent_references(&all.keys, &all.default_key, reference, |key| &key.name);
        return Ok(Some(ObjectNames::new("key", names, suffix)));
    }
    let (reference, suffix) = match (split_reference(path, "issuer"), path.trim_end_matches('/')) {
        (Some((reference, suffix)), _) => (reference.to_string(), suffix),
        (None, "root/sign-intermediate") => (super::signing::requested_issuer(request)?, "/sign-intermediate"),
        (None, "root/sign-self-issued") => (super::signing::requested_issuer(request)?, "/sign-self-issued"),
        (None, "sign-verbatim") => (super::signing::requested_issuer(request)?, "/sign-verbatim"),
        _ => return Ok(None),
    };
    let all = Authority::load(txn).await?;
    let names = equivalent_references(&all.issuers, &all.default_issuer, &reference, |issuer| &issuer.name);
    let names = ObjectNames::new("issuer", names, suffix);
    Ok(Some(if suffix.starts_with("/sign-verbatim/") { names.with_primary_suffix("/sign-verbatim") } else { names }))
}
