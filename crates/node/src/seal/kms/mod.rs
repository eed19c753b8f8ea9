//! Seals that are services (KMS): each encrypts and decrypts the seal key with a key that never leaves the service.

mod aws;
mod azure;
mod factory;
mod google;
mod pkcs11;
mod retry;
mod secret_setting;
mod static_key;
mod transit;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

pub use aws::{AwsKms, AwsOptions};
pub use azure::{AzureKeyVault, AzureOptions};
pub use factory::create_kms;
pub use google::{GoogleKms, GoogleOptions};
pub use secret_setting::SecretSetting;
pub use static_key::StaticKeys;
pub use transit::{Transit, TransitOptions};

use holdfast_base::runtime::Entropy;
use holdfast_outbound::TransportErrorKind;
use holdfast_outbound::cloud::TokenError;
use holdfast_outbound::{BufferedResponse, TransportError};

/// A service that encrypts keys.
pub trait Kms: Send + Sync + 'static {
    /// Returns the name of the encrypting key in the configuration.
    fn key_id(&self) -> String;

    /// Encrypts a key of 32 bytes. `context`, which is not secret, is its associated data if the service supports that.
    fn wrap<'a>(&'a self, key: &'a [u8], context: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>>;

    /// Decrypts with the key that encrypted the value. That may be an older key than the one in the configuration.
    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>>;

    /// Checks the key that a cluster names to a node that has not joined it yet. The node's credentials may also
    /// decrypt with the key of another cluster, or with a key that a stranger has shared.
    ///
    /// # Errors
    /// If the node must not trust a cluster because of this key.
    fn check_offered_key<'a>(&'a self, key_id: &'a str) -> BoxFuture<'a, Result<(), KmsError>> {
        let _ = key_id;
        Box::pin(std::future::ready(Ok(())))
    }

    /// Decrypts a value that the same seal of Vault or OpenBao has encrypted, without associated data. `key_id` is their
    /// name of the key.
    fn unwrap_foreign<'a>(
        &'a self,
        key_id: &'a str,
        blob: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(async move {
            let (key_id, blob) = (self.foreign_key_id(key_id), Bytes::copy_from_slice(blob));
            self.unwrap(&WrappedKey { key_id, context: String::new(), blob }).await
        })
    }

    /// Returns [`WrappedKey::key_id`] for a key that Vault or OpenBao has named `key_id`.
    fn foreign_key_id(&self, key_id: &str) -> String {
        let _ = key_id;
        self.key_id()
    }

    /// Returns whether the key is missing, and the configuration allows [`Kms::create_missing_key`] to create it.
    fn awaits_key(&self) -> BoxFuture<'_, Result<bool, KmsError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Only an init or a change of the seal calls this: a key that a check has created would hide the loss of the right one.
    fn create_missing_key(&self) -> BoxFuture<'_, Result<(), KmsError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Describes the service's own cluster, if it speaks the Vault API.
    fn target(&self) -> BoxFuture<'_, Result<TargetCluster, KmsError>> {
        Box::pin(std::future::ready(Ok(TargetCluster::default())))
    }

    /// Renews credentials that would expire. Returns the time until the next call; `None` if there is nothing to renew.
    fn tend(&self) -> BoxFuture<'_, Result<Option<Duration>, KmsError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// The cluster behind a transit seal.
#[derive(Default)]
pub struct TargetCluster {
    pub id: Option<String>,
    pub is_sealed_by_transit: bool,
}

/// An encrypted key and what decrypting it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedKey {
    /// The exact key or version that encrypted, as the service names it.
    pub key_id: String,
    /// Associated data.
    pub context: String,
    /// The ciphertext that the service returned.
    pub blob: Bytes,
}

/// The condition under which a failed call can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetryClass {
    /// Wait: the service is out of reach, busy or broken.
    Wait,
    /// An operator has to change a permission, the state of a key, or a credential, outside of Holdfast.
    Person,
    /// The configuration of the seal is wrong for the service or for the encrypted key.
    Configuration,
}

impl RetryClass {
    /// Returns the name in status and metrics.
    pub fn name(self) -> &'static str {
        match self {
            RetryClass::Wait => "passing",
            RetryClass::Person => "person",
            RetryClass::Configuration => "configuration",
        }
    }
}

/// The reason why a call to a seal's service failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KmsError {
    pub remedy: RetryClass,
    /// The error and its remedy. Never contains a credential or a key.
    pub text: String,
}

impl KmsError {
    fn transient(text: impl Into<String>) -> KmsError {
        KmsError { remedy: RetryClass::Wait, text: text.into() }
    }

    pub fn needs_operator(text: impl Into<String>) -> KmsError {
        KmsError { remedy: RetryClass::Person, text: text.into() }
    }

    pub fn configuration(text: impl Into<String>) -> KmsError {
        KmsError { remedy: RetryClass::Configuration, text: text.into() }
    }
}

impl fmt::Display for KmsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for KmsError {}

impl From<TransportError> for KmsError {
    fn from(broken: TransportError) -> KmsError {
        // An untrusted certificate stays untrusted until an operator changes it.
        match broken.kind {
            TransportErrorKind::TlsMisconfigured => KmsError::configuration(broken.reason),
            TransportErrorKind::NotSent | TransportErrorKind::Unanswered => KmsError::transient(broken.reason),
        }
    }
}

impl From<TokenError> for KmsError {
    fn from(error: TokenError) -> KmsError {
        match error {
            TokenError::Unanswered(broken) => broken.into(),
            TokenError::Busy(text) => KmsError::transient(text),
            TokenError::Refused(text) => KmsError::needs_operator(text),
            TokenError::Settings(text) => KmsError::configuration(text),
        }
    }
}

/// Encrypts and decrypts random bytes, so that a missing permission shows before the key is needed. Returns the key
/// that encrypts now.
///
/// # Errors
/// If encrypting or decrypting fails.
pub async fn probe(kms: &dyn Kms, entropy: &Entropy) -> Result<String, KmsError> {
    let bytes: Zeroizing<[u8; 32]> = Zeroizing::new(entropy.bytes());
    let wrapped = kms.wrap(bytes.as_slice(), PROBE).await?;
    let back = kms.unwrap(&wrapped).await?;
    match holdfast_base::secret::Secret::new(back.to_vec()).constant_time_eq(bytes.as_slice()) {
        true => Ok(wrapped.key_id),
        false => Err(KmsError::transient("the service decrypted a test value incorrectly")),
    }
}

const PROBE: &str = "probe";

/// Returns the result of [`Kms::check_offered_key`].
fn require_own_key(key_id: &str, is_own: bool) -> Result<(), KmsError> {
    match is_own {
        true => Ok(()),
        false => Err(KmsError::configuration(format!(
            "the cluster is sealed by the key {key_id:?}, but this node joins only with the key of its own stanza"
        ))),
    }
}

/// Returns the name of a key as a part of a path. A joining node requests the key that another node named, perhaps a
/// malicious one. The name must not change the meaning of the request, for example to a revocation of the node's own
/// token.
fn check_path_segment(key: &str) -> Result<&str, KmsError> {
    match key.contains(['?', '#']) {
        true => Err(KmsError::configuration(format!("{key:?} is not a valid name of a key"))),
        false => Ok(key),
    }
}

/// Returns the start of a service's answer, for a message.
fn response_excerpt(answer: &BufferedResponse) -> String {
    holdfast_outbound::response_excerpt(answer.status, &answer.body)
}

#[cfg(test)]
mod tests;
