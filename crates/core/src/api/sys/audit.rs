//! `sys/audit`, `sys/audit-hash`, `sys/config/auditing`: the audit devices of the cluster and the contents of their
//! entries.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, RowScope, delete, read, serve, update};
use crate::request::audit_changes::{DeviceChange, ONLY_UDP, parse_all};
use crate::request::audit_devices::{DEVICES, HEADERS, StoredDevices, StoredHeaders};
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::limits;
use holdfast_node::audit::{Definition, DefinitionSource, EntryFilter, Options};
use holdfast_node::state::settings;
use holdfast_raft::barrier::BarrierTxn;

const HMAC: Field = Field::new("hmac", FieldKind::Flag, "Whether audit entries contain hashes of the header's values.");

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "audit",
        about: "Audit devices, which log all requests and answers.",
        fields: &[],
        verbs: &[read(
            "Returns all audit devices by path, with the error of each device that does not accept entries.",
            serve!(list_devices),
        )
        .with_response_fields(&[Field::new("*", FieldKind::Any, "An audit device.")])
        .with_top_level_data()],
    },
    Endpoint {
        path: "audit/{path...}",
        about: "One audit device.",
        fields: &[
            Field::new("path", FieldKind::Text, "Path of the audit device."),
            Field::new("type", FieldKind::Text, "Type of the device: `file`, `syslog` or `socket`.")
                .one_of(&["file", "syslog", "socket"])
                .checked_by_function()
                .required(),
            Field::new("description", FieldKind::Text, "Description of the device."),
            Field::new(
                "options",
                FieldKind::Map,
                "Options of the device, such as file_path, and the format of its entries.",
            ),
            Field::new(
                "local",
                FieldKind::Flag,
                "Stored and returned. There is no performance replication, so it changes nothing.",
            ),
        ],
        verbs: &[
            update("Enables the audit device after it has accepted a test entry.", serve!(enable_device))
                .journaled()
                .with_audit_mode(AuditMode::Devices),
            delete("Disables the audit device and keeps its log.", serve!(disable_device))
                .journaled()
                .with_audit_mode(AuditMode::Devices),
        ],
    },
    Endpoint {
        path: "audit-hash/{path...}",
        about: "Hash of a text, as an audit device writes it.",
        fields: &[
            Field::new("path", FieldKind::Text, "Path of the audit device."),
            Field::new("input", FieldKind::Text, "The text to hash.")
                .user_data()
                .required_with("the \"input\" parameter is empty"),
        ],
        verbs: &[update("Returns the hash of the text.", serve!(compute_audit_hash))
            .scope(RowScope::Administrative)
            .read_only()
            .with_response_fields(&[Field::new("hash", FieldKind::Text, "The hash as it is in the audit log.")])
            .with_top_level_data()],
    },
    Endpoint {
        path: "config/auditing/request-headers",
        about: "Request headers that audit entries contain.",
        fields: &[],
        verbs: &[read("Returns the headers in audit entries by name.", serve!(list_headers))
            .with_response_fields(&[Field::new(
                "headers",
                FieldKind::Any,
                "For each header, whether its values are hashed.",
            )])
            .with_top_level_data()],
    },
    Endpoint {
        path: "config/auditing/request-headers/{header}",
        about: "One request header that audit entries contain.",
        fields: &[Field::new("header", FieldKind::Text, "Name of the header.").ignores_case(), HMAC],
        verbs: &[
            read("Returns whether the header's values are hashed.", serve!(read_header))
                .with_response_fields(&[Field::new("*", FieldKind::Any, "The header under its requested name.")])
                .with_top_level_data(),
            update("Adds the header to audit entries.", serve!(write_header)),
            delete("Removes the header from audit entries.", serve!(delete_header)),
        ],
    },
];

/// Maximum number of headers in audit entries. All headers are in one record.
const HEADERS_MAX: usize = 100;

/// Headers that are never logged.
pub const SECRET_HEADERS: [&str; 3] = ["x-vault-token", "authorization", "cookie"];

