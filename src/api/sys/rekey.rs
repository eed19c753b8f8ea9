//! `sys/rekey/*` (without a token) and `sys/rotate/root/*` (with one): replace the unseal shares, which takes enough of
//! the old ones. A new seal key wraps the root key, which stays the same. One commit replaces the seal's record, so
//! that on every node either the old or the new shares are valid, never both.
//!
//! The server has no seal key in memory. So `sys/rotate/root`, which makes a new seal key without any shares, works
//! only if a KMS unseals the cluster. Then operators have shares of a recovery key: `sys/rekey-recovery-key/*` and
//! `sys/rotate/recovery/*` replace these, while `sys/rekey/*` and `sys/rotate/root/*` make a new seal key without
//! shares.

use serde_json::{Value, json};

use crate::api::endpoint::{Endpoint, EndpointContext, Serve, delete, open_and_bare, read, serve, update};
use crate::api::sys::generate_root::present_seal;
use crate::core::Core;
use crate::logical::endpoint::Served;
use crate::logical::route::{Audit, Field, Kind};
use crate::logical::{Error, Request, Response, Result};
use crate::node::seal::attempts::new_shares::{Backup, Made, New, NewShares};
use crate::node::seal::attempts::{Attempt, Family, begin_attempt, with_attempt};
use crate::node::seal::auto_unseal::key_copies::renew_seal_key;
use crate::node::seal::bare;
use crate::node::seal::init::pgp_recipients;
use crate::records::plain::SealConfig;
use crate::records::{codec, schema};
use crate::seal::pgp::{PgpError, Recipients};
use crate::seal::{self, Params, UnsealProgress};
use crate::state::Unsealed;

const FINGERPRINTS: Field = Field::new(
    "pgp_fingerprints",
    Kind::Any,
    "Fingerprint of the PGP key for each share; null if the shares are not encrypted.",
);
const KEPT: Field = Field::new("backup", Kind::Flag, "Whether the server keeps a backup of the encrypted shares.");
const STATUS: &[Field] = &[
    Field::new("started", Kind::Flag, "Whether an attempt is in progress."),
    Field::new("nonce", Kind::Text, "Id of the attempt."),
    Field::new("n", Kind::Integer, "Number of new shares."),
    Field::new("t", Kind::Integer, "Number of new shares that will be required together."),
    Field::new("progress", Kind::Integer, "Number of old shares received so far."),
    Field::new("required", Kind::Integer, "Number of required old shares."),
    FINGERPRINTS,
    KEPT,
    Field::new(
        "verification_required",
        Kind::Flag,
        "Whether the old shares stay valid until the new ones are verified.",
    ),
    Field::new("verification_nonce", Kind::Text, "Id of the verification, once it has started."),
];
const DONE: &[Field] = &[
    Field::new("complete", Kind::Flag, "Whether the new shares were created."),
    Field::new("nonce", Kind::Text, "Id of the attempt."),
    Field::new(
        "keys",
        Kind::List,
        "The new shares in hex, encrypted if PGP keys were given. They are never returned again.",
    ),
    Field::new("keys_base64", Kind::List, "The new shares in base64, encrypted if PGP keys were given."),
    FINGERPRINTS,
    KEPT,
    Field::new(
        "verification_required",
        Kind::Flag,
        "Whether the old shares stay valid until the new ones are verified.",
    ),
    Field::new("verification_nonce", Kind::Text, "Id of the verification."),
];
const VERIFICATION: &[Field] = &[
    Field::new("started", Kind::Flag, "Whether there are new shares to verify."),
    Field::new("nonce", Kind::Text, "Id of the verification."),
    Field::new("n", Kind::Integer, "Number of new shares."),
    Field::new("t", Kind::Integer, "Number of new shares that are required together."),
    Field::new("progress", Kind::Integer, "Number of new shares received so far."),
    Field::new("complete", Kind::Flag, "Whether the new shares are verified and valid now."),
];
const INIT_FIELDS: &[Field] = &[
    Field::new("secret_shares", Kind::Integer, "Number of new shares."),
    Field::new("secret_threshold", Kind::Integer, "Number of new shares that will be required together."),
    Field::new(
        "require_verification",
        Kind::Flag,
        "Whether the old shares stay valid until the new ones are verified.",
    ),
    Field::new("pgp_keys", Kind::List, "A PGP key in base64 for each new share, which encrypts the share."),
    Field::new("backup", Kind::Flag, "Whether to keep a backup of the encrypted shares until it is deleted."),
];
const SHARE_FIELDS: &[Field] = &[
    Field::new("key", Kind::Text, "A share, in hex or base64.").required().secret(),
    Field::new("nonce", Kind::Text, "Id of the attempt or of the verification."),
];

