//! Saves the whole state as a snapshot, while the cluster continues to serve requests.

use std::io;

use bytes::Bytes;
use serde_json::json;
use tokio::sync::mpsc;

use holdfast_backend::logical::{Error, RawBody, Response, Result};
use holdfast_base::archive::SUMS_CONTEXT;
use holdfast_base::archive::{Ancestors, FORMAT, HoldfastMeta, Meta, Writer};
use holdfast_base::records::key_text::put_record;
use holdfast_base::records::schema;
use holdfast_base::runtime::Pool;
use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_node::history;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::snapshot::CheckpointReader;
use holdfast_raft::state::StateSize;

/// Maximum number of response parts that wait for a slow client.
pub(crate) const PARTS: usize = 4;

/// Returns a snapshot of the state. It contains all writes that were acknowledged before.
pub(crate) async fn save_archive(core: &Core, unsealed: &UnsealedKeys) -> Result<Response> {
    let rest = stream_archive(core, Some(unsealed), open_checkpoint(core).await?, None);
    let raw = RawBody { content_type: "application/gzip", body: Bytes::new(), status: 200 };
    Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
}

/// Returns a state that contains all writes that were acknowledged before.
pub(crate) async fn open_checkpoint(core: &Core) -> Result<CheckpointReader> {
    core.raft.read_state_now().await.map_err(Error::Unavailable)
}

/// Returns the parts of an archive of `contents`. After a failure, they end before the archive does.
pub(super) fn stream_archive(
    core: &Core,
    unsealed: Option<&UnsealedKeys>,
    contents: CheckpointReader,
    ancestors: Option<Ancestors>,
) -> mpsc::Receiver<Bytes> {
    let (parts, rest) = mpsc::channel(PARTS);
    let (core, unsealed) = (core.clone(), unsealed.cloned());
    tokio::spawn(async move {
        match send_archive(&core, unsealed.as_ref(), contents, ancestors, &parts).await {
            Err(error) if !parts.is_closed() => {
                tracing::error!(%error, "reading a snapshot failed: the client's file is incomplete");
            }
            Err(_) => {}
            Ok(()) => core.metrics.set(Metric::SnapshotSent, core.runtime.clock.now().seconds() as f64),
        }
    });
    rest
}

async fn send_archive(
    core: &Core,
    unsealed: Option<&UnsealedKeys>,
    contents: CheckpointReader,
    ancestors: Option<Ancestors>,
    parts: &mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
    let extent = contents.state_size().await?;
    let mut writer =
        Writer::begin(&archive_meta(core, unsealed, &contents, extent, ancestors), core.access.time.for_access());
    let mut length = 0;
    let mut read = contents.write_page(Vec::new(), Vec::new(), put_record).await?;
    let mut spare = Vec::new();
    loop {
        let (page, next) = read;
        length += page.len() as u64;
        // Allocated on this thread, because the allocator keeps memory for the thread that allocated it, also after
        // another thread has freed it.
        writer.reserve(page.len());
        let write = move || {
            writer.write_state(&page);
            let part = writer.take_output();
            (writer, page, part)
        };
        let written = core.runtime.offload.run(Pool::Compute, write);
        // The next page is read at the same time.
        let reading = async {
            match next {
                Some(from) => Some(contents.write_page(from, spare, put_record).await),
                None => None,
            }
        };
        let ((back, used, part), following) = tokio::join!(written, reading);
        (writer, spare) = (back, used);
        // An empty part would mark the end of the response.
        if !part.is_empty() {
            parts.send(part).await.map_err(gone)?;
        }
        match following {
            Some(following) => read = following?,
            None => break,
        }
    }
    if length != extent.bytes {
        // The length is already in the header of the snapshot, so the snapshot is unreadable.
        contents.reset_state_size();
        let text = format!("the state has {length} bytes, but the snapshot's header says {}", extent.bytes);
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let sums = writer.end_state();
    let sealed =
        unsealed.map(|keys| keys.keyring.seal(&core.runtime.entropy, SUMS_CONTEXT, sums.as_bytes()).into_bytes());
    parts.send(writer.finish(&sums, &sealed.unwrap_or_default())).await.map_err(gone)?;
    // An empty part marks the end. Without it the client gets an error.
    parts.send(Bytes::new()).await.map_err(gone)
}

/// Returns [`HoldfastMeta::kinds`].
pub(crate) fn kind_names() -> std::collections::BTreeMap<u8, String> {
    let kinds = schema::NAMES.iter().map(|(kind, name)| (*kind as u8, *name));
    kinds.chain([(schema::Kind::History as u8, history::NAME)]).map(|(kind, name)| (kind, name.to_string())).collect()
}

fn archive_meta(
    core: &Core,
    unsealed: Option<&UnsealedKeys>,
    contents: &CheckpointReader,
    extent: StateSize,
    ancestors: Option<Ancestors>,
) -> Meta {
    let meta = contents.meta();
    let (index, term) = meta.applied.as_ref().map_or((0, 0), |id| (id.index, id.leader_id.term));
    let voters: Vec<_> = meta.membership.membership().voter_ids().collect();
    let servers: Vec<_> = meta
        .membership
        .membership()
        .nodes()
        .map(|(id, member)| {
            let suffrage = u8::from(!voters.contains(id));
            json!({ "Suffrage": suffrage, "ID": member.label, "Address": member.address })
        })
        .collect();
    let cluster_id = unsealed.map(|keys| keys.secrets.cluster.cluster_id.clone());
    Meta {
        id: format!("holdfast-{term}-{index}"),
        index,
        term,
        configuration: json!({ "Servers": servers }),
        configuration_index: meta.membership.log_id().as_ref().map_or(0, |id| id.index),
        size: extent.bytes,
        holdfast: Some(HoldfastMeta {
            format: FORMAT,
            cluster_version: core.replication.data_version(),
            cluster_id: cluster_id.or_else(|| Some(core.raft.identity().cluster()?.id)).unwrap_or_default(),
            keys: extent.keys,
            kinds: kind_names(),
            ancestors,
        }),
        ..Meta::default()
    }
}
