//! Sends long lists page by page while they are read, so that a large folder is never whole in memory.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::backend::{Call, Effect, endpoint};
use crate::core::Core;
use crate::logical::envelope;
use crate::logical::{Error, Raw, Request, Response, Result};
use crate::mounts::table::Mount;
use crate::mounts::view::MountView;
use crate::request::authorize::{Authorized, Caller};
use crate::runtime::failpoint::mark;

/// A list request whose next page can be read.
struct LongList {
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
        authorized: &Authorized,
        request: &Request,
        mut first: Response,
    ) -> Result<Response> {
        first.mount_type.clone_from(&authorized.mount.kind);
        let (front, back) = envelope::render_open(&first, &request.id);
        let mut list = LongList {
            core: self.clone(),
            caller: authorized.caller()?.clone(),
            request: request.clone(),
            mount: Arc::clone(&authorized.mount),
            path: authorized.rest.clone(),
        };
        list.go_behind(&names(&mut first));
        let (parts, rest) = mpsc::channel(1);
        tokio::spawn(list.send(front, back, parts));
        let raw = Raw { content_type: "application/json", body: Bytes::new(), status: 200 };
        Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
    }
}

impl LongList {
    async fn send(mut self, mut text: Vec<u8>, back: Vec<u8>, parts: mpsc::Sender<Bytes>) {
        let mut more = true;
        while more {
            if parts.send(text.into()).await.is_err() {
                return;
            }
            (text, more) = match self.page().await {
                Ok(page) => page,
                // The client gets incomplete JSON, so it cannot mistake this for the whole list.
                Err(error) => return tracing::warn!(%error, "reading a long list failed: the response is incomplete"),
            };
        }
        text.extend_from_slice(&back);
        let _ = parts.send(text.into()).await;
    }

    /// Returns the JSON text of the next names, and whether there are more.
    async fn page(&mut self) -> Result<(Vec<u8>, bool)> {
        mark("streamed-list-second-page");
        if !self.core.still_lives(&self.caller).await {
            return Err(Error::denied());
        }
        let unsealed = self.core.node.unsealed().await?;
        let router = self.core.mounts.table(&unsealed).await?;
        if router.route(&self.request.path).is_none_or(|(found, _)| found.record != self.mount) {
            return Err(Error::Unavailable("the mount was changed".into()));
        }
        let mut txn = self.core.state.begin(&unsealed);
        let mut view = MountView::new(&mut txn, self.mount.namespace, &self.mount.uuid);
        let backend = self.core.mounts.backend(&self.mount).ok_or(Error::Absent)?;
        let kept = self.core.mounts.kept(&self.mount);
        let call = Call {
            caller: Some(&self.caller.entry),
            cubbyhole: Some(&self.caller.hash),
            ..self.core.mounts.call(&self.request, &self.mount, &self.path, &mut view, &kept)
        };
        let mut response = match endpoint::handle(backend, call).await {
            Err(Error::Absent) => return Ok((Vec::new(), false)),
            Ok(Effect::Answer(response)) => response,
            Ok(_) => return Err(Error::Internal("the engine did not return a list".into())),
            Err(error) => return Err(error),
        };
        let names = names(&mut response);
        let mut text = Vec::new();
        for name in &names {
            text.push(b',');
            envelope::write_json(&mut text, name);
        }
        self.go_behind(&names);
        Ok((text, response.more))
    }

    fn go_behind(&mut self, names: &[Value]) {
        self.request.data.insert("after".into(), names.last().cloned().unwrap_or_default());
        if let Ok(Some(limit @ 1..)) = self.request.integer("limit") {
            self.request.data.insert("limit".into(), (limit - names.len() as i64).into());
        }
    }
}

fn names(page: &mut Response) -> Vec<Value> {
    match page.data.as_mut().and_then(|data| data.remove("keys")) {
        Some(Value::Array(names)) => names,
        _ => Vec::new(),
    }
}
