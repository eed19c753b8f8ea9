//! `sys/rekey/*` (without a token) and `sys/rotate/root/*` (with one): replace the unseal shares, which takes enough of
//! the old ones. One commit replaces the seal's record, so that on every node either the old or the new shares are valid,
//! never both.
//!
//! The server has no seal key in memory. So `sys/rotate/root`, which makes a new seal key without any shares, works
//! only if a KMS unseals the cluster. Then operators have shares of a recovery key: `sys/rekey-recovery-key/*` and
//! `sys/rotate/recovery/*` replace these, while `sys/rekey/*` and `sys/rotate/root/*` make a new seal key without
//! shares.

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{
    Endpoint, EndpointContext, HandlerFunctions, delete, read, serve, update, without_token_or_envelope,
};
use crate::api::sys::generate_root::{current_seal_config, require_shares};
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::secret::Secret;
use holdfast_node::seal::pgp::{PgpError, Recipients};
use holdfast_node::seal::{self, ShareParams, UnsealProgress};
use holdfast_node::unseal::attempts::new_shares::{RekeyParams, SealReplacement, SharesBackup, UnverifiedSeal};
use holdfast_node::unseal::attempts::{Attempt, AttemptAuth, AttemptList};
use holdfast_node::unseal::auto_unseal::change::SealRequest;
use holdfast_node::unseal::response_without_envelope;

const FINGERPRINTS: Field = Field::new(
    "pgp_fingerprints",
    FieldKind::Any,
    "Fingerprint of the PGP key for each share; null if the shares are not encrypted.",
);
const KEPT: Field = Field::new("backup", FieldKind::Flag, "Whether the server keeps a backup of the encrypted shares.");
const AWAIT_RECEIPT: Field = Field::new(
    "await_receipt",
    FieldKind::Flag,
    "Whether the old shares stay valid until the client returns `receipt`.",
);
const RECEIPT: Field =
    Field::new("receipt", FieldKind::Text, "Send it to `update` in place of `key` to make the new shares valid.")
        .secret();
const STATUS: &[Field] = &[
    Field::new("started", FieldKind::Flag, "Whether an attempt is in progress."),
    Field::new("nonce", FieldKind::Text, "Id of the attempt."),
    Field::new("n", FieldKind::Integer, "Number of new shares."),
    Field::new("t", FieldKind::Integer, "Number of new shares that will be required together."),
    Field::new("progress", FieldKind::Integer, "Number of old shares received so far."),
    Field::new("required", FieldKind::Integer, "Number of required old shares."),
    FINGERPRINTS,
    KEPT,
    Field::new(
        "verification_required",
        FieldKind::Flag,
        "Whether the old shares stay valid until the new ones are verified.",
    ),
    Field::new("verification_nonce", FieldKind::Text, "Id of the verification, once it has started."),
];
const DONE: &[Field] = &[
    Field::new("complete", FieldKind::Flag, "Whether the new shares were created."),
    Field::new("nonce", FieldKind::Text, "Id of the attempt."),
    Field::new(
        "keys",
        FieldKind::List,
        "The new shares in hex, encrypted if PGP keys were given. They are never returned again.",
    ),
    Field::new("keys_base64", FieldKind::List, "The new shares in base64, encrypted if PGP keys were given."),
    FINGERPRINTS,
    KEPT,
    Field::new(
        "verification_required",
        FieldKind::Flag,
        "Whether the old shares stay valid until the new ones are verified.",
    ),
    Field::new("verification_nonce", FieldKind::Text, "Id of the verification."),
    RECEIPT,
];
const VERIFICATION: &[Field] = &[
    Field::new("started", FieldKind::Flag, "Whether there are new shares to verify."),
    Field::new("nonce", FieldKind::Text, "Id of the verification."),
    Field::new("n", FieldKind::Integer, "Number of new shares."),
    Field::new("t", FieldKind::Integer, "Number of new shares that are required together."),
    Field::new("progress", FieldKind::Integer, "Number of new shares received so far."),
    Field::new("complete", FieldKind::Flag, "Whether the new shares are verified and valid now."),
];
const INIT_FIELDS: &[Field] = &[
    Field::new("secret_shares", FieldKind::Integer, "Number of new shares."),
    Field::new("secret_threshold", FieldKind::Integer, "Number of new shares that will be required together."),
    Field::new(
        "require_verification",
        FieldKind::Flag,
        "Whether the old shares stay valid until the new ones are verified.",
    ),
    Field::new("pgp_keys", FieldKind::List, "A PGP key in base64 for each new share, which encrypts the share."),
    Field::new("backup", FieldKind::Flag, "Whether to keep a backup of the encrypted shares until it is deleted."),
    Field::new("Backup", FieldKind::Flag, "The spelling of `backup` that Vault's Go client sends.").deprecated(),
];
const KEY: Field =
    Field::new("key", FieldKind::Text, "A share, in hex or base64.").required().checked_by_function().secret();
