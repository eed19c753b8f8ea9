//! `sys/generate-root/*` (without a token, for emergencies) and `sys/generate-root-token/*` (with a token): create a
//! new root token from enough unseal shares. On a DR secondary, `generate-operation-token/*` creates a DR operation
//! token in the same way.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::Core;
use crate::api::endpoint::{
    Endpoint, EndpointContext, HandlerFunctions, delete, read, serve, update, without_token_or_envelope,
};
use crate::request::operation_token;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::SealConfig;
use holdfast_base::telemetry::Metric;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;
use holdfast_node::unseal::attempts::root_token::TokenEncoding;
use holdfast_node::unseal::attempts::{self, AttemptAuth, AttemptList, AttemptSlot};
use holdfast_node::unseal::init::root_token_entry;
use holdfast_node::unseal::response_without_envelope;

const STATUS: &[Field] = &[
    Field::new("started", FieldKind::Flag, "Whether an attempt is in progress."),
    Field::new("nonce", FieldKind::Text, "Id of the attempt; empty while several attempts wait for their first share."),
    Field::new("progress", FieldKind::Integer, "Number of shares received so far."),
    Field::new("required", FieldKind::Integer, "Number of required shares."),
    Field::new("complete", FieldKind::Flag, "Whether the root token was created."),
    Field::new(
        "encoded_token",
        FieldKind::Text,
        "The token in base64, XORed with the one-time password or encrypted with PGP.",
    ),
    Field::new("encoded_root_token", FieldKind::Text, "Older name of `encoded_token`."),
    Field::new("otp", FieldKind::Text, "The one-time password, if the server generated it for this request."),
    Field::new("otp_length", FieldKind::Integer, "Length of the one-time password."),
    Field::new(
        "pgp_fingerprint",
        FieldKind::Text,
        "Fingerprint of the PGP key that encrypts the token, if there is one.",
    ),
];
const fn attempt_operations(
    show: HandlerFunctions,
    begin: HandlerFunctions,
    end: HandlerFunctions,
) -> [OperationHandler<HandlerFunctions>; 3] {
    [
        read("Returns the state of the attempt.", show).with_response_fields(STATUS),
        update("Starts an attempt to create a root token.", begin)
            .journaled()
            .in_rehearsal()
            .allows_large_body()
            .with_response_fields(STATUS),
        delete("Cancels the attempt.", end).journaled().in_rehearsal(),
    ]
}
const fn share_operations(give: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [update("Adds an unseal share; the last required share returns the token.", give)
        .journaled()
        .in_rehearsal()
        .with_response_fields(STATUS)]
}
const OPEN_ATTEMPT: &[OperationHandler<HandlerFunctions>] = &without_token_or_envelope(attempt_operations(
    serve!(anonymous = read_attempt_without_token, value(TokenPurpose::Root)),
    serve!(anonymous = start_attempt_without_token, value(TokenPurpose::Root)),
    serve!(cancel_anonymous_attempt, value(TokenPurpose::Root), anonymous(HandlerDecides) = cancel_own_attempt),
));
const ATTEMPT_FIELDS: &[Field] = &[
    Field::new(
        "otp",
        FieldKind::Text,
        "A one-time password of 95 or, as for Vault, 28 characters. Without it the server generates one.",
    )
    .secret(),
    Field::new(
        "pgp_key",
        FieldKind::Text,
        "A PGP key in base64, which encrypts the token instead of a one-time password.",
    ),
];
const EMPTY_INPUT: &str = "provided 'encoded_token' or 'otp' is empty";
const UPDATE_FIELDS: &[Field] = &[
    Field::new("key", FieldKind::Text, "An unseal share, in hex or base64.").required().checked_by_function().secret(),
    Field::new("nonce", FieldKind::Text, "Id of the attempt."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "generate-root",
        about: "Older name of `generate-root/attempt`.",
        fields: ATTEMPT_FIELDS,
        verbs: OPEN_ATTEMPT,
    },
    Endpoint {
        path: "generate-root/attempt",
        about: "An attempt to create a root token from unseal shares. Only its one-time password or sudo cancels it.",
        fields: ATTEMPT_FIELDS,
        verbs: OPEN_ATTEMPT,
    },
    Endpoint {
        path: "generate-root/update",
        about: "Unseal shares for the attempt to create a root token.",
        fields: UPDATE_FIELDS,
        verbs: &without_token_or_envelope(share_operations(serve!(
            anonymous = submit_share_without_token,
            value(TokenPurpose::Root)
        ))),
    },
    Endpoint {
        path: "generate-root-token/attempt",
        about: "A separate attempt for callers with a token. Callers without a token cannot see or cancel it.",
        fields: ATTEMPT_FIELDS,
        verbs: &attempt_operations(serve!(read_attempt), serve!(start_attempt), serve!(cancel_attempt)),
    },
    Endpoint {
        path: "generate-root-token/update",
        about: "Unseal shares for the attempt of callers with a token.",
        fields: UPDATE_FIELDS,
        verbs: &share_operations(serve!(submit_share)),
    },
    Endpoint {
        path: "replication/dr/secondary/generate-operation-token/attempt",
        about: "An attempt to create a DR operation token from the shares of the primary.",
        fields: ATTEMPT_FIELDS,
        verbs: &without_token_or_envelope([
            read(
                "Returns the state of the attempt.",
                serve!(anonymous = read_attempt_without_token, value(TokenPurpose::Operation)),
            )
            .with_response_fields(STATUS)
            .on_secondary(),
            update(
                "Starts an attempt to create the token.",
                serve!(anonymous = start_attempt_without_token, value(TokenPurpose::Operation)),
            )
            .journaled()
            .allows_large_body()
            .with_response_fields(STATUS)
            .on_secondary(),
            delete(
                "Cancels the attempt, with its one-time password or with a DR operation token.",
                serve!(
                    cancel_anonymous_attempt,
                    value(TokenPurpose::Operation),
                    anonymous(HandlerDecides) = cancel_own_attempt
                ),
            )
            .journaled()
            .for_dr_operators(),
        ]),
    },
    Endpoint {
        path: "replication/dr/secondary/generate-operation-token/update",
        about: "Shares of the primary for the attempt to create a DR operation token.",
        fields: UPDATE_FIELDS,
        verbs: &without_token_or_envelope([share_operations(serve!(
            anonymous = submit_share_without_token,
            value(TokenPurpose::Operation)
        ))[0]
            .on_secondary()]),
    },
    Endpoint {
        path: "decode-token",
        about: "Decoding of an encoded root token.",
        fields: &[
            Field::new("encoded_token", FieldKind::Text, "The encoded token.").required_with(EMPTY_INPUT),
            Field::new("otp", FieldKind::Text, "The one-time password that encoded the token.")
                .required_with(EMPTY_INPUT)
                .secret(),
        ],
        verbs: &[update("Decodes a token with its one-time password.", serve!(anonymous = decode_token))
            .this_node()
            .with_response_fields(&[Field::new("token", FieldKind::Text, "The token.")])
            .without_authentication()],
    },
];

