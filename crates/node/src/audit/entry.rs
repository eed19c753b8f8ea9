//! Audit entries: one JSON object per line, with the fields that tools for Vault's audit logs expect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::device::{Acceptance, Owner};
use super::redact::{FieldNames, Redactor, contains_token, first_chars, without_headers};
use super::shorten::find_field;
use holdfast_backend::logical::envelope::write_json;
use holdfast_backend::logical::{Auth, Error, Operation, Request, Response, data_text, namespace, snapshot};
use holdfast_backend::policy::acl::for_each_granting_policy;
use holdfast_backend::policy::{Acl, AclRequest, Capability};
use holdfast_backend::token;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::sync::Mutex;

/// The operation of a recovery from a loaded snapshot, in entries and filters.
pub(super) const RECOVER: &str = "recover";

/// Headers that are logged without a setting, as in Vault.
const DEFAULT_HEADERS: [&str; 3] = ["correlation-id", "user-agent", "x-correlation-id"];

/// Characters that an entry keeps of such a header. Any client can send them, and no operator has asked for them.
const DEFAULT_HEADER_CHARS: usize = 256;

/// The fields of `response.data` for a response that is sent as it is.
const RAW_FIELDS: [&str; 3] = ["http_content_type", "http_raw_body", "http_status_code"];

/// A request, with all that its audit entry needs.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    pub time: UnixTime,
    pub request: &'a Request,
    /// Operation. A write is a create or an update, as the engine's existence check found.
    pub operation: Operation,
    /// Token of the client, if it is valid.
    pub caller: Option<&'a token::Entry>,
    /// Policies of the client's identity.
    pub identity_policies: &'a [String],
    /// Mount that serves the request, if any.
    pub mount: Option<MountInfo<'a>>,
    /// Reason of the refusal, if the policies or the token do not allow the request.
    pub refusal: Option<&'a Error>,
    /// Request headers to log, and whether to hash their values.
    pub headers: &'a [(String, bool)],
}

/// A mount, as entries describe it.
#[derive(Clone, Copy, Debug)]
pub struct MountInfo<'a> {
    /// Path, with a slash at the end.
    pub path: &'a str,
    /// Type of the engine.
    pub kind: &'a str,
    pub accessor: &'a str,
    /// `secret` or `auth`.
    pub class: &'static str,
    /// The version and the SHA-256 of an external plugin.
    pub plugin: Option<(&'a str, &'a str)>,
    /// Request fields that are logged in plain text.
    pub plain_request_keys: &'a [String],
    /// Response fields that are logged in plain text.
    pub plain_response_keys: &'a [String],
}

/// A path in another mount that a request uses, such as the source of a move.
#[derive(Clone, Debug)]
pub struct RelatedPath {
    /// Path of the mount, with a slash at the end.
    pub mount_path: String,
    pub mount_kind: String,
    /// The whole path of the API.
    pub path: String,
    /// Whether the request may use every path that begins with `path`.
    pub is_folder: bool,
    /// Operations of the requests to the path that would do the same work.
    pub operations: Vec<Operation>,
}

/// Facts about a request that its entries need in addition to the [`Event`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RequestDetails {
    pub related: Vec<RelatedPath>,
    /// Whether the request is expected to change nothing, so that its entry can share the sync of its response.
    pub is_deferred: bool,
    /// Whether the client chooses the fields of the request and the response, so that any number may be a secret.
    pub has_user_data: bool,
    /// Names of the secret fields of all backends.
    pub secret_fields: Option<Arc<BTreeSet<&'static str>>>,
    /// Id and path of the token's namespace, unless that is the root.
    pub caller_namespace: Option<(String, String)>,
    /// The caller's policies through groups below its namespace, by the path of the groups' namespace.
    pub namespace_policies: BTreeMap<String, Vec<String>>,
    /// The tenant whose share of the queues the entries take; `None` for a token of the root namespace.
    pub tenant: Option<TenantId>,
    /// Whether the request has no valid token. Its entries then take the share of its client's address.
    pub is_anonymous: bool,
    /// The rules that have allowed the request.
    pub acl: Option<Arc<Acl>>,
    /// Positions of the path's segments whose case these rules have ignored.
    pub caseless: Vec<usize>,
    /// Id and path of the namespace of each further layer of these rules.
    pub lower_namespaces: Vec<(String, String)>,
    pub approval: Option<ApprovalDetails>,
}

