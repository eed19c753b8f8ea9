//! `sys/key-status` and `sys/rotate`: state and rotation of the encryption key, and of the key of batch tokens.
//! `sys/change-seal`: a change of the seals that protect these keys.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, read, serve, update};
use crate::jobs::key_rotation::{self, encryption_count};
use crate::request::{batch_key, imported_tokens};
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_node::state::settings;
use holdfast_node::unseal::auto_unseal::change::SealRequest;

pub(crate) use crate::jobs::key_rotation::{SETTING, load_schedule};

const ENABLED: Field = Field::new(
    "enabled",
    FieldKind::Flag,
    "Whether keys are replaced on schedule. A key at its safe limit of use is always replaced.",
);
const MAX_OPERATIONS: Field =
    Field::new("max_operations", FieldKind::Integer, "A key is replaced after it has encrypted this number of values.");
const SCHEDULE: &[Field] = &[
    ENABLED,
    Field::new("interval", FieldKind::Duration, "A key is replaced at this age: 0 for never, otherwise at least 24h."),
    MAX_OPERATIONS,
];
const SCHEDULE_SHOWN: &[Field] = &[
    ENABLED,
    Field::new(
        "interval",
        FieldKind::Any,
        "Age at which a key is replaced, such as 48h0m0s; the number 0 means never.",
    ),
    MAX_OPERATIONS,
];
const SCHEDULE_VERBS: &[OperationHandler<HandlerFunctions>] = &[
    read("Returns the schedule of key rotation.", serve!(read_schedule)).with_response_fields(SCHEDULE_SHOWN),
    update("Changes the given settings of the schedule.", serve!(write_schedule)).journaled(),
];
const ROTATE: &[OperationHandler<HandlerFunctions>] =
    &[update("Adds an encryption key, which encrypts all new writes.", serve!(rotate_encryption_key)).journaled()];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "key-status",
        about: "The current encryption key.",
        fields: &[],
        verbs: &[read("Returns the number, age and use of the encryption key.", serve!(key_status))
            .with_response_fields(&[
                Field::new("term", FieldKind::Integer, "Number of the key; each new key has the next number."),
                Field::new("install_time", FieldKind::Text, "When the key was installed (RFC 3339)."),
                Field::new("encryptions", FieldKind::Integer, "Number of values that the key has encrypted."),
            ])
            .with_top_level_data()],
    },
    Endpoint { path: "rotate", about: "Rotation of the encryption key.", fields: &[], verbs: ROTATE },
    Endpoint { path: "rotate/keyring", about: "Rotation of the encryption key.", fields: &[], verbs: ROTATE },
    Endpoint {
        path: "rotate/batch-token-key",
        about: "Rotation of the key of batch tokens.",
        fields: &[],
        verbs: &[update("Replaces the key, which ends all batch tokens.", serve!(rotate_batch_key))
            .journaled()
            .risky("All batch tokens end at once.")],
    },
    Endpoint {
        path: "change-seal",
        about: "A change of the seals that can unseal the cluster.",
        fields: &[Field::new("force", FieldKind::Flag, "Whether to change the seal without asking the other nodes.")],
        verbs: &[update("Makes the cluster's seal match the stanzas of the active node.", serve!(change_seal))
            .journaled()
            .risky("A seal without a stanza can no longer unseal the cluster.")
            .for_dr_operators()],
    },
    Endpoint {
        path: "rotate/config",
        about: "Schedule for the rotation of the encryption key.",
        fields: SCHEDULE,
        verbs: SCHEDULE_VERBS,
    },
    Endpoint {
        path: "rotate/keyring/config",
        about: "Schedule for the rotation of the encryption key.",
        fields: SCHEDULE,
        verbs: SCHEDULE_VERBS,
    },
];

async fn read_schedule(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let schedule = load_schedule(context.txn).await?;
    let interval = match schedule.interval.is_zero() {
        true => json!(0),
        false => json!(holdfast_base::duration::format_like_go(schedule.interval)),
    };
    let shown = json!({ "enabled": schedule.enabled, "interval": interval, "max_operations": schedule.max_operations });
    Ok(Response::data(shown))
}

async fn write_schedule(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut schedule = load_schedule(context.txn).await?;
    schedule.apply_fields(context.request)?;
    settings::put(context.txn, SETTING, &schedule);
    Ok(Response::empty())
}

async fn rotate_encryption_key(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    key_rotation::rotate(core, context.unsealed, context.txn).await?;
    Ok(Response::empty())
}

async fn rotate_batch_key(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    batch_key::replace_key(context.txn, &core.runtime.entropy);
    imported_tokens::forget_batch_keys(context.txn).await?;
    Ok(Response::empty()
        .warn("All earlier batch tokens are invalid now, also those that you keep as DR operation tokens."))
}

async fn change_seal(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let request = if context.request.flag("force")? == Some(true) { SealRequest::Forced } else { SealRequest::Checked };
    let term = core.node.active_term().ok_or(Error::Standby)?;
    let warning = Box::pin(core.node.change_seal(term, request)).await?;
    Ok(warning.into_iter().fold(Response::empty(), Response::warn))
}

async fn key_status(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let info = context.unsealed.keyring.info();
    Ok(Response::data(json!({
        "term": info.term,
        "install_time": info.installed.rfc3339(),
        "encryptions": encryption_count(core, info.term).await?,
    }))
    .with_top_level_data())
}