const NONCE: Field = Field::new("nonce", FieldKind::Text, "Id of the attempt or of the verification.");
const SHARE_FIELDS: &[Field] = &[KEY, NONCE];
const OLD_SHARE_FIELDS: &[Field] = &[KEY, NONCE, AWAIT_RECEIPT, RECEIPT];
const FIRST_SHARES_FIELDS: &[Field] =
    &[INIT_FIELDS[0], INIT_FIELDS[1], INIT_FIELDS[2], INIT_FIELDS[3], INIT_FIELDS[4], INIT_FIELDS[5], AWAIT_RECEIPT];

const fn attempt_operations(
    show: HandlerFunctions,
    begin: HandlerFunctions,
    end: HandlerFunctions,
) -> [OperationHandler<HandlerFunctions>; 3] {
    [
        read("Returns the state of the attempt.", show).with_response_fields(STATUS),
        update("Starts an attempt to replace the shares.", begin)
            .journaled()
            .allows_large_body()
            .with_response_fields(STATUS),
        delete("Cancels the attempt.", end).journaled(),
    ]
}

/// If there are no recovery shares yet, the request that starts an attempt returns the first ones.
const fn defer_response_audit(
    [show, begin, end]: [OperationHandler<HandlerFunctions>; 3],
) -> [OperationHandler<HandlerFunctions>; 3] {
    [show, begin.with_audit_mode(AuditMode::AnswerLater), end]
}

const fn old_share_operations(give: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [update("Adds an old share; the last required share returns the new shares.", give)
        .journaled()
        .with_response_fields(DONE)
        .with_audit_mode(AuditMode::AnswerLater)]
}

const fn verification_operations(
    show: HandlerFunctions,
    give: HandlerFunctions,
    restart: HandlerFunctions,
) -> [OperationHandler<HandlerFunctions>; 3] {
    [
        read("Returns the state of the verification.", show).with_response_fields(VERIFICATION),
        update("Adds a new share; the last required share makes the new shares valid.", give)
            .journaled()
            .with_response_fields(VERIFICATION),
        delete("Discards the new shares received so far and restarts the verification.", restart)
            .journaled()
            .with_response_fields(VERIFICATION),
    ]
}

/// The type of shares that an attempt replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShareKind {
    /// Shares of the seal key. If a KMS unseals the cluster, there is a seal key but no shares.
    Unseal,
    /// Shares of the recovery key, if a KMS unseals the cluster.
    Recovery,
}