#[derive(Debug)]
pub enum ApprovalDetails {
    /// The request does not run, but waits.
    Needed,
    /// The accessor of the request's wrapping token, and the ids of the entities that have approved it.
    Given { accessor: String, approvers: Vec<String> },
}

impl RequestDetails {
    pub(super) fn owner(&self, request: &Request) -> Owner {
        match self.is_anonymous {
            true => Owner::client(&request.client.address),
            false => self.tenant.map_or(Owner::Root, Owner::Tenant),
        }
    }
}

/// Facts about a response that its entry needs in addition to the [`Outcome`].
#[derive(Clone, Copy, Debug, Default)]
pub struct ResponseDetails<'a> {
    pub issued: Option<&'a IssuedToken>,
    /// Whether an auth method has refused a password or a similar credential.
    pub has_wrong_credentials: bool,
}

/// A token that a request has created or renewed, also if the response is wrapped.
#[derive(Debug)]
pub struct IssuedToken {
    pub auth: Auth,
    pub display_name: String,
    /// Whether the login has created the token's entity.
    pub has_new_entity: bool,
}

/// Result of a request.
pub type Outcome<'a> = Result<&'a Response, &'a Error>;

/// A request whose entry was accepted or deferred. The entry of its response repeats these parts.
#[derive(Debug, Default)]
pub struct LoggedRequest {
    /// The fields `auth` and `request` as written, by device number.
    pub(super) common_fields: Vec<(u64, Vec<u8>)>,
    pub(super) details: RequestDetails,
    pub(super) deferred: Mutex<Option<Acceptance>>,
}

impl LoggedRequest {
    /// Returns whether the entry is only queued. The request must not change anything yet.
    pub fn is_deferred(&self) -> bool {
        self.deferred.lock().is_some()
    }
}

/// Writes the fields of a JSON object.
pub(super) struct ObjectWriter<'a> {
    out: &'a mut Vec<u8>,
    first: bool,
}

impl<'a> ObjectWriter<'a> {
    fn begin(out: &'a mut Vec<u8>) -> ObjectWriter<'a> {
        out.push(b'{');
        ObjectWriter { out, first: true }
    }

    /// Starts a field and returns the buffer for its value.
    fn begin_field(&mut self, name: &str) -> &mut Vec<u8> {
        if !std::mem::take(&mut self.first) {
            self.out.push(b',');
        }
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        self.out
    }

    /// Does the same as [`ObjectWriter::begin_field`], but escapes the name.
    fn begin_escaped_field(&mut self, name: &str) -> &mut Vec<u8> {
        if !std::mem::take(&mut self.first) {
            self.out.push(b',');
        }
        write_json(self.out, name);
        self.out.push(b':');
        self.out
    }

    fn write_value<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) {
        write_json(self.begin_field(name), value);
    }

    /// Writes a field with a JSON value, unless the value is empty.
    fn write_raw_json(&mut self, name: &str, json: &[u8]) {
        if !json.is_empty() {
            self.begin_field(name).extend_from_slice(json);
        }
    }

    /// Writes a text field, unless the text is empty.
    fn write_text(&mut self, name: &str, text: &str) {
        if !text.is_empty() {
            self.write_value(name, text);
        }
    }

    fn end(self) {
        self.out.push(b'}');
    }
}

const REQUEST_FIELD: &[u8] = b",\"request\":";

/// Returns `"auth":{...},"request":{...}`, the common part of a request's entry and its response's entry.
pub(super) fn format_common_fields(event: &Event<'_>, details: &RequestDetails, redactor: &Redactor) -> Vec<u8> {
    let mut names = TokenFields::default();
    if let Some(token) = event.request.token.as_ref().filter(|token| !token.is_empty()) {
        redactor.write_secret(&mut names.token, token.danger_expose_text());
    }
    if let Some(accessor) = event.caller.map(|caller| &caller.accessor).filter(|accessor| !accessor.is_empty()) {
        redactor.write_accessor(&mut names.accessor, accessor);
    }
    let mut out = Vec::with_capacity(1536);
    out.extend_from_slice(b"\"auth\":");
    write_caller(&mut out, event, details, &names);
    out.extend_from_slice(REQUEST_FIELD);
    write_request(&mut out, event, details, &names, redactor);
    out
}

