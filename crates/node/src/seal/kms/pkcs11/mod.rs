//! `pkcs11`: a key in a hardware security module (HSM), which the server reaches through the vendor's library.
//!
//! Calls are rare, so each has a session of its own: no handle survives an outage of the HSM.

mod error;
mod keys;
mod library;
mod options;
mod token;

use std::sync::Arc;
use std::time::Duration;

use cryptoki::session::Session;
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

use super::{Kms, KmsError, WrappedKey, require_own_key};
use holdfast_base::runtime::{Runtime, TaskLock};
use library::Library;
pub(super) use options::HsmOptions;
use options::{Algorithm, KeyName};

pub(super) struct Hsm {
    runtime: Runtime,
    options: Arc<HsmOptions>,
    deadline: Duration,
    /// The seal makes one call at a time, which satisfies every `max_parallel`. A call that is overdue does not count.
    turn: TaskLock,
}

impl Hsm {
    /// Does not load the library yet: a node with several seals must start without this one.
    pub(super) fn new(runtime: Runtime, options: HsmOptions, deadline: Duration) -> Hsm {
        Hsm { runtime, options: Arc::new(options), deadline, turn: TaskLock::default() }
    }

    /// Runs `work` in a new session, on a thread of the library.
    async fn with_session<T: Send + 'static>(
        &self,
        work: impl Fn(&Session, &HsmOptions) -> Result<T, KmsError> + Send + 'static,
    ) -> Result<T, KmsError> {
        let call = async {
            let _turn = self.turn.lock().await;
            let pin = self.options.pin.get(&self.runtime.disk).await?;
            let options = Arc::clone(&self.options);
            let library = Library::find(&self.runtime.disk, &options.library).await;
            let refused_pin = library.refused_pin(&options.token);
            library.call(move |module| work(&token::log_in(module, &options, &pin, &refused_pin)?, &options)).await
        };
        let overdue = |_| KmsError::transient(format!("the HSM did not answer within {:?}", self.deadline));
        tokio::time::timeout(self.deadline, call).await.map_err(overdue)?
    }
}

impl Kms for Hsm {
    fn key_id(&self) -> String {
        self.options.key.to_string()
    }

    fn wrap<'a>(&'a self, key: &'a [u8], context: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>> {
        Box::pin(async move {
            let (plain, associated) = (Zeroizing::new(key.to_vec()), associated_data(context));
            let entropy = self.runtime.entropy.clone();
            let encrypted = self
                .with_session(move |session, options| keys::encrypt(session, options, &entropy, &associated, &plain));
            let (algorithm, name, blob) = encrypted.await?;
            // The id says how to decrypt, so the configuration may name another key or hash later.
            let key_id = format!("{}:{name}", algorithm.name());
            Ok(WrappedKey { key_id, context: context.into(), blob: blob.into() })
        })
    }

    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(async move {
            let unknown = || KmsError::configuration(format!("{:?} does not name a key of an HSM", wrapped.key_id));
            let (algorithm, key) = parse_key_id(&wrapped.key_id).ok_or_else(unknown)?;
            let (associated, blob) = (associated_data(&wrapped.context), wrapped.blob.clone());
            let entropy = self.runtime.entropy.clone();
            self.with_session(move |session, _| keys::decrypt(session, &key, algorithm, &entropy, &associated, &blob))
                .await
        })
    }

    fn awaits_key(&self) -> BoxFuture<'_, Result<bool, KmsError>> {
        Box::pin(async move { Ok(self.options.generates_key && self.with_session(keys::is_missing).await?) })
    }

    fn create_missing_key(&self) -> BoxFuture<'_, Result<(), KmsError>> {
        Box::pin(async move {
            if !self.options.generates_key {
                return Ok(());
            }
            let entropy = self.runtime.entropy.clone();
            self.with_session(move |session, options| keys::create_if_missing(session, options, &entropy)).await
        })
    }

    /// The PIN gives access to all keys of the token. Another key may belong to another cluster, or be an RSA key whose
    /// public part everybody knows.
    fn check_offered_key<'a>(&'a self, key_id: &'a str) -> BoxFuture<'a, Result<(), KmsError>> {
        let own = &self.options.key;
        // One stanza may have the id in addition to the label, and another not.
        let is_own = |key: KeyName| match own.label.is_empty() {
            true => key.id == own.id,
            false => key.label == own.label && (key.id == own.id || key.id.is_empty() || own.id.is_empty()),
        };
        let offered = parse_key_id(key_id).filter(|(algorithm, _)| self.options.algorithms.contains(algorithm));
        Box::pin(std::future::ready(require_own_key(key_id, offered.is_some_and(|(_, key)| is_own(key)))))
    }

    /// Vault Enterprise has a format of its own, and seal-wraps further records.
    fn unwrap_foreign<'a>(&'a self, _: &'a str, _: &'a [u8]) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(std::future::ready(Err(KmsError::configuration(
            "the formats of Vault and OpenBao for an HSM are not supported: migrate the old cluster to shares, convert \
             a new snapshot, and migrate the new cluster to the HSM",
        ))))
    }
}

fn parse_key_id(key_id: &str) -> Option<(Algorithm, KeyName)> {
    let (algorithm, key) = key_id.split_once(':')?;
    Some((Algorithm::from_name(algorithm)?, KeyName::parse(key)?))
}

fn associated_data(context: &str) -> Vec<u8> {
    [b"holdfast pkcs11 seal 1\0", context.as_bytes()].concat()
}

#[cfg(test)]
mod tests;
