//! Steps for a KMS and for the seals that use it.

use std::time::Duration;

use super::{Action, NodeSelector, StepKind, step};
use crate::fault::KmsFaultMode;
use crate::services::kms::SealConfig;

pub(super) const KINDS: &[StepKind] = &[
    step("kms-up", &[], &["number"], "one KMS works, or both", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Well }))
    }),
    step("kms-down", &[], &["number"], "the KMS does not answer", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Down }))
    }),
    step("kms-slow", &[], &["number"], "the KMS answers after all deadlines", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Slow }))
    }),
    step("kms-throttles", &[], &["number"], "the KMS refuses all calls because there are too many", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Throttling }))
    }),
    step("kms-flaps", &[], &["number"], "two of three calls to the KMS fail", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Flapping }))
    }),
    step("kms-refuses", &[], &["number"], "the nodes have no rights in the KMS", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Refusing }))
    }),
    step("kms-key-disabled", &[], &["number"], "the key in the KMS is disabled", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Disabled }))
    }),
    step("kms-key-replaced", &[], &["number"], "the key in the KMS was replaced by another", |fields| {
        Ok(Action::Seal(SealAction::Kms { number: fields.take_kms_number()?, mood: KmsFaultMode::Replaced }))
    }),
    step("configure", &["who", "seal"], &["as"], "changes the seals in the configurations", |fields| {
        Ok(Action::Seal(SealAction::Configure { who: fields.take_selector()?, seal: fields.take_seal_config()? }))
    }),
    step("reload", &["who"], &["as"], "makes processes reload their configuration (SIGHUP)", |fields| {
        Ok(Action::Seal(SealAction::Reload(fields.take_selector()?)))
    }),
    step("lift", &["who"], &["as"], "enters recovery keys until they have ended a deliberate seal", |fields| {
        Ok(Action::Seal(SealAction::Lift(fields.take_selector()?)))
    }),
    step(
        "migrate",
        &[],
        &["who", "as"],
        "enters shares until the seal migration is complete; these nodes are killed meanwhile",
        |fields| Ok(Action::Seal(SealAction::Migrate(fields.take_optional_selector()?))),
    ),
    step(
        "change-seal",
        &[],
        &["who", "as"],
        "calls `sys/change-seal` until the change is complete; with `who` only once, and these nodes are killed meanwhile",
        |fields| Ok(Action::Seal(SealAction::Change(fields.take_optional_selector()?))),
    ),
    step(
        "expect-seal",
        &["who", "seal", "within"],
        &["as"],
        "waits until nodes are unsealed by the seals in their configuration, and no migration runs",
        |fields| {
            Ok(Action::Seal(SealAction::ExpectSeal {
                who: fields.take_selector()?,
                seal: fields.take_seal_config()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
];

#[derive(Clone, Debug)]
pub enum SealAction {
    /// Changes the behaviour of one KMS or both.
    Kms {
        /// 1 or 2, or `None` for both.
        number: Option<u8>,
        mood: KmsFaultMode,
    },
    /// Replaces the configurations of nodes.
    Configure {
        who: NodeSelector,
        /// The seals in the configurations.
        seal: SealConfig,
    },
    /// Makes processes reload their configuration.
    Reload(NodeSelector),
    /// Enters recovery keys until they have ended a deliberate seal.
    Lift(NodeSelector),
    /// Enters the unseal shares until the seal migration is complete. These nodes are killed meanwhile.
    Migrate(Option<NodeSelector>),
    /// Asks the active node to apply its stanzas. These nodes are killed meanwhile.
    Change(Option<NodeSelector>),
    /// Waits until nodes are unsealed by the seals in their configuration.
    ExpectSeal {
        who: NodeSelector,
        /// The seals in the configuration.
        seal: SealConfig,
        /// Longest time to wait.
        within: Duration,
    },
}

impl SealAction {
    pub(super) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::ExpectSeal { within, .. } => Some(within),
            _ => None,
        }
    }
}
