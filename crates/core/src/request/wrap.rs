//! Response wrapping: stores a response in the cubbyhole of a single-use token, in the same commit as the writes of the
//! request.

use std::borrow::Cow;
use std::time::Duration;

use serde_json::{Value, json};

use crate::Core;
use crate::request::approvals::{ApprovedRequest, is_for_approval};
use crate::request::authorize::Caller;
use crate::request::source_entities::SourceEntities;
use holdfast_backend::MountTxn;
use holdfast_backend::logical::envelope;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result, WrapInfo};
use holdfast_backend::token::{self, Entry, Hash};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::secret::Secret;
use holdfast_base::telemetry::render::{OPENMETRICS_TYPE, PROMETHEUS_TYPE};
use holdfast_kv::cubbyhole as engine;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;

/// Policy of all wrapping tokens.
pub(crate) const POLICY: &str = holdfast_backend::policy::name::RESPONSE_WRAPPING;

/// Name of the record in the token's cubbyhole, and of the field with the body.
const RECORD: &str = "response";

/// Fields of the record for a status other than 200, and for a media type other than JSON.
const STATUS: &str = "status";
const CONTENT_TYPE: &str = "content_type";

const JSON: &str = "application/json";

/// A wrapped response.
struct WrappedResponse {
    body: String,
    status: u16,
    content_type: String,
}

impl WrappedResponse {
    /// Returns the response as it would be sent.
    fn from_response(response: &Response, request_id: &str) -> WrappedResponse {
        let (body, status, content_type) = match &response.raw {
            Some(raw) => (Cow::Borrowed(&raw.body[..]), raw.status, raw.content_type),
            None => {
                let status = match (response.absent, response.accepted) {
                    (true, _) => 404,
                    (false, true) => 202,
                    (false, false) => 200,
                };
                (Cow::Owned(envelope::render(response, request_id)), status, JSON)
            }
        };
        let body = String::from_utf8_lossy(&body).trim_end().to_string();
        WrappedResponse { body, status, content_type: content_type.to_string() }
    }

    fn to_record(&self) -> Value {
        let mut record = json!({ RECORD: self.body });
        if self.status != 200 {
            record[STATUS] = json!(self.status);
        }
        if self.content_type != JSON {
            record[CONTENT_TYPE] = json!(self.content_type);
        }
        record
    }

    fn from_record(record: &Value) -> Option<WrappedResponse> {
        let status = record[STATUS].as_u64().and_then(|status| u16::try_from(status).ok());
        Some(WrappedResponse {
            body: record[RECORD].as_str()?.to_string(),
            status: status.unwrap_or(200),
            content_type: record[CONTENT_TYPE].as_str().unwrap_or(JSON).to_string(),
        })
    }

    /// Returns the response to send after unwrapping.
    fn into_response(self) -> Response {
        let known = [JSON, PROMETHEUS_TYPE, OPENMETRICS_TYPE];
        let content_type = known.into_iter().find(|known| *known == self.content_type).unwrap_or(JSON);
        let raw = holdfast_backend::logical::RawBody { content_type, body: self.body.into(), status: self.status };
        Response { raw: Some(raw), ..Response::default() }
    }
}

/// Returns whether the request asks for wrapping, and its response has something to wrap. Help contains no secrets, and a
/// streamed response cannot be stored.
pub(crate) fn is_wrappable(request: &Request, response: &Response) -> bool {
    let has_content = response.raw.is_some() || response.data.is_some() || response.auth.is_some();
    let is_excluded = response.wrap_info.is_some() || response.rest.is_some() || request.operation == Operation::Help;
    request.requested_wrap_ttl().is_some() && has_content && !is_excluded
}

/// Returns the error for a wrapping token that does not exist or was used.
pub(crate) fn invalid_token() -> Error {
    Error::invalid("wrapping token is not valid or does not exist")
}

/// Returns the error for an unwrap request with an invalid token.
pub(crate) fn unwrap_error(request: &Request) -> Error {
    match (&request.token, token_in_body(request)) {
        // The caller's own token is invalid, not the wrapping token.
        (Some(token), Some(id)) if !token.constant_time_eq(id.as_bytes()) => Error::no_token(),
        (Some(_), _) => invalid_token(),
        (None, Some(_)) => Error::denied(),
        (None, None) => Error::Forbidden("error validating wrapping token: token is empty".into()),
    }
}

/// Returns the wrapping token in the body, if there is one.
fn token_in_body(request: &Request) -> Option<&str> {
    request.data.get("token").and_then(Value::as_str).filter(|id| !id.is_empty())
}

/// Returns whether an unwrap or rewrap ends the caller's own token. Then no separate use of the token is counted.
pub(crate) fn consumes_caller_token(caller: &Caller, request: &Request) -> bool {
    let presented = |id: &str| request.token.as_ref().is_some_and(|token| token.constant_time_eq(id.as_bytes()));
    caller.entry.wraps.is_some()
        && token_in_body(request).is_none_or(|id| caller.id.constant_time_eq(id.as_bytes()) || presented(id))
}

