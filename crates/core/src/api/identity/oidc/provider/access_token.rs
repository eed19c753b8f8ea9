//! The access token of a client. Only `userinfo` reads it, so it has a MAC in place of a signature, which would take as long
//! as the ID token's.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::keys::NamedKey;
use crate::api::identity::oidc::tokens::{sign_claims, verified_claims};
use holdfast_backend::logical::Result;
use holdfast_base::secret::Secret;

/// The cluster version from which all nodes accept a MAC. Earlier tokens are JWTs.
const MAC_VERSION: u32 = 8;

type Claims = Map<String, Value>;

pub(super) async fn create(
    core: &Core,
    context: &EndpointContext<'_>,
    key: &NamedKey,
    claims: Claims,
) -> Result<String> {
    if core.raft.cluster_version() < MAC_VERSION {
        return sign_claims(key, &claims);
    }
    let text = Value::from(claims).to_string();
    Ok(URL_SAFE_NO_PAD.encode([&compute_mac(core, context, &text).await?[..], text.as_bytes()].concat()))
}

/// Returns `None` unless this server has created the token. The token may have expired.
pub(super) async fn verify(core: &Core, context: &mut EndpointContext<'_>, token: &str) -> Result<Option<Claims>> {
    let Ok(bytes) = URL_SAFE_NO_PAD.decode(token) else { return verified_claims(core, context, token).await };
    let Some((mac, Ok(text))) = bytes.split_first_chunk::<32>().map(|(mac, text)| (mac, str::from_utf8(text))) else {
        return Ok(None);
    };
    let is_own = Secret::new(compute_mac(core, context, text).await?.to_vec()).constant_time_eq(mac);
    Ok(is_own.then(|| serde_json::from_str(text).ok()).flatten())
}

/// The key of batch tokens may be the salt of token ids, whose HMACs are storage keys. So the MAC has a key of its own.
async fn compute_mac(core: &Core, context: &EndpointContext<'_>, text: &str) -> Result<[u8; 32]> {
    let key = blake3::derive_key("holdfast 1: access token of OIDC", &core.access.batch_key(context.unsealed).await?.0);
    Ok(blake3::keyed_hash(&key, text.as_bytes()).into())
}
