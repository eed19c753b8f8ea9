//! Selects the requests that the journal records as operators' commands.

use std::time::Duration;

use crate::Core;
use crate::request::pipeline::target::Target;
use holdfast_backend::logical::{Error, Request, Response, Result};

/// Records a command that had an effect, or may have had one. Its name comes from the row, never from the request.
pub(super) fn record_command(
    core: &Core,
    request: &Request,
    target: &Target,
    began: Duration,
    outcome: &Result<Response>,
) {
    if !matches!(outcome, Ok(_) | Err(Error::Unknown(_))) {
        return;
    }
    let name = match (target.system_endpoint(), target.backend_endpoint) {
        (Some(row), _) if target.marks().is_journaled => {
            if row.fields.iter().any(|field| field.name == "dry_run")
                && matches!(request.flag("dry_run"), Ok(Some(true)))
            {
                return;
            }
            format!("sys/{}", row.path)
        }
        // The rows of backends have no marks.
        (_, Some(row))
            if request.operation.writes() && row.path.trim_start_matches("config/").starts_with("rotate-root") =>
        {
            "rotate-root".into()
        }
        _ => return,
    };
    core.journal.record_command(name, core.runtime.clock.boot().saturating_sub(began), outcome.is_ok());
}
