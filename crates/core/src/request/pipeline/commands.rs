//! Selects the requests that the journal records: operators' commands, changes of settings, and refusals. Their names come
//! from the rows, never from the request.

use std::time::Duration;

use crate::Core;
use crate::api::BuiltinEndpoint;
use crate::api::endpoint::Subject;
use crate::journal::event::{LoginRefusal, RefusalReason};
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::target::Target;
use holdfast_backend::logical::endpoint::Endpoint;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_node::mounts::table::MountClass;

/// Words in the errors of logins, and the checks that they name. The first row that fits counts.
const LOGIN_CHECKS: [(&str, LoginRefusal); 6] = [
    ("issuer", LoginRefusal::Issuer),
    ("audience", LoginRefusal::Audience),
    ("expired", LoginRefusal::Expiry),
    ("signature", LoginRefusal::Signature),
    ("claim", LoginRefusal::Claim),
    ("address", LoginRefusal::Address),
];

/// Segments in the paths of rows that change an object which is read at another path.
const SETTING_SEGMENTS: [&str; 5] = ["config", "rotate", "trim", "password", "policies"];

fn failed_login_check(error: &Error) -> Option<LoginRefusal> {
    let text = error.to_string();
    LOGIN_CHECKS.into_iter().find(|(word, _)| text.contains(word)).map(|(_, check)| check)
}

pub(super) fn record_refusal(core: &Core, target: &Target, error: &Error) {
    let reason = match error {
        Error::Invalid(_) => RefusalReason::BadRequest,
        Error::Denied(causes) if causes.iter().any(|cause| cause == "invalid token") => RefusalReason::InvalidToken,
        Error::Denied(_) | Error::Forbidden(_) => RefusalReason::Denied,
        Error::TooMany { .. } => RefusalReason::Quota,
        _ => return,
    };
    if let Some(name) = name_of_row(target) {
        let check = if target.is_login() && reason != RefusalReason::Quota { failed_login_check(error) } else { None };
        core.journal.record_refusal(name, check.map_or(reason, RefusalReason::Login));
    }
}

/// Records a request that had an effect, or may have had one.
pub(super) fn record_command(
    core: &Core,
    request: &Request,
    state: &RequestState,
    began: Duration,
    outcome: &Result<Response>,
) {
    let is_deletion = request.operation == Operation::Delete;
    if !(is_deletion || request.operation.writes()) || !matches!(outcome, Ok(_) | Err(Error::Unknown(_))) {
        return;
    }
    let (target, in_namespace) = (&state.target, !state.namespace.is_root());
    let command = match (target.system_endpoint(), target.backend_endpoint) {
        (Some(row), _) if target.marks().is_journaled => {
            if row.fields.iter().any(|field| field.name == "dry_run")
                && matches!(request.flag("dry_run"), Ok(Some(true)))
            {
                return;
            }
            Some(format!("sys/{}", row.path))
        }
        (_, Some(row)) if target.marks().is_journaled => {
            row.path.rsplit('/').find(|segment| !segment.starts_with('{')).map(String::from)
        }
        _ => None,
    };
    match command {
        // A tenant must not push the operators' commands out of the journal.
        Some(name) if !in_namespace => {
            core.journal.record_command(name, core.runtime.clock.boot().saturating_sub(began), outcome.is_ok());
        }
        _ if outcome.as_ref().is_ok_and(|response| response.lease.is_some()) => {}
        command => {
            if let Some(name) = command.or_else(|| name_of_change(target, is_deletion)) {
                core.journal.record_change(name, is_deletion, in_namespace);
            }
        }
    }
}

/// Returns the name of a request that deletes something, stores a setting, or takes access away from others.
fn name_of_change(target: &Target, is_deletion: bool) -> Option<String> {
    let marks = target.marks();
    let always_counts = is_deletion || marks.is_urgent && marks.subject != Some(Subject::OwnToken);
    if target.is_read_only() || target.is_login() {
        return None;
    }
    if always_counts || stores_setting(target) { name_of_row(target) } else { None }
}

/// Returns whether a write of the target stores a setting.
pub(super) fn stores_setting(target: &Target) -> bool {
    let is_engine = || target.mount.as_ref().is_none_or(|mount| mount.class == MountClass::Secret);
    match (target.endpoint, target.backend_endpoint) {
        (Some(builtin), _) => builtin.endpoint().is_some_and(is_setting),
        // In an engine, an object with a free path is a secret of its user.
        (_, Some(row)) if row.path.ends_with("...}") && is_engine() => false,
        (_, row) => row.is_some_and(is_setting),
    }
}

/// Returns the pattern of the endpoint, after the type of its mount.
fn name_of_row(target: &Target) -> Option<String> {
    let path = target.contract()?.path;
    Some(match target.endpoint {
        Some(BuiltinEndpoint::System(_)) => format!("sys/{path}"),
        Some(BuiltinEndpoint::Token(_)) => format!("auth/token/{path}"),
        Some(BuiltinEndpoint::Identity(_)) => format!("identity/{path}"),
        None => {
            let mount = target.mount.as_ref()?;
            format!("{}{}/{path}", if mount.class == MountClass::Auth { "auth/" } else { "" }, mount.kind)
        }
    })
}

/// Returns whether a write of the row stores an object, which a read returns.
fn is_setting<S>(row: &Endpoint<S>) -> bool {
    row.verbs.iter().any(|served| served.verb.operation == Operation::Read)
        || row.path.split('/').any(|segment| SETTING_SEGMENTS.contains(&segment))
}