type Attempt = attempts::Attempt<TokenEncoding>;

/// The token that an attempt creates, and the proof that its callers give.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TokenPurpose {
    /// A root token, for callers without a token.
    Root,
    RootWithToken,
    /// A DR operation token, for callers without a token.
    Operation,
}

impl TokenPurpose {
    fn needs_no_token(self) -> bool {
        self != TokenPurpose::RootWithToken
    }

    fn attempt_slot(self, core: &Core) -> Result<&AttemptSlot<TokenEncoding>> {
        let attempts = &core.node.attempts;
        match self {
            TokenPurpose::Root => Ok(attempts.root.slot(AttemptAuth::Open)),
            TokenPurpose::RootWithToken => Ok(attempts.root.slot(AttemptAuth::Token)),
            TokenPurpose::Operation if core.replication.is_secondary() => Ok(&attempts.operation),
            TokenPurpose::Operation => Err(operation_token::not_secondary_error()),
        }
    }

    /// Returns the token's name for the log.
    fn token_name(self) -> &'static str {
        if self == TokenPurpose::Operation { "DR operation token" } else { "root token" }
    }
}

async fn read_attempt(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    attempt_status(core, TokenPurpose::RootWithToken).await.map(Response::data)
}

async fn start_attempt(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    start_generation(core, TokenPurpose::RootWithToken, context.request).await.map(Response::data)
}