async fn list_devices(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let health = core.auditing.broker.health();
    let shown = |device: Definition| {
        let mut shown = json!({
            "description": device.description,
            "local": device.local,
            "options": device.options,
            "path": device.path,
            "type": device.kind,
        });
        if let Some(health) = health.iter().find(|health| health.path == device.path) {
            if let Some(trouble) = &health.trouble {
                shown["degraded"] = json!(trouble);
            }
            if let Some(key) = &health.chain_key {
                shown["chain_key"] = json!(key);
            }
            if health.missed > 0 {
                shown["missed_entries"] = json!(health.missed);
            }
        }
        (device.path, shown)
    };
    let (own, enabled) = (core.auditing.local_devices(), load_devices(context).await?);
    let is_unused = core.auditing.has_emergency_device();
    let enabled = enabled.into_iter().filter(|device| own.iter().all(|own| own.path != device.path));
    let mut all: BTreeMap<String, Value> = enabled.map(shown).collect();
    if is_unused {
        all.values_mut().for_each(|device| device["degraded"] = json!(UNUSED));
    }
    all.extend(own.into_iter().map(shown));
    Ok(Response { data: Some(all.into_iter().collect::<Map<_, _>>()), ..Response::default() }.with_top_level_data())
}

async fn enable_device(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let path = requested_device_path(context)?;
    let request = context.request;
    let definition = Definition {
        kind: request.text("type")?.unwrap_or_default(),
        description: request.text("description")?.unwrap_or_default(),
        options: request.text_map("options")?.unwrap_or_default(),
        local: request.flag("local")?.unwrap_or(false),
        salt_id: core.runtime.entropy.bytes(),
        path,
    };
    let confines = core.auditing.device_limits();
    let options = Options::parse(&definition.kind, &definition.options, DefinitionSource::Api(&confines));
    let options = options.map_err(Error::invalid)?;
    let mut devices = load_devices(context).await?;
    let own = core.auditing.local_devices();
    let is_in_the_way =
        |other: &Definition| other.path.starts_with(&definition.path) || definition.path.starts_with(&other.path);
    if devices.iter().chain(&own).any(is_in_the_way) {
        return Err(Error::invalid("path already in use"));
    }
    if devices.len() + own.len() >= limits::AUDIT_DEVICES {
        return Err(Error::invalid(format!(
            "there are already {} audit devices, which is the maximum",
            limits::AUDIT_DEVICES
        )));
    }
    // A device does not count if the configuration replaces it.
    let others = parse_all(devices.iter().filter(|device| own.iter().all(|own| own.path != device.path)).chain(&own));
    let has = |is_wanted: fn(&Options) -> bool| others.iter().any(|(_, other)| is_wanted(other));
    match &options.choice {
        EntryFilter::Rest if has(|other| other.choice == EntryFilter::Rest) => {
            return Err(Error::invalid("fallback: there is already a fallback device"));
        }
        EntryFilter::Those(_) if !has(is_unfiltered) => {
            let text = "filter: no device would log the other entries: first enable a device without a filter, or with \
                        fallback=true";
            return Err(Error::invalid(text));
        }
        _ if !options.notices_loss() && !has(Options::is_sufficient) => return Err(Error::invalid(ONLY_UDP)),
        _ => {}
    }
    let mut response = Response::empty();
    // Without a working device beside it, a collector that is down would stop all requests, also the one that disables it.
    let running = core.auditing.broker.running_devices();
    if !options.skips_test || !running.iter().any(|device| device.works && device.options.is_sufficient()) {
        let change = DeviceChange { device: definition.clone(), enables: true, others: devices.clone() };
        response.warnings.extend(core.check_audit_change(&change).await?);
    }
    devices.push(definition);
    settings::put(context.txn, DEVICES, &StoredDevices(devices));
    if core.auditing.has_emergency_device() {
        response = response.warn(UNUSED);
    }
    if !options.unknown.is_empty() {
        response = response.warn(format!("options that have no effect here: {}", options.unknown.join(", ")));
    }
    Ok(response)
}

