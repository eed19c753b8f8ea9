//! Repeats calls that a busy KMS has refused. Otherwise one throttled call would fail an init or a change of the seal.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{Kms, KmsError, RetryClass, TargetCluster, WrappedKey};

/// The pauses between the attempts.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(300)];

/// Time after which a call is not repeated: a service that is silent must not delay the next seal several times.
const RETRY_WINDOW: Duration = Duration::from_secs(2);

/// A KMS whose calls are repeated after temporary errors.
pub(super) struct Retrying<K>(pub K);

async fn with_retries<'a, T>(call: impl Fn() -> BoxFuture<'a, Result<T, KmsError>>) -> Result<T, KmsError> {
    let began = Instant::now();
    for pause in PAUSES {
        match call().await {
            Err(error) if error.remedy == RetryClass::Wait && began.elapsed() < RETRY_WINDOW => {
                tracing::debug!(%error, "a call to the KMS failed, retrying");
            }
            done => return done,
        }
        tokio::time::sleep(pause).await;
    }
    call().await
}

impl<K: Kms> Kms for Retrying<K> {
    fn key_id(&self) -> String {
        self.0.key_id()
    }

    fn wrap<'a>(&'a self, key: &'a [u8], context: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>> {
        Box::pin(with_retries(move || self.0.wrap(key, context)))
    }

    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(with_retries(move || self.0.unwrap(wrapped)))
    }

    fn check_offered_key<'a>(&'a self, key_id: &'a str) -> BoxFuture<'a, Result<(), KmsError>> {
        Box::pin(with_retries(move || self.0.check_offered_key(key_id)))
    }

    fn unwrap_foreign<'a>(
        &'a self,
        key_id: &'a str,
        blob: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(with_retries(move || self.0.unwrap_foreign(key_id, blob)))
    }

    fn awaits_key(&self) -> BoxFuture<'_, Result<bool, KmsError>> {
        Box::pin(with_retries(|| self.0.awaits_key()))
    }

    fn create_missing_key(&self) -> BoxFuture<'_, Result<(), KmsError>> {
        Box::pin(with_retries(|| self.0.create_missing_key()))
    }

    fn target(&self) -> BoxFuture<'_, Result<TargetCluster, KmsError>> {
        Box::pin(with_retries(|| self.0.target()))
    }

    fn tend(&self) -> BoxFuture<'_, Result<Option<Duration>, KmsError>> {
        self.0.tend()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_quick_temporary_errors_are_repeated() {
        for (remedy, seconds, expected) in
            [(RetryClass::Wait, 0, 3), (RetryClass::Wait, 15, 1), (RetryClass::Person, 0, 1)]
        {
            let calls = Cell::new(0);
            let failed: Result<(), _> = with_retries(|| {
                calls.set(calls.get() + 1);
                Box::pin(async move {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    Err(KmsError { remedy, text: String::new() })
                })
            })
            .await;
            assert_eq!((failed.unwrap_err().remedy, calls.get()), (remedy, expected));
        }
    }
}