/// Returns the caller's token of an unwrap or rewrap. It may be a JWT.
pub(crate) fn caller_token(salt: &token::Salt, request: &Request) -> Option<Secret> {
    let given = request.token.as_ref()?;
    let opaque = token::jwt::decode(salt, given.danger_expose_text()).map(|id| Secret::new(id.into_bytes()));
    Some(opaque.unwrap_or_else(|| given.clone()))
}

/// Returns the id of the wrapping token in the body of a request, or else that of the caller's own token.
fn presented_id(salt: &token::Salt, request: &Request) -> Result<String> {
    let given = request.text("token")?.filter(|id| !id.is_empty());
    let own = || request.token.as_ref().map(|own| own.danger_expose_text().to_string());
    let id = given.or_else(own).ok_or_else(|| Error::invalid("missing \"token\" value in input"))?;
    Ok(token::jwt::decode(salt, &id).unwrap_or(id))
}

impl Core {
    /// Wraps the response if the request asks for it and the response has data.
    pub(crate) async fn wrap_if_requested(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        caller: Option<&Caller>,
        response: Response,
    ) -> Result<Response> {
        let Some(ttl) = request.requested_wrap_ttl().filter(|_| is_wrappable(request, &response)) else {
            return Ok(response);
        };
        // The cubbyhole stores text, so unwrapping would return a damaged file.
        if response.raw.as_ref().is_some_and(|raw| std::str::from_utf8(&raw.body).is_err()) {
            return Err(Error::invalid("a binary response cannot be wrapped: request it without wrapping"));
        }
        let ttl = ttl.min(self.settings.max_lease_ttl);
        let response = Response { flat: false, ..response };
        let wrapped = WrappedResponse::from_response(&response, &request.id);
        let sources = caller.map(SourceEntities::of_wrapping_token).unwrap_or_default();
        let mut info = Box::pin(self.wrap(unsealed, txn, &request.path, ttl, &wrapped, sources)).await?;
        info.wrapped_accessor = response.auth.as_ref().map(|auth| auth.accessor.clone()).or(response.accessor);
        self.apply_wrap_format(unsealed, request, &mut info);
        Ok(Response { wrap_info: Some(info), warnings: response.warnings, ..Response::default() })
    }

    /// Turns the wrapping token into a JWT if the request asks for that.
    fn apply_wrap_format(&self, unsealed: &UnsealedKeys, request: &Request, info: &mut WrapInfo) {
        if request.headers.get("x-vault-wrap-format").is_some_and(|format| format.eq_ignore_ascii_case("jwt")) {
            let claims = token::jwt::Claims {
                address: &self.settings.node.api_addr,
                accessor: info.wrapped_accessor.as_deref().unwrap_or_default(),
                issued: info.creation_time,
                expires: info.creation_time.plus(info.ttl),
            };
            info.token = token::jwt::encode(&unsealed.secrets.salt, &info.token, claims);
        }
    }

    /// Creates a wrapping token and stores the response in its cubbyhole.
    async fn wrap(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        path: &str,
        ttl: Duration,
        wrapped: &WrappedResponse,
        sources: SourceEntities,
    ) -> Result<WrapInfo> {
        let mut entry = self.wrapping_entry(unsealed, txn.namespace(), path, ttl).await?;
        sources.store_in(&mut entry);
        let (hash, info) = self.create_wrapping_token(unsealed, txn, path, &entry).await?;
        let mount = self.cubbyhole_mount(unsealed).await?;
        let mut cubbyhole = MountView::new(txn, mount.namespace, &mount.uuid);
        let object = engine::encode(wrapped.to_record());
        cubbyhole.put(&format!("{}{RECORD}", engine::prefix(&hash)), &object);
        Ok(info)
    }

    /// Returns the record of a new wrapping token for a request to `path`.
    pub(super) async fn wrapping_entry(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        path: &str,
        ttl: Duration,
    ) -> Result<Entry> {
        let limits = self.mounts.namespaces.require(unsealed, namespace).await?;
        let ttl = limits.limit_ttls(token::ttl::TtlBounds { default: ttl, max: ttl }).max;
        let now = self.access.time.for_access();
        // Lists of leases and lookups of the wrapping token show its path.
        let stored_path = holdfast_base::telemetry::log::redact_token_in_path(path.to_string());
        Ok(Entry {
            accessor: self.new_accessor(unsealed, namespace).await?,
            policies: vec![POLICY.to_string()],
            path: stored_path.clone(),
            display_name: "token".to_string(),
            created: now,
            creation_ttl: ttl,
            expires: Some(now.plus(ttl)),
            explicit_max_ttl: ttl,
            num_uses: 1,
            namespace: namespace.number(),
            wraps: Some(stored_path),
            ..Entry::default()
        })
    }

