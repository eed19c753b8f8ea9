//! The endpoints of `operator generate-root -config`: a token for the holder of a member's data directory and of the seal,
//! in a cluster without recovery keys. [`holdfast_node::unseal::local_access`] has the proof.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::Core;
use crate::api::endpoint::{Endpoint, HandlerFunctions, read, serve, update};
use crate::api::sys::generate_root::current_seal_config;
use crate::request::operation_token;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::{codec, schema};
use holdfast_base::telemetry::Metric;
use holdfast_node::token_store;
use holdfast_node::unseal::init::root_token_entry;
use holdfast_node::unseal::local_access::AccessProof;

/// Maximum length of the field `user` in bytes.
const USER_BYTES_MAX: usize = 256;

const PROOF: &[Field] = &[
    Field::new("user", FieldKind::Text, "The caller's account on the node's machine."),
    Field::new("node_signature", FieldKind::Any, "Signature of the nonce by the private key of a member."),
    Field::new("seal_signature", FieldKind::Any, "Signature of the nonce by the seal key."),
];
const CHALLENGE: &[Field] = &[
    Field::new("nonce", FieldKind::Text, "The text to sign, which is valid for one token."),
    Field::new("seal_config", FieldKind::Any, "The seal key, encrypted by each seal."),
];
const NEW_TOKEN: &[Field] = &[
    Field::new("encrypted_token", FieldKind::Text, "The token, which only the holder of the seal key can decrypt."),
    Field::new("accessor", FieldKind::Text, "Accessor of the token."),
    Field::new("node_id", FieldKind::Text, "The member whose key has signed."),
];

const READ: OperationHandler<HandlerFunctions> = read("Returns a challenge.", serve!(anonymous = read_challenge))
    .with_response_fields(CHALLENGE)
    .without_authentication();

const fn redeem(function: HandlerFunctions) -> OperationHandler<HandlerFunctions> {
    update("Checks the signatures and creates the token.", function)
        .journaled()
        .with_response_fields(NEW_TOKEN)
        .without_authentication()
}

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "generate-root/local",
        about: "Used by `operator generate-root -config`: a root token for a cluster without recovery keys.",
        fields: PROOF,
        verbs: &[READ, redeem(serve!(anonymous = create_token, value(TokenKind::Root)))],
    },
    Endpoint {
        path: "replication/dr/secondary/generate-operation-token/local",
        about: "Used by `operator generate-root -dr-token -config`: a token for a secondary without recovery keys.",
        fields: PROOF,
        verbs: &[
            READ.on_secondary(),
            redeem(serve!(anonymous = create_token, value(TokenKind::Operation))).on_secondary(),
        ],
    },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenKind {
    Root,
    Operation,
}

impl TokenKind {
    fn check_site(self, core: &Core) -> Result<()> {
        match self == TokenKind::Operation && !core.replication.is_secondary() {
            true => Err(operation_token::not_secondary_error()),
            false => Ok(()),
        }
    }
}

async fn read_challenge(core: &Core, _: &Request) -> Result<Response> {
    core.node.require_unsealed_active().await?;
    Ok(Response::data(json!(core.node.create_local_challenge(&current_seal_config(core).await?)?)))
}

async fn create_token(core: &Core, request: &Request, kind: TokenKind) -> Result<Response> {
    let (node, entropy) = (&core.node, &core.runtime.entropy);
    let unsealed = node.require_unsealed_active().await?;
    node.self_init.require_finished()?;
    kind.check_site(core)?;
    let proof: AccessProof = serde_json::from_value(Value::Object(request.data.clone()))
        .map_err(|_| Error::invalid("user, node_signature or seal_signature is missing or malformed"))?;
    if proof.user.len() > USER_BYTES_MAX {
        return Err(Error::field("user", &format!("exceeds the limit of {USER_BYTES_MAX} bytes")));
    }
    let mut txn = core.state.begin_job(&unsealed, NamespaceId::ROOT, node.active_term().ok_or(Error::Standby)?);
    // The commit fails if recovery keys are created after this read.
    let key = schema::key(schema::Kind::SealConfig, b"");
    let config =
        txn.raw_txn().get(&key).await?.ok_or_else(|| Error::Internal("there is no seal configuration".into()))?;
    let node_id = node.redeem_local_proof(&unsealed, &codec::decode(&key, &config.value)?, &proof)?;

    let (id, salt) = (Zeroizing::new(token::id::new_service_id(entropy)), &unsealed.secrets.salt);
    let mut entry = root_token_entry(token::id::new_accessor(entropy), core.access.time.for_access());
    entry.metadata =
        BTreeMap::from([("local_node_id".into(), node_id.clone()), ("local_user".into(), proof.user.clone())]);
    match kind {
        TokenKind::Root => token_store::create(&mut txn, salt, &salt.hash(&id), &entry),
        TokenKind::Operation => operation_token::create(&mut txn, &salt.hash(&id), &entry),
    }
    core.state.commit(txn).await.map_err(|error| match error {
        Error::Conflict => Error::Unavailable("the active node or the seal changed: repeat the command".into()),
        error => error,
    })?;
    // A promotion before the commit has not deleted an operation token, so nobody may learn its id.
    kind.check_site(core)?;
    if matches!(kind, TokenKind::Root) {
        core.metrics.add(Metric::RootTokens, 1);
    }
    let accessor = &entry.accessor;
    tracing::warn!(?kind, node_id, user = ?proof.user, accessor, "a token was created from a data directory and the seal");
    let encrypted = node.encrypt_local_token(&unsealed, &id);
    Ok(Response::data(json!({ "encrypted_token": encrypted, "accessor": accessor, "node_id": node_id })))
}