/// A step of an attempt to replace shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RekeyStep {
    ReadStatus,
    Begin,
    Cancel,
    SubmitOldShare,
    ReadVerification,
    SubmitNewShare,
    RestartVerification,
}

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "rekey/init",
        about: "An attempt to replace the unseal shares. Only a token with sudo can cancel it; otherwise it expires.",
        fields: INIT_FIELDS,
        verbs: &without_token_or_envelope(attempt_operations(
            serve!(anonymous = serve_without_token, value(ShareKind::Unseal), value(RekeyStep::ReadStatus)),
            serve!(anonymous = serve_without_token, value(ShareKind::Unseal), value(RekeyStep::Begin)),
            serve!(
                cancel_anonymous_attempt,
                value(ShareKind::Unseal),
                value(RekeyStep::Cancel),
                anonymous(HandlerDecides) = cancel_if_no_attempt
            ),
        )),
    },
    Endpoint {
        path: "rekey/update",
        about: "Old unseal shares for the attempt to replace them.",
        fields: OLD_SHARE_FIELDS,
        verbs: &without_token_or_envelope(old_share_operations(serve!(
            anonymous = serve_without_token,
            value(ShareKind::Unseal),
            value(RekeyStep::SubmitOldShare)
        ))),
    },
    Endpoint {
        path: "rekey/verify",
        about: "Verification of the new unseal shares.",
        fields: SHARE_FIELDS,
        verbs: &without_token_or_envelope(verification_operations(
            serve!(anonymous = serve_without_token, value(ShareKind::Unseal), value(RekeyStep::ReadVerification)),
            serve!(anonymous = serve_without_token, value(ShareKind::Unseal), value(RekeyStep::SubmitNewShare)),
            serve!(
                cancel_anonymous_attempt,
                value(ShareKind::Unseal),
                value(RekeyStep::RestartVerification),
                anonymous(HandlerDecides) = cancel_if_no_attempt
            ),
        )),
    },
    Endpoint {
        path: "rotate/root/init",
        about: "An attempt to replace the unseal shares. Callers without a token cannot see or cancel it.",
        fields: INIT_FIELDS,
        verbs: &attempt_operations(
            serve!(serve_with_token, value(ShareKind::Unseal), value(RekeyStep::ReadStatus)),
            serve!(serve_with_token, value(ShareKind::Unseal), value(RekeyStep::Begin)),
            serve!(serve_with_token, value(ShareKind::Unseal), value(RekeyStep::Cancel)),
        ),
    },
    Endpoint {
        path: "rotate/root/update",
        about: "Old unseal shares for the attempt to replace them.",
        fields: OLD_SHARE_FIELDS,
        verbs: &old_share_operations(serve!(
            serve_with_token,
            value(ShareKind::Unseal),
            value(RekeyStep::SubmitOldShare)
        )),
    },
    Endpoint {
        path: "rotate/root/verify",
        about: "Verification of the new unseal shares.",
        fields: SHARE_FIELDS,
        verbs: &verification_operations(
            serve!(serve_with_token, value(ShareKind::Unseal), value(RekeyStep::ReadVerification)),
            serve!(serve_with_token, value(ShareKind::Unseal), value(RekeyStep::SubmitNewShare)),
            serve!(serve_with_token, value(ShareKind::Unseal), value(RekeyStep::RestartVerification)),
        ),
    },
    Endpoint {
        path: "rekey-recovery-key/init",
        about: "An attempt to replace the recovery shares. Only a token with sudo can cancel it; otherwise it expires.",
        fields: INIT_FIELDS,
        verbs: &without_token_or_envelope(attempt_operations(
            serve!(anonymous = serve_without_token, value(ShareKind::Recovery), value(RekeyStep::ReadStatus)),
            serve!(anonymous = serve_without_token, value(ShareKind::Recovery), value(RekeyStep::Begin)),
            serve!(
                cancel_anonymous_attempt,
                value(ShareKind::Recovery),
                value(RekeyStep::Cancel),
                anonymous(HandlerDecides) = cancel_if_no_attempt
            ),
        )),
    },
    Endpoint {
        path: "rekey-recovery-key/update",
        about: "Old recovery shares for the attempt to replace them.",
        fields: OLD_SHARE_FIELDS,
        verbs: &without_token_or_envelope(old_share_operations(serve!(
            anonymous = serve_without_token,
            value(ShareKind::Recovery),
            value(RekeyStep::SubmitOldShare)
        ))),
    },
    Endpoint {
        path: "rekey-recovery-key/verify",
        about: "Verification of the new recovery shares.",
        fields: SHARE_FIELDS,
        verbs: &without_token_or_envelope(verification_operations(
            serve!(anonymous = serve_without_token, value(ShareKind::Recovery), value(RekeyStep::ReadVerification)),
            serve!(anonymous = serve_without_token, value(ShareKind::Recovery), value(RekeyStep::SubmitNewShare)),
            serve!(
                cancel_anonymous_attempt,
                value(ShareKind::Recovery),
                value(RekeyStep::RestartVerification),
                anonymous(HandlerDecides) = cancel_if_no_attempt
            ),
        )),
    },
    Endpoint {
        path: "rotate/recovery/init",
        about: "An attempt to replace the recovery shares. They exist only if a KMS unseals the cluster.",
        fields: FIRST_SHARES_FIELDS,
        verbs: &defer_response_audit(attempt_operations(
            serve!(serve_with_token, value(ShareKind::Recovery), value(RekeyStep::ReadStatus)),
            serve!(serve_with_token, value(ShareKind::Recovery), value(RekeyStep::Begin)),
            serve!(serve_with_token, value(ShareKind::Recovery), value(RekeyStep::Cancel)),
        )),
    },
    Endpoint {
        path: "rotate/recovery/update",
        about: "Old recovery shares for the attempt to replace them.",
        fields: OLD_SHARE_FIELDS,
        verbs: &old_share_operations(serve!(
            serve_with_token,
            value(ShareKind::Recovery),
            value(RekeyStep::SubmitOldShare)
        )),
    },
    Endpoint {
        path: "rotate/recovery/verify",
        about: "Verification of the new recovery shares.",
        fields: SHARE_FIELDS,
        verbs: &verification_operations(
            serve!(serve_with_token, value(ShareKind::Recovery), value(RekeyStep::ReadVerification)),
            serve!(serve_with_token, value(ShareKind::Recovery), value(RekeyStep::SubmitNewShare)),
            serve!(serve_with_token, value(ShareKind::Recovery), value(RekeyStep::RestartVerification)),
        ),
    },
    Endpoint {
        path: "rotate/root",
        about: "Rotation of the seal key, if a KMS unseals the cluster. Otherwise use `rotate/root/init`.",
        fields: &[],
        verbs: &[update("Replaces the seal key.", serve!(rotate_root)).journaled()],
    },
];

type RekeyAttempt = Attempt<RekeyParams>;

/// Texts for the clients of a family. Some clients match on them.
struct Messages {
    busy: &'static str,
    none: &'static str,
    /// Name of the operation in errors about its nonce.
    name_in_nonce_error: &'static str,
    finished: &'static str,
    /// Name of the operation in errors about a share that was already received.
    name_in_duplicate_error: &'static str,
    no_attempt: &'static str,
    nothing_to_verify: &'static str,
    nothing_there: &'static str,
    kind: &'static str,
}

