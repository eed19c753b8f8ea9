//! Bearer tokens of cloud services, used until shortly before they expire.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;

use super::{KmsError, response_excerpt};
use crate::outbound::BufferedResponse;
use crate::runtime::Clock;
use crate::secret::Secret;

/// The present token, and the boot time until which it is used.
#[derive(Default)]
pub(super) struct TokenCache(Mutex<Option<(Secret, Duration)>>);

/// Time before their expiry at which tokens are replaced.
const MARGIN: Duration = Duration::from_secs(240);

impl TokenCache {
    pub fn get(&self, clock: &Clock) -> Option<Secret> {
        let held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.as_ref().filter(|(_, until)| *until > clock.boot()).map(|(token, _)| token.clone())
    }

    pub fn store(&self, clock: &Clock, token: &Secret, life: Duration) {
        let until = clock.boot() + life.saturating_sub(MARGIN);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((token.clone(), until));
    }

    pub fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Reads token and lifetime from the answer of a token service. Some services send numbers as text.
pub(super) fn parse_token_response(answer: &BufferedResponse, source: &str) -> Result<(Secret, Duration), KmsError> {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let seconds = &body["expires_in"];
    let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok()).unwrap_or(0);
    match (body["access_token"].as_str(), answer.status.as_u16()) {
        (Some(token), 200) => Ok((token.into(), Duration::from_secs(seconds))),
        (_, 408 | 410 | 429 | 500..) => Err(KmsError::transient(format!("{source}: {}", response_excerpt(answer)))),
        (_, 200) => Err(KmsError::transient(format!("{source} returned no token"))),
        _ => Err(KmsError::needs_operator(format!("{source}: {}", response_excerpt(answer)))),
    }
}
