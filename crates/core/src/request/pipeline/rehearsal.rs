//! The requests that a rehearsal serves: reads and logins. A client that reaches it by mistake must not get the
//! acknowledgement of a write, and a user who was deleted since the snapshot must get no credential that production's
//! keys have signed. The runtime, not this file, protects other services.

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
        let is_plain_read = is_read(self.request) && !target.marks().issues_credential;
        self.allow_in_rehearsal_if(is_plain_read || target.is_read_only() || target.marks().in_rehearsal)
    }

    /// Checks the result of a backend's row before the commit.
    pub(super) fn check_effect_in_rehearsal(&self, effect: &Effect) -> Result<()> {
        if !self.core.runtime.is_rehearsal() {
            return Ok(());
        }
        let is_auth = self.authorized.mount.class == MountClass::Auth;
        let (marks, data) = (self.state.target.marks(), &self.request.data);
        let is_only_field =
            |(name, value): (&str, &str)| data.len() == 1 && data.get(name).is_some_and(|it| it == value);
        self.allow_in_rehearsal_if(match effect {
            Effect::Login(_) | Effect::Refuse { .. } | Effect::RefuseUnknown { .. } => true,
            Effect::Ask(_) => is_auth,
            Effect::Answer(_) if is_auth && self.state.target.is_login() => true,
            // Even a read may store what it has signed, such as a new CRL that lacks the later revocations.
            Effect::Answer(_) if !self.txn.is_read_only() => false,
            Effect::Answer(_) if is_read(self.request) => !marks.issues_credential,
            Effect::Answer(_) => marks.in_rehearsal || marks.rehearsal_field.is_some_and(is_only_field),
            Effect::Act(_) | Effect::Lease(..) | Effect::DeleteUser { .. } => false,
        })
    }

    fn allow_in_rehearsal_if(&self, is_allowed: bool) -> Result<()> {
        if is_allowed || !self.core.runtime.is_rehearsal() { Ok(()) } else { Err(Error::invalid(REHEARSAL)) }
    }
}