const OPEN: Messages = Messages {
    busy: "rekey already in progress",
    none: "no barrier rekey in progress",
    name_in_nonce_error: "this rekey operation",
    finished: "rekey operation already finished",
    name_in_duplicate_error: "generation operation",
    no_attempt: "no rekey in progress",
    nothing_to_verify: "no rekey verification in progress",
    nothing_there: "no rekey configuration found",
    kind: "rekey",
};

const TOKEN: Messages = Messages {
    busy: "rotation already in progress",
    none: "no rotation in progress",
    name_in_nonce_error: "rotation",
    finished: "rotation already finished",
    name_in_duplicate_error: "rotation",
    no_attempt: "no rotation in progress",
    nothing_to_verify: "no rotation verification in progress",
    nothing_there: "no rotation configuration found",
    kind: "rotate",
};

fn messages_for(family: AttemptAuth) -> &'static Messages {
    match family {
        AttemptAuth::Open => &OPEN,
        AttemptAuth::Token => &TOKEN,
    }
}

/// A share, and the nonce of the attempt that it is for.
struct SubmittedShare {
    share: String,
    nonce: String,
}

impl SubmittedShare {
    fn from_request(family: AttemptAuth, request: &Request) -> Result<SubmittedShare> {
        let text = |name| Ok::<_, Error>(request.text(name)?.filter(|text| !text.is_empty()));
        let (share, nonce) = (text("key")?, text("nonce")?);
        Ok(match family {
            AttemptAuth::Open => SubmittedShare {
                share: share.ok_or_else(|| Error::invalid("'key' must be specified in request body as JSON"))?,
                nonce: nonce.unwrap_or_default(),
            },
            AttemptAuth::Token => SubmittedShare {
                share: share.ok_or_else(|| Error::invalid("missing required field 'key'"))?,
                nonce: nonce.ok_or_else(|| Error::invalid("missing required field 'nonce'"))?,
            },
        })
    }
}

/// Takes a step for a caller without a token. Answers have no envelope.
async fn serve_without_token(core: &Core, request: &Request, keys: ShareKind, step: RekeyStep) -> Result<Response> {
    core.node.require_unsealed_active().await?;
    run_step_without_envelope(core, request, keys, step).await
}

/// Cancels the attempt of another caller without a token, which needs sudo.
async fn cancel_anonymous_attempt(
    core: &Core,
    context: &mut EndpointContext<'_>,
    keys: ShareKind,
    step: RekeyStep,
) -> Result<Response> {
    match context.authorized.sudo {
        true => run_step_without_envelope(core, context.request, keys, step).await,
        false => Err(Error::denied()),
    }
}

/// Succeeds if there is no attempt to cancel. If there is one, returns `None`, because the request then needs a token.
async fn cancel_if_no_attempt(
    core: &Core,
    request: &Request,
    keys: ShareKind,
    step: RekeyStep,
) -> Result<Option<Response>> {
    core.node.require_unsealed_active().await?;
    if !with_attempts(core, AttemptAuth::Open, |attempts| attempts.is_empty())? {
        return Ok(None);
    }
    run_step_without_envelope(core, request, keys, step).await.map(Some)
}

/// Takes a step for a caller with a token. Answers have the usual envelope.
async fn serve_with_token(
    core: &Core,
    context: &mut EndpointContext<'_>,
    keys: ShareKind,
    step: RekeyStep,
) -> Result<Response> {
    // If the wrapping failed after the shares were replaced, nobody would have valid shares.
    if step == RekeyStep::SubmitOldShare && context.request.requested_wrap_ttl().is_some() && !needs_verification(core)?
    {
        return Err(Error::invalid(
            "new shares can be wrapped only with require_verification, which keeps the old ones valid until then",
        ));
    }
    if keys == ShareKind::Recovery {
        if !core.node.has_auto_seal().await? {
            return serve_without_recovery_keys(step, context.request);
        }
        if step == RekeyStep::Begin && current_seal_config(core).await?.threshold == 0 {
            return begin_recovery_rekey(core, context).await;
        }
    }
    let answer = run_step(core, AttemptAuth::Token, keys, step, context.request).await?;
    Ok(answer.map_or_else(Response::empty, Response::data))
}

async fn begin_recovery_rekey(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let is_valid_at_once = context.request.flag("require_verification")? != Some(true);
    match context.authorized.sudo {
        true if is_valid_at_once && context.request.requested_wrap_ttl().is_some() => Err(Error::invalid(
            "the first recovery keys cannot be wrapped: they are valid at once, and lost if the wrapping fails",
        )),
        true => create_first_recovery_keys(core, context.request).await.map(Response::data),
        false => Err(Error::denied()),
    }
}

