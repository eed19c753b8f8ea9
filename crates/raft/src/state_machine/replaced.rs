//! Saves this node's data before a leader's snapshot replaces it. The leader's log no longer reaches back to this node,
//! so nothing shows whether the leader has had its writes. After the rollback of a disk, it may lack some.

use std::io;
use std::path::{Path, PathBuf};

use super::{REPLACED_PREFIX, StateMachine};
use crate::snapshot::{Checkpoint, CheckpointOrigin, CheckpointReader};
use holdfast_base::archive::{FORMAT, HoldfastMeta, Meta, Writer};
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::records::codec;
use holdfast_base::records::key_text::put_record;
use holdfast_base::records::plain::Init;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Pool;
use holdfast_base::runtime::disk::FileOptions;

/// The name of the file until it is complete.
const UNFINISHED: &str = "replaced.unfinished";

impl StateMachine {
    /// A failure is only logged: the cluster may need this node for its quorum.
    pub(super) async fn save_replaced_state(&mut self, snapshot: &Checkpoint) {
        let term = snapshot.manifest().meta.applied.map(|id| id.leader_id.term);
        // Since a snapshot of this term, this process has followed only that leader.
        if snapshot.origin() != CheckpointOrigin::Received || std::mem::replace(&mut self.installed_term, term) == term
        {
            return;
        }
        let unfinished = self.data_dir.join(UNFINISHED);
        match self.write_replaced_state(&unfinished).await {
            Ok(None) => {}
            Ok(Some(path)) => tracing::warn!(
                "a snapshot of the leader replaces this node's data, which stays in {} for seven days. You need that \
                 file only if a disk of the cluster was rolled back",
                path.display()
            ),
            Err(error) => {
                // The next attempt overwrites the file if this fails.
                let _ = self.runtime.disk.remove(&unfinished).await;
                tracing::warn!(%error, "could not save this node's data; a snapshot of the leader replaces it anyway");
            }
        }
    }

    /// Returns the path of the file; `None` if this node has no data.
    async fn write_replaced_state(&self, unfinished: &Path) -> io::Result<Option<PathBuf>> {
        let (runtime, disk) = (&self.runtime, &self.runtime.disk);
        let contents = CheckpointReader::of_engine(&runtime.offload, self.engine.clone()).await?;
        let Some(init) = contents.get(schema::key(Kind::Init, b"")).await? else { return Ok(None) };
        let Init { cluster_id, .. } = codec::decode(b"", &init).map_err(io::Error::other)?;
        let size = contents.state_size().await?;
        // So these files take at most about half of the free space, and the snapshot still fits.
        let earlier =
            disk.list(&self.data_dir).await?.into_iter().filter(|file| file.name.starts_with(REPLACED_PREFIX));
        let needed = 2 * (size.bytes + DISK_RESERVE) + earlier.map(|file| file.len).sum::<u64>();
        if disk.free_space(&self.data_dir).await.unwrap_or(u64::MAX) < needed {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let (index, term) = self.meta.applied.map_or((0, 0), |id| (id.index, id.leader_id.term));
        let holdfast = Some(HoldfastMeta {
            format: FORMAT,
            cluster_version: self.options.knows,
            cluster_id,
            keys: size.keys,
            kinds: schema::NAMES.iter().map(|(kind, name)| (*kind as u8, name.to_string())).collect(),
            ..HoldfastMeta::default()
        });
        let id = format!("holdfast-{term}-{index}");
        let meta = Meta { id, index, term, size: size.bytes, holdfast, ..Meta::default() };
        let now = runtime.clock.now();
        let (mut writer, mut next, mut offset) = (Writer::begin(&meta, now), Some(Vec::new()), 0);
        let file = disk.open(unfinished, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
        while let Some(from) = next {
            let page;
            (page, next) = contents.write_page(from, Vec::new(), put_record).await?;
            let write = move || {
                writer.write_state(&page);
                writer
            };
            writer = runtime.offload.run(Pool::Compute, write).await;
            let part = writer.take_output();
            let length = part.len() as u64;
            file.write_at(offset, part).await?;
            offset += length;
        }
        // This node may be sealed, so it cannot encrypt the checksums. A restore takes the file for a foreign one.
        let sums = writer.end_state();
        file.write_at(offset, writer.finish(&sums, sums.as_bytes())).await?;
        file.sync().await?;
        let path = self.data_dir.join(format!("{REPLACED_PREFIX}{}.snap", now.file_stamp()));
        disk.rename(unfinished, &path).await?;
        disk.sync_dir(&self.data_dir).await?;
        Ok(Some(path))
    }
}