/// The client's token and its accessor as JSON, because an entry contains both twice; empty without a token.
#[derive(Default)]
struct TokenFields {
    token: Vec<u8>,
    accessor: Vec<u8>,
}

/// Returns the entry of a request.
pub(super) fn request_line(event: &Event<'_>, common: &[u8], redactor: &Redactor) -> Vec<u8> {
    let mut out = begin_entry(event.time, "request", common);
    if let Some(refusal) = event.refusal {
        out.extend_from_slice(b",\"error\":");
        write_json(&mut out, &redactor.redact_error(refusal));
    }
    out.push(b'}');
    out
}

/// Returns the entry of a response.
pub(super) fn response_line(
    event: &Event<'_>,
    details: &RequestDetails,
    outcome: Outcome<'_>,
    facts: ResponseDetails<'_>,
    common: &[u8],
    redactor: &Redactor,
) -> Vec<u8> {
    let mut out = match facts.issued.filter(|_| event.caller.is_none() && outcome.is_ok()) {
        Some(issued) => begin_entry(event.time, "response", &with_login_as_caller(event, common, issued, redactor)),
        None => begin_entry(event.time, "response", common),
    };
    out.extend_from_slice(b",\"response\":");
    write_response(&mut out, event, details, outcome, facts, redactor);
    if let Some(error) = failure(event, outcome) {
        out.extend_from_slice(b",\"error\":");
        write_json(&mut out, &redactor.redact_failure(error, facts.has_wrong_credentials));
    }
    out.push(b'}');
    out
}

/// Returns the error of a request that has failed. A read that finds nothing has not: clients look in several places.
fn failure<'a>(event: &Event<'_>, outcome: Outcome<'a>) -> Option<&'a Error> {
    let reads = event.operation == Operation::Read || event.operation.lists();
    outcome.err().filter(|error| !reads || *without_headers(error) != Error::Absent)
}

/// Returns the common fields with the new token in `auth`, so that a search for a person finds their login.
fn with_login_as_caller(event: &Event<'_>, common: &[u8], issued: &IssuedToken, redactor: &Redactor) -> Vec<u8> {
    // Without a caller, `auth` has no text of a client that could contain this name.
    let request = common.windows(REQUEST_FIELD.len()).position(|part| part == REQUEST_FIELD).unwrap_or(common.len());
    let mut out = Vec::with_capacity(common.len() + 512);
    out.extend_from_slice(b"\"auth\":");
    let mut auth = ObjectWriter::begin(&mut out);
    write_issued_token(&mut auth, &issued.auth, Some(issued), redactor);
    if !event.request.namespace().is_empty() {
        write_namespace(&mut auth, event.request.namespace_id(), event.request.namespace());
    }
    auth.end();
    out.extend_from_slice(&common[request..]);
    out
}

