//! Rotates the credentials of existing accounts: the mount's own (`rotate-root`), and those of static roles.
//!
//! **The server chooses a password** ([`root_password`], [`static_password`]). The new password is stored with the intent,
//! before the service receives it. An interrupted change is completed, not reverted, because its request may still reach
//! the service. A backend only says how to set and to try a password.
//!
//! **A cloud chooses a key** ([`root_key`]), and reveals its secret only once. So an interrupted attempt may leave a key whose
//! secret is lost. A backend says how to list, create and delete keys.

pub mod cloud_key;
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
