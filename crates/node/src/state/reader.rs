//! Reads many records of one namespace without a transaction, so that they join no read set.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::state::SharedState;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token;
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::records::namespace::{NamespaceId, split_namespace};
use holdfast_base::records::schema::Kind;
use holdfast_raft::state::{PageCursor, Pair, State};

/// The applied state as one namespace sees it. For a child, each method refuses the records that the whole cluster
/// keeps in one order, such as tokens.
#[derive(Clone, Copy)]
pub struct NamespaceReader<'a> {
    state: &'a State,
    namespace: NamespaceId,
}

impl SharedState {
    pub fn reader(&self, namespace: NamespaceId) -> NamespaceReader<'_> {
        NamespaceReader { state: self.replicated(), namespace }
    }
}

impl<'a> NamespaceReader<'a> {
    /// Starts to read the records below `prefix`. They have their stored keys, which their decryption needs.
    pub fn pages(self, prefix: &[u8]) -> Result<PageCursor<'a>> {
        let prefix = self.namespace.stored_key(prefix);
        Ok(self.state_for(&prefix)?.pages(&prefix))
    }

    /// Returns at most `limit` records of `from..to`, with their stored keys.
    pub async fn scan(self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>> {
        let (from, to) = self.namespace.stored_range(from, to);
        Ok(self.state_for(&from)?.scan(&from, &to, limit).await?)
    }

    /// Returns at most `limit` keys of `from..to`.
    pub async fn keys(self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>> {
        let (from, to) = self.namespace.stored_range(from, to);
        Ok(self.local_keys(self.state_for(&from)?.keys(&from, &to, limit).await?))
    }

    /// Returns for each key whether it has a record. The keys are of one kind.
    pub async fn have_keys(self, keys: impl Iterator<Item = Bytes>) -> Result<Vec<bool>> {
        let keys = Vec::from_iter(keys.map(|key| self.namespace.into_stored_key(key)));
        let Some(first) = keys.first() else { return Ok(Vec::new()) };
        Ok(self.state_for(first)?.have_keys(keys).await?)
    }

    pub async fn all_keys(self, prefix: &[u8]) -> Result<Vec<Bytes>> {
        let prefix = self.namespace.stored_key(prefix);
        Ok(self.local_keys(self.state_for(&prefix)?.all_keys(&prefix).await?))
    }

    /// Starts to read the tokens whose hashes sort after `after`. The root has no index of its tokens, so its pages also
    /// have those of children: check the namespace of each record.
    pub fn token_pages(self, after: &[u8]) -> TokenPages<'a> {
        let is_index = !self.namespace.is_root();
        let pages = match is_index {
            true => self.state.pages(&token::keys::namespace_prefix(self.namespace)),
            false => self.state.pages(&[Kind::Token as u8]),
        };
        TokenPages { state: self.state, pages: pages.after(after), is_index, unread: VecDeque::new() }
    }

    /// Starts to read the index of tokens by path. Its keys belong to the cluster, and `prefix` names the namespace.
    pub fn token_path_pages(self, prefix: &[u8]) -> PageCursor<'a> {
        self.state.pages(prefix)
    }

    fn local_keys(self, stored: Vec<Bytes>) -> Vec<Bytes> {
        stored.into_iter().map(|key| self.namespace.local_key(key)).collect()
    }

    fn state_for(self, stored: &[u8]) -> Result<&'a State> {
        match split_namespace(stored).0 == self.namespace {
            true => Ok(self.state),
            false => Err(Error::Internal("a namespace cannot list the records of the whole cluster".into())),
        }
    }
}

/// The records of a namespace's tokens, in the order of their hashes.
pub struct TokenPages<'a> {
    state: &'a State,
    pages: PageCursor<'a>,
    /// Whether `pages` reads a child's index instead of the records.
    is_index: bool,
    /// The rest of the index's present page.
    unread: VecDeque<token::Hash>,
}

impl TokenPages<'_> {
    /// Returns the next records, of about [`PAGE_BYTES`] at most; `None` after the last page.
    pub async fn records(&mut self) -> Result<Option<Vec<Pair>>> {
        if !self.is_index {
            return Ok(self.pages.records().await?);
        }
        let (mut page, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES {
            match self.unread.pop_front().map(|hash| token::keys::token(&hash)) {
                Some(key) => {
                    let Some(stored) = self.state.get(&key).await? else { continue };
                    bytes += stored.value.len();
                    page.push((key, stored));
                }
                None if page.is_empty() => {
                    let Some(keys) = self.pages.keys().await? else { return Ok(None) };
                    self.unread = keys.iter().filter_map(|key| token::keys::parse_of_namespace(key)).collect();
                }
                None => break,
            }
        }
        Ok(Some(page))
    }

    pub fn is_at_end(&self) -> bool {
        self.pages.is_at_end() && self.unread.is_empty()
    }
}
