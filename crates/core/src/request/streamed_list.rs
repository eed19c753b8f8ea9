//! Sends long lists page by page while they are read, so that a large folder is never whole in memory.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::backend::{Call, Effect, endpoint};
use crate::core::Core;
use crate::logical::envelope;
use crate::logical::{Error, RawBody, Request, Response, Result};
use crate::mounts::table::Mount;
use crate::mounts::view::MountView;
use crate::request::authorize::{AuthorizedRequest, Caller};
use crate::runtime::failpoint::mark;

/// A list request whose next page can be read.
struct ListStream {
    core: Core,
    caller: Caller,
    /// Request for the next page: `after` is the last name that was read, and `limit` is the rest of the limit.
    request: Request,
    mount: Arc<Mount>,
    /// Path relative to the mount.
    path: String,
}

impl Core {
    /// Returns a response that starts with the page `first` and continues with the next pages.
    pub(crate) fn send_list(
        &self,
        authorized: &AuthorizedRequest,
        request: &Request,
        mut first: Response,
    ) -> Result<Response> {
        first.mount_type.clone_from(&authorized.mount.kind);
        let (front, back) = envelope::render_list_parts(&first, &request.id);
        let mut list = ListStream {
            core: self.clone(),
            caller: authorized.caller()?.clone(),
            request: request.clone(),
            mount: Arc::clone(&authorized.mount),
            path: authorized.rest.clone(),
        };
        list.advance_cursor(&take_names(&mut first));
        let (parts, rest) = mpsc::channel(1);
        tokio::spawn(list.send_pages(front, back, parts));
        let raw = RawBody { content_type: "application/json", body: Bytes::new(), status: 200 };
        Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
    }
}

impl ListStream {
    async fn send_pages(mut self, mut text: Vec<u8>, back: Vec<u8>, parts: mpsc::Sender<Bytes>) {
        let mut more = true;
        while more {
            if parts.send(text.into()).await.is_err() {
                return;
            }
            (text, more) = match self.read_next_page().await {
                Ok(page) => page,
                // The client gets incomplete JSON, so it cannot mistake this for the whole list.
                Err(error) => return tracing::warn!(%error, "reading a long list failed: the response is incomplete"),
            };
        }
        text.extend_from_slice(&back);
        let _ = parts.send(text.into()).await;
    }

    /// Returns the JSON text of the next names, and whether there are more.
    async fn read_next_page(&mut self) -> Result<(Vec<u8>, bool)> {
        mark("streamed-list-second-page");
        if !self.core.is_still_valid(&self.caller).await {
            return Err(Error::denied());
        }
        let unsealed = self.core.node.require_unsealed().await?;
        let router = self.core.mounts.table(&unsealed).await?;
        if router.route(&self.request.path).is_none_or(|(found, _)| found.record != self.mount) {
            return Err(Error::Unavailable("the mount was changed".into()));
        }
        let mut txn = self.core.state.begin(&unsealed);
        let mut view = MountView::new(&mut txn, self.mount.namespace, &self.mount.uuid);
        let backend = self.core.mounts.backend(&self.mount).ok_or(Error::Absent)?;
        let kept = self.core.mounts.mount_cache(&self.mount);
        let call = Call {
            caller: Some(&self.caller.entry),
            cubbyhole: Some(&self.caller.hash),
            ..self.core.mounts.call_context(&self.request, &self.mount, &self.path, &mut view, &kept)
        };
        let mut response = match endpoint::handle(backend, call).await {
            Err(Error::Absent) => return Ok((Vec::new(), false)),
            Ok(Effect::Answer(response)) => response,
            Ok(_) => return Err(Error::Internal("the engine did not return a list".into())),
            Err(error) => return Err(error),
        };
        let names = take_names(&mut response);
        let mut text = Vec::new();
        for name in &names {
            text.push(b',');
            envelope::write_json(&mut text, name);
        }
        self.advance_cursor(&names);
        Ok((text, response.more))
    }

    fn advance_cursor(&mut self, names: &[Value]) {
        self.request.data.insert("after".into(), names.last().cloned().unwrap_or_default());
        if let Ok(Some(limit @ 1..)) = self.request.integer("limit") {
            self.request.data.insert("limit".into(), (limit - names.len() as i64).into());
        }
    }
}

fn take_names(page: &mut Response) -> Vec<Value> {
    match page.data.as_mut().and_then(|data| data.remove("keys")) {
        Some(Value::Array(names)) => names,
        _ => Vec::new(),
    }
}
