//! Lets concurrent requests share a slow step at their database, such as a search of all sessions.

use std::sync::{Arc, OnceLock};

use super::sessions::DatabaseError;
use holdfast_base::runtime::TaskLock;
use holdfast_base::sync::Mutex;

/// A request shares only a round that begins after its call, so it never gets an older result than it would alone.
#[derive(Default)]
pub(super) struct SharedStep<T> {
    next: Mutex<Arc<Round<T>>>,
    turn: TaskLock,
}

#[derive(Default)]
struct Round<T> {
    users: Mutex<Vec<String>>,
    result: OnceLock<T>,
}

impl<T: Clone + Default> SharedStep<T> {
    /// The first request of a round runs `step` for the users of all. Returns `None` if the caller must run the step alone,
    /// because a failure may concern only another user.
    pub async fn run<F: Future<Output = Result<T, DatabaseError>>>(
        &self,
        user: &str,
        step: impl FnOnce(Vec<String>) -> F,
    ) -> Result<Option<T>, DatabaseError> {
        let round = {
            let next = self.next.lock();
            next.users.lock().push(user.into());
            Arc::clone(&*next)
        };
        let _turn = self.turn.lock().await;
        let users = {
            let mut next = self.next.lock();
            if !Arc::ptr_eq(&*next, &round) {
                return Ok(round.result.get().cloned());
            }
            *next = Arc::default();
            std::mem::take(&mut *round.users.lock())
        };
        let is_shared = users.len() > 1;
        match step(users).await {
            Err(failure) if is_shared && failure.is_refusal() => Ok(None),
            done => done.map(|result| Some(round.result.get_or_init(|| result).clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn requests_share_only_a_later_round_that_succeeds() {
        let shared = SharedStep::<String>::default();
        let step = |users: Vec<String>| async move {
            tokio::task::yield_now().await;
            let users = users.concat();
            if users.contains('x') { Err(DatabaseError::Refused(users)) } else { Ok(users) }
        };
        for (users, later) in [(["a", "b", "c"], Some("bc")), (["a", "b", "x"], None)] {
            let results = join_all(users.map(|user| shared.run(user, step))).await;
            let results: Vec<_> = results.iter().map(|result| result.as_ref().unwrap().as_deref()).collect();
            assert_eq!(results, [Some("a"), later, later]);
        }
        assert!(shared.run("x", step).await.is_err());
    }
}