async fn rotate_root(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    if !core.node.has_auto_seal().await? {
        return Err(Error::invalid(
            "this server keeps no seal key in memory, so a root key cannot be wrapped without shares: replace them \
             (sys/rotate/root/init), or rotate the encryption key (sys/rotate/keyring)",
        ));
    }
    let term = core.node.active_term().ok_or(Error::Standby)?;
    core.node.change_seal(term, SealRequest::NewKey).await?;
    Ok(Response::empty())
}

async fn run_step_without_envelope(
    core: &Core,
    request: &Request,
    keys: ShareKind,
    step: RekeyStep,
) -> Result<Response> {
    if keys == ShareKind::Recovery && !core.node.has_auto_seal().await? {
        return serve_without_recovery_keys(step, request);
    }
    let answer = run_step(core, AttemptAuth::Open, keys, step, request).await?;
    Ok(answer.map_or_else(Response::empty, response_without_envelope))
}

async fn run_step(
    core: &Core,
    family: AttemptAuth,
    keys: ShareKind,
    step: RekeyStep,
    request: &Request,
) -> Result<Option<Value>> {
    match step {
        RekeyStep::ReadStatus => {
            let config = current_seal_config(core).await?;
            with_attempts(core, family, |attempts| {
                let mut status = attempt_to_json(family, attempts.only().as_deref(), &config);
                status["started"] = json!(!attempts.is_empty());
                Some(status)
            })
        }
        RekeyStep::Begin => begin_rekey(core, family, keys, request).await.map(Some),
        RekeyStep::Cancel => with_attempts(core, family, AttemptList::clear).map(|()| None),
        RekeyStep::SubmitOldShare => match request.text("receipt")? {
            Some(receipt) => redeem_receipt(core, family, &receipt).await.map(Some),
            None => submit_old_share(core, family, request).await.map(Some),
        },
        RekeyStep::SubmitNewShare => submit_new_share(core, family, request).await.map(Some),
        RekeyStep::ReadVerification | RekeyStep::RestartVerification => with_attempts(core, family, |attempts| {
            if let Some(held) = attempts.only().filter(|_| step == RekeyStep::RestartVerification) {
                restart_verification(held, core.runtime.entropy.uuid());
            }
            verification_to_json(family, attempts.only().as_deref()).map(Some)
        })?,
    }
}

/// Returns whether the attempt of callers with a token keeps the old shares until the new ones are verified.
fn needs_verification(core: &Core) -> Result<bool> {
    with_attempts(core, AttemptAuth::Token, |attempts| attempts.only().is_none_or(|held| held.purpose.verify))
}

fn with_attempts<T>(
    core: &Core,
    family: AttemptAuth,
    work: impl FnOnce(&mut AttemptList<RekeyParams>) -> T,
) -> Result<T> {
    core.node.with_attempts(core.node.attempts.shares.slot(family), work)
}

fn with_attempt<T>(
    core: &Core,
    family: AttemptAuth,
    nonce: &str,
    work: impl FnOnce(&mut Option<RekeyAttempt>) -> Result<T>,
) -> Result<T> {
    with_attempts(core, family, |attempts| attempts.with_one(nonce, work))?
}

/// Calls `work` with the backup of each set of new shares that waits for verification.
pub(super) fn with_unverified_backups(core: &Core, mut work: impl FnMut(&mut Option<SharesBackup>)) -> Result<()> {
    for family in [AttemptAuth::Open, AttemptAuth::Token] {
        with_attempts(core, family, |attempts| {
            if let Some(made) = attempts.only().and_then(|held| held.purpose.unverified.as_mut()) {
                work(&mut made.new.backup);
            }
        })?;
    }
    Ok(())
}

async fn begin_rekey(core: &Core, family: AttemptAuth, keys: ShareKind, request: &Request) -> Result<Value> {
    let config = current_seal_config(core).await?;
    require_shares(&config)?;
    // This check comes before the parsing of the PGP keys, which is slow.
    if with_attempts(core, family, |attempts| attempts.is_busy())? {
        return Err(Error::invalid(messages_for(family).busy));
    }
    let of = match core.node.has_auto_seal().await? && keys == ShareKind::Unseal {
        true => key_only_params(),
        false => parse_new_shares(core, family, request).await?,
    };
    core.node.begin_attempt(core.node.attempts.shares.slot(family), of, request, messages_for(family).busy, |attempt| {
        tracing::warn!(nonce = attempt.nonce, "an attempt to replace the unseal shares was started");
        attempt_to_json(family, Some(&*attempt), &config)
    })
}

