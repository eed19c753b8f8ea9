//! `sys/internal/specs/openapi`: the API as an OpenAPI 3.0 document, made from the tables of endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use serde_json::{Map, Value, json};
use tokio::sync::OwnedSemaphorePermit;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::api::sys::{describe, forms, ui};
use crate::request::authorize::AuthorizedRequest;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::envelope::write_json;
use holdfast_backend::logical::pattern;
use holdfast_backend::logical::route::{AccessRule, Field, FieldKind, OperationSpec, ResponseFormat};
use holdfast_backend::logical::{Error, Operation, RawBody, Request, Response, Result};
use holdfast_backend::policy::path::with_trailing_slash;
use holdfast_backend::policy::sudo_required;
use holdfast_base::limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::Pool;
use holdfast_node::mounts::table::{Mount, MountClass, Router};

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "internal/specs/openapi",
    about: "OpenAPI 3.0 document of the server's API, including all mounts.",
    fields: &[
        Field::new("generic_mount_paths", FieldKind::Flag, "Whether the paths of mounts are replaced by parameters."),
        Field::new(
            "mount",
            FieldKind::Text,
            "Path of one mount, such as `auth/userpass`. The document then has only its paths, with defaults and hints for forms. Needs a token.",
        ),
        Field::new("context", FieldKind::Text, "Ignored: the document is always the same."),
    ],
    verbs: &[
        read("Returns the OpenAPI document.", serve!(read_document, anonymous(WithoutToken) = read_public_document))
            .in_namespaces()
            .without_authentication(),
        update("Returns the OpenAPI document.", serve!(read_document, anonymous(WithoutToken) = read_public_document))
            .in_namespaces()
            .read_only()
            .without_authentication(),
    ],
}];

/// Fields of the `auth` object in answers.
const AUTH: &[Field] = &[
    Field::new("client_token", FieldKind::Text, "The token."),
    Field::new(
        "accessor",
        FieldKind::Text,
        "Id that refers to the token but cannot be used as a token; empty for a batch token.",
    ),
    Field::new("policies", FieldKind::List, "All policies, including those of the caller's identity."),
    Field::new("token_policies", FieldKind::List, "The token's own policies."),
    Field::new("metadata", FieldKind::Map, "Metadata that was set when the token was created."),
    Field::new("lease_duration", FieldKind::Integer, "Seconds until the token expires; 0 for never."),
    Field::new("renewable", FieldKind::Flag, "Whether the token can be renewed."),
    Field::new("entity_id", FieldKind::Text, "Entity id of the caller; empty if there is none."),
    Field::new("token_type", FieldKind::Text, "Type of the token: `service` or `batch`."),
    Field::new("orphan", FieldKind::Flag, "Whether the token stays valid after the end of the token that created it."),
    Field::new("num_uses", FieldKind::Integer, "Number of requests that the token allows; 0 for no limit."),
    Field::new("mfa_requirement", FieldKind::Any, "Second factors that the login still needs; null if none."),
];

/// Fields of the `wrap_info` object in answers.
const WRAP_INFO: &[Field] = &[
    Field::new("token", FieldKind::Text, "Wrapping token, which returns the wrapped answer once."),
    Field::new("accessor", FieldKind::Text, "Accessor of the wrapping token."),
    Field::new("ttl", FieldKind::Integer, "Seconds until the wrapping token expires."),
    Field::new("creation_time", FieldKind::Text, "When the answer was wrapped."),
    Field::new("creation_path", FieldKind::Text, "Path of the request whose answer is wrapped."),
    Field::new("wrapped_accessor", FieldKind::Text, "Accessor of the token in the wrapped answer, if there is one."),
];

