//! Takes a report through the request's namespace and those below it, and ends a page when it has had its share of work.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::inventory::{self, Item, Source};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::text::json::memory_of;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_core::api::sys::policy_analysis::Viewer;
use holdfast_raft::barrier::cipher::Key;

/// Number of records that one request examines, and the weight of a namespace among them.
const PAGE_WORK: usize = 5000;
const NAMESPACE_WORK: usize = 20;

/// A position must fit into a URL. So a page grows up to this factor before it ends behind a longer name than this.
const LONG_NAME_FACTOR: usize = 4;
const LONG_NAME_BYTES: usize = 1024;

/// Where the next page begins. Clients get it encrypted, because it may name an object that they must not see.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Position<T> {
    namespace: String,
    pub source: String,
    pub after: Vec<u8>,
    /// What the report must remember from its earlier pages.
    pub memory: T,
}

/// One page of a report.
pub(crate) struct Walk<'a, T> {
    top: Viewer<'a>,
    /// The namespaces that are left, the next one last.
    left: Vec<holdfast_node::namespace::Namespace>,
    pub position: Position<T>,
    rows: Vec<Value>,
    columns: &'static [&'static str],
    pub work: usize,
    bytes: usize,
    pub has_hidden_parts: bool,
    path: &'a str,
}

impl<'a, T: Default + Serialize + DeserializeOwned> Walk<'a, T> {
    pub async fn resume(
        core: &'a Core,
        context: &EndpointContext<'a>,
        columns: &'static [&'static str],
    ) -> Result<Walk<'a, T>> {
        let (top, path) = (Viewer::new(core, context)?, context.request.path.as_str());
        let position: Position<T> = match context.request.text("after")?.filter(|after| !after.is_empty()) {
            None => Position::default(),
            Some(after) => {
                let plain =
                    hex::decode(after).ok().and_then(|sealed| position_key(&top).decrypt(path.as_bytes(), &sealed));
                let position = plain.and_then(|plain| postcard::from_bytes(&plain).ok());
                position.ok_or_else(|| Error::field("after", "expected the value \"next\" of an earlier answer"))?
            }
        };
        let mut left = core.mounts.namespaces.subtree_where(context.unsealed, top.namespace(), |_| true).await?;
        left.retain(|namespace| *namespace.path() >= *position.namespace);
        left.sort_by(|one, other| other.path().cmp(one.path()));
        Ok(Walk { top, left, position, rows: Vec::new(), columns, work: 0, bytes: 0, has_hidden_parts: false, path })
    }

    /// Returns the caller's view of the namespace in which the report goes on; `None` at the end of the page. The namespace
    /// stays the same until [`Walk::leave`].
    pub async fn enter(&mut self) -> Result<Option<Viewer<'a>>> {
        while let Some(namespace) = self.left.last() {
            if self.position.namespace != namespace.path() {
                self.position.namespace = namespace.path().to_string();
                (self.position.source, self.position.after) = Default::default();
            }
            if self.is_full() {
                break;
            }
            self.work += NAMESPACE_WORK;
            if namespace.locked_by().is_none() {
                return self.top.at(namespace.clone()).await.map(Some);
            }
            self.has_hidden_parts = true;
            self.leave();
        }
        Ok(None)
    }

    pub fn leave(&mut self) {
        self.left.pop();
    }

    pub fn is_full(&self) -> bool {
        let factor = if self.position.after.len() > LONG_NAME_BYTES { LONG_NAME_FACTOR } else { 1 };
        self.work >= factor * PAGE_WORK || self.bytes >= factor * PAGE_BYTES
    }

    pub fn is_last_page(&self) -> bool {
        self.left.is_empty()
    }

    /// Returns the sources of the present namespace that are left.
    pub async fn sources(&self, viewer: &Viewer<'_>, is_wanted: fn(&Source) -> bool) -> Result<Vec<(String, Source)>> {
        let left = inventory::sources(viewer).await?.split_off(&self.position.source);
        Ok(left.into_iter().filter(|(_, source)| is_wanted(source)).collect())
    }

    /// Returns the next wanted objects of a source; `None` at its end, or at that of the page.
    pub async fn step(
        &mut self,
        viewer: &mut Viewer<'_>,
        (name, source): &(String, Source),
        is_wanted: &(dyn Fn(&Item) -> bool + Sync),
    ) -> Result<Option<Vec<Item>>> {
        if self.is_full() || self.position.source > *name {
            return Ok(None);
        }
        let after = std::mem::take(&mut self.position.after);
        let step = source.step(viewer, if self.position.source == *name { &after } else { &[] }, is_wanted).await?;
        // Without a next step, the position is just behind the source.
        self.position.source = format!("{name}{}", if step.next.is_some() { "" } else { "\0" });
        self.position.after = step.next.unwrap_or_default();
        self.work += step.examined;
        self.has_hidden_parts |= step.has_hidden_parts;
        tokio::task::yield_now().await;
        Ok(Some(step.items))
    }

    /// Adds a row with a value for each column. Returns it for further fields.
    pub fn push<const N: usize>(&mut self, values: [&str; N]) -> &mut Value {
        debug_assert_eq!(N, self.columns.len());
        let row = Value::from_iter(self.columns.iter().copied().zip(values));
        self.bytes += memory_of(&row);
        self.rows.push(row);
        self.rows.last_mut().expect("the row that was just added")
    }

    pub fn finish(self) -> Result<Response> {
        let mut next = String::new();
        if !self.is_last_page() {
            let plain =
                postcard::to_extend(&self.position, Vec::new()).map_err(|error| Error::Internal(error.to_string()))?;
            next = hex::encode(position_key(&self.top).encrypt(
                &self.top.core.runtime.entropy,
                self.path.as_bytes(),
                &plain,
            ));
        }
        Ok(Response::data(
            json!({ "columns": self.columns, "rows": self.rows, "next": next, "complete": !self.has_hidden_parts }),
        ))
    }
}

/// Each token has its own key.
fn position_key(viewer: &Viewer<'_>) -> Key {
    let mut key = Key::zero();
    *key.danger_expose_mut() =
        viewer.unsealed.secrets.salt.hash(&format!("report\n{}", hex::encode(viewer.caller.hash)));
    key
}
