//! Reads all records of one kind, one page at a time.

use crate::Core;
use crate::api::endpoint::EndpointContext;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::state::{PageCursor, Pair};

pub(crate) struct RecordCursor<'a> {
    pages: PageCursor<'a>,
    page: std::vec::IntoIter<Pair>,
    unsealed: &'a UnsealedKeys,
}

impl<'a> RecordCursor<'a> {
    /// Starts after the id at which the previous page of the list has ended.
    pub fn new(core: &'a Core, context: &EndpointContext<'a>, kind: Kind) -> Result<RecordCursor<'a>> {
        RecordCursor::in_namespace(core, context.unsealed, context.namespace(), kind, context.list_position)
    }

    pub fn in_namespace(
        core: &'a Core,
        unsealed: &'a UnsealedKeys,
        namespace: NamespaceId,
        kind: Kind,
        after: &str,
    ) -> Result<RecordCursor<'a>> {
        let pages = core.state.reader(namespace).pages(&[kind as u8])?.after(after.as_bytes());
        Ok(RecordCursor { pages, page: Vec::new().into_iter(), unsealed })
    }

    pub async fn next<T: Record>(&mut self) -> Result<Option<T>> {
        if self.page.as_slice().is_empty() {
            self.page = self.pages.records().await?.unwrap_or_default().into_iter();
        }
        let Some((key, stored)) = self.page.next() else { return Ok(None) };
        Ok(Some(codec::decode(&key, &self.unsealed.keyring.open(&key, &stored.value)?)?))
    }
}
