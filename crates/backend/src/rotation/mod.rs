//! Rotates the passwords of existing accounts, for the engines `database` and `ldap`.
//!
//! A new password is stored with the intent, before the service receives it. An interrupted change is completed, not
//! reverted, because its request may still reach the service. An engine only says how to set and to try a password.

pub mod root_key;
pub mod root_password;
mod schedule;
pub mod static_password;
pub mod timing;

use crate::logical::Result;
use crate::{ExternalResult, RecordWrite};

/// Ends the error of a failed rotation.
pub const FAILURE_NOTICE: &str = "the password may still change, because the server goes on with the rotation";

/// Keeps a rotation under way if the service was unreachable, so that it is completed later.
fn finish_rotation(changed: Result<Vec<RecordWrite>>) -> Result<ExternalResult> {
    Ok(ExternalResult { writes: changed.map_err(crate::intent::require_undo)?, ..ExternalResult::default() })
}