const fn init(show: Serve, begin: Serve, end: Serve) -> [Served<Serve>; 3] {
    [
        read("Returns the state of the attempt.", show).answers(STATUS),
        update("Starts an attempt to replace the shares.", begin).takes_keys().answers(STATUS),
        delete("Cancels the attempt.", end),
    ]
}

/// If there are no recovery shares yet, the request that starts an attempt returns the first ones.
const fn or_first([show, begin, end]: [Served<Serve>; 3]) -> [Served<Serve>; 3] {
    [show, begin.audited(Audit::AnswerLater), end]
}

const fn old_shares(give: Serve) -> [Served<Serve>; 1] {
    [update("Adds an old share; the last required share returns the new shares.", give)
        .answers(DONE)
        .audited(Audit::AnswerLater)]
}

const fn verify(show: Serve, give: Serve, restart: Serve) -> [Served<Serve>; 3] {
    [
        read("Returns the state of the verification.", show).answers(VERIFICATION),
        update("Adds a new share; the last required share makes the new shares valid.", give).answers(VERIFICATION),
        delete("Discards the new shares received so far and restarts the verification.", restart).answers(VERIFICATION),
    ]
}

/// The type of shares that an attempt replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keys {
    /// Shares of the seal key. If a KMS unseals the cluster, there is a seal key but no shares.
    Unseal,
    /// Shares of the recovery key, if a KMS unseals the cluster.
    Recovery,
}