async fn submit_share(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    add_share(core, TokenPurpose::RootWithToken, context.unsealed, context.request).await.map(Response::data)
}

async fn cancel_attempt(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    with_attempts(core, TokenPurpose::RootWithToken, AttemptList::clear)?;
    Ok(Response::empty())
}

/// Cancels the attempts of other callers without a token. On a primary that needs sudo.
async fn cancel_anonymous_attempt(
    core: &Core,
    context: &mut EndpointContext<'_>,
    purpose: TokenPurpose,
) -> Result<Response> {
    if purpose == TokenPurpose::Root && !context.authorized.sudo {
        return Err(Error::denied());
    }
    with_attempts(core, purpose, AttemptList::clear)?;
    Ok(Response::empty())
}

async fn read_attempt_without_token(core: &Core, _: &Request, purpose: TokenPurpose) -> Result<Response> {
    core.node.require_unsealed_active().await?;
    attempt_status(core, purpose).await.map(response_without_envelope)
}

async fn start_attempt_without_token(core: &Core, request: &Request, purpose: TokenPurpose) -> Result<Response> {
    core.node.require_unsealed_active().await?;
    start_generation(core, purpose, request).await.map(response_without_envelope)
}

async fn submit_share_without_token(core: &Core, request: &Request, purpose: TokenPurpose) -> Result<Response> {
    let unsealed = core.node.require_unsealed_active().await?;
    add_share(core, purpose, &unsealed, request).await.map(response_without_envelope)
}

/// Cancels the attempt if the request has its one-time password; `None` if this needs a token.
async fn cancel_own_attempt(core: &Core, request: &Request, purpose: TokenPurpose) -> Result<Option<Response>> {
    core.node.require_unsealed_active().await?;
    let otp = request.text("otp")?.unwrap_or_default();
    let is_done =
        with_attempts(core, purpose, |attempts| attempts.is_empty() || attempts.cancel(|it| it.is_password(&otp)))?;
    Ok(is_done.then(Response::empty))
}

pub(super) async fn decode_token(core: &Core, request: &Request) -> Result<Response> {
    core.node.require_unsealed().await?;
    decode_with_otp(request)
}

fn with_attempts<T>(
    core: &Core,
    purpose: TokenPurpose,
    work: impl FnOnce(&mut AttemptList<TokenEncoding>) -> T,
) -> Result<T> {
    core.node.with_attempts(purpose.attempt_slot(core)?, work)
}

async fn attempt_status(core: &Core, purpose: TokenPurpose) -> Result<Value> {
    let config = current_seal_config(core).await?;
    with_attempts(core, purpose, |attempts| {
        let mut status = attempt_to_json(purpose, attempts.only().as_deref(), &config);
        status["started"] = json!(!attempts.is_empty());
        status
    })
}