async fn read_document(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let mount = requested_mount(context.request)?;
    let mount = mount.map(|path| find_described_mount(&router, &path, context.authorized)).transpose()?;
    let turn = core.traffic.documents.acquire_turn(&context.authorized.namespace).await?;
    let mut share = core.traffic.documents.acquire_permit().await?;
    let text = match mount {
        Some(mount) => forms::describe_mount(core, &mount).to_string().into_bytes(),
        None => build_document(core, &router, Some(context.authorized), context.request).await?,
    };
    drop(share.split(limits::OPENAPI_BYTES.saturating_sub(text.len())));
    Ok(build_response(Bytes::from_owner(DocumentBody { text, _permit: share, _turn: turn })))
}

/// Returns the document for callers without a token. Anybody may request it and building it is slow, so the router
/// caches it.
async fn read_public_document(core: &Core, request: &Request) -> Result<Response> {
    let unsealed = core.node.require_unsealed_active().await?;
    // The documents of all namespaces would not fit into memory.
    if requested_mount(request)?.is_some() || !request.namespace().is_empty() {
        return Err(Error::no_token());
    }
    let router = core.mounts.table_of(&unsealed, NamespaceId::ROOT).await?;
    let at = usize::from(wants_generic_paths(request)?);
    let cached = || router.documents.lock().unwrap_or_else(PoisonError::into_inner)[at].clone();
    if let Some(body) = cached() {
        return Ok(build_response(body));
    }
    let _share = core.traffic.documents.acquire_permit().await?;
    // Another request may have built it during the wait.
    let body = match cached() {
        Some(body) => body,
        None => build_document(core, &router, None, request).await?.into(),
    };
    router.documents.lock().unwrap_or_else(PoisonError::into_inner)[at] = Some(body.clone());
    Ok(build_response(body))
}

fn requested_mount(request: &Request) -> Result<Option<String>> {
    Ok(request.text("mount")?.filter(|path| !path.is_empty()).map(with_trailing_slash))
}

/// A hidden mount gets the same error as a missing one, so that callers cannot search for mounts.
fn find_described_mount(router: &Router, path: &str, who: &AuthorizedRequest) -> Result<Arc<Mount>> {
    let found = router.by_path(path).filter(|found| is_described(&found.record, Some(who)));
    found.map(|found| Arc::clone(&found.record)).ok_or_else(Error::denied)
}

/// Returns whether the caller may see the mount's endpoints. Every caller may see those of the server's own mounts.
fn is_described(mount: &Mount, who: Option<&AuthorizedRequest>) -> bool {
    mount.is_built_in() || ui::is_visible(mount, who)
}

fn wants_generic_paths(request: &Request) -> Result<bool> {
    Ok(request.flag("generic_mount_paths")?.unwrap_or(false))
}

fn build_response(body: Bytes) -> Response {
    Response { raw: Some(RawBody { content_type: "application/json", body, status: 200 }), ..Response::default() }
}

