//! Finds the endpoints and the reasons of the refusals behind a time of errors.

use std::collections::BTreeMap;

use holdfast_core::journal::event::{ACTIVITY_MS, Event, LoginRefusal, RefusalReason};
use serde::Serialize;

use super::cluster_journal::ClusterJournal;
use super::errors::{ErrorPeriod, Failure, WINDOW};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Refusal {
    pub reason: RefusalReason,
    pub endpoint: String,
}

impl Refusal {
    pub fn sentence(&self) -> String {
        let endpoint = &self.endpoint;
        match self.reason {
            RefusalReason::InvalidToken => {
                format!(
                    "Requests to {endpoint} had a token that had expired or was revoked, itself or with its parent."
                )
            }
            RefusalReason::Denied if endpoint.contains("/login") => format!("Logins at {endpoint} were denied."),
            RefusalReason::Denied => format!("Requests to {endpoint} were denied by their policies, or had no token."),
            RefusalReason::Login(check) => {
                let reason = match check {
                    LoginRefusal::Issuer => "the issuer was not the expected one",
                    LoginRefusal::Audience => "the audience was not the expected one",
                    LoginRefusal::Expiry => "the credential had expired",
                    LoginRefusal::Signature => "the signature was not valid",
                    LoginRefusal::Claim => "a claim did not fit the role",
                    LoginRefusal::Address => "the client's address was not allowed",
                };
                format!("Logins at {endpoint} were refused: {reason}.")
            }
            RefusalReason::Quota => format!("A quota refused requests to {endpoint}."),
            RefusalReason::BadRequest => format!("{endpoint} refused requests: the audit log has its reason."),
        }
    }
}

/// Returns the kinds of refusals that began with the errors, or else those that went on during them.
pub fn find_refusals(cluster_journal: &ClusterJournal, errors: &ErrorPeriod) -> Vec<Refusal> {
    let (start, mut first_times) = (errors.period.from - WINDOW, BTreeMap::<Refusal, i64>::new());
    for (at, event) in cluster_journal.nodes.iter().flat_map(|node| node.events()) {
        let Event::Refusal { name, reason } = event else { continue };
        let status = match reason {
            RefusalReason::Login(_) if errors.failure == Failure::Status(403) => 403,
            RefusalReason::BadRequest | RefusalReason::Login(_) => 400,
            RefusalReason::InvalidToken | RefusalReason::Denied => 403,
            RefusalReason::Quota => 429,
        };
        // A node records each kind once in a minute.
        if errors.failure == Failure::Status(status) && (start - ACTIVITY_MS as i64..errors.period.to).contains(&at) {
            let first = first_times.entry(Refusal { reason: *reason, endpoint: name.clone() }).or_insert(at);
            *first = at.min(*first);
        }
    }
    let has_new = first_times.values().any(|at| *at >= start);
    first_times.into_iter().filter(|(_, at)| !has_new || *at >= start).map(|(refusal, _)| refusal).collect()
}
