//! Reads lists and scans page by page: removes the names that policies hide, and sends a long list while it is read, so
//! that a large folder is never whole in memory.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value};
use tokio::sync::mpsc;

use crate::Core;
use crate::api::endpoint::call_builtin;
use crate::api::visibility::{NameFilter, SubfolderLimits};
use crate::api::{BuiltinEndpoint, path_case};
use crate::request::authorize::{AuthorizedRequest, mount_aliases};
use crate::request::external::NextStep;
use crate::request::pipeline::dispatch::Dispatch;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::tenants::slot_owner;
use crate::request::upgrades::upgrading_error;
use holdfast_backend::endpoint::{self, Endpoint};
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::list_page::POSITION;
use holdfast_backend::logical::{Error, Operation, RawBody, Request, Response, Result, envelope};
use holdfast_backend::{Call, Effect, fields};
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::runtime::meter::Meter;
use holdfast_base::runtime::slots::{Account, Owner};
use holdfast_base::text::json::{memory_of, memory_of_text};
use holdfast_node::mounts::table::Mount;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Memory of a list in bytes from which it is sent while it is read. The audit log has the content only of shorter lists.
const STREAMED_BYTES_MIN: usize = 16 * 1024 * 1024;

/// Maximum memory of a list that cannot be sent while it is read, in bytes.
const BUFFERED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum memory of the names that wait until all details are sent, in bytes: about two million ids.
const PENDING_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The position in a list.
struct Cursor {
    /// Request for the next page.
    request: Request,
    /// Whether the endpoint has the fields `after` and `limit`. Other endpoints return all names at once, or in pages
    /// that have no order among each other.
    has_pages: bool,
    /// The start of the next page at these other endpoints.
    position: String,
    after: String,
    /// Number of names that the client may still get.
    remaining: usize,
    /// Number of names that the endpoint is asked for.
    page_size: usize,
    filter: Option<NameFilter>,
    subfolder_limits: Option<SubfolderLimits>,
    is_at_end: bool,
}

/// The names of one or more pages that the client gets.
#[derive(Default)]
struct Page {
    names: Vec<String>,
    /// The answer's `key_info`, if the endpoint has that field.
    details: Option<Map<String, Value>>,
    /// Other fields of the answer that repeat its `keys`.
    aliases: Vec<String>,
    /// The answer without its data.
    response: Response,
    /// Estimated memory of the names and details in bytes.
    memory: usize,
}

/// The endpoint of a list, with the caller.
struct ListSource {
    core: Core,
    builtin: Option<BuiltinEndpoint>,
    row: Option<&'static Endpoint>,
    authorized: AuthorizedRequest,
    /// The request as the client sent it.
    request: Request,
    /// Epoch of the state at the start of the list.
    epoch: u64,
    slot_owner: Owner,
}

/// Writes the elements of a JSON list or object to the client.
struct ElementWriter {
    parts: mpsc::Sender<Bytes>,
    text: Vec<u8>,
    needs_comma: bool,
}