/// Creates the first recovery keys. There are no old ones to ask for, so this needs sudo.
async fn create_first_recovery_keys(core: &Core, request: &Request) -> Result<Value> {
    let (config, term) = (current_seal_config(core).await?, core.node.active_term().ok_or(Error::Standby)?);
    // Another request may have created keys since the caller's check. Only their holders may replace them.
    if config.threshold != 0 {
        return Err(Error::invalid("recovery keys were created in the meantime"));
    }
    let mut purpose = parse_new_shares(core, AttemptAuth::Token, request).await?;
    let (params, holders, backup) = (purpose.params, &purpose.holders, purpose.backup);
    let made = seal::rekey::create_recovery_shares(&config, params, &core.runtime.entropy)?;
    let shares = holders.encrypt_shares(&made.shares, &core.runtime.entropy)?;
    let (nonce, (keys, base64)) = (core.runtime.entropy.uuid(), seal::init::encode_shares(&shares));
    let kept = backup.then(|| SharesBackup::new(&nonce, holders, &shares));
    let fingerprints = (!holders.is_empty()).then(|| holders.fingerprints());
    let mut answer = json!({
        "nonce": nonce,
        "complete": true,
        "n": params.shares,
        "t": params.threshold,
        "keys": keys,
        "keys_base64": base64,
        "pgp_fingerprints": fingerprints,
        "backup": backup,
        "verification_required": purpose.verify,
        "verification_nonce": "",
    });
    let new = SealReplacement { seal: made.seal, replaces: config.check_key, backup: kept };
    if purpose.verify {
        let verification = core.runtime.entropy.uuid();
        answer["verification_nonce"] = json!(verification);
        purpose.unverified = Some(UnverifiedSeal { nonce: verification, new });
    } else if request.flag("await_receipt")? == Some(true) {
        purpose.undelivered = Some(await_receipt(core, new, &mut answer));
    } else {
        return commit_for_answer(core, term, &new, answer).await;
    }
    core.node.begin_attempt(
        core.node.attempts.shares.slot(AttemptAuth::Token),
        purpose,
        request,
        TOKEN.busy,
        |held| {
            held.nonce = nonce;
            if held.purpose.verify {
                held.mark_proven(core.runtime.clock.boot());
            }
        },
    )?;
    Ok(answer)
}

async fn submit_old_share(core: &Core, family: AttemptAuth, request: &Request) -> Result<Value> {
    let SubmittedShare { share, nonce } = SubmittedShare::from_request(family, request)?;
    let (words, config) = (messages_for(family), current_seal_config(core).await?);
    let (now, entropy) = (core.runtime.clock.boot(), &core.runtime.entropy);
    let verifier = core.node.share_verifier(&config).await?.filter(|_| family == AttemptAuth::Open);
    let (mut renewed_in, awaits_receipt) = (None, request.flag("await_receipt")? == Some(true));
    let done = with_attempt(core, family, &nonce, |attempt| {
        let Some(held) = attempt.as_mut() else { return Err(Error::invalid(words.none)) };
        if let Some(made) = &held.purpose.unverified {
            return Err(Error::invalid(format!(
                "{}; verification must be performed; nonce for the verification operation is {:?}",
                words.finished, made.nonce
            )));
        }
        if held.nonce != nonce {
            let text = format!("incorrect nonce supplied; nonce for {} is {:?}", words.name_in_nonce_error, held.nonce);
            return Err(Error::invalid(text));
        }
        held.add_share(&share, verifier.as_ref(), words.name_in_duplicate_error, now, entropy)?;
        let Some((key, people)) = held.shares.combine_with_verifier(&config)? else {
            return Ok(Err(attempt_to_json(family, attempt.as_ref(), &config)));
        };
        core.node.learn_verifier(people);
        if held.purpose.only_key {
            let none: [&str; 0] = [];
            let answer = json!({ "nonce": held.nonce, "complete": true, "keys": none, "keys_base64": none });
            renewed_in = attempt.take().map(|held| held.term);
            return Ok(Ok((answer, None)));
        }
        let made = seal::rekey(&key, &config, core.node.next_root_key(), held.purpose.params, entropy)?;
        let RekeyParams { holders, backup, .. } = &held.purpose;
        let shares = holders.encrypt_shares(&made.shares, entropy)?;
        let (keys, base64) = seal::init::encode_shares(&shares);
        let backup = backup.then(|| SharesBackup::new(&held.nonce, holders, &shares));
        let new = SealReplacement { seal: made.seal, replaces: config.check_key, backup };
        let mut answer = json!({
            "nonce": held.nonce,
            "complete": true,
            "keys": keys,
            "keys_base64": base64,
            "pgp_fingerprints": pgp_fingerprints(&held.purpose),
            "backup": held.purpose.backup,
            "verification_required": held.purpose.verify,
        });
        if held.purpose.verify {
            held.mark_proven(now);
            let nonce = entropy.uuid();
            answer["verification_nonce"] = json!(nonce);
            held.purpose.unverified = Some(UnverifiedSeal { nonce, new });
            return Ok(Ok((answer, None)));
        }
        if family == AttemptAuth::Token {
            answer["verification_nonce"] = json!("");
        }
        if awaits_receipt {
            held.purpose.undelivered = Some(await_receipt(core, new, &mut answer));
            return Ok(Ok((answer, None)));
        }
        // The attempt ends here, even if the commit fails.
        Ok(Ok((answer, attempt.take().map(|held| (held.term, new)))))
    })?;
    match done {
        Err(status) => Ok(status),
        Ok((answer, None)) => {
            if let Some(term) = renewed_in {
                core.node.change_seal(term, SealRequest::NewKey).await?;
            }
            Ok(answer)
        }
        Ok((answer, Some((term, new)))) => commit_for_answer(core, term, &new, answer).await,
    }
}

