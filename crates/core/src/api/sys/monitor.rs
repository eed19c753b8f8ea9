//! `sys/monitor`: streams the log of the node that gets the request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, RowScope, read, serve};
use crate::request::authorize::Caller;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, RawBody, Request, Response, Result};
use holdfast_backend::policy::Acl;
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_base::telemetry::{LogHandle, LogSubscription};
use holdfast_config::logging::{Level, LogFormat};

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "monitor",
    about: "Live log of the node that gets the request.",
    fields: &[
        Field::new(
            "log_level",
            FieldKind::Text,
            "Lowest level to send: trace, debug, info (the default), warn or error.",
        )
        .one_of(&["trace", "debug", "info", "warn", "error"])
        .checked_by_function(),
        Field::new("log_format", FieldKind::Text, "Format of the lines: `standard` (the default) or `json`.")
            .one_of(&["standard", "json"])
            .or_blank()
            .refused_with("unknown log format"),
        Field::new("recent", FieldKind::Flag, "Begins with the last 128 KiB of the server's log."),
    ],
    verbs: &[read("Streams log lines until the client disconnects or the node is sealed.", serve!(follow_log))
        .scope(RowScope::Administrative)
        .this_node()],
}];

/// Interval between checks whether the node is sealed or the access has ended, while the log is quiet.
const LOOK: Duration = Duration::from_secs(1);

async fn follow_log(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (level, format) = parse_log_options(context.request)?;
    let log = LogHandle::global().ok_or_else(|| Error::Unavailable("this process has no log".into()))?;
    let lines = log.follow(level, format);
    let lines = lines.ok_or_else(|| Error::Unavailable("too many clients already follow the log".into()))?;
    let recent = match context.request.flag("recent")? {
        Some(true) => Bytes::from(log.recent_lines(level, format)),
        _ => Bytes::new(),
    };
    let (parts, rest) = mpsc::channel(1);
    // An empty part would mark the end of the response.
    if !recent.is_empty() {
        parts.try_send(recent).expect("a new channel has room for one part");
    }
    let (caller, acl) = (context.authorized.caller()?.clone(), Arc::clone(&context.authorized.acl));
    tokio::spawn(send_log(core.clone(), lines, parts, caller, acl, context.request.clone()));
    let content_type = if format == LogFormat::Json { "application/x-ndjson" } else { "text/plain; charset=utf-8" };
    let raw = RawBody { content_type, body: Bytes::new(), status: 200 };
    Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
}

/// Sends lines until the client disconnects, its access ends or the node is sealed.
async fn send_log(
    core: Core,
    mut lines: LogSubscription,
    parts: mpsc::Sender<Bytes>,
    caller: Caller,
    acl: Arc<Acl>,
    request: Request,
) {
    let aliases = MountAliases::builtin(&request.path);
    let send = async {
        loop {
            let part = lines.next().await;
            // The lines about a seal are the last ones that the client gets.
            let may_send =
                matches!(core.recheck_access(&caller, &acl, &request, aliases).await, Ok(()) | Err(Error::Sealed));
            if !may_send || parts.send(part).await.is_err() {
                return;
            }
        }
    };
    let over = async {
        while core.recheck_access(&caller, &acl, &request, aliases).await.is_ok() {
            tokio::time::sleep(LOOK).await;
        }
    };
    tokio::select! {
        biased;
        () = parts.closed() => {}
        () = send => {}
        () = over => {}
    }
}

fn parse_log_options(request: &Request) -> Result<(Level, LogFormat)> {
    let text = |name| Ok::<_, Error>(request.text(name)?.unwrap_or_default());
    let level = match text("log_level")?.as_str() {
        "" => Level::Info,
        level => Level::parse(level).map_err(|_| Error::invalid("unknown log level"))?,
    };
    Ok((level, if text("log_format")? == "json" { LogFormat::Json } else { LogFormat::Standard }))
}