/// A step of an attempt to replace shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Show,
    Begin,
    End,
    GiveOld,
    ShowVerification,
    GiveNew,
    RestartVerification,
}

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "rekey/init",
        about: "An attempt to replace the unseal shares. Only a token with sudo can cancel it; otherwise it expires.",
        fields: INIT_FIELDS,
        verbs: &open_and_bare(init(
            serve!(openly openly, Keys::Unseal, Step::Show),
            serve!(openly openly, Keys::Unseal, Step::Begin),
            serve!(end_of_others, Keys::Unseal, Step::End; unsure end_nothing),
        )),
    },
    Endpoint {
        path: "rekey/update",
        about: "Old unseal shares for the attempt to replace them.",
        fields: SHARE_FIELDS,
        verbs: &open_and_bare(old_shares(serve!(openly openly, Keys::Unseal, Step::GiveOld))),
    },
    Endpoint {
        path: "rekey/verify",
        about: "Verification of the new unseal shares.",
        fields: SHARE_FIELDS,
        verbs: &open_and_bare(verify(
            serve!(openly openly, Keys::Unseal, Step::ShowVerification),
            serve!(openly openly, Keys::Unseal, Step::GiveNew),
            serve!(end_of_others, Keys::Unseal, Step::RestartVerification; unsure end_nothing),
        )),
    },
    Endpoint {
        path: "rotate/root/init",
        about: "An attempt to replace the unseal shares. Callers without a token cannot see or cancel it.",
        fields: INIT_FIELDS,
        verbs: &init(
            serve!(with_token, Keys::Unseal, Step::Show),
            serve!(with_token, Keys::Unseal, Step::Begin),
            serve!(with_token, Keys::Unseal, Step::End),
        ),
    },
    Endpoint {
        path: "rotate/root/update",
        about: "Old unseal shares for the attempt to replace them.",
        fields: SHARE_FIELDS,
        verbs: &old_shares(serve!(with_token, Keys::Unseal, Step::GiveOld)),
    },
    Endpoint {
        path: "rotate/root/verify",
        about: "Verification of the new unseal shares.",
        fields: SHARE_FIELDS,
        verbs: &verify(
            serve!(with_token, Keys::Unseal, Step::ShowVerification),
            serve!(with_token, Keys::Unseal, Step::GiveNew),
            serve!(with_token, Keys::Unseal, Step::RestartVerification),
        ),
    },
    Endpoint {
        path: "rekey-recovery-key/init",
        about: "An attempt to replace the recovery shares. Only a token with sudo can cancel it; otherwise it expires.",
        fields: INIT_FIELDS,
        verbs: &open_and_bare(init(
            serve!(openly openly, Keys::Recovery, Step::Show),
            serve!(openly openly, Keys::Recovery, Step::Begin),
            serve!(end_of_others, Keys::Recovery, Step::End; unsure end_nothing),
        )),
    },
    Endpoint {
        path: "rekey-recovery-key/update",
        about: "Old recovery shares for the attempt to replace them.",
        fields: SHARE_FIELDS,
        verbs: &open_and_bare(old_shares(serve!(openly openly, Keys::Recovery, Step::GiveOld))),
    },
    Endpoint {
        path: "rekey-recovery-key/verify",
        about: "Verification of the new recovery shares.",
        fields: SHARE_FIELDS,
        verbs: &open_and_bare(verify(
            serve!(openly openly, Keys::Recovery, Step::ShowVerification),
            serve!(openly openly, Keys::Recovery, Step::GiveNew),
            serve!(end_of_others, Keys::Recovery, Step::RestartVerification; unsure end_nothing),
        )),
    },
    Endpoint {
        path: "rotate/recovery/init",
        about: "An attempt to replace the recovery shares. They exist only if a KMS unseals the cluster.",
        fields: INIT_FIELDS,
        verbs: &or_first(init(
            serve!(with_token, Keys::Recovery, Step::Show),
            serve!(with_token, Keys::Recovery, Step::Begin),
            serve!(with_token, Keys::Recovery, Step::End),
        )),
    },
    Endpoint {
        path: "rotate/recovery/update",
        about: "Old recovery shares for the attempt to replace them.",
        fields: SHARE_FIELDS,
        verbs: &old_shares(serve!(with_token, Keys::Recovery, Step::GiveOld)),
    },
    Endpoint {
        path: "rotate/recovery/verify",
        about: "Verification of the new recovery shares.",
        fields: SHARE_FIELDS,
        verbs: &verify(
            serve!(with_token, Keys::Recovery, Step::ShowVerification),
            serve!(with_token, Keys::Recovery, Step::GiveNew),
            serve!(with_token, Keys::Recovery, Step::RestartVerification),
        ),
    },
    Endpoint {
        path: "rotate/root",
        about: "Rotation of the seal key, if a KMS unseals the cluster. Otherwise use `rotate/root/init`.",
        fields: &[],
        verbs: &[update("Replaces the seal key.", serve!(rotate_root))],
    },
];

type Rekey = Attempt<NewShares>;

/// Texts for the clients of a family. Some clients match on them.
struct Words {
    busy: &'static str,
    none: &'static str,
    /// Name of the operation in errors about its nonce.
    this: &'static str,
    finished: &'static str,
    /// Name of the operation in errors about a share that was already received.
    again: &'static str,
    no_attempt: &'static str,
    nothing_to_verify: &'static str,
    nothing_there: &'static str,
    kind: &'static str,
}

const OPEN: Words = Words {
    busy: "rekey already in progress",
    none: "no barrier rekey in progress",
    this: "this rekey operation",
    finished: "rekey operation already finished",
    again: "generation operation",
    no_attempt: "no rekey in progress",
    nothing_to_verify: "no rekey verification in progress",
    nothing_there: "no rekey configuration found",
    kind: "rekey",
};

