//! The clients' calls for tokens, policies, mounts and wrapped answers, and their results. As in
//! [`super::kv`], the outcome of a timeout, a 5xx status or a broken connection is unknown. After a 4xx
//! status, the call had no effect.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::kv::Phase;

/// Properties of a new token. The load gives each token a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenParams {
    /// The parent token; `None` is the root token.
    pub parent: Option<usize>,
    /// The token's only policy among those of the load; `None` means that it has all of them.
    pub policy: Option<usize>,
    /// Number of requests that the token allows; 0 is no limit.
    pub uses: u64,
    /// TTL at the creation, and of each renewal.
    pub ttl: Duration,
    /// Maximum TTL, which no renewal extends.
    pub max: Duration,
}

/// A client's call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessCall {
    /// Creates a token as a child of its parent.
    Create { token: usize, terms: TokenParams },
    /// Renews a token with the token itself.
    Renew { token: usize },
    /// Revokes a token and all its descendants with the root token.
    Revoke { token: usize },
    /// Reads the secret of a policy with a token.
    Use { token: usize, policy: usize },
    /// Writes a policy that allows or denies access to its secret.
    SetPolicy {
        policy: usize,
        /// Whether the policy allows access.
        open: bool,
        /// Required current version of the policy. After a write with a higher version was acknowledged, this write can
        /// no longer succeed.
        cas: u64,
    },
    /// Wraps an answer.
    Wrap {
        wrap: usize,
        /// Time during which the answer can be unwrapped.
        ttl: Duration,
    },
    /// Unwraps an answer.
    Unwrap { wrap: usize },
    /// Creates a secret id for the load's only role.
    Issue {
        secret: usize,
        /// Number of logins that the secret id allows.
        uses: u64,
    },
    /// Logs in with a secret id.
    LogIn { secret: usize },
    /// Enables a mount.
    Enable { mount: usize },
    /// Disables a mount, which deletes its data.
    Disable { mount: usize },
    /// Writes a unique serial number into a mount.
    Store { mount: usize, serial: u64 },
    /// Reads the serial number from a mount.
    Load { mount: usize },
}

impl AccessCall {
    /// Returns the calling token; `None` is the root token or a wrapping token.
    pub fn calling_token(&self) -> Option<usize> {
        match self {
            AccessCall::Create { terms, .. } => terms.parent,
            AccessCall::Renew { token } | AccessCall::Use { token, .. } => Some(*token),
            _ => None,
        }
    }
}

/// Result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessOutcome {
    /// The call succeeded.
    Done,
    /// A read returned this serial number.
    Saw { serial: u64 },
    /// Status 403: the call had no effect, but it counts as a use of the token.
    Denied,
    /// Another 4xx status: the call had no effect.
    Refused { status: u16 },
    /// No connection, or a secondary refused the request unread: it had no effect.
    Unsent,
    /// Unknown: the call may or may not have had an effect.
    Unknown { why: String },
}

/// A call with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessOp {
    /// Number of the call, in the order in which calls began.
    pub id: usize,
    /// Number of the client.
    pub client: usize,
    /// Number of the node that got the request.
    pub node: usize,
    pub call: AccessCall,
    /// Phase of the run in which the call was made.
    pub phase: Phase,
    /// Simulated start time in nanoseconds.
    pub start_ns: u64,
    /// Simulated end time in nanoseconds, or the largest number while there is no answer.
    pub end_ns: u64,
    pub outcome: AccessOutcome,
}

impl AccessOp {
    /// Whether the call was acknowledged.
    pub fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, AccessOutcome::Done | AccessOutcome::Saw { .. })
    }

    /// Whether the call may have had an effect.
    pub fn may_have_effect(&self) -> bool {
        self.is_acknowledged() || matches!(self.outcome, AccessOutcome::Unknown { .. })
    }
}

impl fmt::Display for AccessOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AccessOp { id, client, node, call: deed, start_ns, end_ns, outcome: verdict, .. } = self;
        let ms = |ns: u64| if ns == u64::MAX { "-".to_string() } else { format!("{:.3}", ns as f64 / 1e6) };
        write!(f, "act{id} c{client}->n{} {deed:?} {verdict:?} [{}..{} ms]", node + 1, ms(*start_ns), ms(*end_ns))
    }
}

/// The calls of a run. Clones share them.
#[derive(Clone, Default)]
pub struct AccessHistory(Arc<Mutex<Vec<AccessOp>>>);

impl AccessHistory {
    /// Notes the start of a call and returns its number.
    pub fn begin(&self, mut act: AccessOp) -> usize {
        let mut acts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        act.id = acts.len();
        acts.push(act);
        acts.len() - 1
    }

    /// Notes the result of a call.
    pub fn end(&self, id: usize, end_ns: u64, verdict: AccessOutcome) -> AccessOp {
        let act = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner)[id];
        if !matches!(verdict, AccessOutcome::Unknown { .. }) {
            act.end_ns = end_ns;
        }
        act.outcome = verdict;
        act.clone()
    }

    /// Returns all calls so far, in the order in which they began.
    pub fn all(&self) -> Vec<AccessOp> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