impl Dispatch<'_> {
    /// Serves a scan, or a list whose rule limits the answer. Returns `None` for other lists.
    pub(super) async fn serve_checked_list(&mut self) -> Result<Option<Response>> {
        let Dispatch { core, request, state: RequestState { target, .. }, unsealed, authorized, .. } = *self;
        let (mount, is_scan) = (&authorized.mount, request.operation == Operation::Scan);
        let contract = target.contract();
        let Some(row) = contract.filter(|_| target.operation_spec.is_some()) else { return Ok(None) };
        let caseless = path_case::caseless_segments(&core.mounts, self.txn, contract, mount, &authorized.rest).await?;
        let (acl, path) = authorized.acl.ignoring_case(&request.path, &caseless);
        let aliases = mount_aliases(&core.mounts, mount);
        let hides_objects =
            acl.has_denials() && aliases.primary_paths(&path, &[]).any(|primary| primary.alias.lists_objects);
        let Some(rules) = acl.list_rules(&path).cloned().or_else(|| (is_scan || hides_objects).then(Default::default))
        else {
            return Ok(None);
        };
        if mount.upgrading {
            return Err(upgrading_error(mount));
        }
        let mut cursor = Cursor::new(core, request, row)?;
        cursor.remaining = cursor.remaining.min(rules.pagination_limit.unwrap_or(usize::MAX));
        // The levels in a scan of `sys/namespaces` are no folders with rules of their own.
        let is_tree = is_scan && target.endpoint.is_none();
        cursor.filter = match is_tree {
            true => Some(
                NameFilter::for_tree(authorized, &request.path, request.wrap_ttl)?
                    .in_snapshot(authorized.source.snapshot_id()),
            ),
            false if hides_objects => {
                Some(NameFilter::for_folder(authorized, &request.path, request.wrap_ttl, rules.filters))
            }
            false => NameFilter::for_list(authorized, &request.path, request.wrap_ttl, rules.filters),
        };
        if hides_objects {
            cursor.filter = cursor.filter.map(|filter| filter.with_aliases(aliases));
        }
        if is_tree {
            cursor.subfolder_limits = Some(SubfolderLimits::new(authorized, &request.path, request.wrap_ttl)?);
        }
        let source = self.list_source();
        let first = source.read(unsealed, source.builtin.and(Some(self.txn)), &mut cursor).await?;
        match source.respond(unsealed, cursor, first).await {
            // As in OpenBao, only an empty list has status 404.
            Err(Error::Absent) if is_scan => Ok(Some(Response::data(Map::new().into()))),
            response => response.map(Some),
        }
    }

    /// Returns a response that starts with the page `first` of an unrestricted list, and continues with the next pages.
    pub(super) async fn serve_long_list(&mut self, first: Response) -> Result<Response> {
        let Dispatch { core, request, unsealed, .. } = *self;
        let row = self.state.target.contract().ok_or_else(not_a_list_error)?;
        // An endpoint without the fields of a page ignores them, whatever the length of its list.
        let mut cursor = Cursor::new(core, &*row.filter_request(request)?, row)?;
        let first = cursor.accept(core, unsealed, Ok(first)).await?;
        self.list_source().respond(unsealed, cursor, first).await
    }

    fn list_source(&self) -> ListSource {
        ListSource {
            core: self.core.clone(),
            builtin: self.state.target.endpoint,
            row: self.state.target.backend_endpoint,
            authorized: self.authorized.clone(),
            request: self.request.clone(),
            epoch: self.core.raft.state().epoch(),
            slot_owner: slot_owner(self.state, self.authorized.caller.as_ref()),
        }
    }
}

/// Returns whether two records of a mount differ at most in settings that no list depends on.
fn has_same_data(now: &Mount, before: &Mount) -> bool {
    let with_old_settings = || Mount {
        description: before.description.clone(),
        default_lease_ttl: before.default_lease_ttl,
        max_lease_ttl: before.max_lease_ttl,
        tune: before.tune.clone(),
        ..now.clone()
    };
    now == before || with_old_settings() == *before
}

fn not_a_list_error() -> Error {
    Error::Internal("the endpoint did not return a list".into())
}

impl Cursor {
    fn new(core: &Core, request: &Request, row: EndpointContract) -> Result<Cursor> {
        let (after, remaining) = fields::parse_page_params(request)?;
        let has_pages = ["after", "limit"].iter().all(|name| row.fields.iter().any(|field| field.name == *name));
        let mut request = Request { wrap_ttl: None, ..request.clone() };
        request.data.retain(|name, _| name != "after" && name != "limit");
        let page_size = core.runtime.limits.list_page;
        Ok(Cursor {
            request,
            has_pages,
            position: String::new(),
            after,
            remaining,
            page_size,
            filter: None,
            subfolder_limits: None,
            is_at_end: false,
        })
    }

    fn prepare_request(&mut self) {
        if self.filter.is_none() {
            self.page_size = self.page_size.min(self.remaining);
        }
        if self.has_pages {
            self.request.data.insert("after".into(), self.after.clone().into());
            self.request.data.insert("limit".into(), self.page_size.into());
        }
    }