const TOKEN: Words = Words {
    busy: "rotation already in progress",
    none: "no rotation in progress",
    this: "rotation",
    finished: "rotation already finished",
    again: "rotation",
    no_attempt: "no rotation in progress",
    nothing_to_verify: "no rotation verification in progress",
    nothing_there: "no rotation configuration found",
    kind: "rotate",
};

fn words_of(family: Family) -> &'static Words {
    match family {
        Family::Open => &OPEN,
        Family::Token => &TOKEN,
    }
}

/// A share, and the nonce of the attempt that it is for.
struct Given {
    share: String,
    nonce: String,
}

impl Given {
    fn read(family: Family, request: &Request) -> Result<Given> {
        let text = |name| Ok::<_, Error>(request.text(name)?.filter(|text| !text.is_empty()));
        let (share, nonce) = (text("key")?, text("nonce")?);
        Ok(match family {
            Family::Open => Given {
                share: share.ok_or_else(|| Error::invalid("'key' must be specified in request body as JSON"))?,
                nonce: nonce.unwrap_or_default(),
            },
            Family::Token => Given {
                share: share.ok_or_else(|| Error::invalid("missing required field 'key'"))?,
                nonce: nonce.ok_or_else(|| Error::invalid("missing required field 'nonce'"))?,
            },
        })
    }
}

/// Takes a step for a caller without a token. Answers have no envelope.
async fn openly(core: &Core, request: &Request, keys: Keys, step: Step) -> Result<Response> {
    let unsealed = core.node.unsealed_and_active().await?;
    rekey_bare(core, &unsealed, request, keys, step).await
}

/// Cancels the attempt of another caller without a token, which needs sudo.
async fn end_of_others(core: &Core, context: &mut EndpointContext<'_>, keys: Keys, step: Step) -> Result<Response> {
    match context.authorized.sudo {
        true => rekey_bare(core, context.unsealed, context.request, keys, step).await,
        false => Err(Error::denied()),
    }
}

/// Succeeds if there is no attempt to cancel. If there is one, returns `None`, because the request then needs a token.
async fn end_nothing(core: &Core, request: &Request, keys: Keys, step: Step) -> Result<Option<Response>> {
    let unsealed = core.node.unsealed_and_active().await?;
    if has_rekey(core)? {
        return Ok(None);
    }
    rekey_bare(core, &unsealed, request, keys, step).await.map(Some)
}

/// Takes a step for a caller with a token. Answers have the usual envelope.
async fn with_token(core: &Core, context: &mut EndpointContext<'_>, keys: Keys, step: Step) -> Result<Response> {
    // If the wrapping failed after the shares were replaced, nobody would have valid shares.
    if step == Step::GiveOld && context.request.wraps_for().is_some() && !waits_for_proof(core)? {
        return Err(Error::invalid(
            "new shares can be wrapped only with require_verification, which keeps the old ones valid until then",
        ));
    }
    if keys == Keys::Recovery {
        if !core.node.has_auto_seal().await? {
            return recovery(step, context.request);
        }
        if step == Step::Begin && present_seal(core).await?.threshold == 0 {
            return begin_recovery(core, context).await;
        }
    }
    let answer = rekey(core, Family::Token, keys, step, context.unsealed, context.request).await?;
    Ok(answer.map_or_else(Response::empty, Response::data))
}

