//! Rotates the passwords of existing accounts, for the engines `database` and `ldap`.
//!
//! A new password is stored with the intent, before the service receives it. An interrupted change is completed, not
//! reverted, because its request may still reach the service. An engine only says how to set and to try a password.

pub(crate) mod root_password;
mod schedule;
pub(crate) mod static_password;
pub(crate) mod timing;

use holdfast_backend::logical::Result;
use holdfast_backend::{ExternalResult, RecordWrite};

/// Ends the error of a failed rotation.
pub(crate) const FAILURE_NOTICE: &str = "the password may still change, because the server goes on with the rotation";

/// Keeps a rotation under way if the service was unreachable, so that it is completed later.
fn finish_rotation(changed: Result<Vec<RecordWrite>>) -> Result<ExternalResult> {
    Ok(ExternalResult { writes: changed.map_err(crate::intent::require_undo)?, ..ExternalResult::default() })
}
