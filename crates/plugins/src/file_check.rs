//! A standby checks the files of the mounted plugins, so that a missing one is known before a failover needs it.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use futures_util::TryStreamExt;

use crate::catalog::{self, PluginKind, Registration};
use crate::supervisor::{count_trouble, plugin_mounts};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_core::{Core, WeakCore};
use holdfast_node::mounts::table::Mount;

const INTERVAL: Duration = Duration::from_secs(60);

/// The rounds after which a file that was right is read again.
const ROUNDS_TRUSTED: u64 = 60;

pub(crate) async fn check_files(core: WeakCore) {
    let mut verified = BTreeSet::new();
    for round in 0.. {
        tokio::time::sleep(INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        if round % ROUNDS_TRUSTED == 0 {
            verified.clear();
        }
        let mounts = if core.node.is_active() { Vec::new() } else { plugin_mounts(&core).await.unwrap_or_default() };
        for mount in mounts {
            if let Err(error @ Error::Invalid(_)) = check_mount(&core, &mount, &mut verified).await {
                count_trouble(&core, &mount);
                tracing::warn!(mount = mount.path, %error, "this node could not start a plugin after a failover: correct its file");
            }
        }
    }
}

async fn check_mount(core: &Core, mount: &Mount, verified: &mut BTreeSet<(String, String)>) -> Result<()> {
    let mut txn = core.state.begin_in(&core.node.require_unsealed().await?, NamespaceId::ROOT);
    let version = mount.plugin.as_ref().map_or("", |plugin| &plugin.version);
    let (_, registration) =
        catalog::resolve(core, &mut txn, PluginKind::of_class(mount.class), &mount.kind, version).await?;
    let file = (registration.command.clone(), registration.sha256.clone());
    if !verified.contains(&file) {
        check_file(core, &registration).await?;
        verified.insert(file);
    }
    Ok(())
}

async fn check_file(core: &Core, registration: &Registration) -> Result<()> {
    let (path, mut hash) = (registration.path(core)?, Context::new(&SHA256));
    let named = |error: std::io::Error| Error::invalid(format!("{}: {error}", path.display()));
    let mut parts = core.runtime.disk.open(&path, FileOptions::READ).await.map_err(named)?.into_stream();
    while let Some(part) = parts.try_next().await.map_err(named)? {
        hash.update(&part);
    }
    match hex::encode(hash.finish()).eq_ignore_ascii_case(&registration.sha256) {
        true => Ok(()),
        false => Err(Error::invalid(format!("{} does not have the registered SHA-256", path.display()))),
    }
}