async fn begin_recovery(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match context.authorized.sudo {
        true if context.request.wraps_for().is_some() => Err(Error::invalid(
            "the first recovery keys cannot be wrapped: they are valid at once, and lost if the wrapping fails",
        )),
        true => first_recovery_keys(core, context.unsealed, context.request).await.map(Response::data),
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
    let term = core.node.active_in().ok_or(Error::Standby)?;
    renew_seal_key(&core.node, term).await?;
    Ok(Response::empty())
}

async fn rekey_bare(core: &Core, unsealed: &Unsealed, request: &Request, keys: Keys, step: Step) -> Result<Response> {
    if keys == Keys::Recovery && !core.node.has_auto_seal().await? {
        return recovery(step, request);
    }
    let answer = rekey(core, Family::Open, keys, step, unsealed, request).await?;
    Ok(answer.map_or_else(Response::empty, bare))
}

async fn rekey(
    core: &Core,
    family: Family,
    keys: Keys,
    step: Step,
    unsealed: &Unsealed,
    request: &Request,
) -> Result<Option<Value>> {
    match step {
        Step::Show => {
            let config = present_seal(core).await?;
            with_rekey(core, family, |attempt| shown(family, attempt.as_ref(), &config)).map(Some)
        }
        Step::Begin => begin_rekey(core, family, keys, request).await.map(Some),
        Step::End => with_rekey(core, family, |attempt| *attempt = None).map(|()| None),
        Step::GiveOld => give_old_share(core, family, unsealed, request).await.map(Some),
        Step::ShowVerification => with_rekey(core, family, |attempt| verification(family, attempt))?.map(Some),
        Step::GiveNew => give_new_share(core, family, unsealed, request).await.map(Some),
        Step::RestartVerification => {
            let fresh = core.runtime.entropy.uuid();
            with_rekey(core, family, |attempt| {
                if let Some(held) = attempt.as_mut() {
                    restart_verification(held, fresh);
                }
                verification(family, attempt)
            })?
            .map(Some)
        }
    }
}

/// Returns whether the attempt of callers with a token keeps the old shares until the new ones are verified.
fn waits_for_proof(core: &Core) -> Result<bool> {
    with_rekey(core, Family::Token, |attempt| attempt.as_ref().is_none_or(|held| held.of.verify))
}

fn has_rekey(core: &Core) -> Result<bool> {
    with_rekey(core, Family::Open, |attempt| attempt.is_some())
}

fn with_rekey<T>(core: &Core, family: Family, work: impl FnOnce(&mut Option<Rekey>) -> T) -> Result<T> {
    with_attempt(&core.node, core.node.attempts.shares.of(family), work)
}

/// Calls `work` with the backup of each set of new shares that waits for verification.
pub(super) fn with_unverified_backups(core: &Core, mut work: impl FnMut(&mut Option<Backup>)) -> Result<()> {
    for family in [Family::Open, Family::Token] {
        with_rekey(core, family, |attempt| {
            if let Some(made) = attempt.as_mut().and_then(|held| held.of.made.as_mut()) {
                work(&mut made.new.backup);
            }
        })?;
    }
    Ok(())
}

async fn begin_rekey(core: &Core, family: Family, keys: Keys, request: &Request) -> Result<Value> {
    let config = present_seal(core).await?;
    if config.threshold == 0 {
        return Err(Error::invalid(
            "this cluster has no recovery keys yet: create them with a token that has sudo \
             (sys/rotate/recovery/init)",
        ));
    }
    // This check comes before the parsing of the PGP keys, which is slow.
    if with_rekey(core, family, |attempt| attempt.is_some())? {
        return Err(Error::invalid(words_of(family).busy));
    }
    let of = match core.node.has_auto_seal().await? && keys == Keys::Unseal {
        true => only_new_key(),
        false => new_shares(core, family, request).await?,
    };
    begin_attempt(&core.node, core.node.attempts.shares.of(family), of, request, words_of(family).busy, |attempt| {
        tracing::warn!(nonce = attempt.nonce, "an attempt to replace the unseal shares was started");
        shown(family, Some(attempt), &config)
    })
}

/// Creates the first recovery keys. There are no old ones to ask for, so this needs sudo.
async fn first_recovery_keys(core: &Core, unsealed: &Unsealed, request: &Request) -> Result<Value> {
    let (config, term) = (present_seal(core).await?, core.node.active_in().ok_or(Error::Standby)?);
    let NewShares { params, holders, backup, .. } = new_shares(core, Family::Token, request).await?;
    let made = seal::rekey::first_recovery(&config, params, &core.runtime.entropy)?;
    let shares = holders.hand_out(&made.shares, &core.runtime.entropy)?;
    let (nonce, (keys, base64)) = (core.runtime.entropy.uuid(), seal::init::share_texts(&shares));
    let kept = backup.then(|| Backup::new(&nonce, &holders, &shares));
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
        "verification_required": false,
        "verification_nonce": "",
    });
    match replace_seal(core, unsealed, term, &New { seal: made.seal, replaces: config.check_key, backup: kept }).await {
        Err(Error::Unknown(_)) => answer["warnings"] = json!([UNKNOWN]),
        done => done?,
    }
    Ok(answer)
}

