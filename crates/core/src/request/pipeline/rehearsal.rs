//! The requests that a rehearsal serves: reads and logins. A client that reaches it by mistake must not get the
//! acknowledgement of a write. The runtime, not this file, protects other services.

use crate::request::pipeline::consistency::is_read;
use crate::request::pipeline::dispatch::Dispatch;
use holdfast_backend::Effect;
use holdfast_backend::logical::{Error, Result};
use holdfast_node::REHEARSAL;
use holdfast_node::mounts::table::MountClass;

impl Dispatch<'_> {
    /// Checks a request before its built-in endpoint runs, since such an endpoint may commit by itself.
    pub(super) fn check_builtin_in_rehearsal(&self) -> Result<()> {
        let target = &self.state.target;
        self.allow_in_rehearsal_if(is_read(self.request) || target.is_read_only() || target.marks().in_rehearsal)
    }

    /// Checks the result of a backend before the commit. A POST that stores nothing, such as a decryption, is a read.
    pub(super) fn check_effect_in_rehearsal(&self, effect: &Effect) -> Result<()> {
        let is_auth = self.authorized.mount.class == MountClass::Auth;
        self.allow_in_rehearsal_if(match effect {
            Effect::Login(_) | Effect::Refuse { .. } | Effect::RefuseUnknown { .. } => true,
            Effect::Ask(_) => is_auth,
            Effect::Answer(_) => {
                is_read(self.request) || self.txn.is_read_only() || is_auth && self.state.target.is_login()
            }
            Effect::Act(_) | Effect::Lease(..) => false,
        })
    }

    fn allow_in_rehearsal_if(&self, is_allowed: bool) -> Result<()> {
        if is_allowed || !self.core.runtime.is_rehearsal() { Ok(()) } else { Err(Error::invalid(REHEARSAL)) }
    }
}
