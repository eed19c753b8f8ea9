//! The issuers and certificates of a mount with their ends, for the reports.

use x509_parser::prelude::{FromDer, X509Certificate};

use super::authority::{AUTHORITY, Authority};
use super::{crl, store};
use holdfast_backend::MountTxn;
use holdfast_backend::logical::Result;
use holdfast_backend::objects::{Credential, CredentialKind, CredentialSource};
use holdfast_base::runtime::UnixTime;

pub(super) const SOURCES: &[CredentialSource] = &[
    CredentialSource { start: AUTHORITY, kind: CredentialKind::Authority, read: |txn, _, _| Box::pin(issuers(txn)) },
    CredentialSource {
        start: store::CERTS,
        kind: CredentialKind::Certificate,
        read: |txn, key, _| Box::pin(leaf(txn, key)),
    },
];

async fn issuers(txn: &mut dyn MountTxn) -> Result<Vec<Credential>> {
    let issuers = Authority::load(txn).await?.issuers.into_iter().filter(|(_, issuer)| issuer.revoked.is_none());
    Ok(issuers.filter_map(|(id, issuer)| describe("issuers/", &id, &issuer.der())).collect())
}

async fn leaf(txn: &mut dyn MountTxn, key: &str) -> Result<Vec<Credential>> {
    let serial = key.trim_start_matches(store::CERTS);
    let stored = store::get(txn, serial).await?.filter(|stored| stored.revoked.is_none());
    let is_revoked = crl::listed_since(txn, serial).await?.is_some();
    Ok(Vec::from_iter(
        stored
            .filter(|stored| !is_revoked && !is_root(&stored.der()))
            .and_then(|stored| describe("certs/", serial, &stored.der())),
    ))
}

/// A mount stores its own root among the certificates too.
fn is_root(der: &[u8]) -> bool {
    X509Certificate::from_der(der).is_ok_and(|(_, it)| it.subject() == it.issuer() && it.is_ca())
}

fn describe(folder: &str, name: &str, der: &[u8]) -> Option<Credential> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let expires = Some(UnixTime(certificate.validity().not_after.timestamp().saturating_mul(1_000_000_000)));
    let label = certificate.subject().to_string();
    Some(Credential { folder: folder.into(), name: name.into(), label, expires, ..Credential::default() })
}
