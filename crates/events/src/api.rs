//! `sys/events/`: subscriptions, and the question that a cache of secrets asks.

use bytes::Bytes;
use serde_json::{Map, json};

use crate::Events;
use crate::event::{self, Event, READ_TYPES};
use crate::subscription::{Selection, Subscription};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, RawBody, Request, Response, Result};
use holdfast_backend::policy::AclRequest;
use holdfast_backend::policy::path::canonicalize;
use holdfast_base::text::glob::matches_glob;
use holdfast_core::Core;
use holdfast_core::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use holdfast_node::audit::condition::Condition;

const NAMESPACE_PATTERNS_MAX: usize = 32;
const PATHS_MAX: usize = 1000;

/// Memory for the regular expressions of one filter.
const REGEX_BYTES: usize = 128 << 10;

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "events/subscribe/{type...}",
        about: "Changes of KV secrets, as they happen (preview).",
        fields: &[
            Field::new(
                "type",
                FieldKind::Text,
                "Type of the events, such as `kv-v2/data-write`; `*` stands for any text.",
            ),
            Field::new("json", FieldKind::Flag, "Must be true for a WebSocket, whose messages are always JSON."),
            Field::new(
                "filter",
                FieldKind::Text,
                "A condition on `event_type`, `operation`, `source_plugin_mount`, `data_path` or `namespace`.",
            ),
            Field::new("namespaces", FieldKind::List, "Further namespaces, below this one; `*` stands for any text."),
        ],
        verbs: &[read(
            "Streams the events that the token may get, by WebSocket or as lines of JSON.",
            serve!(subscribe),
        )
        .in_namespaces()
        .this_node()],
    },
    Endpoint {
        path: "events/check",
        about: "Whether a cache may keep KV secrets for the caller (preview).",
        fields: &[Field::new("paths", FieldKind::List, "Paths at which the secrets are read.").required()],
        verbs: &[update(
            "Returns the secrets that the token may read, and those whose changes it would be told.",
            serve!(check),
        )
        .any_token()
        .read_only()
        .in_namespaces()
        .any_node()],
    },
];

async fn subscribe(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (request, authorized) = (context.request, context.authorized);
    let selection = parse_selection(context)?;
    let caller = authorized.caller()?.clone();
    if caller.entry.num_uses > 0 || request.wrap_ttl.is_some() {
        return Err(Error::invalid("a subscription cannot be wrapped, and needs a token without a limit of uses"));
    }
    if !request.flag("json")?.unwrap_or(!request.headers.contains_key("upgrade")) {
        return Err(Error::field("json", "must be true: events are not sent as protobuf"));
    }
    let access = (caller, authorized.acl.clone());
    let subscription = Subscription::open(core, Events::queue(core), access, request.clone(), selection).await?;
    let raw = RawBody { content_type: "application/x-ndjson", body: Bytes::new(), status: 200 };
    Ok(Response { raw: Some(raw), rest: Some(subscription.spawn()), ..Response::default() })
}

fn parse_selection(context: &EndpointContext<'_>) -> Result<Selection> {
    let request = context.request;
    let types: Vec<_> = event::all_types().filter(|known| matches_glob(context.param(), known)).collect();
    if types.is_empty() {
        return Err(Error::field(
            "type",
            &format!("matches none of {}", Vec::from_iter(event::all_types()).join(", ")),
        ));
    }
    let descendants = request.list("namespaces")?.unwrap_or_default();
    if descendants.len() > NAMESPACE_PATTERNS_MAX {
        return Err(Error::field("namespaces", &format!("expected at most {NAMESPACE_PATTERNS_MAX} patterns")));
    }
    let descendants: Vec<String> = descendants.iter().map(|pattern| pattern.trim_matches('/').into()).collect();
    let text = request.text("filter")?.unwrap_or_default();
    let filter = (!text.trim().is_empty()).then(|| Condition::parse_within(&text, check_selector, Some(REGEX_BYTES)));
    let filter = filter.transpose().map_err(|reason| Error::field("filter", &reason))?;
    let bytes = text.len() + descendants.iter().map(String::len).sum::<usize>();
    Ok(Selection { namespace: context.authorized.namespace.clone(), descendants, types, filter, bytes })
}

fn check_selector(name: &str, _: Option<&mut String>) -> Result<String, String> {
    let unknown = || format!("unknown selector {name:?}, expected one of {}", Event::SELECTORS.join(", "));
    Event::SELECTORS.contains(&name).then(|| name.to_string()).ok_or_else(unknown)
}

/// The answer has whole paths, with their namespaces, as a subscriber joins them from an event.
async fn check(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (unsealed, caller) = (context.unsealed, context.authorized.caller()?);
    let (mut readable, mut subscribed, no_fields) = (Vec::new(), Vec::new(), Map::new());
    for path in parse_paths(context.request)? {
        let (namespace, path) = core.mounts.split_path(unsealed, context.authorized.namespace.clone(), &path).await?;
        let table = core.mounts.table_of(unsealed, namespace.id()).await?;
        let route = table.route(path).and_then(|(found, rest)| Some((event::served_place(&found.record)?.1, rest)));
        let route = route.filter(|(is_versioned, rest)| !is_versioned || rest.starts_with("data/"));
        // A cached read would not count as a use.
        let is_open = namespace.locked_by().is_none() && caller.entry.num_uses == 0 && !path.ends_with('/');
        let Some((is_versioned, _)) = route.filter(|_| is_open) else { continue };
        let rules = core.rules_of(unsealed, caller, &namespace).await?;
        if rules.check(&AclRequest { operation: Operation::Read, path, data: &no_fields, wrap_ttl: None }).allowed {
            readable.push([namespace.path(), path].concat());
        }
        if READ_TYPES[usize::from(is_versioned)].iter().all(|event_type| rules.allows_event(path, event_type)) {
            subscribed.push([namespace.path(), path].concat());
        }
    }
    Ok(Response::data(json!({ "readable": readable, "subscribed": subscribed })))
}

fn parse_paths(request: &Request) -> Result<Vec<String>> {
    let paths = request.list("paths")?.unwrap_or_default();
    if paths.len() > PATHS_MAX {
        return Err(Error::field("paths", &format!("expected at most {PATHS_MAX} paths")));
    }
    Ok(paths.iter().filter_map(|path| canonicalize(path).ok()).collect())
}