async fn give_old_share(core: &Core, family: Family, unsealed: &Unsealed, request: &Request) -> Result<Value> {
    let Given { share, nonce } = Given::read(family, request)?;
    let (words, config) = (words_of(family), present_seal(core).await?);
    let (now, entropy) = (core.runtime.clock.boot(), &core.runtime.entropy);
    let mut renewed_in = None;
    let done = with_rekey(core, family, |attempt| {
        let Some(held) = attempt.as_mut() else { return Err(Error::invalid(words.none)) };
        if let Some(made) = &held.of.made {
            return Err(Error::invalid(format!(
                "{}; verification must be performed; nonce for the verification operation is {:?}",
                words.finished, made.nonce
            )));
        }
        if held.nonce != nonce {
            let text = format!("incorrect nonce supplied; nonce for {} is {:?}", words.this, held.nonce);
            return Err(Error::invalid(text));
        }
        held.give(&share, words.again, now, entropy)?;
        let Some(key) = held.shares.resolve(&config)? else {
            return Ok(Err(shown(family, attempt.as_ref(), &config)));
        };
        if held.of.only_key {
            let none: [&str; 0] = [];
            let answer = json!({ "nonce": held.nonce, "complete": true, "keys": none, "keys_base64": none });
            renewed_in = attempt.take().map(|held| held.term);
            return Ok(Ok((answer, None)));
        }
        let made = seal::rekey(&key, &config, held.of.params, entropy)?;
        let NewShares { holders, backup, .. } = &held.of;
        let shares = holders.hand_out(&made.shares, entropy)?;
        let (keys, base64) = seal::init::share_texts(&shares);
        let backup = backup.then(|| Backup::new(&held.nonce, holders, &shares));
        let new = New { seal: made.seal, replaces: config.check_key, backup };
        let mut answer = json!({
            "nonce": held.nonce,
            "complete": true,
            "keys": keys,
            "keys_base64": base64,
            "pgp_fingerprints": pgp_fingerprints(&held.of),
            "backup": held.of.backup,
            "verification_required": held.of.verify,
        });
        if held.of.verify {
            held.prove(now);
            let nonce = entropy.uuid();
            answer["verification_nonce"] = json!(nonce);
            held.of.made = Some(Made { nonce, new });
            return Ok(Ok((answer, None)));
        }
        if family == Family::Token {
            answer["verification_nonce"] = json!("");
        }
        // The attempt ends here, even if the commit fails.
        Ok(Ok((answer, attempt.take().map(|held| (held.term, new)))))
    })??;
    match done {
        Err(status) => Ok(status),
        Ok((answer, None)) => {
            if let Some(term) = renewed_in {
                renew_seal_key(&core.node, term).await?;
            }
            Ok(answer)
        }
        Ok((mut answer, Some((term, new)))) => match replace_seal(core, unsealed, term, &new).await {
            // The new shares may be the valid ones. Without them in the answer, the cluster could never be unsealed
            // again.
            Err(Error::Unknown(reason)) => {
                tracing::error!(
                    reason,
                    "it is unknown whether the unseal shares were replaced: keep both sets, the answer has the new one"
                );
                answer["warnings"] = json!([UNKNOWN]);
                Ok(answer)
            }
            done => done.map(|()| with_site_warning(core, answer)),
        },
    }
}

