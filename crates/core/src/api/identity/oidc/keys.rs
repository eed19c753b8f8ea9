//! Keys that sign identity tokens. The next key is published before it is used, so that clients which cache the public
//! keys already know it. A key that is too old is replaced when the next token is signed.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::provider::{DEFAULT, check_key_unused, check_unused};
use crate::api::identity::oidc::{DAY, Role, list_in_read_set, select_users};
use crate::api::identity::optional_text;
use crate::jobs::gate::admits_rotation;
use crate::request::oidc_references;
use holdfast_backend::jws::{ES512, JwsSigner};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::timing::unless_future;
use holdfast_backend::{MountTxn, json as record, record_cache};
use holdfast_base::runtime::{Entropy, Offload, Pool, UnixTime};
use holdfast_node::unseal::response_without_envelope;

pub(super) const KEYS: &str = "oidc/key/";

/// Maximum number of named keys.
pub(super) const KEYS_MAX: usize = 100;

/// Maximum number of old public keys for verification of each named key. Further rotations delete the oldest one.
const OLD_MAX: usize = 20;

pub(super) const ALGORITHMS: [&str; 7] = ["RS256", "RS384", "RS512", "ES256", "ES384", ES512, "EdDSA"];

/// Record of a named key.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NamedKey {
    pub algorithm: String,
    pub rotation_period: Duration,
    pub verification_ttl: Duration,
    pub allowed_client_ids: Vec<String>,
    pub signing: SigningKeyPair,
    pub next: SigningKeyPair,
    pub old: Vec<RetiredKey>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct SigningKeyPair {
    /// PEM: PKCS #8, or PKCS #1 for an imported RSA key.
    pub pem: String,
    /// Public key as a JWK, with its id.
    pub public: Value,
    /// When the key started to sign tokens.
    pub since: UnixTime,
    #[serde(skip)]
    pub signer: Arc<OnceLock<Option<JwsSigner>>>,
}

/// Public key of a pair that no longer signs tokens.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RetiredKey {
    pub public: Value,
    pub until: UnixTime,
}

impl SigningKeyPair {
    /// Generates a key pair. This is slow for RSA.
    async fn generate(algorithm: &str, entropy: &Entropy, offload: &Offload) -> Result<SigningKeyPair> {
        let id = entropy.uuid();
        let seed: [u8; 32] = entropy.bytes();
        let name = algorithm.to_string();
        let made = offload.run(Pool::Compute, move || generate_pem(&name, &seed)).await;
        let mut pair = SigningKeyPair { pem: made?, ..SigningKeyPair::default() };
        let mut public = pair.signer(algorithm)?.public_jwk().ok_or_else(key_error)?;
        (public["kid"], public["use"]) = (id.into(), "sig".into());
        pair.public = public;
        Ok(pair)
    }

    /// Returns a token with these claims.
    pub(super) fn sign(&self, algorithm: &str, claims: &Map<String, Value>) -> Result<String> {
        let id = self.public["kid"].as_str().unwrap_or_default();
        self.signer(algorithm)?.sign(id, claims).ok_or_else(key_error)
    }

    /// A new algorithm replaces the key pairs, so each pair has only one.
    fn signer(&self, algorithm: &str) -> Result<&JwsSigner> {
        self.signer.get_or_init(|| JwsSigner::from_pem(algorithm, &self.pem)).as_ref().ok_or_else(key_error)
    }
}

pub(super) fn generate_pem(algorithm: &str, seed: &[u8; 32]) -> Result<String> {
    let algorithm = match algorithm {
        "ES256" => &rcgen::PKCS_ECDSA_P256_SHA256,
        "ES384" => &rcgen::PKCS_ECDSA_P384_SHA384,
        ES512 => &rcgen::PKCS_ECDSA_P521_SHA512,
        "EdDSA" => {
            // RFC 8410: the seed is in an octet string within the octet string of PKCS #8.
            const BEFORE: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
            return Ok(pem::encode(&pem::Pem::new("PRIVATE KEY", [&BEFORE[..], seed].concat())));
        }
        _ => &rcgen::PKCS_RSA_SHA256,
    };
    rcgen::KeyPair::generate_for(algorithm).map(|pair| pair.serialize_pem()).map_err(|_| key_error())
}

fn key_error() -> Error {
    Error::Internal("a key for identity tokens could not be generated or read".into())
}