    /// Takes the answer to the prepared request, and returns the part that the client gets.
    async fn accept(&mut self, core: &Core, unsealed: &UnsealedKeys, answer: Result<Response>) -> Result<Page> {
        let mut response = match answer {
            Err(Error::Absent) => Response::default(),
            Ok(Response { raw: Some(_), .. }) => return Err(not_a_list_error()),
            answer => answer?,
        };
        let mut data = response.data.take().unwrap_or_default();
        let keys = data.remove("keys").unwrap_or_default();
        // Other fields are dropped: they could describe hidden names.
        let aliases = data.iter().filter(|(_, value)| **value == keys).map(|(name, _)| name.clone()).collect();
        let mut names: Vec<String> =
            serde_json::from_value::<Option<_>>(keys).map_err(|_| not_a_list_error())?.unwrap_or_default();
        if self.has_pages {
            let has_more = response.more || names.len() >= self.page_size;
            let last = names.last().filter(|last| **last != self.after && has_more);
            self.is_at_end = last.is_none();
            self.after = last.cloned().unwrap_or_default();
        } else {
            names.retain(|name| *name > self.after);
            names.sort();
            self.position = data.get(POSITION).and_then(Value::as_str).unwrap_or_default().to_string();
            self.is_at_end = self.position.is_empty();
        }
        if let Some(filter) = &mut self.filter {
            names = filter.retain(core, unsealed, names).await?;
            filter.skip_hidden_folder(&mut self.after);
        }
        names.truncate(self.remaining);
        if let Some(limits) = &mut self.subfolder_limits {
            let mut count = 0;
            while count < names.len() && limits.admit(&names[count]).await {
                count += 1;
            }
            self.is_at_end |= count < names.len();
            names.truncate(count);
        }
        if self.has_pages {
            self.remaining -= names.len();
            self.is_at_end |= self.remaining == 0;
        }
        let details = data.get_mut("key_info").and_then(Value::as_object_mut);
        let details = details.map(|all| names.iter().filter_map(|name| all.remove_entry(name)).collect());
        let mut page = Page { names, details, aliases, response, memory: 0 };
        page.memory = page.names.iter().map(|name| page.memory_of_entry(name)).sum();
        Ok(page)
    }
}

impl Page {
    fn memory_of_entry(&self, name: &str) -> usize {
        let details = self.details.as_ref().and_then(|details| details.get(name));
        memory_of_text(name) + details.map_or(0, |details| memory_of_text(name) + memory_of(details))
    }

    fn append(&mut self, mut next: Page) {
        if self.names.is_empty() {
            *self = next;
            return;
        }
        self.memory += next.memory;
        self.names.append(&mut next.names);
        if let Some(more) = next.details {
            self.details.get_or_insert_default().extend(more);
        }
    }

    /// Sorts the names, and keeps the first `count`.
    fn keep_first(&mut self, count: usize) {
        self.names.sort();
        for name in self.names.split_off(count.min(self.names.len())) {
            self.memory = self.memory.saturating_sub(self.memory_of_entry(&name));
            if let Some(details) = &mut self.details {
                details.remove(&name);
            }
        }
    }

    fn into_response(self) -> Response {
        let keys = Value::from(self.names);
        let mut data: Map<String, Value> = self.aliases.into_iter().map(|name| (name, keys.clone())).collect();
        data.extend(self.details.map(|details| ("key_info".to_string(), details.into())));
        data.insert("keys".into(), keys);
        Response { data: Some(data), more: false, ..self.response }
    }
}

