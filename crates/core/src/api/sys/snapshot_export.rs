//! Writes the loaded snapshot as an archive, after the same merge as a rollback.

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::rollback::merge::{MergeOptions, merge};
use crate::rollback::overlay::MergedRecords;
use crate::snapshots::loaded::{self, LoadedSnapshot};
use crate::snapshots::save::{PARTS, SUMS_CONTEXT, kind_names, put_record};
use holdfast_backend::logical::{Error, RawBody, Response, Result};
use holdfast_backend::rollback::Denials;
use holdfast_base::archive::{FORMAT, Writer};
use holdfast_base::runtime::Pool;
use holdfast_node::history::{self, Relation};

pub(super) async fn export(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let denials = if context.request.flag("keep_tokens")?.unwrap_or(false) { Denials::Lift } else { Denials::Keep };
    let loaded = loaded::find(core, context.param())?;
    let relation = history::relation(&core.node, &loaded.contents()?.origin().await?).await?;
    let options = MergeOptions { denials, is_descendant: relation == Relation::LivedThrough, caller: None };
    let (core, (parts, rest)) = (core.clone(), mpsc::channel(PARTS));
    tokio::spawn(async move {
        let outcome = tokio::select! {
            biased;
            () = parts.closed() => Ok(()),
            () = loaded.wait_until_unloaded() => Err(Error::Unavailable("the snapshot was unloaded".into())),
            outcome = send(&core, &loaded, options, &parts) => outcome,
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "exporting the loaded snapshot failed: the client's file is incomplete");
        }
    });
    let raw = RawBody { content_type: "application/gzip", body: Bytes::new(), status: 200 };
    Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
}

/// Reads the records twice, because an archive begins with their size.
async fn send(core: &Core, loaded: &LoadedSnapshot, options: MergeOptions, parts: &mpsc::Sender<Bytes>) -> Result<()> {
    let (contents, runtime) = (loaded.contents()?, &core.runtime);
    let (mut merged, _) = merge(core, contents.state.state(), options).await?;
    // After a restore, the live records would be from two states.
    loaded::find(core, &loaded.id)?;
    let (states, mut meta) = (merged.states().await?, contents.meta.clone());
    let mut records = MergedRecords::new(&states);
    (meta.id, meta.size) = (format!("holdfast-{}-{}", meta.term, meta.index), 0);
    while let Some(part) = records.next_part(put_record).await? {
        meta.size += part.len() as u64;
    }
    let own = meta.holdfast.get_or_insert_default();
    (own.format, own.keys, own.kinds) = (FORMAT, records.count, kind_names());
    own.cluster_version = own.cluster_version.max(core.replication.data_version());

    let gone = |_| Error::Unavailable("the client has left".into());
    let mut writer = Writer::begin(&meta, contents.time.unwrap_or_else(|| runtime.clock.now()));
    let mut records = MergedRecords::new(&states);
    while let Some(part) = records.next_part(put_record).await? {
        let write = move || {
            writer.write_state(&part);
            writer
        };
        writer = runtime.offload.run(Pool::Compute, write).await;
        let output = writer.take_output();
        if !output.is_empty() {
            parts.send(output).await.map_err(gone)?;
        }
    }
    let sums = writer.end_state();
    let sealed = core.node.require_unsealed().await?.keyring.seal(&runtime.entropy, SUMS_CONTEXT, sums.as_bytes());
    parts.send(writer.finish(&sums, &sealed.into_bytes())).await.map_err(gone)?;
    // An empty part marks the end. Without it the client gets an error.
    parts.send(Bytes::new()).await.map_err(gone)
}