impl NamedKey {
    /// Replaces both key pairs: the present one and the next one.
    async fn replace_key_pairs(
        &mut self,
        algorithm: &str,
        now: UnixTime,
        entropy: &Entropy,
        offload: &Offload,
    ) -> Result<()> {
        let signing = SigningKeyPair::generate(algorithm, entropy, offload).await?;
        let next = SigningKeyPair::generate(algorithm, entropy, offload).await?;
        let last = std::mem::replace(&mut self.signing, SigningKeyPair { since: now, ..signing });
        if !last.pem.is_empty() {
            self.old.insert(0, RetiredKey { public: last.public, until: now.plus(self.verification_ttl) });
        }
        (self.next, self.algorithm) = (next, algorithm.into());
        Ok(())
    }

    /// Makes the next key pair the signing one. The old public key is kept for `keep`.
    async fn rotate(&mut self, keep: Duration, now: UnixTime, entropy: &Entropy, offload: &Offload) -> Result<()> {
        let fresh = SigningKeyPair::generate(&self.algorithm, entropy, offload).await?;
        let next = SigningKeyPair { since: now, ..std::mem::replace(&mut self.next, fresh) };
        let last = std::mem::replace(&mut self.signing, next);
        self.old.retain(|old| old.until > now);
        self.old.insert(0, RetiredKey { public: last.public, until: now.plus(keep) });
        self.old.truncate(OLD_MAX);
        Ok(())
    }

    /// Returns all public keys that verify tokens now or after the next rotation.
    pub(super) fn public_jwks(&self, now: UnixTime) -> impl Iterator<Item = &Value> {
        let old = self.old.iter().filter(move |old| old.until > now).map(|old| &old.public);
        [&self.signing.public, &self.next.public].into_iter().chain(old)
    }
}

pub(super) async fn find_key(context: &mut EndpointContext<'_>, name: &str) -> Result<Option<NamedKey>> {
    record::get(&mut context.mount_view(), &format!("{KEYS}{name}")).await
}

/// Like [`find_key`], but creates the default key if it does not exist.
pub(super) async fn load_key_or_default(
    core: &Core,
    context: &mut EndpointContext<'_>,
    name: &str,
) -> Result<Option<NamedKey>> {
    let found = find_key(context, name).await?;
    if found.is_some() || name != DEFAULT {
        return Ok(found);
    }
    let mut key = NamedKey {
        rotation_period: DAY,
        verification_ttl: DAY,
        allowed_client_ids: vec!["*".into()],
        ..NamedKey::default()
    };
    let runtime = &core.runtime;
    key.replace_key_pairs(ALGORITHMS[0], context.now, &runtime.entropy, &runtime.offload).await?;
    record::put(&mut context.mount_view(), &format!("{KEYS}{name}"), &key);
    Ok(Some(key))
}

/// Returns a named key for signing. Rotates the key first if it is too old.
pub(super) async fn load_signing_key(
    core: &Core,
    context: &mut EndpointContext<'_>,
    name: &str,
) -> Result<Option<Arc<NamedKey>>> {
    let Some(mut key) = find_cached_key(core, context, name).await? else { return Ok(None) };
    if context.now.since(unless_future(key.signing.since, context.now)) >= key.rotation_period
        && admits_rotation(core).await?
    {
        let (runtime, key) = (&core.runtime, Arc::make_mut(&mut key));
        key.rotate(key.verification_ttl, context.now, &runtime.entropy, &runtime.offload).await?;
        record::put(&mut context.mount_view(), &format!("{KEYS}{name}"), key);
    }
    Ok(Some(key))
}

async fn find_cached_key(core: &Core, context: &mut EndpointContext<'_>, name: &str) -> Result<Option<Arc<NamedKey>>> {
    let memory = core.mounts.open_cache(context.unsealed, &context.authorized.mount).await?;
    record_cache::get(&mut context.mount_view(), &memory, &format!("{KEYS}{name}"), record::decode::<NamedKey>).await
}

pub(super) async fn key_names(context: &mut EndpointContext<'_>) -> Result<Vec<String>> {
    context.mount_view().list(KEYS, "", KEYS_MAX).await
}

/// Returns the public key with this id as a JWK.
pub(super) async fn find_public_key(core: &Core, context: &mut EndpointContext<'_>, id: &str) -> Result<Option<Value>> {
    for name in key_names(context).await? {
        let key = find_cached_key(core, context, &name).await?.unwrap_or_default();
        if let Some(public) = key.public_jwks(context.now).find(|public| public["kid"] == id) {
            return Ok(Some(public.clone()));
        }
    }
    Ok(None)
}

/// Returns the public keys of these named keys as a JWK set.
pub(super) async fn key_set_response(
    core: &Core,
    context: &mut EndpointContext<'_>,
    names: Vec<String>,
) -> Result<Response> {
    let mut found = Vec::new();
    for name in names {
        found.extend(find_cached_key(core, context, &name).await?);
    }
    let keys: Vec<&Value> = found.iter().flat_map(|key| key.public_jwks(context.now)).collect();
    Ok(response_without_envelope(BTreeMap::from([("keys", keys)])))
}