/// Returns an entry that belongs to no request. Its content is in a field with the name of its type. Includes the
/// fields that queries expect in every entry.
pub(super) fn notice_line(time: UnixTime, kind: &str, path: &str, said: Option<&Value>) -> Vec<u8> {
    let mut out = begin_entry(time, kind, br#""auth":{"policies":[]},"request":{"#);
    out.extend_from_slice(b"\"operation\":\"update\",\"namespace\":{\"id\":\"root\"},\"path\":");
    write_json(&mut out, path);
    out.extend_from_slice(b",\"remote_address\":\"\"}");
    if let Some(said) = said {
        out.push(b',');
        write_json(&mut out, kind);
        out.push(b':');
        write_json(&mut out, said);
    }
    out.push(b'}');
    out
}

fn begin_entry(time: UnixTime, kind: &str, common: &[u8]) -> Vec<u8> {
    // The response of a KV request fits, so that the entry is not copied while it grows.
    let mut out = Vec::with_capacity(common.len() + if kind == "response" { 1024 } else { 128 });
    let mut entry = ObjectWriter::begin(&mut out);
    entry.write_value("time", &time.rfc3339());
    entry.write_value("type", kind);
    out.push(b',');
    out.extend_from_slice(common);
    out
}

/// Writes the client's token and policies.
fn write_caller(out: &mut Vec<u8>, event: &Event<'_>, details: &RequestDetails, names: &TokenFields) {
    let mut auth = ObjectWriter::begin(out);
    let Some(caller) = event.caller else {
        // Queries expect this field in every entry.
        auth.write_value("policies", &[""; 0]);
        write_policy_results(&mut auth, event, details);
        auth.write_value("token_type", "default");
        return auth.end();
    };
    auth.write_raw_json("client_token", &names.token);
    auth.write_raw_json("accessor", &names.accessor);
    auth.write_text("display_name", &caller.display_name);
    match event.identity_policies.is_empty() {
        true => auth.write_value("policies", &caller.policies),
        false => auth
            .write_value("policies", &caller.policies.iter().chain(event.identity_policies).collect::<BTreeSet<_>>()),
    }
    auth.write_value("token_policies", &caller.policies);
    if !event.identity_policies.is_empty() {
        auth.write_value("identity_policies", event.identity_policies);
    }
    if !details.namespace_policies.is_empty() {
        auth.write_value("namespace_policies", &details.namespace_policies);
    }
    write_policy_results(&mut auth, event, details);
    if !caller.metadata.is_empty() {
        auth.write_value("metadata", &caller.metadata);
    }
    auth.write_text("entity_id", &caller.entity_id);
    if let Some((id, path)) = &details.caller_namespace {
        write_namespace(&mut auth, id, path);
    }
    if caller.num_uses > 0 {
        auth.write_value("remaining_uses", &caller.remaining_uses().max(0));
    }
    auth.write_value("token_type", if caller.batch { "batch" } else { "service" });
    if caller.creation_ttl > Duration::ZERO {
        auth.write_value("token_ttl", &caller.last_ttl().as_secs());
    }
    auth.write_value("token_issue_time", &UnixTime(caller.created.seconds().saturating_mul(1_000_000_000)).rfc3339());
    auth.end();
}

fn write_policy_results(auth: &mut ObjectWriter<'_>, event: &Event<'_>, details: &RequestDetails) {
    let (request, operation) = (event.request, event.operation);
    let mut results = ObjectWriter::begin(auth.begin_field("policy_results"));
    results.write_value("allowed", &event.refusal.is_none());
    let needed = snapshot::recovery_id(request).map(|_| Capability::Recover).or(Capability::for_operation(operation));
    if let (Some(acl), Some(needed)) = (&details.acl, needed) {
        let ask = AclRequest { operation, path: &request.path, data: &request.data, wrap_ttl: request.wrap_ttl };
        let out = results.begin_field("granting_policies");
        out.push(b'[');
        for_each_granting_policy(acl, &ask, needed, &details.caseless, |name, layer| {
            let namespace = match layer.checked_sub(1) {
                Some(level) => details.lower_namespaces.get(level),
                None => details.caller_namespace.as_ref(),
            };
            let (id, path) = namespace.map_or(("root", ""), |(id, path)| (id.as_str(), path.as_str()));
            if out.last() != Some(&b'[') {
                out.push(b',');
            }
            let mut policy = ObjectWriter::begin(out);
            policy.write_value("name", name);
            policy.write_value("namespace_id", id);
            policy.write_text("namespace_path", path);
            policy.write_value("type", "acl");
            policy.end();
        });
        out.push(b']');
    }
    results.end();
}

fn write_request(
    out: &mut Vec<u8>,
    event: &Event<'_>,
    details: &RequestDetails,
    names: &TokenFields,
    redactor: &Redactor,
) {
    let request = event.request;
    let mut shown = ObjectWriter::begin(out);
    shown.write_value("id", &request.id);
    match snapshot::recovery_id(request) {
        Some(_) => shown.write_value("operation", RECOVER),
        None => shown.write_value("operation", &event.operation),
    }
    if let Some(mount) = &event.mount {
        write_mount(&mut shown, event.request.namespace(), mount);
        shown.write_value("mount_running_version", VERSION);
    }
    shown.write_text("client_id", event.caller.map_or("", |caller| caller.entity_id.as_str()));
    shown.write_raw_json("client_token", &names.token);
    shown.write_raw_json("client_token_accessor", &names.accessor);
    write_namespace(&mut shown, request.namespace_id(), request.namespace());
    // Behind the name of an unknown namespace, the path may still end with a token.
    match event.mount.is_none().then(|| namespace::builtin_suffix(&request.path)).flatten() {
        Some(inner) => {
            let front = &request.path[..request.path.len() - inner.len()];
            shown.write_value("path", &format!("{}{}", redactor.redact_path(front), redactor.redact_path(inner)));
        }
        None => shown.write_value("path", &redactor.redact_path(&request.path)),
    }
    // Another text could be a token that was pasted in the wrong place.
    if let Some(id) = snapshot::any_id(request).filter(|id| id.chars().all(|c| c.is_ascii_hexdigit() || c == '-')) {
        shown.write_value("snapshot_id", id);
    }
    if let Some(source) = snapshot::recovery_source(request) {
        shown.write_value("recover_source_path", &redactor.redact_path(source));
    }
    if let Some(approval) = &details.approval {
        let mut group = ObjectWriter::begin(shown.begin_field("control_group"));
        group.write_value("approved", &matches!(approval, ApprovalDetails::Given { .. }));
        if let ApprovalDetails::Given { accessor, approvers } = approval {
            redactor.write_accessor(group.begin_field("accessor"), accessor);
            group.write_value("approvers", approvers);
        }
        group.end();
    }
    if !details.related.is_empty() {
        let paths: BTreeSet<_> = details.related.iter().map(|related| redactor.redact_path(&related.path)).collect();
        shown.write_value("related_paths", &paths);
    }
    if !request.data.is_empty() {
        let plain = event.mount.map(|mount| mount.plain_request_keys).unwrap_or_default();
        let names = &FieldNames::new(plain, details.secret_fields.as_deref());
        redactor.write_data(shown.begin_field("data"), &request.data, details.has_user_data, names);
    }
    shown.write_value("remote_address", &*request.client.address);
    shown.write_value("remote_port", &request.client.port);
    shown.write_value("wrap_ttl", &request.requested_wrap_ttl().map_or(0, |ttl| ttl.as_secs()));
    write_headers(&mut shown, event, redactor);
    shown.end();
}

fn write_headers(shown: &mut ObjectWriter<'_>, event: &Event<'_>, redactor: &Redactor) {
    let value = |name: &str| event.request.headers.get(name).map(String::as_str);
    let chosen = event.headers.iter().filter_map(|(name, hashed)| Some((name.as_str(), *hashed, value(name)?)));
    let defaults = DEFAULT_HEADERS.into_iter().filter(|name| event.headers.iter().all(|(chosen, _)| chosen != name));
    let defaults = defaults.filter_map(|name| {
        let text = first_chars(value(name)?, DEFAULT_HEADER_CHARS);
        Some((name, contains_token(text), text))
    });
    let mut sent = chosen.chain(defaults).peekable();
    if sent.peek().is_some() {
        let mut headers = ObjectWriter::begin(shown.begin_field("headers"));
        for (name, hashed, value) in sent {
            let out = headers.begin_escaped_field(name);
            out.push(b'[');
            if hashed {
                redactor.write_secret(out, value)
            } else {
                write_json(out, value)
            }
            out.push(b']');
        }
        headers.end();
    }
}

fn write_response(
    out: &mut Vec<u8>,
    event: &Event<'_>,
    details: &RequestDetails,
    outcome: Outcome<'_>,
    facts: ResponseDetails<'_>,
    redactor: &Redactor,
) {
    let mut shown = ObjectWriter::begin(out);
    if let Ok(response) = outcome {
        // A wrapped token appears twice, so that the log names its creator and its receiver.
        let unwrapped = unwrapped_field(event, response, "auth").and_then(parse_auth);
        if let Some(auth) = response.auth.as_ref().or(facts.issued.map(|issued| &issued.auth)).or(unwrapped.as_ref()) {
            let mut fields = ObjectWriter::begin(shown.begin_field("auth"));
            write_issued_token(&mut fields, auth, facts.issued, redactor);
            fields.end();
        }
    }
    if let Some(mount) = &event.mount {
        write_mount(&mut shown, event.request.namespace(), mount);
        let version = mount.plugin.map_or(VERSION, |(version, _)| version);
        shown.write_value("mount_running_plugin_version", version);
        shown.write_value("mount_running_version", version);
        shown.write_value("mount_is_external_plugin", &mount.plugin.is_some());
    }
    if let Ok(Response { lease: Some(lease), .. }) = outcome {
        let mut secret = ObjectWriter::begin(shown.begin_field("secret"));
        secret.write_value("lease_id", &lease.id);
        secret.end();
    }
    if let Ok(response) = outcome {
        write_response_fields(&mut shown, event, details, response, redactor);
    } else if let Some(error) = failure(event, outcome) {
        let plain = event.mount.map(|mount| mount.plain_response_keys).unwrap_or_default();
        let mut data = ObjectWriter::begin(shown.begin_field("data"));
        data.write_value("error", &redactor.redact_error_field(error, plain));
        data.end();
    }
    shown.end();
}

fn write_response_fields(
    shown: &mut ObjectWriter<'_>,
    event: &Event<'_>,
    details: &RequestDetails,
    response: &Response,
    redactor: &Redactor,
) {
    let plain = event.mount.map(|mount| mount.plain_response_keys).unwrap_or_default();
    let names = &FieldNames::new(plain, details.secret_fields.as_deref());
    match (&response.raw, &response.data) {
        (Some(raw), _) if data_text::get(response).is_some() => {
            redactor.write_data_text(shown.begin_field("data"), &raw.body, details.has_user_data, names)
        }
        (Some(raw), _) => {
            // Strict parsers refuse an object that has a name twice.
            let has_own_name = |json: &[u8]| RAW_FIELDS.iter().any(|name| find_field(json, name).is_some());
            let fields = unwrapped_field(event, response, "data").filter(|json| !has_own_name(json));
            let mut data = begin_with_secrets(shown.begin_field("data"), fields, redactor);
            data.write_value("http_content_type", raw.content_type);
            // A body that is sent in pieces is not complete yet, so its length is unknown.
            if response.rest.is_none() {
                redactor.write_secret(data.begin_field("http_raw_body"), &String::from_utf8_lossy(&raw.body));
            }
            data.write_value("http_status_code", &raw.status);
            data.end();
        }
        (None, Some(data)) if event.operation.lists() => {
            redactor.write_list_data(shown.begin_field("data"), data, names)
        }
        (None, Some(data)) => redactor.write_data(shown.begin_field("data"), data, details.has_user_data, names),
        (None, None) => {}
    }
    if let Some(info) = &response.wrap_info {
        let mut wrap = ObjectWriter::begin(shown.begin_field("wrap_info"));
        wrap.write_value("ttl", &info.ttl.as_secs());
        redactor.write_secret(wrap.begin_field("token"), &info.token);
        redactor.write_accessor(wrap.begin_field("accessor"), &info.accessor);
        wrap.write_value("creation_time", &info.creation_time.rfc3339());
        wrap.write_value("creation_path", &redactor.redact_path(&info.creation_path));
        if let Some(accessor) = &info.wrapped_accessor {
            redactor.write_accessor(wrap.begin_field("wrapped_accessor"), accessor);
        }
        wrap.end();
    }
}

/// Returns a field of the response that this request has unwrapped.
fn unwrapped_field<'a>(event: &Event<'_>, response: &'a Response, name: &str) -> Option<&'a [u8]> {
    let is_unwrap = || event.request.path.trim_end_matches('/') == "sys/wrapping/unwrap";
    find_field(&response.raw.as_ref().filter(|_| is_unwrap())?.body, name)
}

/// Reads the `auth` of an envelope, if that has a token.
fn parse_auth(json: &[u8]) -> Option<Auth> {
    fn take<T: DeserializeOwned + Default>(fields: &mut Map<String, Value>, name: &str) -> T {
        fields.remove(name).and_then(|value| serde_json::from_value(value).ok()).unwrap_or_default()
    }
    let fields = &mut serde_json::from_slice(json).ok()?;
    let auth = Auth {
        client_token: take(fields, "client_token"),
        accessor: take(fields, "accessor"),
        policies: take(fields, "policies"),
        token_policies: take(fields, "token_policies"),
        identity_policies: take(fields, "identity_policies"),
        entity_id: take(fields, "entity_id"),
        metadata: take(fields, "metadata"),
        lease_duration: Duration::from_secs(take(fields, "lease_duration")),
        num_uses: take(fields, "num_uses"),
        token_type: if take::<String>(fields, "token_type") == "batch" { "batch" } else { "service" },
        ..Auth::default()
    };
    (!auth.client_token.is_empty()).then_some(auth)
}

/// Begins an object with the hashed fields of `json`, if that is an object. A search for the hash of a secret then finds
/// the client that has unwrapped it.
fn begin_with_secrets<'a>(out: &'a mut Vec<u8>, json: Option<&[u8]>, redactor: &Redactor) -> ObjectWriter<'a> {
    let start = out.len();
    if let Some(json) = json.filter(|json| json.starts_with(b"{\"")) {
        redactor.write_data_text(out, json, true, &FieldNames::NONE);
        if out.pop() == Some(b'}') {
            return ObjectWriter { out, first: false };
        }
    }
    out.truncate(start);
    ObjectWriter::begin(out)
}

