//! `operator upgrade-check`: reads a running server, and lists the objects that this release treats more strictly.

use super::servers::namespaces::{NAMESPACES, read_child_mounts};
use super::servers::objects::{Mount, MountTable, Object};
use super::servers::report::{FindingKind, Report};
use super::servers::{EXIT_FINDINGS, Servers, SharedFlags, queue};
use crate::cli::context::Context;
use crate::cli::{EXIT_SERVER, Failure, Outcome};

#[derive(Debug, clap::Args)]
pub struct UpgradeCheck {
    #[command(flatten)]
    shared: SharedFlags,
}

pub async fn check_upgrade(context: &Context, args: UpgradeCheck) -> Outcome {
    let servers = Servers::connect(context, args.shared, context.settings().await?.address, None).await?;
    let (mounts, whole) = (Mount::read_all(&servers.old).await?, Report::default());
    let mut waiting = vec![(servers, mounts, whole.clone())];
    while let Some((servers, mounts, report)) = waiting.pop() {
        let visit = |object| visit(&servers, object, &report);
        queue::run_all("Checking", servers.parallel, list_kinds(&servers, &mounts), visit).await?;
        match servers.list_children(&servers.old).await {
            Err(error) => report.add(FindingKind::Unreadable, NAMESPACES, error.reason()?),
            Ok(children) => {
                for (name, record) in children {
                    let (servers, report) = (servers.child(&name), report.child(&name));
                    let mounts = read_child_mounts(&servers.old, &record, &report).await?;
                    waiting.extend(mounts.map(|mounts| (servers, mounts, report)));
                }
            }
        }
    }
    let (code, verdict) = if whole.has_any(&[FindingKind::Unreadable]) {
        (EXIT_SERVER, "The check is incomplete.")
    } else if whole.has_any(&[FindingKind::Changed]) {
        (EXIT_FINDINGS, "Look at these mounts before the upgrade. The changelog has the steps for clients and scripts.")
    } else {
        (0, "No mount is affected. The changelog has the steps for clients and scripts.")
    };
    whole.print(context, verdict)?;
    Ok(code)
}

fn list_kinds(servers: &Servers, mounts: &MountTable) -> Vec<Object> {
    let kinds = mounts.values().flat_map(|mount| mount.kinds().into_iter().flatten().map(move |kind| (mount, kind)));
    let objects = kinds.filter(|(_, kind)| !kind.caveats.is_empty()).map(|(mount, kind)| Object::top(mount, kind));
    objects.filter(|object| !servers.is_excluded(&object.path())).collect()
}

/// Reports the caveats of an object, or returns the objects of a folder.
async fn visit(servers: &Servers, object: Object, report: &Report) -> Result<Vec<Object>, Failure> {
    let found = match object.is_folder() {
        true => object.list(&servers.old).await.map(|list| list.names.iter().map(|name| object.child(name)).collect()),
        false => object.read(&servers.old).await.map(|data| {
            data.inspect(|data| object.report_caveats(data, report));
            Vec::new()
        }),
    };
    found.or_else(|error| {
        report.add(FindingKind::Unreadable, &object.path(), error.reason()?);
        Ok(Vec::new())
    })
}