pub(super) async fn read_key(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let key = find_key(context, context.param()).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "algorithm": key.algorithm,
        "allowed_client_ids": key.allowed_client_ids,
        "rotation_period": key.rotation_period.as_secs(),
        "verification_ttl": key.verification_ttl.as_secs(),
    })))
}

pub(super) async fn write_key(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found = find_key(context, context.param()).await?;
    let is_new = found.is_none();
    let mut key =
        found.unwrap_or_else(|| NamedKey { rotation_period: DAY, verification_ttl: DAY, ..NamedKey::default() });
    key.rotation_period = context.request.duration("rotation_period")?.unwrap_or(key.rotation_period);
    let verification_ttl = context.request.duration("verification_ttl")?.unwrap_or(key.verification_ttl);
    if verification_ttl < key.verification_ttl && !is_new {
        let mut users = select_roles(context, |role| role.ttl > verification_ttl).await?;
        users.extend(super::provider::clients_of_key(context, verification_ttl).await?);
        if !users.is_empty() {
            return Err(Error::field(
                "verification_ttl",
                &format!(
                    "the tokens of these roles or clients live longer, and would fail after a rotation: {}",
                    users.join(", ")
                ),
            ));
        }
    }
    key.verification_ttl = verification_ttl;
    key.allowed_client_ids = context.request.list("allowed_client_ids")?.unwrap_or(key.allowed_client_ids);
    if key.rotation_period < Duration::from_secs(60) {
        return Err(Error::invalid("rotation_period must be at least one minute"));
    }
    if key.verification_ttl > 10 * key.rotation_period {
        return Err(Error::invalid("verification_ttl cannot be longer than 10x rotation_period"));
    }
    let algorithm = optional_text(context, "algorithm")?;
    let algorithm = algorithm.or(Some(key.algorithm.clone()).filter(|known| !known.is_empty()));
    let algorithm = algorithm.unwrap_or_else(|| "RS256".into());
    if is_new && list_in_read_set(context, KEYS).await?.len() >= KEYS_MAX {
        return Err(Error::invalid(format!("there are already {KEYS_MAX} keys, which is the maximum")));
    }
    if algorithm != key.algorithm {
        let runtime = &core.runtime;
        key.replace_key_pairs(&algorithm, context.now, &runtime.entropy, &runtime.offload).await?;
    }
    let place = format!("{KEYS}{}", context.param());
    record::put(&mut context.mount_view(), &place, &key);
    Ok(Response::empty())
}

pub(super) async fn rotate_key(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found = find_key(context, context.param()).await?;
    let mut key = found.ok_or_else(|| Error::invalid(format!("no named key found at {:?}", context.param())))?;
    let keep = context.request.duration("verification_ttl")?.unwrap_or(key.verification_ttl);
    key.rotate(keep, context.now, &core.runtime.entropy, &core.runtime.offload).await?;
    let place = format!("{KEYS}{}", context.param());
    record::put(&mut context.mount_view(), &place, &key);
    Ok(Response::empty())
}

/// Returns the names of the roles that use the request's key and are `chosen`.
async fn select_roles(
    context: &mut EndpointContext<'_>,
    chosen: impl Fn(Role) -> bool + Send + Sync,
) -> Result<Vec<String>> {
    select_users(context, &oidc_references::ROLES, oidc_references::KEY, chosen).await
}

pub(super) async fn delete_key(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let users = select_roles(context, |_| true).await?;
    check_unused("key", context.param(), "roles", users)?;
    check_key_unused(context).await?;
    let place = format!("{KEYS}{}", context.param());
    context.mount_view().delete(&place);
    Ok(Response::empty())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_next_key_is_published_before_it_signs() {
        let (entropy, offload) = (Entropy::seeded_u64(1), Offload::inline());
        for algorithm in ["ES256", "ES384", "ES512", "EdDSA"] {
            let pair = || SigningKeyPair::generate(algorithm, &entropy, &offload).now_or_never().unwrap().unwrap();
            let mut key =
                NamedKey { algorithm: algorithm.into(), signing: pair(), next: pair(), ..NamedKey::default() };
            let published: Vec<Value> = key.public_jwks(UnixTime(0)).cloned().collect();
            key.rotate(Duration::from_secs(1), UnixTime(5), &entropy, &offload).now_or_never().unwrap().unwrap();
            assert_eq!(key.signing.public, published[1]);
            assert!(key.public_jwks(UnixTime(5)).any(|public| *public == published[0]));
            assert!(!key.public_jwks(UnixTime(5).plus(Duration::from_secs(1))).any(|public| *public == published[0]));
        }
    }
}