/// If the answer is lost, the old shares stay valid, and their holders can enter them again.
fn await_receipt(core: &Core, new: SealReplacement, answer: &mut Value) -> UnverifiedSeal {
    let nonce = core.runtime.entropy.uuid();
    answer["receipt"] = json!(nonce);
    UnverifiedSeal { nonce, new }
}

async fn redeem_receipt(core: &Core, family: AttemptAuth, receipt: &str) -> Result<Value> {
    let receipt = Secret::new(receipt.into());
    let taken = with_attempts(core, family, |attempts| {
        attempts.finish(|purpose| purpose.undelivered.take_if(|made| receipt.constant_time_eq(made.nonce.as_bytes())))
    })?;
    let (term, made) = taken.ok_or_else(|| Error::invalid("no new shares wait for this receipt"))?;
    commit_for_answer(core, term, &made.new, json!({ "complete": true })).await
}

/// Returns the answer even if the outcome is unknown, because its shares may be the valid ones.
async fn commit_for_answer(core: &Core, term: u64, new: &SealReplacement, mut answer: Value) -> Result<Value> {
    match replace_seal(core, term, new).await {
        Err(Error::Unknown(reason)) => {
            tracing::error!(reason, "it is unknown whether the unseal shares were replaced: keep both sets");
            answer["warnings"] = json!([UNKNOWN]);
            Ok(answer)
        }
        done => done.map(|()| with_site_warning(core, answer)),
    }
}

async fn submit_new_share(core: &Core, family: AttemptAuth, request: &Request) -> Result<Value> {
    let SubmittedShare { share, nonce } = SubmittedShare::from_request(family, request)?;
    let words = messages_for(family);
    let (now, entropy) = (core.runtime.clock.boot(), &core.runtime.entropy);
    let done = with_attempt(core, family, &nonce, |attempt| {
        let Some(held) = attempt.as_mut() else { return Err(Error::invalid(words.no_attempt)) };
        let Some(made) = &held.purpose.unverified else { return Err(Error::invalid(words.nothing_to_verify)) };
        if made.nonce != nonce {
            let text = format!("incorrect nonce supplied; nonce for this verify operation is {:?}", made.nonce);
            return Err(Error::invalid(text));
        }
        let config = made.new.seal.config.clone();
        let verifier = made.new.seal.shares_key.verifier.clone().filter(|_| family == AttemptAuth::Open);
        held.add_share(&share, verifier.as_ref(), "verify operation", now, entropy)?;
        match held.shares.combine(&config) {
            Ok(None) => Ok(Err(verification_to_json(family, attempt.as_ref())?)),
            Ok(Some(_right)) => Ok(attempt.take().ok_or(json!({}))),
            Err(wrong) => {
                restart_verification(held, entropy.uuid());
                Err(wrong.into())
            }
        }
    })?;
    match done {
        Err(status) => Ok(status),
        Ok(Attempt { purpose: RekeyParams { unverified: Some(UnverifiedSeal { nonce, new }), .. }, term, .. }) => {
            replace_seal(core, term, &new).await?;
            Ok(with_site_warning(core, json!({ "nonce": nonce, "complete": true })))
        }
        Ok(_) => Err(Error::Internal("an attempt without new shares was verified".into())),
    }
}

/// Adds a warning to the answer of a primary: the new shares reach its secondaries later, or never.
fn with_site_warning(core: &Core, mut answer: Value) -> Value {
    if core.replication.has_secondaries() {
        answer["warnings"] = json!([
            "a DR secondary needs the old shares until it has received the new ones: keep the \
                                     old shares until the new ones have created a DR operation token at each secondary"
        ]);
    }
    answer
}

async fn replace_seal(core: &Core, term: u64, new: &SealReplacement) -> Result<()> {
    core.node.replace_shares(term, new).await.map_err(|error| match error {
        Error::Conflict => Error::Unavailable("the active node or the keys changed: start again".into()),
        error => error,
    })
}

const UNKNOWN: &str = "it is unknown whether these shares or the old ones are valid: keep both, and test them \
                       by unsealing a node before you delete any";