    pub(super) async fn create_wrapping_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        path: &str,
        entry: &Entry,
    ) -> Result<(Hash, WrapInfo)> {
        let id = token::id::new_service_id(&self.runtime.entropy);
        let hash = unsealed.secrets.salt.hash(&id);
        self.access.check_new_token(unsealed, txn, entry).await?;
        token_store::create(txn, &unsealed.secrets.salt, &hash, entry);
        let info = WrapInfo {
            token: id,
            accessor: entry.accessor.clone(),
            ttl: entry.creation_ttl,
            creation_time: entry.created,
            creation_path: path.to_string(),
            wrapped_accessor: None,
        };
        Ok((hash, info))
    }

    /// Returns the mount that has the cubbyholes of all namespaces.
    pub(super) async fn cubbyhole_mount(&self, unsealed: &UnsealedKeys) -> Result<std::sync::Arc<Mount>> {
        let router = self.mounts.table_of(unsealed, NamespaceId::ROOT).await?;
        let found = router.by_path("cubbyhole/").ok_or_else(|| Error::Internal("there is no cubbyhole".into()))?;
        Ok(std::sync::Arc::clone(&found.record))
    }

    pub(crate) async fn wrapping_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
    ) -> Result<(Hash, Entry)> {
        let hash = self.access.token_hash(unsealed, &presented_id(&unsealed.secrets.salt, request)?).await?;
        let is_alive = |entry: &Entry| !entry.is_expired(self.access.time.for_access()) && !entry.is_used_up();
        let prefixes = self.access.revoked_prefixes(unsealed).await?;
        let found = token_store::get(txn, &hash).await?.filter(|entry| !prefixes.covers_token(entry));
        let entry = found.filter(|entry| entry.wraps.is_some() && is_alive(entry)).ok_or_else(invalid_token)?;
        if !self.access.are_sources_enabled(unsealed, txn, &SourceEntities::stored_in(&entry)).await? {
            return Err(invalid_token());
        }
        // The holder of the token gets the answer in any namespace, unless the token's own is deleted or locked.
        let namespace = self.mounts.namespaces.get(unsealed, NamespaceId::new(entry.namespace)).await?;
        let namespace = namespace.ok_or_else(invalid_token)?;
        namespace.expect_unchanged(txn);
        namespace.require_unlocked()?;
        Ok((hash, entry))
    }

    /// Returns the wrapped response, and deletes it together with the token in one commit. So only one request can get
    /// it. The token of an approved request sets `approved` instead.
    pub(crate) async fn unwrap(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        approved: &mut Option<Box<ApprovedRequest>>,
    ) -> Result<Response> {
        let (hash, entry) = self.wrapping_token(unsealed, txn, request).await?;
        if is_for_approval(&entry) {
            let id = presented_id(&unsealed.secrets.salt, request)?;
            *approved =
                Some(Box::new(Box::pin(self.take_approved_request(unsealed, txn, request, (&id, &hash))).await?));
            return Ok(Response::empty());
        }
        let wrapped = self.take_wrapped_response(unsealed, txn, &hash, &entry).await?;
        if let Some(ttl) = request.requested_wrap_ttl() {
            let ttl = ttl.min(self.settings.max_lease_ttl);
            let sources = SourceEntities::stored_in(&entry);
            let mut info = Box::pin(self.wrap(unsealed, txn, &request.path, ttl, &wrapped, sources)).await?;
            self.apply_wrap_format(unsealed, request, &mut info);
            return Ok(Response { wrap_info: Some(info), ..Response::default() });
        }
        Ok(wrapped.into_response())
    }

    /// Moves the response to a new wrapping token with the same time to live.
    pub(crate) async fn rewrap(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
    ) -> Result<Response> {
        let (hash, entry) = self.wrapping_token(unsealed, txn, request).await?;
        if is_for_approval(&entry) {
            return Err(Error::invalid("a request that waits for approval cannot be rewrapped"));
        }
        let wrapped = self.take_wrapped_response(unsealed, txn, &hash, &entry).await?;
        let path = entry.wraps.clone().unwrap_or_default();
        let info =
            self.wrap(unsealed, txn, &path, entry.creation_ttl, &wrapped, SourceEntities::stored_in(&entry)).await?;
        Ok(Response { wrap_info: Some(info), ..Response::default() })
    }

    async fn take_wrapped_response(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        hash: &Hash,
        entry: &Entry,
    ) -> Result<WrappedResponse> {
        let mount = self.cubbyhole_mount(unsealed).await?;
        let name = format!("{}{RECORD}", engine::prefix(hash));
        let mut cubbyhole = MountView::new(txn, mount.namespace, &mount.uuid);
        let object = engine::decode(&cubbyhole.get(&name).await?.ok_or_else(invalid_token)?)?;
        let wrapped = WrappedResponse::from_record(&object).ok_or_else(invalid_token)?;
        cubbyhole.delete(&name);
        token_store::remove_record(txn, &unsealed.secrets.salt, hash, entry);
        plant!("unwrap-twice", txn.raw_txn().forget_reads());
        Ok(wrapped)
    }
}