async fn start_generation(core: &Core, purpose: TokenPurpose, request: &Request) -> Result<Value> {
    let config = current_seal_config(core).await?;
    if purpose == TokenPurpose::Operation && config.threshold == 0 && core.replication.is_secondary() {
        return Err(Error::invalid(
            "this site has no recovery shares, so an attempt cannot succeed: create them at the primary. If \
             the primary is lost, use a prepared batch token, or run `operator generate-root -dr-token -config=FILE` here",
        ));
    }
    let given = request.text("otp")?.filter(|otp| !otp.is_empty());
    // Scripts and libraries for Vault make passwords that are as long as its tokens.
    let lengths = [token::id::SERVICE_LENGTH, token::id::ROOT_LENGTH_OF_VAULT];
    if given.as_ref().is_some_and(|otp| !lengths.contains(&otp.len()) || !otp.is_ascii()) {
        return Err(Error::invalid("OTP string has incorrect length"));
    }
    // This check comes before the parsing of the PGP key, which is slow.
    if with_attempts(core, purpose, |attempts| attempts.is_busy())? {
        return Err(Error::invalid(UNDER_WAY));
    }
    // As in Vault and OpenBao, a password has precedence over a key.
    let key = if given.is_none() { request.text("pgp_key")? } else { None };
    let holder = core.node.pgp_recipient(key).await;
    let holder = holder.map_err(|error| Error::invalid(format!("error parsing PGP key: {error}")))?;
    let mut made = String::new();
    let cover = match (given, holder) {
        (Some(otp), _) => TokenEncoding::Password(Zeroizing::new(otp)),
        (None, Some(holder)) => TokenEncoding::Pgp(Box::new(holder)),
        (None, None) => {
            made = core.runtime.entropy.base62(token::id::SERVICE_LENGTH);
            TokenEncoding::Password(Zeroizing::new(made.clone()))
        }
    };
    core.node.begin_attempt(purpose.attempt_slot(core)?, cover, request, UNDER_WAY, |attempt| {
        let mut answer = attempt_to_json(purpose, Some(&*attempt), &config);
        answer["otp"] = json!(made);
        tracing::warn!(nonce = answer["nonce"].as_str(), "an attempt to create a {} was started", purpose.token_name());
        answer
    })
}

async fn add_share(core: &Core, purpose: TokenPurpose, unsealed: &UnsealedKeys, request: &Request) -> Result<Value> {
    let config = current_seal_config(core).await?;
    require_shares(&config)?;
    let (share, nonce) = (request.text("key")?.unwrap_or_default(), request.text("nonce")?.unwrap_or_default());
    if !purpose.needs_no_token() && nonce.is_empty() {
        return Err(Error::invalid("nonce is required"));
    }
    if purpose.needs_no_token() && share.is_empty() {
        return Err(Error::invalid("'key' must be specified in request body as JSON"));
    }
    let (now, entropy) = (core.runtime.clock.boot(), &core.runtime.entropy);
    let verifier = core.node.share_verifier(&config).await?.filter(|_| purpose.needs_no_token());
    let add = |attempt: &mut Option<Attempt>| -> Result<Result<Attempt, Value>> {
        let Some(held) = attempt.as_mut() else { return Err(Error::invalid("no root generation in progress")) };
        if held.nonce != nonce {
            let text =
                format!("incorrect nonce supplied; nonce for this root generation operation is {:?}", held.nonce);
            return Err(Error::invalid(text));
        }
        held.add_share(&share, verifier.as_ref(), "generation operation", now, entropy)?;
        match held.shares.combine_with_verifier(&config)? {
            None => Ok(Err(attempt_to_json(purpose, attempt.as_ref(), &config))),
            // The attempt ends here, even if the commit fails.
            Some((_, people)) => {
                core.node.learn_verifier(people);
                Ok(attempt.take().ok_or(json!({})))
            }
        }
    };
    match with_attempts(core, purpose, |attempts| attempts.with_one(&nonce, add))?? {
        Err(answer) => Ok(answer),
        Ok(attempt) => create_token(core, purpose, unsealed, &attempt, &config).await,
    }
}

/// Creates the token in a separate commit.
async fn create_token(
    core: &Core,
    purpose: TokenPurpose,
    unsealed: &UnsealedKeys,
    attempt: &Attempt,
    config: &SealConfig,
) -> Result<Value> {
    let entropy = &core.runtime.entropy;
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, attempt.term);
    let id = Zeroizing::new(token::id::new_service_id_of_length(entropy, attempt.purpose.token_length()));
    let entry = root_token_entry(token::id::new_accessor(entropy), core.access.time.for_access());
    let encoded = attempt.purpose.encode_token(&id, entropy)?;
    let salt = &unsealed.secrets.salt;
    let hash = salt.hash(&id);
    match purpose {
        TokenPurpose::Operation => operation_token::create(&mut txn, &hash, &entry),
        TokenPurpose::Root | TokenPurpose::RootWithToken => token_store::create(&mut txn, salt, &hash, &entry),
    }
    core.state.commit(txn).await.map_err(|error| match error {
        Error::Conflict => Error::Unavailable("the active node changed: start again".into()),
        error => error,
    })?;
    // A promotion before the commit has not deleted this token, so nobody may learn its id.
    if purpose == TokenPurpose::Operation && !core.replication.is_secondary() {
        return Err(operation_token::not_secondary_error());
    }
    if purpose != TokenPurpose::Operation {
        core.metrics.add(Metric::RootTokens, 1);
    }
    tracing::warn!(
        nonce = attempt.nonce,
        accessor = entry.accessor,
        "a {} was created from unseal shares",
        purpose.token_name()
    );
    let mut answer = attempt_to_json(purpose, Some(attempt), config);
    answer["progress"] = json!(config.threshold);
    answer["complete"] = json!(true);
    answer["encoded_token"] = json!(encoded);
    answer["encoded_root_token"] = json!(encoded);
    Ok(answer)
}

