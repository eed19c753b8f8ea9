//! Information about a node: host, configuration, requests in progress, log levels, versions.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, delete, list, read, serve, update};
use crate::api::sys::host;
use crate::jobs::usage::count_keys;
use crate::jobs::versions::{StoredVersions, VERSIONS};
use crate::journal::peers::fetch_journal;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, RawBody, Request, Response, Result};
use holdfast_base::records::schema;
use holdfast_base::telemetry::LogHandle;
use holdfast_config::logging::Level;
use holdfast_node::state::settings;
use holdfast_node::unseal::response_without_envelope;

const LEVEL: Field = Field::new("level", FieldKind::Text, "Log level: trace, debug, info, warn or error.")
    .one_of(&["trace", "debug", "info", "warn", "error"])
    .checked_by_function()
    .required();
const LOGGER_VERBS: &[OperationHandler<HandlerFunctions>] = &[
    read("Returns the log levels by logger.", serve!(read_loggers)),
    update("Sets the log level until the server restarts.", serve!(set_loggers)),
    delete("Resets the log level to the configured one.", serve!(reset_loggers)),
];

const COUNTERS: &[Field] = &[Field::new("counters", FieldKind::Any, "The `total` for each type of object.")];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "host-info",
        about: "Facts about the machine of the node that gets the request.",
        fields: &[],
        verbs: &[read("Returns facts about processors, memory, disk and operating system.", serve!(host::host_info))
            .with_response_fields(&[
                Field::new("cpu", FieldKind::Any, "One object for each processor."),
                Field::new("cpu_times", FieldKind::Any, "Seconds that each processor has spent in each state."),
                Field::new("disk", FieldKind::Any, "Use of the file system that holds the server's data."),
                Field::new("host", FieldKind::Any, "Host name, operating system and uptime."),
                Field::new("memory", FieldKind::Any, "Use of memory, in bytes."),
                Field::new("timestamp", FieldKind::Text, "When the facts were collected."),
            ])
            .this_node()],
    },
    Endpoint {
        path: "config/state/sanitized",
        about: "Configuration of the node that gets the request, without secrets.",
        fields: &[],
        verbs: &[read("Returns the configuration.", serve!(read_sanitized_config)).this_node()],
    },
    Endpoint {
        path: "journal",
        about: "Journal of a node's starts, roles, faults and counts of answers, for `operator incident`.",
        fields: &[Field::new("node_id", FieldKind::Text, "A member. The default is the node that gets the request.")],
        verbs: &[read("Returns the journal.", serve!(read_journal)).with_file_response(JOURNAL_MEDIA_TYPE).this_node()],
    },
    Endpoint {
        path: "in-flight-req",
        about: "Requests in progress on the active node.",
        fields: &[],
        verbs: &[read(
            "Returns the requests in progress by id.",
            serve!(list_in_flight, anonymous(InFlight) = list_in_flight_anonymously),
        )
        .with_audit_mode(AuditMode::Silent)
        .with_response_fields(&[Field::new("*", FieldKind::Any, "A request in progress.")])
        .without_envelope()],
    },
    Endpoint { path: "loggers", about: "Log levels of the active node.", fields: &[LEVEL], verbs: LOGGER_VERBS },
    Endpoint {
        path: "loggers/{name}",
        about: "Log level of one logger of the active node.",
        fields: &[Field::new("name", FieldKind::Text, "Name of the logger."), LEVEL],
        verbs: LOGGER_VERBS,
    },
    Endpoint {
        path: "version-history",
        about: "Server versions that have been active in the cluster.",
        fields: &[],
        verbs: &[list("Lists the versions, the oldest first.", serve!(version_history))
            .in_namespaces()
            .with_response_fields(&[
                Field::new("keys", FieldKind::List, "The versions."),
                Field::new(
                    "key_info",
                    FieldKind::Any,
                    "For each version, when it was first active and the version before it.",
                ),
            ])],
    },
    Endpoint {
        path: "pprof/{profile...}",
        about: "CPU profile of the node that gets the request, for `go tool pprof` and viewers of flame graphs.",
        fields: &[
            Field::new("profile", FieldKind::Text, "Must be `profile`."),
            Field::new("seconds", FieldKind::Duration, "Duration of the profile: 30 s by default, at most 60 s."),
        ],
        verbs: &[read("Records a CPU profile and returns it.", serve!(read_profile)).this_node()],
    },
    Endpoint {
        path: "config/reload/{subsystem}",
        about: "Reload of a part of the configuration. Not supported: send a SIGHUP to the server instead.",
        fields: &[Field::new("subsystem", FieldKind::Text, "Part of the configuration.")],
        verbs: &[update("Returns an error: only a SIGHUP reloads the configuration.", serve!(refuse_reload))],
    },
    Endpoint {
        path: "internal/counters/tokens",
        about: "Number of service tokens.",
        fields: &[],
        verbs: &[read("Counts the service tokens.", serve!(count_tokens))
            .in_namespaces()
            .with_response_fields(COUNTERS)],
    },
    Endpoint {
        path: "internal/counters/entities",
        about: "Number of entities.",
        fields: &[],
        verbs: &[read("Counts the entities.", serve!(count_entities)).in_namespaces().with_response_fields(COUNTERS)],
    },
    Endpoint {
        path: "internal/counters/requests",
        about: "Number of requests by month, which is no longer supported.",
        fields: &[],
        verbs: &[read("Returns an error: requests are no longer counted.", serve!(count_requests))],
    },
];

const JOURNAL_MEDIA_TYPE: &str = "application/octet-stream";

/// Default duration of a profile.
const PROFILE: Duration = Duration::from_secs(30);

