//! `sys/plugins/reload`. A built-in plugin has no process, so its reload does nothing.

use futures_util::future::join_all;
use serde_json::json;

use crate::Plugins;
use crate::catalog::{PluginKind, built_in_names};
use crate::supervisor::plugin_mounts;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::path::with_trailing_slash;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_node::mounts::table::Mount;

pub(super) async fn by_fields(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (name, paths) =
        (context.request.text("plugin")?.unwrap_or_default(), context.request.list("mounts")?.unwrap_or_default());
    if name.is_empty() == paths.is_empty() {
        return Err(Error::invalid("exactly one of plugin and mounts must be provided"));
    }
    if paths.is_empty() {
        return by_name(core, context, &PluginKind::ALL, &name).await;
    }
    let (table, mut mounts) = (core.mounts.table_of(context.unsealed, context.namespace()).await?, Vec::new());
    for path in paths {
        let path = with_trailing_slash(path.strip_prefix("sys/").unwrap_or(&path).to_string());
        mounts.push(
            &*table
                .by_path(&path)
                .ok_or_else(|| Error::field("mounts", &format!("no mount has the path {path:?}")))?
                .record,
        );
    }
    restart(core, context, mounts).await
}

pub(super) async fn by_path(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    // Vault's command line sends this type if its user names none.
    let kinds =
        if context.param() == "unknown" { PluginKind::ALL.to_vec() } else { vec![PluginKind::parse(context.param())?] };
    by_name(core, context, &kinds, context.params.get(1).copied().unwrap_or_default()).await
}

async fn by_name(core: &Core, context: &EndpointContext<'_>, kinds: &[PluginKind], name: &str) -> Result<Response> {
    let (mut mounts, mut connections) = (Vec::new(), 0);
    if context.namespace().is_root() {
        mounts = plugin_mounts(core).await?;
        mounts.retain(|mount| {
            mount.kind == name && !mount.disabling && kinds.contains(&PluginKind::of_class(mount.class))
        });
        if kinds.contains(&PluginKind::Database) {
            let old = core.feature::<Plugins>().0.databases.take(Some(name));
            // The user of an interrupted request would have no lease.
            join_all(old.iter().map(|process| process.client.drain())).await;
            connections = old.len();
        }
    }
    let response = restart(core, context, mounts.iter().map(|mount| &**mount).collect()).await?;
    let is_built_in = kinds.iter().any(|kind| built_in_names(&core.mounts.catalog, *kind).contains(&name));
    Ok(if mounts.is_empty() && connections == 0 && !is_built_in {
        response.warn("no plugins were reloaded")
    } else {
        response
    })
}

async fn restart(core: &Core, context: &EndpointContext<'_>, mut mounts: Vec<&Mount>) -> Result<Response> {
    let supervisor = &core.feature::<Plugins>().0.supervisor;
    mounts.retain(|mount| mount.plugin.is_some());
    mounts.iter().for_each(|mount| supervisor.restart(&mount.uuid));
    for mount in mounts {
        supervisor
            .wait_for(core, mount)
            .await?
            .map_err(|reason| Error::invalid(format!("{}: {reason}", mount.path)))?;
    }
    Ok(Response::data(json!({ "reload_id": context.request.id })))
}