pub(super) async fn current_seal_config(core: &Core) -> Result<SealConfig> {
    core.node.seal_config().await?.ok_or_else(|| Error::Internal("there is no seal configuration".into()))
}

/// # Errors
/// If the cluster was created without recovery shares.
pub(super) fn require_shares(config: &SealConfig) -> Result<()> {
    match config.threshold {
        0 => Err(Error::invalid(
            "this cluster has no recovery keys yet: create them with a token that has sudo (sys/rotate/recovery/init); \
             without such a token, run `operator generate-root -config=FILE` on a node",
        )),
        _ => Ok(()),
    }
}

const UNDER_WAY: &str = "root generation already in progress";

/// Returns the state of an attempt in the format that its clients expect.
fn attempt_to_json(purpose: TokenPurpose, attempt: Option<&Attempt>, config: &SealConfig) -> Value {
    let mut answer = json!({
        "started": attempt.is_some(),
        "progress": attempt.map_or(0, |attempt| attempt.shares.count()),
        "required": config.threshold,
        "complete": false,
        "otp": "",
        "otp_length": attempt.map_or(token::id::SERVICE_LENGTH, |attempt| attempt.purpose.token_length()),
    });
    if purpose.needs_no_token() || attempt.is_some() {
        answer["nonce"] = json!(attempt.map_or("", |attempt| attempt.nonce.as_str()));
        answer["pgp_fingerprint"] = json!(attempt.map_or("", |attempt| attempt.purpose.fingerprint()));
    }
    if purpose.needs_no_token() {
        answer["encoded_token"] = json!("");
        answer["encoded_root_token"] = json!("");
    }
    answer
}

/// Decodes a token. The caller needs no token of its own, since it must know the one-time password.
fn decode_with_otp(request: &Request) -> Result<Response> {
    let (encoded, otp) = (request.required_text("encoded_token")?, request.required_text("otp")?);
    let mixed = STANDARD_NO_PAD.decode(&encoded).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol(at, _) => at,
            base64::DecodeError::InvalidLength(length) => length,
            base64::DecodeError::InvalidPadding => encoded.len(),
        };
        Error::invalid(format!("error decoding base64'd token: illegal base64 data at input byte {at}"))
    })?;
    let mixed = Zeroizing::new(mixed);
    if mixed.len() != otp.len() {
        let (token, otp) = (mixed.len(), otp.len());
        return Err(Error::invalid(format!(
            "error xoring token: length of byte slices is not equivalent: {token} != {otp}"
        )));
    }
    let token: Vec<u8> = mixed.iter().zip(otp.bytes()).map(|(a, b)| a ^ b).collect();
    Ok(Response::data(json!({ "token": String::from_utf8_lossy(&token) })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Entropy;
    use holdfast_node::unseal::attempts::root_token::xor_with_otp;

    #[test]
    fn a_token_is_as_long_as_its_password() {
        let entropy = Entropy::seeded_u64(3);
        let (id, otp) = (token::id::new_service_id(&entropy), entropy.base62(token::id::SERVICE_LENGTH));
        assert_eq!(id.len(), otp.len());
        let mixed = STANDARD_NO_PAD.decode(xor_with_otp(&id, &otp)).expect("base64");
        let back: Vec<u8> = mixed.iter().zip(otp.bytes()).map(|(a, b)| a ^ b).collect();
        assert_eq!(back, id.into_bytes());
    }
}
