//! A rollback keeps all issuers, certificates and revocations of a PKI mount, because clients have seen them. The
//! backup decides which issuer signs.

use futures_util::future::BoxFuture;

use super::authority::{AUTHORITY, Authority};
use super::store::{self, CERTS, StoredCertificate};
use super::{ROLES, crl};
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{Denials, RecordClass, RecordClasses, RecordMerge, unite_named};

pub(super) const CLASSES: RecordClasses = &[
    (AUTHORITY, RecordClass::Mixed(merge_authority)),
    (CERTS, RecordClass::Mixed(merge_certificate)),
    (crl::REVOKED, RecordClass::Mixed(merge_revocation)),
    (crl::LISTS, RecordClass::Mixed(crl::merge_counters)),
    (crl::TEXTS, RecordClass::Data),
    (ROLES, RecordClass::Data),
    ("auto-tidy", RecordClass::Data),
    ("tidy", RecordClass::Operations),
    ("acme/settings", RecordClass::Data),
    // Clients have the keys of their accounts, and a binding works once.
    ("acme/", RecordClass::Operations),
];

fn merge_authority(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let (past, present) = merge.load::<Authority>().await?;
        let (mut merged, present) = (past.unwrap_or_default(), present.unwrap_or_default());
        for (id, issuer) in merged.issuers.iter_mut().filter(|(_, issuer)| issuer.revoked.is_none()) {
            if let Some(revoked) = present.issuers.get(id).filter(|now| now.revoked.is_some())
                && merge.keeps_denial(None)
            {
                issuer.revoked = revoked.revoked;
                issuer.usage.retain(|usage| usage != "issuing-certificates");
            }
        }
        unite_named(&mut merged.keys, present.keys, |key| &mut key.name);
        merge.unite_issuers(
            (&mut merged.issuers, &merged.default_issuer),
            (present.issuers, &present.default_issuer),
            |issuer| &mut issuer.name,
        );
        merged.store(merge.past);
        Ok(())
    })
}

fn merge_certificate(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        match merge.load::<StoredCertificate>().await? {
            (Some(past), Some(present)) if past.revoked.is_some() || present.revoked.is_none() => Ok(()),
            (Some(_), Some(_)) if !merge.keeps_denial(None) => Ok(()),
            (_, Some(_)) => merge.take_present().await,
            (_, None) => Ok(()),
        }
    })
}

/// Lifts the same revocations as [`merge_certificate`].
fn merge_revocation(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let serial = &merge.key[crl::REVOKED.len()..];
        let was_valid = store::get(merge.past, serial).await?.is_some_and(|past| past.revoked.is_none());
        let is_marked = store::get(merge.present, serial).await?.is_some_and(|present| present.revoked.is_some());
        let may_lift = merge.denials == Denials::Lift
            || merge.is_unchanged_since_undone_rollback(&format!("{CERTS}{serial}")).await?;
        match merge.revision.is_none() || was_valid && is_marked && may_lift {
            true => Ok(()),
            false => merge.take_present().await,
        }
    })
}
