//! The requests that a rehearsal serves: reads and logins. A client that reaches it by mistake must not get the
//! acknowledgement of a write. The runtime, not this file, protects other services.

use crate::request::pipeline::target::Target;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_node::REHEARSAL;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_raft::barrier::BarrierTxn;

/// Checks a request before its built-in endpoint runs, since such an endpoint may commit by itself.
pub(super) fn check_builtin(request: &Request, target: &Target) -> Result<()> {
    allow_if(is_read(request) || target.is_read_only() || target.marks().in_rehearsal)
}

/// Checks the result of a backend before the commit. A POST that stores nothing, such as a decryption, is a read.
pub(super) fn check_effect(
    request: &Request,
    mount: &Mount,
    is_open: bool,
    txn: &BarrierTxn,
    effect: &Effect,
) -> Result<()> {
    let is_auth = mount.class == MountClass::Auth;
    allow_if(match effect {
        Effect::Login(_) | Effect::Refuse { .. } | Effect::RefuseUnknown { .. } => true,
        Effect::Ask(_) => is_auth,
        Effect::Answer(_) => is_read(request) || txn.is_read_only() || is_auth && is_open,
        Effect::Act(_) | Effect::Lease(..) => false,
    })
}

fn is_read(request: &Request) -> bool {
    request.operation == Operation::Read || request.operation.lists()
}

fn allow_if(is_allowed: bool) -> Result<()> {
    if is_allowed { Ok(()) } else { Err(Error::invalid(REHEARSAL)) }
}
