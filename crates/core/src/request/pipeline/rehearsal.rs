//! The requests that a rehearsal serves: reads and logins. A client that reaches it by mistake must not get the
//! acknowledgement of a write, and a user who was deleted since the snapshot must get no credential that production's
//! keys have signed. The runtime, not this file, protects other services.

use crate::request::pipeline::consistency::is_read;
use crate::request::pipeline::dispatch::Dispatch;
use holdfast_backend::Effect;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::{Error, Result};
use holdfast_node::REHEARSAL;
use holdfast_node::mounts::table::MountClass;

/// `migrate compare` tells transit keys apart by the HMAC of this text, in base64. That is no proof for another service.
const KEY_COMPARISON_INPUT: &str = "Y29tcGFyZQ==";

impl Dispatch<'_> {
    /// Checks a request before its built-in endpoint runs, since such an endpoint may commit by itself.
    pub(super) fn check_builtin_in_rehearsal(&self) -> Result<()> {
        let target = &self.state.target;
        let is_plain_read = is_read(self.request) && !target.marks().issues_credential;
        self.allow_in_rehearsal_if(is_plain_read || target.is_read_only() || target.marks().in_rehearsal)
    }

    /// Checks the result of a backend's row before the commit.
    pub(super) fn check_effect_in_rehearsal(&self, row: &Endpoint, effect: &Effect) -> Result<()> {
        if !self.core.runtime.is_rehearsal() {
            return Ok(());
        }
        let is_auth = self.authorized.mount.class == MountClass::Auth;
        let backend = self.core.mounts.backend(&self.authorized.mount).ok_or_else(Error::unsupported_path)?;
        self.allow_in_rehearsal_if(match effect {
            Effect::Login(_) | Effect::Refuse { .. } | Effect::RefuseUnknown { .. } => true,
            Effect::Ask(_) => is_auth,
            Effect::Answer(_) if is_auth && self.state.target.is_login() => true,
            // Even a read may store what it has signed, such as a new CRL that lacks the later revocations.
            Effect::Answer(_) if !self.txn.is_read_only() => false,
            Effect::Answer(_) if is_read(self.request) => !backend.issuing_reads().contains(&row.path),
            Effect::Answer(_) if self.is_key_comparison(row) => true,
            Effect::Answer(_) => backend.harmless_writes().contains(&row.path),
            Effect::Act(_) | Effect::Lease(..) => false,
        })
    }

    fn is_key_comparison(&self, row: &Endpoint) -> bool {
        let data = &self.request.data;
        let has_only_the_text = data.len() == 1 && data.get("input").is_some_and(|input| input == KEY_COMPARISON_INPUT);
        self.authorized.mount.kind == "transit" && row.path == "hmac/{name}" && has_only_the_text
    }

    fn allow_in_rehearsal_if(&self, is_allowed: bool) -> Result<()> {
        if is_allowed || !self.core.runtime.is_rehearsal() { Ok(()) } else { Err(Error::invalid(REHEARSAL)) }
    }
}