/// Writes the fields of a token that the request has created, renewed or unwrapped.
fn write_issued_token(shown: &mut ObjectWriter<'_>, auth: &Auth, issued: Option<&IssuedToken>, redactor: &Redactor) {
    redactor.write_secret(shown.begin_field("client_token"), &auth.client_token);
    if !auth.accessor.is_empty() {
        redactor.write_accessor(shown.begin_field("accessor"), &auth.accessor);
    }
    shown.write_text("display_name", issued.map_or("", |issued| issued.display_name.as_str()));
    shown.write_value("policies", &auth.policies);
    shown.write_value("token_policies", &auth.token_policies);
    if !auth.identity_policies.is_empty() {
        shown.write_value("identity_policies", &auth.identity_policies);
    }
    if !auth.token_policies.iter().any(|name| name == "default" || name == "root") {
        shown.write_value("no_default_policy", &true);
    }
    shown.write_text("entity_id", &auth.entity_id);
    if issued.is_some_and(|issued| issued.has_new_entity) {
        shown.write_value("entity_created", &true);
    }
    if !auth.metadata.is_empty() {
        shown.write_value("metadata", &auth.metadata);
    }
    if auth.num_uses > 0 {
        shown.write_value("num_uses", &auth.num_uses);
    }
    shown.write_value("token_type", auth.token_type);
    shown.write_value("token_ttl", &auth.lease_duration.as_secs());
}

fn write_namespace(shown: &mut ObjectWriter<'_>, id: &str, path: &str) {
    let mut namespace = ObjectWriter::begin(shown.begin_field("namespace"));
    namespace.write_value("id", id);
    namespace.write_text("path", path);
    namespace.end();
}

fn write_mount(shown: &mut ObjectWriter<'_>, namespace: &str, mount: &MountInfo<'_>) {
    match namespace {
        "" => shown.write_value("mount_point", mount.path),
        _ => shown.write_value("mount_point", &format!("{namespace}{}", mount.path)),
    }
    shown.write_value("mount_type", mount.kind);
    shown.write_value("mount_accessor", mount.accessor);
    shown.write_value("mount_class", mount.class);
    if let Some((_, sha256)) = mount.plugin {
        shown.write_value("mount_running_sha256", sha256);
    }
}

/// Version of the engines and auth methods, which are part of the server.
const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.holdfast");
