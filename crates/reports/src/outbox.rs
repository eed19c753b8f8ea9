//! Hands the uses that this node has noted to the active node, and keeps them until that has stored them.
//!
//! A *run* is a time in which the node has lost no note. It continues after an orderly stop, which saves the notes in a file.
//! After a crash the next process has another run, so the active node learns of the gap.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Reports;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::runtime::TaskLock;
use holdfast_core::Core;
use holdfast_core::request::uses::{ObjectId, Use};
use holdfast_raft::transport::MessageKind;

/// In the data directory.
const FILE: &str = "uses";

/// The run that has begun with the data directory. Before it, the node has served nothing.
pub(crate) const FIRST_RUN: u64 = 0;

#[derive(Serialize, Deserialize)]
pub(crate) struct Poll {
    /// The id of the last page that the active node has stored.
    pub stored: Option<PageId>,
    pub limit: usize,
}

/// The start counter of the process, and a number within it.
pub(crate) type PageId = (u64, u64);

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub id: PageId,
    pub run: u64,
    pub notes: Vec<(ObjectId, Use)>,
    /// Whether the node had no other notes when it answered.
    pub is_last: bool,
}

/// The file's page has all notes, and the start counter of the process that has written it.
impl Record for Page {
    const NAME: &'static str = "file of the last uses";
}

/// The page that was sent last; `None` until the file is read.
#[derive(Default)]
pub(crate) struct Outbox(TaskLock<Option<Page>>);

pub(crate) fn serve_cluster_port(core: &Core) {
    let weak = Arc::new(core.downgrade());
    let serve = move |_, body: Bytes| -> futures_util::future::BoxFuture<'static, Result<Bytes, String>> {
        let core = weak.upgrade();
        Box::pin(async move {
            let (core, poll) = core.zip(postcard::from_bytes(&body).ok()).ok_or("the question for uses is invalid")?;
            Ok(codec::encode(&core.feature::<Reports>().outbox.next_page(&core, &poll).await))
        })
    };
    core.raft.transport().register(MessageKind::Uses, Arc::new(serve));
}

impl Outbox {
    pub async fn next_page(&self, core: &Core, poll: &Poll) -> Page {
        let mut sent = self.0.lock().await;
        let last = match sent.take() {
            Some(page) => page,
            None => load(core).await,
        };
        if poll.stored != Some(last.id) {
            core.access.uses.put_back(last.notes);
        }
        let (notes, has_lost_some) = core.access.uses.take(poll.limit);
        let id = (last.id.0, last.id.1 + 1);
        let run = if has_lost_some { new_run(core, id) } else { last.run };
        sent.insert(Page { id, run, is_last: notes.len() < poll.limit, notes }).clone()
    }

    /// Call it when the node serves no more requests.
    pub async fn save(&self, core: &Core) {
        let page = self.next_page(core, &Poll { stored: None, limit: usize::MAX }).await;
        let path = core.raft.data_dir().join(FILE);
        if let Err(error) = core.raft.disk().replace(&path, codec::encode(&page)).await {
            tracing::warn!(%error, path = %path.display(), "could not save the last uses: `report unused` will have a gap");
        }
    }
}

/// Returns the start of this process's pages, with the notes that the last process has saved.
async fn load(core: &Core) -> Page {
    let id = (core.raft.identity().start_count(), 0);
    let file = core.raft.disk().read_if_exists(&core.raft.data_dir().join(FILE)).await.ok().flatten();
    let saved = file.and_then(|bytes| codec::decode::<Page>(b"", &bytes).ok());
    match saved.filter(|saved| saved.id.0 + 1 == id.0) {
        Some(saved) => Page { id, ..saved },
        None => Page { id, run: if id.0 <= 1 { FIRST_RUN } else { new_run(core, id) }, ..Page::default() },
    }
}

fn new_run(core: &Core, (_, number): PageId) -> u64 {
    core.raft.identity().nonce().wrapping_add(number).max(1)
}
