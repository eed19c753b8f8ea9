//! A cursor that reads everything below a prefix page by page, so that memory stays bounded.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::observe;
use crate::state::{Pair, State, VersionedValue};
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::records::schema;
use holdfast_base::runtime::failpoint::mark_if;

/// The next page of a read, and its end. A page is from one commit; later pages may include later writes.
pub struct PageCursor<'a> {
    state: &'a State,
    /// First key of the next page; `None` after the last page.
    next: Option<Vec<u8>>,
    to: Vec<u8>,
}

impl State {
    /// Starts to read all records whose keys begin with `prefix`.
    pub fn pages(&self, prefix: &[u8]) -> PageCursor<'_> {
        PageCursor { state: self, next: Some(prefix.to_vec()), to: schema::prefix_end(prefix) }
    }

    /// Returns the values of the first keys, until they have `bytes_max` bytes.
    pub(crate) async fn get_first(
        &self,
        keys: Vec<Bytes>,
        bytes_max: usize,
    ) -> io::Result<Vec<Option<VersionedValue>>> {
        self.read(move |engine| {
            let (mut values, mut bytes) = (Vec::new(), 0);
            for key in &keys {
                if bytes >= bytes_max {
                    break;
                }
                let found = engine.get(key)?;
                bytes += found.as_ref().map_or(0, |found| found.value.len());
                values.push(found);
            }
            Ok(values)
        })
        .await
    }

    /// Returns at most `limit` keys of `from..to` and their highest revision. Takes no memory for the values.
    pub(crate) async fn keys_and_revision(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> io::Result<(Vec<Bytes>, u64)> {
        observe!(read_range(self, from, to));
        let (from, to) = (from.to_vec(), to.to_vec());
        self.read(move |engine| {
            let (mut keys, mut highest) = (Vec::new(), 0);
            if limit > 0 {
                engine.visit(&from, &to, &mut |key, revision, _| {
                    keys.push(Bytes::copy_from_slice(key));
                    highest = revision.max(highest);
                    if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
            }
            Ok((keys, highest))
        })
        .await
    }
}

impl PageCursor<'_> {
    /// Makes a new cursor start after the key that has `suffix` behind the prefix. An empty suffix skips nothing.
    #[must_use]
    pub fn after(mut self, suffix: &[u8]) -> Self {
        if !suffix.is_empty() {
            self.next = self.next.map(|prefix| schema::key_after(&[prefix.as_slice(), suffix].concat()));
        }
        self
    }

    /// Returns the next records, of about [`PAGE_BYTES`] at most; `None` after the last page.
    ///
    /// # Errors
    /// If the engine has an I/O error; the node is then faulted.
    pub async fn records(&mut self) -> io::Result<Option<Vec<Pair>>> {
        let Some(from) = self.next.take() else { return Ok(None) };
        observe!(read_range(self.state, &from, &self.to));
        let (size, to) = (self.state.limits().scan_page, self.to.clone());
        let read = self.state.read(move |engine| {
            let (mut page, mut bytes, mut is_full) = (Vec::new(), 0, false);
            engine.visit(&from, &to, &mut |key, revision, value| {
                page.push((
                    Bytes::copy_from_slice(key),
                    VersionedValue { revision, value: Bytes::copy_from_slice(value) },
                ));
                bytes += key.len() + value.len();
                is_full = page.len() >= size || bytes >= PAGE_BYTES;
                if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            Ok((page, is_full))
        });
        let (page, is_full) = read.await?;
        self.next =
            page.last().filter(|_| mark_if("records-second-page", is_full)).map(|(last, _)| schema::key_after(last));
        Ok((!page.is_empty()).then_some(page))
    }

    /// Returns the next keys; `None` after the last page.
    ///
    /// # Errors
    /// As [`PageCursor::records`].
    pub async fn keys(&mut self) -> io::Result<Option<Vec<Bytes>>> {
        let Some(from) = self.next.take() else { return Ok(None) };
        let size = self.state.limits().scan_page;
        let page = self.state.keys(&from, &self.to, size).await?;
        self.next =
            page.last().filter(|_| mark_if("keys-second-page", page.len() == size)).map(|last| schema::key_after(last));
        Ok((!page.is_empty()).then_some(page))
    }

    /// Whether the last page was read.
    pub fn is_at_end(&self) -> bool {
        self.next.is_none()
    }
}