async fn give_new_share(core: &Core, family: Family, unsealed: &Unsealed, request: &Request) -> Result<Value> {
    let Given { share, nonce } = Given::read(family, request)?;
    let words = words_of(family);
    let (now, entropy) = (core.runtime.clock.boot(), &core.runtime.entropy);
    let done = with_rekey(core, family, |attempt| {
        let Some(held) = attempt.as_mut() else { return Err(Error::invalid(words.no_attempt)) };
        let Some(made) = &held.of.made else { return Err(Error::invalid(words.nothing_to_verify)) };
        if made.nonce != nonce {
            let text = format!("incorrect nonce supplied; nonce for this verify operation is {:?}", made.nonce);
            return Err(Error::invalid(text));
        }
        let config = made.new.seal.config.clone();
        held.give(&share, "verify operation", now, entropy)?;
        match held.shares.resolve(&config) {
            Ok(None) => Ok(Err(verification(family, attempt)?)),
            Ok(Some(_right)) => Ok(attempt.take().ok_or(json!({}))),
            Err(wrong) => {
                restart_verification(held, entropy.uuid());
                Err(wrong.into())
            }
        }
    })??;
    match done {
        Err(status) => Ok(status),
        Ok(Attempt { of: NewShares { made: Some(Made { nonce, new }), .. }, term, .. }) => {
            replace_seal(core, unsealed, term, &new).await?;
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

/// Replaces the seal that the old shares belong to, in one commit. This also makes the cookies of joining nodes
/// invalid, since their challenges were made for the old seal: nobody can join with the old shares.
async fn replace_seal(core: &Core, unsealed: &Unsealed, term: u64, new: &New) -> Result<()> {
    let mut txn = core.state.begin_in(unsealed, term);
    let key = schema::key(schema::Kind::SealConfig, b"");
    let present = txn.below().get(&key).await?;
    let present = present.map(|present| codec::decode::<SealConfig>(&key, &present.value)).transpose()?;
    let present = present.filter(|present| present.check_key == new.replaces);
    let config = present.map(|present| new.seal.config_after(&present)).transpose()?.flatten();
    let Some(config) = config else {
        return Err(Error::invalid("the unseal shares were replaced in the meantime: start again"));
    };
    if !crate::runtime::failpoint::mutant("old-shares-stay") {
        txn.below().put_plain(key, codec::encode(&config));
    }
    let secret = |name: &[u8]| schema::key(schema::Kind::ClusterSecret, name);
    if let Some(challenge_key) = &new.seal.challenge_key {
        txn.put(secret(schema::CHALLENGE_KEY), &seal::init::encode(challenge_key.danger_expose()));
        txn.put(secret(schema::COOKIE_KEY), &seal::init::encode(&core.runtime.entropy.bytes()));
    }
    txn.put(secret(schema::SHARES_KEY), &new.seal.shares_key.encode());
    if let Some(backup) = &new.backup {
        backup.keep(&mut txn);
    }
    core.state.commit(txn).await.map_err(|error| match error {
        Error::Conflict => Error::Unavailable("the active node or the shares changed: start again".into()),
        error => error,
    })?;
    let SealConfig { shares, threshold, .. } = new.seal.config;
    tracing::warn!(shares, threshold, "the unseal shares were replaced: the old ones are no longer valid");
    // Services that keep the seal key may need a copy of the new one.
    core.node.seals.wake();
    Ok(())
}

const UNKNOWN: &str = "it is unknown whether these shares or the old ones are valid: keep both, and test them \
                       by unsealing a node before you delete any";

/// Parses a request for new shares. All errors in it are found here, before anybody enters a share.
async fn new_shares(core: &Core, family: Family, request: &Request) -> Result<NewShares> {
    let words = words_of(family);
    let params =
        Params::new(request.integer("secret_shares")?.unwrap_or(0), request.integer("secret_threshold")?.unwrap_or(0));
    let params = params.map_err(|error| {
        let text = error.to_string();
        Error::invalid(format!("invalid {} {}", words.kind, text.strip_prefix("invalid ").unwrap_or(&text)))
    })?;
    let holders = pgp_recipients(&core.node, request.list("pgp_keys")?, params).await.map_err(|error| match error {
        PgpError::Count if family == Family::Open => Error::invalid("incorrect number of PGP keys for rekey"),
        error => Error::invalid(format!("invalid {} seal configuration: {error}", words.kind)),
    })?;
    let backup = request.flag("backup")?.unwrap_or(false);
    if backup && holders.is_empty() {
        let text = "cannot request a backup of the new keys without providing PGP keys for encryption";
        return Err(Error::invalid(text));
    }
    let verify = request.flag("require_verification")?.unwrap_or(false);
    Ok(NewShares { params, holders, backup, only_key: false, verify, made: None })
}

/// Returns an attempt that replaces the seal key and makes no shares.
fn only_new_key() -> NewShares {
    let params = Params { shares: 0, threshold: 0 };
    NewShares { params, holders: Recipients::default(), backup: false, only_key: true, verify: false, made: None }
}

/// Returns the fingerprints of the PGP keys for the shares, if there are any.
fn pgp_fingerprints(shares: &NewShares) -> Option<Vec<&str>> {
    (!shares.holders.is_empty()).then(|| shares.holders.fingerprints())
}

/// Restarts the verification: discards the new shares received so far and changes its nonce.
fn restart_verification(attempt: &mut Rekey, nonce: String) {
    if let Some(made) = &mut attempt.of.made {
        made.nonce = nonce;
        attempt.shares = UnsealProgress::new();
    }
}

/// Returns the state of an attempt in the format for the family's clients.
fn shown(family: Family, attempt: Option<&Rekey>, config: &SealConfig) -> Value {
    let (shares, threshold) = attempt.map_or((0, 0), |held| (held.of.params.shares, held.of.params.threshold));
    let verification = attempt.and_then(|held| held.of.made.as_ref()).map(|made| made.nonce.as_str());
    let mut status = json!({ "started": attempt.is_some(), "n": shares, "t": threshold, "required": config.threshold });
    let fingerprints = attempt.and_then(|held| pgp_fingerprints(&held.of));
    if family == Family::Open || fingerprints.is_some() {
        status["pgp_fingerprints"] = json!(fingerprints);
        status["backup"] = json!(attempt.is_some_and(|held| held.of.backup));
    }
    if family == Family::Open || attempt.is_some() {
        // During the verification, `held.shares` counts new shares instead of old ones.
        let given = attempt.filter(|held| held.of.made.is_none()).map_or(0, |held| held.shares.count());
        status["nonce"] = json!(attempt.map_or("", |held| held.nonce.as_str()));
        status["progress"] = json!(given);
        status["verification_required"] = json!(attempt.is_some_and(|held| held.of.verify));
    }
    if verification.is_some() || family == Family::Token && attempt.is_some() {
        status["verification_nonce"] = json!(verification.unwrap_or_default());
    }
    status
}

/// Returns the state of a verification.
fn verification(family: Family, attempt: &Option<Rekey>) -> Result<Value> {
    let held = attempt.as_ref().ok_or_else(|| Error::invalid(words_of(family).nothing_there))?;
    let made = held.of.made.as_ref();
    Ok(json!({
        "nonce": made.map_or("", |made| made.nonce.as_str()),
        "started": made.is_some(),
        "n": held.of.params.shares,
        "t": held.of.params.threshold,
        "progress": made.map_or(0, |_| held.shares.count()),
    }))
}

fn recovery(step: Step, request: &Request) -> Result<Response> {
    let text = match step {
        Step::End => return Ok(Response::empty()),
        Step::Show => "unable to look up config: recovery not supported",
        Step::Begin => "recovery keys not supported",
        Step::GiveOld => {
            Given::read(Family::Token, request)?;
            "failed to fetch existing config: recovery not supported"
        }
        Step::GiveNew => {
            Given::read(Family::Token, request)?;
            TOKEN.no_attempt
        }
        Step::ShowVerification | Step::RestartVerification => TOKEN.nothing_there,
    };
    Err(Error::invalid(text))
}