impl ListSource {
    /// Adds the next pages to `all`, until the list ends or is long enough to be sent while it is read.
    async fn respond(self, unsealed: &UnsealedKeys, mut cursor: Cursor, mut all: Page) -> Result<Response> {
        // Among pages without an order, the last one may have the first name.
        let needs_all_pages = !cursor.has_pages && cursor.remaining != usize::MAX;
        let can_stream = self.request.requested_wrap_ttl().is_none() && !needs_all_pages;
        while !cursor.is_at_end {
            let has_only_names = self.builtin.is_none() && all.details.is_none();
            let has_many_names = has_only_names && all.names.len() >= self.core.runtime.limits.list_page;
            if can_stream && (has_many_names || all.memory >= STREAMED_BYTES_MIN) {
                return Ok(self.send(cursor, all));
            }
            if all.memory > BUFFERED_BYTES_MAX {
                let text = format!("the list exceeds {} MiB", BUFFERED_BYTES_MAX >> 20);
                return Err(Error::invalid(format!("{text}: read it without wrapping, or with a smaller limit")));
            }
            tokio::task::yield_now().await;
            all.append(self.read(unsealed, None, &mut cursor).await?);
            if !cursor.has_pages {
                all.keep_first(cursor.remaining);
            }
        }
        if all.names.is_empty() { Err(Error::Absent) } else { Ok(all.into_response()) }
    }

    /// Reads a page. Without `txn` it has a transaction of its own, so that the records of earlier pages do not stay in
    /// memory.
    async fn read(&self, unsealed: &UnsealedKeys, txn: Option<&mut BarrierTxn>, cursor: &mut Cursor) -> Result<Page> {
        cursor.prepare_request();
        let mut own = match self.authorized.source.snapshot_id() {
            Some(id) => self.core.loaded_snapshot(id)?.begin(&self.core, unsealed, self.authorized.namespace.id())?,
            None => self.core.state.begin_in(unsealed, self.authorized.namespace.id()),
        };
        hold_point("list-page").await;
        let answer = self.call(unsealed, txn.unwrap_or(&mut own), cursor).await;
        // After the read, because the page of a mount that is being deleted looks like the end of the list.
        self.check_unchanged(unsealed).await?;
        cursor.accept(&self.core, unsealed, answer).await
    }

    /// Checks that the path still leads to the data in which the list began.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the mount was disabled, moved or upgraded, or if the state was replaced.
    async fn check_unchanged(&self, unsealed: &UnsealedKeys) -> Result<()> {
        let ListSource { core, authorized, request, .. } = self;
        let routed = core.mounts.route_in(unsealed, authorized.namespace.id(), request).await?;
        let is_same = routed.is_some_and(|routed| has_same_data(&routed.mount, &authorized.mount));
        if is_same && !core.raft.state().is_replaced_since(self.epoch) { Ok(()) } else { Err(Error::Conflict) }
    }

    async fn call(&self, unsealed: &UnsealedKeys, txn: &mut BarrierTxn, cursor: &Cursor) -> Result<Response> {
        let (ListSource { core, authorized, .. }, request) = (self, &cursor.request);
        if let Some(found) = self.builtin {
            return match call_builtin(core, found, unsealed, txn, authorized, request, None, &cursor.position).await? {
                NextStep::Respond(response) => Ok(response),
                _ => Err(not_a_list_error()),
            };
        }
        let (mount, caller) = (&authorized.mount, authorized.caller()?);
        let mut view = core.view_for_caller(txn, mount, Some(caller)).await?;
        let kept = if authorized.source.is_live() { core.mounts.mount_cache(mount) } else { Arc::default() };
        let call = Call {
            caller: Some(&caller.entry),
            cubbyhole: Some(&caller.hash),
            ..core.mounts.call_context(request, mount, &authorized.rest, &mut view, &kept)
        };
        match endpoint::run(self.row.ok_or_else(Error::unsupported_path)?, call).await? {
            Effect::Answer(response) => Ok(response),
            _ => Err(not_a_list_error()),
        }
    }