/// Maximum duration of a profile.
const PROFILE_MAX: Duration = Duration::from_secs(60);

async fn read_sanitized_config(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response { data: Some(core.settings.sanitized.clone()), ..Response::default() })
}

async fn read_journal(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    // The journal includes the configuration.
    context.check_path_not_denied("sys/config/state/sanitized", &[])?;
    if context.request.requested_wrap_ttl().is_some() {
        return Err(Error::invalid("the journal is a binary file, which cannot be wrapped: read it without wrapping"));
    }
    let node_id = context.request.text("node_id")?.unwrap_or_default();
    let raw = RawBody { content_type: JOURNAL_MEDIA_TYPE, body: fetch_journal(core, &node_id).await?, status: 200 };
    Ok(Response { raw: Some(raw), ..Response::default() })
}

async fn list_in_flight(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(response_without_envelope(Value::Object(core.traffic.in_flight.to_json())))
}

async fn list_in_flight_anonymously(core: &Core, _: &Request) -> Result<Response> {
    Ok(response_without_envelope(Value::Object(core.traffic.in_flight.to_json())))
}

async fn refuse_reload(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Err(Error::unsupported_path())
}

async fn count_tokens(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let tokens = match core.mounts.namespaces.is_empty().await? && context.namespace().is_root() {
        true => json!(count_keys(core, schema::Kind::Accessor).await?),
        false => json!(crate::api::token::count_tokens(core, context).await?),
    };
    Ok(Response::data(json!({ "counters": { "service_tokens": { "total": tokens } } })))
}

async fn count_entities(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (mut pages, mut entities) = (core.state.reader(context.namespace()).pages(&[schema::Kind::Entity as u8])?, 0);
    while let Some(keys) = pages.keys().await? {
        entities += keys.len();
    }
    Ok(Response::data(json!({ "counters": { "entities": { "total": entities } } })))
}

async fn count_requests(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Err(Error::NoRoute("The functionality has been removed on this path".into()))
}

#[cfg_attr(madsim, expect(unused_variables))]
async fn read_profile(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if context.param() != "profile" {
        return Err(Error::NoRoute(
            "only sys/pprof/profile is supported: the other profiles are for Go programs".into(),
        ));
    }
    let duration = context.request.duration("seconds")?.unwrap_or(PROFILE);
    if duration.is_zero() || duration > PROFILE_MAX {
        return Err(Error::field("seconds", "expected 1 to 60"));
    }
    // In a simulation, several nodes share one process.
    #[cfg(not(madsim))]
    if !core.runtime.trace.is_on() {
        let profile = holdfast_base::telemetry::profile::capture_profile(duration, &core.runtime)
            .await
            .map_err(Error::Unavailable)?;
        let raw = RawBody { content_type: "application/octet-stream", body: profile.into(), status: 200 };
        return Ok(Response { raw: Some(raw), ..Response::default() });
    }
    Err(Error::Unavailable("a simulation has no CPU profile".into()))
}

async fn version_history(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let StoredVersions(versions) = settings::get(context.txn, VERSIONS).await?.unwrap_or_default();
    let mut info = Map::new();
    let mut previous = Value::Null;
    for known in &versions {
        let shown = json!({
            "build_date": holdfast_base::BUILD_DATE,
            "commit_date": holdfast_base::BUILD_DATE,
            "previous_version": previous,
            "timestamp_installed": known.at.rfc3339(),
        });
        info.insert(known.version.clone(), shown);
        previous = known.version.clone().into();
    }
    let keys: Vec<&str> = versions.iter().map(|known| known.version.as_str()).collect();
    Ok(Response::data(json!({ "keys": keys, "key_info": info })))
}

async fn read_loggers(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let levels = LogHandle::global().map(|log| log.levels()).unwrap_or_default();
    let wanted = levels.iter().filter(|(known, _)| requested_logger(context).is_none_or(|name| name == *known));
    let shown = wanted.map(|(name, level)| (name.to_string(), level.name().into())).collect();
    Ok(Response { data: Some(shown), ..Response::default() })
}

async fn set_loggers(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    override_level(context, Some(requested_level(context)?))
}

async fn reset_loggers(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    override_level(context, None)
}

/// Returns the logger in the path; `None` for all loggers.
fn requested_logger<'a>(context: &'a EndpointContext<'_>) -> Option<&'a str> {
    context.params.first().copied()
}

/// Sets the level of a logger, or resets it. In a simulation, the process has no log and therefore no loggers.
fn override_level(context: &EndpointContext<'_>, level: Option<Level>) -> Result<Response> {
    let log = LogHandle::global();
    let levels = log.as_ref().map(LogHandle::levels).unwrap_or_default();
    if let Some(name) = requested_logger(context).filter(|name| levels.iter().all(|(known, _)| known != name)) {
        return Err(Error::invalid(format!("logger \"{name}\" not found")));
    }
    if let Some(log) = log {
        log.override_level(requested_logger(context), level);
    }
    Ok(Response::empty())
}

fn requested_level(context: &EndpointContext<'_>) -> Result<Level> {
    let text = context.request.text("level")?.unwrap_or_default();
    if text.is_empty() {
        return Err(Error::invalid("level is required"));
    }
    let unknown = || Error::invalid(format!("invalid level provided: unknown log level: {text}"));
    Level::parse(&text).map_err(|_| unknown())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::versions::VersionEntry;
    use holdfast_base::runtime::UnixTime;

    #[test]
    fn golden_bytes() {
        let at = UnixTime(1_700_000_000_000_000_000);
        let versions = StoredVersions(vec![VersionEntry { version: "1.0".into(), at }]);
        holdfast_base::records::codec::assert_stored_as(&versions, "010103312e308080d0e2c6bfce972f");
    }
}