/// Parses a request for new shares. All errors in it are found here, before anybody enters a share.
async fn parse_new_shares(core: &Core, family: AttemptAuth, request: &Request) -> Result<RekeyParams> {
    let words = messages_for(family);
    let params = ShareParams::new(
        request.integer("secret_shares")?.unwrap_or(0),
        request.integer("secret_threshold")?.unwrap_or(0),
    );
    let params = params.map_err(|error| {
        let text = error.to_string();
        Error::invalid(format!("invalid {} {}", words.kind, text.strip_prefix("invalid ").unwrap_or(&text)))
    })?;
    let holders = core.node.pgp_recipients(request.list("pgp_keys")?, params).await.map_err(|error| match error {
        PgpError::Count if family == AttemptAuth::Open => Error::invalid("incorrect number of PGP keys for rekey"),
        error => Error::invalid(format!("invalid {} seal configuration: {error}", words.kind)),
    })?;
    let backup = request.flag("backup")?.or(request.flag("Backup")?).unwrap_or(false);
    if backup && holders.is_empty() {
        let text = "cannot request a backup of the new keys without providing PGP keys for encryption";
        return Err(Error::invalid(text));
    }
    let verify = request.flag("require_verification")?.unwrap_or(false);
    Ok(RekeyParams { params, holders, backup, only_key: false, verify, unverified: None, undelivered: None })
}

/// Returns an attempt that replaces the seal key and makes no shares.
fn key_only_params() -> RekeyParams {
    let params = ShareParams { shares: 0, threshold: 0 };
    RekeyParams {
        params,
        holders: Recipients::default(),
        backup: false,
        only_key: true,
        verify: false,
        unverified: None,
        undelivered: None,
    }
}

/// Returns the fingerprints of the PGP keys for the shares, if there are any.
fn pgp_fingerprints(shares: &RekeyParams) -> Option<Vec<&str>> {
    (!shares.holders.is_empty()).then(|| shares.holders.fingerprints())
}

/// Restarts the verification: discards the new shares received so far and changes its nonce.
fn restart_verification(attempt: &mut RekeyAttempt, nonce: String) {
    if let Some(made) = &mut attempt.purpose.unverified {
        made.nonce = nonce;
        attempt.shares = UnsealProgress::new();
    }
}

/// Returns the state of an attempt in the format for the family's clients.
fn attempt_to_json(family: AttemptAuth, attempt: Option<&RekeyAttempt>, config: &SealConfig) -> Value {
    let (shares, threshold) =
        attempt.map_or((0, 0), |held| (held.purpose.params.shares, held.purpose.params.threshold));
    let verification = attempt.and_then(|held| held.purpose.unverified.as_ref()).map(|made| made.nonce.as_str());
    let mut status = json!({ "started": attempt.is_some(), "n": shares, "t": threshold, "required": config.threshold });
    let fingerprints = attempt.and_then(|held| pgp_fingerprints(&held.purpose));
    if family == AttemptAuth::Open || fingerprints.is_some() {
        status["pgp_fingerprints"] = json!(fingerprints);
        status["backup"] = json!(attempt.is_some_and(|held| held.purpose.backup));
    }
    if family == AttemptAuth::Open || attempt.is_some() {
        // During the verification, `held.shares` counts new shares instead of old ones.
        let given = attempt.filter(|held| held.purpose.unverified.is_none()).map_or(0, |held| held.shares.count());
        status["nonce"] = json!(attempt.map_or("", |held| held.nonce.as_str()));
        status["progress"] = json!(given);
        status["verification_required"] = json!(attempt.is_some_and(|held| held.purpose.verify));
    }
    if verification.is_some() || family == AttemptAuth::Token && attempt.is_some() {
        status["verification_nonce"] = json!(verification.unwrap_or_default());
    }
    status
}

/// Returns the state of a verification.
fn verification_to_json(family: AttemptAuth, attempt: Option<&RekeyAttempt>) -> Result<Value> {
    let held = attempt.ok_or_else(|| Error::invalid(messages_for(family).nothing_there))?;
    let made = held.purpose.unverified.as_ref();
    Ok(json!({
        "nonce": made.map_or("", |made| made.nonce.as_str()),
        "started": made.is_some(),
        "n": held.purpose.params.shares,
        "t": held.purpose.params.threshold,
        "progress": made.map_or(0, |_| held.shares.count()),
    }))
}

fn serve_without_recovery_keys(step: RekeyStep, request: &Request) -> Result<Response> {
    let text = match step {
        RekeyStep::Cancel => return Ok(Response::empty()),
        RekeyStep::ReadStatus => "unable to look up config: recovery not supported",
        RekeyStep::Begin => "recovery keys not supported",
        RekeyStep::SubmitOldShare => {
            SubmittedShare::from_request(AttemptAuth::Token, request)?;
            "failed to fetch existing config: recovery not supported"
        }
        RekeyStep::SubmitNewShare => {
            SubmittedShare::from_request(AttemptAuth::Token, request)?;
            TOKEN.no_attempt
        }
        RekeyStep::ReadVerification | RekeyStep::RestartVerification => TOKEN.nothing_there,
    };
    Err(Error::invalid(text))
}