/// A document that keeps its share of the memory until the client has read it.
struct DocumentBody {
    text: Vec<u8>,
    _permit: OwnedSemaphorePermit,
    _turn: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for DocumentBody {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

/// Returns the document of the mounts that the caller may see.
async fn build_document(
    core: &Core,
    router: &Router,
    who: Option<&AuthorizedRequest>,
    request: &Request,
) -> Result<Vec<u8>> {
    let generic = wants_generic_paths(request)?;
    let offload = core.runtime.offload.for_client(&request.client.address);
    let all = router.all(MountClass::Auth).chain(router.all(MountClass::Secret)).map(|found| Arc::clone(&found.record));
    let visible: Vec<_> = all.filter(|mount| is_described(mount, who)).collect();
    let mut document = Document::default();
    for mount in visible {
        let core = core.clone();
        let add = move || {
            let place =
                if generic { MountLocation::with_generic_path(&mount) } else { MountLocation::from_mount(&mount) };
            describe::endpoint_rows(&core, &mount).iter().for_each(|row| document.add_endpoint(&place, row));
            document
        };
        document = offload.run(Pool::Compute, add).await;
        if document.size_in_bytes() > limits::OPENAPI_BYTES {
            return Err(Error::invalid(format!(
                "the document of all mounts is longer than {} bytes: set generic_mount_paths=true",
                limits::OPENAPI_BYTES
            )));
        }
    }
    // Callers without a token do not get the server's version, because some listeners hide it.
    let version = if who.is_some() { holdfast_base::VERSION } else { "1" };
    Ok(offload.run(Pool::Compute, move || document.into_text(version)).await)
}

/// Returns the document of some endpoints of a mount, for help and forms. Its paths are relative to the mount.
pub(super) fn describe_endpoints(mount: &Mount, rows: &[EndpointInfo]) -> Value {
    let mut document = Document::default();
    let place = MountLocation { prefix: "/".into(), parameter: None, ..MountLocation::from_mount(mount) };
    rows.iter().for_each(|row| document.add_endpoint(&place, row));
    document.finish(holdfast_base::VERSION)
}

/// Location of a mount in the document.
struct MountLocation {
    /// Prefix of the mount's paths, such as `/secret/`.
    prefix: String,
    /// Name of the parameter in the prefix, if there is one.
    parameter: Option<String>,
    /// Prefix of operation ids.
    name: String,
    tag: &'static str,
    is_system: bool,
    /// Path of the mount in policies.
    path: String,
}

impl MountLocation {
    fn from_mount(mount: &Mount) -> MountLocation {
        MountLocation {
            prefix: format!("/{}", mount.path),
            parameter: None,
            name: to_kebab_case(&mount.path),
            tag: match (mount.kind.as_str(), mount.class) {
                ("system", _) => "system",
                ("identity", _) => "identity",
                (_, MountClass::Auth) => "auth",
                (_, MountClass::Secret) => "secrets",
            },
            is_system: mount.kind == "system",
            path: mount.path.clone(),
        }
    }

    fn with_generic_path(mount: &Mount) -> MountLocation {
        let here = MountLocation::from_mount(mount);
        if mount.is_built_in() {
            return here;
        }
        let version = mount.options.get("version").map(|version| format!("_v{version}")).unwrap_or_default();
        let kind = format!("{}{version}", mount.kind.replace('-', "_"));
        let parameter = format!("{kind}_mount_path");
        let prefix = if mount.class == MountClass::Auth { "/auth/" } else { "/" };
        MountLocation {
            prefix: format!("{prefix}{{{parameter}}}/"),
            parameter: Some(parameter),
            name: to_kebab_case(&kind),
            ..here
        }
    }
}

/// An OpenAPI document under construction.
#[derive(Default)]
struct Document {
    paths: JsonMembers,
    schemas: JsonMembers,
    ids: BTreeSet<String>,
}

/// The members of a JSON object as text, which takes a twentieth of the memory of their values.
#[derive(Default)]
struct JsonMembers {
    texts: BTreeMap<String, Box<str>>,
    bytes: usize,
}

impl JsonMembers {
    fn contains_key(&self, name: &str) -> bool {
        self.texts.contains_key(name)
    }

    fn insert(&mut self, name: String, value: Value) {
        let text = value.to_string();
        // Two quotation marks, a colon and a comma.
        self.bytes += name.len() + text.len() + 4;
        self.texts.insert(name, text.into());
    }

    fn write(self, out: &mut Vec<u8>) {
        out.push(b'{');
        for (number, (name, text)) in self.texts.into_iter().enumerate() {
            if number > 0 {
                out.push(b',');
            }
            write_json(out, &name);
            out.push(b':');
            out.extend_from_slice(text.as_bytes());
        }
        out.push(b'}');
    }
}

impl Document {
    fn size_in_bytes(&self) -> usize {
        self.paths.bytes + self.schemas.bytes
    }

    fn add_endpoint(&mut self, place: &MountLocation, row: &EndpointInfo) {
        let path = format!("{}{}", place.prefix, row.path.replace("...}", "}"));
        if self.paths.contains_key(&path) {
            return;
        }
        let names: Vec<&str> = pattern::param_names(row.path).collect();
        let mut item = self.build_path_item(place, row, &names);
        let find = |operation| row.verbs.iter().copied().find(|verb| verb.operation == operation);
        let (read, list) = (find(Operation::Read), find(Operation::List));
        for (method, verb) in [
            ("get", read.or(list)),
            ("post", find(Operation::Update)),
            ("patch", find(Operation::Patch)),
            ("delete", find(Operation::Delete)),
        ] {
            let Some(verb) = verb else { continue };
            let both = verb.operation == Operation::Read && list.is_some();
            item.insert(method.into(), self.build_operation(place, row, verb, list.filter(|_| both)));
        }
        self.paths.insert(path, item.into());
        // To list a whole mount or folder, a request leaves out the last parameter: that is another path in the
        // document.
        if let (Some(list), Some(above)) = (list, row.path.rsplit_once('{').map(|(above, _)| above))
            && row.path.ends_with("...}")
        {
            let path = format!("{}{above}", place.prefix);
            let bare_path = path.trim_end_matches('/').to_string();
            if !self.paths.contains_key(&path) && !self.paths.contains_key(&bare_path) {
                let above = &names[..names.len() - 1];
                let mut item = self.build_path_item(place, row, above);
                item.insert("get".into(), self.build_operation(place, row, list, None));
                self.paths.insert(path, item.into());
            }
        }
    }

    /// Returns the properties that all operations of a path share.
    fn build_path_item(&self, place: &MountLocation, row: &EndpointInfo, names: &[&str]) -> Map<String, Value> {
        let mut item = Map::new();
        item.insert("description".into(), row.about.into());
        let about = |name: &str| row.fields.iter().find(|field| field.name == name).map_or("", |field| field.about);
        let parameter = |name: &str, about: &str| json!({ "name": name, "in": "path", "required": true, "description": about, "schema": { "type": "string" } });
        let of_mount = place.parameter.iter().map(|name| parameter(name, "Path of the mount."));
        let all: Vec<Value> = of_mount.chain(names.iter().map(|name| parameter(name, about(name)))).collect();
        if !all.is_empty() {
            item.insert("parameters".into(), all.into());
        }
        let path = format!("{}{}", place.path, row.path);
        if sudo_required(&path) || row.verbs.iter().any(|verb| verb.access == AccessRule::Sudo) {
            item.insert("x-vault-sudo".into(), true.into());
        }
        if needs_no_token(row) {
            item.insert("x-vault-unauthenticated".into(), true.into());
        }
        if row.verbs.iter().any(|verb| verb.creates) {
            item.insert("x-vault-createSupported".into(), true.into());
        }
        item
    }

    /// Returns an operation. `list` is the list operation that has the same HTTP method, if there is one.
    fn build_operation(
        &mut self,
        place: &MountLocation,
        row: &EndpointInfo,
        verb: &OperationSpec,
        list: Option<&OperationSpec>,
    ) -> Value {
        let id = self.unique_operation_id(place, row, verb.operation);
        let mut operation = Map::new();
        operation.insert("summary".into(), verb.about.into());
        operation.insert("operationId".into(), id.clone().into());
        operation.insert("tags".into(), json!([place.tag]));
        if needs_no_token(row) {
            operation.insert("security".into(), json!([]));
        }
        match verb.operation {
            Operation::Update | Operation::Patch => {
                if let Some(body) = self.build_request_body(row, verb.operation, &id) {
                    operation.insert("requestBody".into(), body);
                }
            }
            _ => {
                let query = query_parameters(row, verb, list.is_some());
                if !query.is_empty() {
                    operation.insert("parameters".into(), query.into());
                }
            }
        }
        operation.insert("responses".into(), self.build_responses(place, row, verb, list, &id));
        operation.into()
    }

    /// Returns a unique id for an operation.
    fn unique_operation_id(&mut self, place: &MountLocation, row: &EndpointInfo, operation: Operation) -> String {
        let verb = match operation {
            Operation::Read | Operation::Help => "read",
            Operation::List => "list",
            Operation::Scan => "scan",
            Operation::Create | Operation::Update => "write",
            Operation::Patch => "patch",
            Operation::Delete => "delete",
        };
        let pattern = to_kebab_case(row.path);
        let dash = if pattern.is_empty() { "" } else { "-" };
        let wish = format!("{}-{verb}{dash}{pattern}", place.name);
        let mut id = wish.clone();
        let mut number = 1;
        while !self.ids.insert(id.clone()) {
            number += 1;
            id = format!("{wish}-{number}");
        }
        id
    }

    fn build_request_body(&mut self, row: &EndpointInfo, operation: Operation, id: &str) -> Option<Value> {
        let in_path: Vec<&str> = pattern::param_names(row.path).collect();
        let in_body: Vec<&Field> = row.fields.iter().filter(|field| !in_path.contains(&field.name)).collect();
        if in_body.is_empty() {
            return None;
        }
        let name = format!("{}Request", to_camel_case(id));
        let mut schema = object_schema(in_body.iter().copied(), false);
        let required: Vec<&str> = in_body.iter().filter(|field| field.required).map(|field| field.name).collect();
        if operation == Operation::Update && !required.is_empty() {
            schema["required"] = json!(required);
        }
        self.schemas.insert(name.clone(), schema);
        let media = if operation == Operation::Patch { "application/merge-patch+json" } else { "application/json" };
        let schema = json!({ "$ref": format!("#/components/schemas/{name}") });
        Some(json!({ "content": { media: { "schema": schema } } }))
    }

    fn build_responses(
        &mut self,
        place: &MountLocation,
        row: &EndpointInfo,
        verb: &OperationSpec,
        list: Option<&OperationSpec>,
        id: &str,
    ) -> Value {
        let with_body = !verb.answer.is_empty() || matches!(verb.operation, Operation::Read | Operation::List);
        let mut responses = Map::new();
        let schema = match (with_body, verb.answer.is_empty()) {
            (_, true) => "Answer".to_string(),
            _ => {
                let name = format!("{}Response", to_camel_case(id));
                let is_new = |field: &&Field| verb.answer.iter().all(|known| known.name != field.name);
                let more = list.iter().flat_map(|list| list.answer).filter(is_new);
                let data = object_schema(verb.answer.iter().chain(more), true);
                let schema = match verb.shape {
                    ResponseFormat::Bare | ResponseFormat::File(_) => data,
                    ResponseFormat::Flat => flat_envelope_schema(data),
                    ResponseFormat::Envelope => envelope_schema(data),
                };
                self.schemas.insert(name.clone(), schema);
                name
            }
        };
        let mut content = json!({ "application/json": {
            "schema": { "$ref": format!("#/components/schemas/{schema}") }
        } });
        if place.is_system && ["metrics", "monitor"].contains(&row.path) {
            content["text/plain"] = json!({ "schema": { "type": "string" } });
        }
        if place.is_system && row.path.starts_with("pprof/") {
            content = json!({ "application/octet-stream": { "schema": { "type": "string", "format": "binary" } } });
        }
        if let ResponseFormat::File(media) = verb.shape {
            content = json!({ media: { "schema": { "type": "string", "format": "binary" } } });
        }
        if verb.runs_in_background {
            responses.insert(
                "202".into(),
                json!({ "description": "The operation continues in the background.", "content": content }),
            );
        }
        if row.fields.iter().any(|field| field.name == "sync") {
            responses.insert(
                "202".into(),
                json!({ "description": "The operation continues in the background, since `sync` is false." }),
            );
        }
        responses.insert("200".into(), json!({ "description": verb.about, "content": content }));
        if !with_body || verb.may_be_empty {
            responses.insert("204".into(), json!({ "description": "Success without a body." }));
        }
        responses.insert("default".into(), json!({ "$ref": "#/components/responses/Failure" }));
        responses.into()
    }

    fn finish(self, version: &str) -> Value {
        serde_json::from_slice(&self.into_text(version)).unwrap_or_default()
    }

    fn into_text(mut self, version: &str) -> Vec<u8> {
        self.schemas
            .insert("Answer".into(), envelope_schema(json!({ "type": "object", "additionalProperties": true })));
        for (name, fields) in [("Auth", AUTH), ("WrapInfo", WRAP_INFO)] {
            self.schemas.insert(name.into(), object_schema(fields.iter(), true));
        }
        self.schemas.insert(
            "Errors".into(),
            json!({
                "type": "object",
                "properties": { "errors": { "type": "array", "items": { "type": "string" } } },
            }),
        );
        let frame = json!({
            "openapi": "3.0.2",
            "info": {
                "title": "Holdfast API",
                "description": "The HTTP API of Holdfast, which is compatible with Vault's.",
                "version": version,
                "license": { "name": env!("CARGO_PKG_LICENSE") },
            },
            "servers": [{ "url": "/v1" }],
            "security": [{ "token": [] }],
        });
        let components = json!({
            "securitySchemes": { "token": { "type": "apiKey", "in": "header", "name": "X-Vault-Token" } },
            "responses": {
                "Failure": {
                    "description": "Error messages.",
                    "content": { "application/json": { "schema": { "$ref": "#/components/schemas/Errors" } } },
                },
            },
        });
        let (frame, components) = (frame.to_string(), components.to_string());
        let mut out = Vec::with_capacity(frame.len() + components.len() + self.size_in_bytes() + 64);
        // Leaves both objects open for their large members.
        out.extend_from_slice(&frame.as_bytes()[..frame.len() - 1]);
        out.extend_from_slice(b",\"paths\":");
        self.paths.write(&mut out);
        out.extend_from_slice(b",\"components\":");
        out.extend_from_slice(&components.as_bytes()[..components.len() - 1]);
        out.extend_from_slice(b",\"schemas\":");
        self.schemas.write(&mut out);
        out.extend_from_slice(b"}}\n");
        out
    }
}

/// Returns whether all operations of the endpoint work without a token.
fn needs_no_token(row: &EndpointInfo) -> bool {
    row.verbs.iter().all(|verb| verb.access == AccessRule::Open)
}

/// Returns the query parameters of a request without a body. A field that is also in the answer belongs to writes only.
fn query_parameters(row: &EndpointInfo, verb: &OperationSpec, both: bool) -> Vec<Value> {
    let mut all = Vec::new();
    if verb.operation == Operation::List || both {
        let scans = row.find_operation(Operation::Scan).is_some();
        let required = verb.operation == Operation::List && !scans;
        all.push(json!({
            "name": "list", "in": "query", "required": required,
            "description": "`true` lists the names.", "schema": { "type": "string", "enum": ["true"] },
        }));
        all.extend(scans.then(|| {
            json!({
                "name": "scan", "in": "query", "required": false,
                "description": "`true` lists the names, with those in all subfolders.",
                "schema": { "type": "string", "enum": ["true"] },
            })
        }));
    }
    let written = |field: &Field| {
        let reads = row.verbs.iter().filter(|verb| matches!(verb.operation, Operation::Read | Operation::List));
        let writes = row.verbs.iter().any(|verb| matches!(verb.operation, Operation::Update | Operation::Patch));
        let is_shown = reads.flat_map(|verb| verb.answer).any(|shown| shown.name == field.name);
        writes && (is_shown || verb.operation == Operation::Delete)
    };
    let in_path: Vec<&str> = pattern::param_names(row.path).collect();
    for field in row.fields {
        let is_simple = !matches!(field.kind, FieldKind::Map | FieldKind::Any);
        if field.name != "*" && !in_path.contains(&field.name) && is_simple && !written(field) {
            all.push(json!({
                "name": field.name, "in": "query", "description": field.about, "schema": field_schema(field, false),
            }));
        }
    }
    all
}

/// Returns the schema of an object with these fields. A field named `*` allows any other name.
fn object_schema<'a>(fields: impl Iterator<Item = &'a Field>, answer: bool) -> Value {
    let mut properties = Map::new();
    let mut any = false;
    for field in fields.filter(|field| field.unsupported.is_none()) {
        if field.name == "*" {
            any = true;
            continue;
        }
        let mut schema = field_schema(field, answer);
        schema["description"] = field.about.into();
        properties.insert(field.name.into(), schema);
    }
    let mut object = json!({ "type": "object", "properties": properties });
    if any {
        object["additionalProperties"] = true.into();
    }
    object
}

/// Returns the schema of a field. Only schemas of requests list the allowed values, because answers may have others.
fn field_schema(field: &Field, answer: bool) -> Value {
    let mut schema = type_schema(field.kind, answer);
    match field.kind {
        _ if answer => {}
        FieldKind::Text if !field.values.is_empty() => schema["enum"] = json!(field.values),
        FieldKind::List if !field.values.is_empty() => schema["items"]["enum"] = json!(field.values),
        FieldKind::Text if field.secret => schema["format"] = "password".into(),
        _ => {}
    }
    schema
}

fn type_schema(kind: FieldKind, answer: bool) -> Value {
    match kind {
        FieldKind::Text => json!({ "type": "string" }),
        FieldKind::Integer => json!({ "type": "integer", "format": "int64" }),
        FieldKind::Flag => json!({ "type": "boolean" }),
        FieldKind::Duration if answer => json!({ "type": "integer", "format": "int64" }),
        FieldKind::Duration => json!({ "type": "string", "format": "duration" }),
        FieldKind::List if answer => json!({ "type": "array", "nullable": true, "items": { "type": "string" } }),
        FieldKind::List => json!({ "type": "array", "items": { "type": "string" } }),
        FieldKind::Map if answer => {
            json!({ "type": "object", "nullable": true, "additionalProperties": { "type": "string" } })
        }
        FieldKind::Map => json!({ "type": "object", "additionalProperties": { "type": "string" } }),
        FieldKind::Moment => json!({ "type": "string", "nullable": true }),
        FieldKind::Any => json!({}),
    }
}

/// Returns the schema of an answer with this `data`.
fn envelope_schema(data: Value) -> Value {
    let text = json!({ "type": "string" });
    let named = |name: &str| json!({ "nullable": true, "allOf": [{ "$ref": format!("#/components/schemas/{name}") }] });
    let mut data = data;
    data["nullable"] = true.into();
    json!({
        "type": "object",
        "properties": {
            "request_id": text,
            "lease_id": text,
            "renewable": { "type": "boolean" },
            "lease_duration": { "type": "integer", "format": "int64" },
            "data": data,
            "wrap_info": named("WrapInfo"),
            "warnings": { "type": "array", "nullable": true, "items": text },
            "auth": named("Auth"),
            "mount_type": text,
        },
    })
}

/// Returns the schema of an answer whose `data` fields are also at the top level, unless the envelope uses their names.
fn flat_envelope_schema(data: Value) -> Value {
    let mut schema = envelope_schema(data.clone());
    for (name, field) in data["properties"].as_object().into_iter().flatten() {
        if schema["properties"][name].is_null() {
            schema["properties"][name] = field.clone();
        }
    }
    if data["additionalProperties"] == true {
        schema["additionalProperties"] = true.into();
    }
    schema
}

/// Joins words with dashes: `auth/{path...}/tune` becomes `auth-path-tune`.
fn to_kebab_case(text: &str) -> String {
    let plain = text.replace("...", "");
    let words = plain.split(|c: char| !c.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
}

/// Joins words in camel case: `sys-read-mounts` becomes `SysReadMounts`.
fn to_camel_case(id: &str) -> String {
    let mut camel = String::new();
    for word in id.split('-') {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.push_str(letters.as_str());
    }
    camel
}

#[cfg(test)]
#[path = "openapi_tests.rs"]
mod tests;
