//! Reports the end of each CA as a metric, on the active node.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_backend::logical::Result;
use holdfast_backend::objects::CredentialKind;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_node::mounts::table::{Mount, MountClass, read_mount};
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::{IndexedMount, keys};
use holdfast_node::state::UnsealedKeys;

/// Pause before the first look, because a new active node has more urgent work.
const FIRST_PAUSE: Duration = Duration::from_secs(10);

/// A CA that has ended this long ago is no longer news, and would crowd out the others.
const SHOWN_AFTER_END: Duration = Duration::from_secs(7 * 24 * 3600);

/// Never returns.
pub(crate) async fn watch(core: &Core) {
    let Some(period) = core.settings.usage_gauge_period else { return std::future::pending().await };
    tokio::time::sleep(FIRST_PAUSE.min(period)).await;
    loop {
        match find_ends(core).await {
            Ok(ends) => core.metrics.replace_series(
                Metric::IssuerExpiry,
                ends.into_iter().map(|(end, labels)| (labels, end.seconds() as f64)),
            ),
            Err(error) => tracing::debug!(%error, "search for the ends of CAs failed, will retry"),
        }
        tokio::time::sleep(period).await;
    }
}

/// Returns the labels of each CA, the earliest end first: the metrics keep only the first series.
async fn find_ends(core: &Core) -> Result<Vec<(UnixTime, Vec<String>)>> {
    let (unsealed, mut ends) = (core.node.require_unsealed().await?, Vec::new());
    for found in core.mounts.table_of(&unsealed, NamespaceId::ROOT).await?.all(MountClass::Secret) {
        add_ends(core, &unsealed, &found.record, &mut ends).await?;
    }
    // The index of the children's mounts saves loading their tables.
    let mut pages = core.raft.state().pages(&keys::mount_prefix());
    while let Some(page) = pages.records().await? {
        for (key, stored) in &page {
            let indexed: IndexedMount = codec::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
            let backend = core.mounts.catalog.find(&indexed.kind, false, &BTreeMap::new());
            let Some(uuid) =
                key.last_chunk().filter(|_| backend.is_some_and(|it| !it.describe().credentials.is_empty()))
            else {
                continue;
            };
            let mount =
                read_mount(&mut core.state.begin_in(&unsealed, NamespaceId::new(indexed.namespace)), uuid).await?;
            if let Some(mount) = mount.filter(|mount| !mount.disabling) {
                add_ends(core, &unsealed, &mount, &mut ends).await?;
            }
        }
        tokio::task::yield_now().await;
    }
    ends.retain(|(end, _)| end.plus(SHOWN_AFTER_END) > core.access.time.for_access());
    ends.sort();
    Ok(ends)
}

async fn add_ends(
    core: &Core,
    unsealed: &UnsealedKeys,
    mount: &Mount,
    ends: &mut Vec<(UnixTime, Vec<String>)>,
) -> Result<()> {
    let id = NamespaceId::new(mount.namespace);
    for source in core.mounts.describe(mount).credentials.iter().filter(|it| it.kind == CredentialKind::Authority) {
        let Some(namespace) = core.mounts.namespaces.get(unsealed, id).await? else { break };
        let mut txn = core.state.begin_in(unsealed, id);
        let mut view = MountView::new(&mut txn, mount.namespace, &mount.uuid);
        for issuer in (source.read)(&mut view, source.start, &BTreeMap::new()).await? {
            ends.extend(
                issuer.expires.map(|end| (end, vec![format!("{}{}", namespace.path(), mount.path), issuer.name])),
            );
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}