async fn disable_device(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let path = requested_device_path(context)?;
    if core.auditing.local_devices().iter().any(|device| device.path == path) {
        return Err(Error::invalid("cannot disable configuration-managed audit device"));
    }
    let mut devices = load_devices(context).await?;
    let Some(position) = devices.iter().position(|device| device.path == path) else { return Ok(Response::empty()) };
    let device = devices.remove(position);
    let left = parse_all(devices.iter().chain(&core.auditing.local_devices()));
    let lacks = |is_wanted: fn(&Options) -> bool| !left.is_empty() && !left.iter().any(|(_, other)| is_wanted(other));
    if lacks(is_unfiltered) {
        let text = "no device would log the entries that the other devices filter out: disable them first";
        return Err(Error::invalid(text));
    }
    if lacks(Options::is_sufficient) && parse_all([&device]).iter().any(|(_, options)| options.is_sufficient()) {
        return Err(Error::invalid(ONLY_UDP));
    }
    core.check_audit_change(&DeviceChange { device, enables: false, others: devices.clone() }).await?;
    settings::put(context.txn, DEVICES, &StoredDevices(devices));
    Ok(Response::empty())
}

async fn compute_audit_hash(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let path = requested_device_path(context)?;
    let input = context.request.required_text("input")?;
    let hash = core.auditing.broker.hash(&path, &input);
    let hash = hash.ok_or_else(|| Error::invalid(format!("unknown audit backend \"{path}\"")))?;
    Ok(Response::data(json!({ "hash": hash })).with_top_level_data())
}

const UNUSED: &str = "not used on this node: `operator audit-override` has replaced it with another device";

fn is_unfiltered(options: &Options) -> bool {
    options.choice.covers_all_entries()
}

/// Returns the path of the device in the request, with a slash at the end.
fn requested_device_path(context: &EndpointContext<'_>) -> Result<String> {
    match context.param().trim_matches('/') {
        "" => Err(Error::Unsupported),
        path => Ok(format!("{path}/")),
    }
}

async fn load_devices(context: &mut EndpointContext<'_>) -> Result<Vec<Definition>> {
    let StoredDevices(devices) = settings::get(context.txn, DEVICES).await?.unwrap_or_default();
    Ok(devices)
}

async fn stored_headers(txn: &mut BarrierTxn) -> Result<BTreeMap<String, bool>> {
    let StoredHeaders(all) = settings::get(txn, HEADERS).await?.unwrap_or_default();
    Ok(all)
}

fn header_to_json(hashed: bool) -> Value {
    json!({ "hmac": hashed })
}

async fn list_headers(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let all = stored_headers(context.txn).await?;
    let all: Map<_, _> = all.into_iter().map(|(name, hashed)| (name, header_to_json(hashed))).collect();
    Ok(Response::data(json!({ "headers": all })).with_top_level_data())
}

async fn read_header(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let asked = context.param().to_string();
    let all = stored_headers(context.txn).await?;
    let hashed = all.get(&asked.to_ascii_lowercase());
    let hashed = hashed.ok_or_else(|| Error::invalid("Could not find header in config"))?;
    Ok(Response::data(Value::Object(Map::from_iter([(asked, header_to_json(*hashed))]))).with_top_level_data())
}

async fn delete_header(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_ascii_lowercase();
    let mut all = stored_headers(context.txn).await?;
    if all.remove(&name).is_some() {
        settings::put(context.txn, HEADERS, &StoredHeaders(all));
    }
    Ok(Response::empty())
}

async fn write_header(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let asked = context.param().to_string();
    let name = asked.to_ascii_lowercase();
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_token) {
        return Err(Error::invalid("header: expected the name of a header"));
    }
    if SECRET_HEADERS.contains(&name.as_str()) {
        return Err(Error::invalid(format!("header: {asked} contains secrets, so it cannot be logged")));
    }
    let mut all = stored_headers(context.txn).await?;
    all.insert(name, context.request.flag("hmac")?.unwrap_or(false));
    if all.len() > HEADERS_MAX {
        return Err(Error::invalid(format!("there are already {HEADERS_MAX} headers, which is the maximum")));
    }
    settings::put(context.txn, HEADERS, &StoredHeaders(all));
    Ok(Response::empty())
}
