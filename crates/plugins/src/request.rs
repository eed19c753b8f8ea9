//! Turns a client's request into that of a plugin.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::wire::Texts;
use crate::wire::backend::{Certificate, Chain, Connection, Request, TlsState, WrapInfo};
use holdfast_backend::logical::{self, Operation};
use holdfast_core::request::plugin::PluginCall;
use holdfast_node::mounts::table::{Mount, TuneValue};

pub(crate) fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Returns a request of the server itself.
pub(crate) fn internal_request(mount: &Mount, operation: &str, path: &str) -> Request {
    Request {
        operation: operation.into(),
        path: path.into(),
        data: "null".into(),
        mount_path: mount.path.clone(),
        mount_type: mount.kind.clone(),
        mount_accessor: mount.accessor.clone(),
        ..Request::default()
    }
}

pub(crate) fn client_request(call: PluginCall<'_>) -> Request {
    let PluginCall { request, mount, path, operation, caller } = call;
    let name = match operation {
        Operation::Create => "create",
        Operation::Read => "read",
        Operation::Update => "update",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        Operation::List | Operation::Scan => "list",
        Operation::Help => "help",
    };
    let mut sent = internal_request(mount, name, path);
    if operation.lists() && !path.is_empty() && !path.ends_with('/') {
        sent.path.push('/');
    }
    let is_field = |(name, _): &(&String, _)| operation.writes() || !matches!(name.as_str(), "list" | "help");
    let fields: BTreeMap<_, _> = request.data.iter().filter(is_field).collect();
    if operation.writes() || !fields.is_empty() {
        sent.data = serde_json::to_string(&fields).expect("JSON values always encode");
    }
    if let Some(caller) = caller {
        // The plugin can tell tokens apart, but cannot use one.
        sent.client_token = blake3::Hasher::new().update(&mount.uuid).update(&caller.hash).finalize().to_string();
        sent.token_accessor.clone_from(&caller.entry.accessor);
        sent.display_name.clone_from(&caller.entry.display_name);
        sent.entity_id.clone_from(&caller.entry.entity_id);
        sent.remaining_uses = i64::try_from(caller.entry.num_uses).unwrap_or(i64::MAX);
    }
    let passed = tuned_names(mount, "passthrough_request_headers").iter().filter_map(|name| {
        let value = request.headers.get(&name.to_ascii_lowercase())?;
        Some((canonical_header(name), Texts { texts: vec![value.clone()] }))
    });
    Request {
        id: request.id.clone(),
        headers: passed.collect(),
        wrapping: request.requested_wrap_ttl().map(|ttl| WrapInfo { ttl: nanos(ttl) }),
        is_open: caller.is_none(),
        connection: Some(client_connection(request)),
        ..sent
    }
}

pub(crate) fn client_connection(request: &logical::Request) -> Connection {
    let client = &request.client;
    let certificates: Vec<_> =
        client.certificates.iter().map(|der| Certificate { der: Bytes::copy_from_slice(der) }).collect();
    let tls = (!certificates.is_empty())
        .then_some(TlsState { is_complete: true, client_chain: Some(Chain { certificates }) });
    Connection { address: client.address.to_string(), tls, port: client.port.into() }
}

pub(crate) fn tuned_names<'a>(mount: &'a Mount, setting: &str) -> &'a [String] {
    match mount.tune.get(setting) {
        Some(TuneValue::List(names)) => names,
        _ => &[],
    }
}

/// Go looks headers up by this spelling.
fn canonical_header(name: &str) -> String {
    let mut name = name.to_ascii_lowercase().into_bytes();
    name.split_mut(|byte| *byte == b'-').filter_map(|word| word.first_mut()).for_each(u8::make_ascii_uppercase);
    String::from_utf8_lossy(&name).into_owned()
}
