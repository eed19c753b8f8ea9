//! Writes the loaded snapshot as an archive. It has the identity and the seal that the cluster has today, as after a
//! restore in place, so today's unseal keys open it.

use std::ops::ControlFlow;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::loaded::{self, LoadedSnapshot};
use crate::save::{PARTS, kind_names, open_checkpoint};
use holdfast_backend::logical::{Error, RawBody, Response, Result};
use holdfast_base::archive::SUMS_CONTEXT;
use holdfast_base::archive::{FORMAT, Writer};
use holdfast_base::records::key_text::put_record;
use holdfast_base::records::schema;
use holdfast_base::runtime::Pool;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_raft::state::{PageCursor, State};

type Record = (Bytes, Bytes);

/// Reads the records of the archive, in the order of their keys.
struct ExportedRecords<'a> {
    loaded: PageCursor<'a>,
    /// The remaining records of [`read_kept_records`].
    kept: &'a [Record],
    count: u64,
}

pub(super) async fn export(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let loaded = loaded::find(core, context.param())?;
    // A snapshot that is not ready must fail the request, not its body.
    loaded.contents()?;
    let kept = read_kept_records(core).await?;
    let (core, (parts, rest)) = (core.clone(), mpsc::channel(PARTS));
    tokio::spawn(async move {
        let outcome = tokio::select! {
            biased;
            () = parts.closed() => Ok(()),
            () = loaded.wait_until_unloaded() => Err(Error::Unavailable("the snapshot was unloaded".into())),
            outcome = send(&core, &loaded, &kept, &parts) => outcome,
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "exporting the loaded snapshot failed: the client's file is incomplete");
        }
    });
    let raw = RawBody { content_type: "application/gzip", body: Bytes::new(), status: 200 };
    Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
}

/// Reads the records twice, because an archive begins with their size.
async fn send(core: &Core, loaded: &LoadedSnapshot, kept: &[Record], parts: &mpsc::Sender<Bytes>) -> Result<()> {
    let (contents, runtime) = (loaded.contents()?, &core.runtime);
    // After a restore, the kept records could be from another cluster.
    loaded::find(core, &loaded.id)?;
    let (state, mut meta) = (contents.state.state(), contents.meta.clone());
    let mut records = ExportedRecords::new(&state, kept);
    (meta.id, meta.size) = (format!("holdfast-{}-{}", meta.term, meta.index), 0);
    while let Some(part) = records.next_part().await? {
        meta.size += part.len() as u64;
    }
    let own = meta.holdfast.get_or_insert_default();
    (own.format, own.keys, own.kinds) = (FORMAT, records.count, kind_names());
    own.cluster_version = own.cluster_version.max(core.replication.data_version());

    let gone = |_| Error::Unavailable("the client has left".into());
    let mut writer = Writer::begin(&meta, contents.time.unwrap_or_else(|| runtime.clock.now()));
    let mut records = ExportedRecords::new(&state, kept);
    while let Some(part) = records.next_part().await? {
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

/// Returns the present records that a restore leaves, as of one moment.
async fn read_kept_records(core: &Core) -> Result<Vec<Record>> {
    let last = schema::kinds_kept_on_restore(false).iter().map(|kind| *kind as u8).max().unwrap_or_default();
    let range = (Bytes::new(), Some(schema::prefix_end(&[last]).into()));
    let collect = |records: &mut Vec<Record>, key: &[u8], _, value: &[u8]| {
        if is_kept(key) {
            records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        }
        ControlFlow::Continue(())
    };
    Ok(open_checkpoint(core).await?.scan_range(range, Vec::new(), collect).await?)
}

fn is_kept(key: &[u8]) -> bool {
    schema::kinds_kept_on_restore(false).iter().any(|kind| key.first() == Some(&(*kind as u8)))
}

impl<'a> ExportedRecords<'a> {
    fn new(loaded: &'a State, kept: &'a [Record]) -> ExportedRecords<'a> {
        ExportedRecords { loaded: loaded.pages(b""), kept, count: 0 }
    }

    /// Returns the next records in the form of an archive; `None` after the last.
    async fn next_part(&mut self) -> Result<Option<Vec<u8>>> {
        let page = if self.loaded.is_at_end() { None } else { self.loaded.records().await? };
        let page = page.unwrap_or_default();
        let due = page.last().map_or(self.kept.len(), |(last, _)| self.kept.partition_point(|(key, _)| key <= last));
        if page.is_empty() && due == 0 {
            return Ok(None);
        }
        let mut records: Vec<Record> =
            page.into_iter().filter(|(key, _)| !is_kept(key)).map(|(key, found)| (key, found.value)).collect();
        records.extend_from_slice(&self.kept[..due]);
        records.sort_by(|(one, _), (other, _)| one.cmp(other));
        (self.kept, self.count) = (&self.kept[due..], self.count + records.len() as u64);
        let mut part = Vec::new();
        records.iter().for_each(|(key, value)| put_record(&mut part, key, value));
        tokio::task::yield_now().await;
        Ok(Some(part))
    }
}