    /// Returns a response that starts with `first`, and continues at the cursor.
    fn send(self, cursor: Cursor, first: Page) -> Response {
        let (parts, rest) = mpsc::channel(1);
        tokio::spawn(async move {
            // A new task has no meter, and its pages are as heavy as the first one.
            let (core, hash) = (self.core.clone(), self.authorized.caller.as_ref().map(|caller| caller.hash));
            let account = Account { owner: self.slot_owner, caller: &hash.unwrap_or_default() };
            let mut meter = Meter::new(&core.runtime, 0);
            meter.leave_workers();
            if let Err(error) = meter.run(account, pin!(self.send_pages(cursor, first, parts))).await {
                // The listener breaks off a transfer whose JSON is incomplete.
                tracing::warn!(%error, "reading a long list failed: the response is broken off");
            }
        });
        let raw = RawBody { content_type: "application/json", body: Bytes::new(), status: 200 };
        Response { raw: Some(raw), rest: Some(rest), ..Response::default() }
    }

    /// Sends the list until it ends or the client leaves. If it has details, its names follow after all of them.
    async fn send_pages(self, mut cursor: Cursor, mut page: Page, parts: mpsc::Sender<Bytes>) -> Result<()> {
        const KEYS: &[u8] = b"\"keys\":[";
        let (mount_type, data) = (self.authorized.mount.api_type(), Response::keys(Vec::new()).data);
        let empty = Response { mount_type, data, ..std::mem::take(&mut page.response) };
        let (front, back) = envelope::render_list_parts(&empty, &self.request.id);
        let mut out = ElementWriter { parts, text: front, needs_comma: false };
        let (has_details, mut pending, mut pending_bytes) = (page.details.is_some(), BTreeSet::new(), 0);
        if has_details {
            out.text.truncate(out.text.len() - KEYS.len());
            out.begin(b"\"key_info\":{");
        }
        loop {
            for name in page.names {
                if !has_details {
                    out.write(&name, None);
                    continue;
                }
                if let Some(details) = page.details.as_mut().and_then(|details| details.remove(&name)) {
                    out.write(&name, Some(&details));
                }
                pending_bytes += memory_of_text(&name);
                pending.insert(name);
            }
            if pending_bytes > PENDING_BYTES_MAX {
                return Err(Error::invalid(format!("the names of the list exceed {} MiB", PENDING_BYTES_MAX >> 20)));
            }
            if cursor.is_at_end {
                break;
            }
            if !out.flush().await {
                return Ok(());
            }
            page = self.read_next_page(&mut cursor).await?;
        }
        if has_details {
            out.begin(&[b"},", KEYS].concat());
        }
        for name in pending {
            out.write(&name, None);
            if out.text.len() >= PAGE_BYTES && !out.flush().await {
                return Ok(());
            }
        }
        out.text.extend_from_slice(&back);
        out.flush().await;
        Ok(())
    }

    async fn read_next_page(&self, cursor: &mut Cursor) -> Result<Page> {
        mark("streamed-list-second-page");
        let ListSource { core, authorized, request, .. } = self;
        core.recheck_access(
            authorized.caller()?,
            &authorized.acl,
            request,
            mount_aliases(&core.mounts, &authorized.mount),
        )
        .await?;
        let unsealed = core.node.require_unsealed().await?;
        match self.read(&unsealed, None, cursor).await {
            Err(Error::Conflict) => Err(Error::Unavailable("its mount was changed, or a snapshot was restored".into())),
            page => page,
        }
    }
}

impl ElementWriter {
    /// Begins a list or an object with this text.
    fn begin(&mut self, text: &[u8]) {
        self.text.extend_from_slice(text);
        self.needs_comma = false;
    }

    fn write(&mut self, name: &str, value: Option<&Value>) {
        if std::mem::replace(&mut self.needs_comma, true) {
            self.text.push(b',');
        }
        envelope::write_json(&mut self.text, name);
        if let Some(value) = value {
            self.text.push(b':');
            envelope::write_json(&mut self.text, value);
        }
    }

    /// Returns false if the client has left.
    async fn flush(&mut self) -> bool {
        match self.text.is_empty() {
            true => !self.parts.is_closed(),
            false => self.parts.send(std::mem::take(&mut self.text).into()).await.is_ok(),
        }
    }
}
