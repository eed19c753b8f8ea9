//! The states of this node's seal and the changes between them, without time, I/O or locks. `driver.rs` reports the
//! events and carries out the actions. `docs/architecture.md` has a diagram.

/// The state of this node's seal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Life {
    /// The node has no cluster, and no challenge from a cluster that it could join.
    #[default]
    NoCluster,
    /// The node is sealed and has no key.
    Sealed(WaitsFor),
    /// The node has a seal key or enough shares. They are pending until it has joined the cluster, or has caught up
    /// with a leader.
    KeyHeld,
    /// The node has caught up and is being unsealed.
    Opening,
    /// The node is unsealed.
    Open,
}

/// Reason why a node is still sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitsFor {
    /// Operators must enter shares, or lift a deliberate seal.
    Shares,
    /// A KMS that decrypts the seal key.
    Kms,
    /// A leader that gives a read index.
    Leader,
}

/// Facts that decide about the next state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Whether the node is unsealed.
    pub(super) is_open: bool,
    /// Whether the node knows the configuration of the cluster's seal.
    pub(super) has_config: bool,
    /// Whether the node has the cluster's records. Otherwise it has only a challenge of a cluster to join.
    pub(super) is_member: bool,
    /// Whether `sys/seal` was called without a quorum, so that its record is not committed yet.
    pub(super) has_pending_seal: bool,
    /// Whether the node has a seal key or enough shares.
    pub(super) has_key: bool,
    /// Source of a missing key.
    pub(super) source: KeySource,
}

/// Source of the seal key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum KeySource {
    /// Operators must enter shares, or lift a deliberate seal.
    #[default]
    Operators,
    /// A KMS, which can be asked now.
    Kms,
    /// A KMS that is being asked, or that has failed too recently.
    KmsLater,
}

/// An event that may change the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Shares, records, the leader or the configuration have changed.
    Changed(Facts),
    /// The node has applied a new read index. The facts were read after that.
    CaughtUp(Facts),
    /// No leader gave a read index.
    NoLeader,
    /// The node was unsealed.
    Opened,
    /// The node could not be unsealed now.
    NotOpened,
}

/// Next action of the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Commits the record of a seal that had no quorum.
    CommitSeal,
    /// Gives the key to the task that joins a cluster.
    Join,
    /// Obtains a read index and applies it.
    CatchUp,
    /// Asks the KMS for the seal key.
    AskKms,
    /// Unseals the node with the key.
    Open,
}

impl Life {
    /// Returns the state after `event`, and the next action.
    pub(super) fn next(self, event: Event) -> (Life, Option<Action>) {
        match event {
            Event::Changed(facts) | Event::CaughtUp(facts) if facts.is_open => (Life::Open, None),
            Event::Changed(facts) | Event::CaughtUp(facts) if facts.has_pending_seal => {
                (Life::Sealed(WaitsFor::Leader), Some(Action::CommitSeal))
            }
            // A node that was admitted keeps the key until it has received the cluster's records.
            Event::Changed(facts) | Event::CaughtUp(facts) if !facts.has_config => match facts.has_key {
                true => (Life::KeyHeld, None),
                false => (Life::NoCluster, None),
            },
            Event::Changed(facts) if facts.is_member => match facts {
                Facts { has_key: true, .. } => (Life::KeyHeld, Some(Action::CatchUp)),
                // The node's records may be older than the last change of the seal key, and the KMS would refuse them.
                Facts { source: KeySource::Kms, .. } => (Life::Sealed(WaitsFor::Leader), Some(Action::CatchUp)),
                _ => (Life::waiting(facts), None),
            },
            Event::CaughtUp(facts) if facts.is_member && facts.has_key => (Life::Opening, Some(Action::Open)),
            Event::Changed(facts) | Event::CaughtUp(facts) => match facts {
                Facts { has_key: true, .. } => (Life::KeyHeld, Some(Action::Join)),
                Facts { source: KeySource::Kms, .. } => (Life::Sealed(WaitsFor::Kms), Some(Action::AskKms)),
                _ => (Life::waiting(facts), None),
            },
            Event::NoLeader => (self, None),
            Event::Opened => (Life::Open, None),
            Event::NotOpened => (Life::Sealed(WaitsFor::Leader), None),
        }
    }

    fn waiting(facts: Facts) -> Life {
        match facts.source {
            KeySource::Operators => Life::Sealed(WaitsFor::Shares),
            KeySource::Kms | KeySource::KmsLater => Life::Sealed(WaitsFor::Kms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{CaughtUp, Changed, NoLeader, NotOpened, Opened};
    use super::*;

    const LEADER: Life = Life::Sealed(WaitsFor::Leader);
    const KMS: Life = Life::Sealed(WaitsFor::Kms);
    const SHARES: Life = Life::Sealed(WaitsFor::Shares);

    /// A sealed member of a cluster with unseal shares.
    const MEMBER: Facts = Facts {
        is_open: false,
        has_config: true,
        is_member: true,
        has_pending_seal: false,
        has_key: false,
        source: KeySource::Operators,
    };

    /// A sealed member of a cluster with a KMS.
    const KMS_MEMBER: Facts = Facts { source: KeySource::Kms, ..MEMBER };

    fn assert_moves(moves: &[(Event, Life, Option<Action>)]) {
        let mut life = Life::default();
        for (step, (event, state, action)) in moves.iter().enumerate() {
            let next = life.next(*event);
            assert_eq!(next, (*state, *action), "step {step}: {event:?} in {life:?}");
            life = next.0;
        }
    }

    #[test]
    fn shares_open_a_member() {
        let with_key = Facts { has_key: true, ..MEMBER };
        assert_moves(&[
            (Changed(MEMBER), SHARES, None),
            (Changed(with_key), Life::KeyHeld, Some(Action::CatchUp)),
            (NoLeader, Life::KeyHeld, None),
            (Changed(with_key), Life::KeyHeld, Some(Action::CatchUp)),
            (CaughtUp(with_key), Life::Opening, Some(Action::Open)),
            (Opened, Life::Open, None),
            (Changed(Facts { is_open: true, ..MEMBER }), Life::Open, None),
            (Changed(MEMBER), SHARES, None),
        ]);
    }

    #[test]
    fn a_kms_opens_a_member() {
        let asked = Facts { source: KeySource::KmsLater, ..KMS_MEMBER };
        let with_key = Facts { has_key: true, ..KMS_MEMBER };
        assert_moves(&[
            (Changed(KMS_MEMBER), LEADER, Some(Action::CatchUp)),
            (NoLeader, LEADER, None),
            (Changed(KMS_MEMBER), LEADER, Some(Action::CatchUp)),
            (CaughtUp(KMS_MEMBER), KMS, Some(Action::AskKms)),
            (Changed(asked), KMS, None),
            (Changed(with_key), Life::KeyHeld, Some(Action::CatchUp)),
            (CaughtUp(with_key), Life::Opening, Some(Action::Open)),
            (NotOpened, LEADER, None),
            // The seal key was replaced in the meantime.
            (Changed(KMS_MEMBER), LEADER, Some(Action::CatchUp)),
        ]);
    }

    #[test]
    fn a_key_lets_a_node_join_first() {
        let challenged = Facts { is_member: false, ..MEMBER };
        let granted = Facts { has_key: true, ..Facts::default() };
        assert_moves(&[
            (Changed(Facts::default()), Life::NoCluster, None),
            (Changed(challenged), SHARES, None),
            (Changed(Facts { has_key: true, ..challenged }), Life::KeyHeld, Some(Action::Join)),
            (Changed(granted), Life::KeyHeld, None),
            (Changed(Facts { has_key: true, ..MEMBER }), Life::KeyHeld, Some(Action::CatchUp)),
        ]);
        let challenged = Facts { is_member: false, ..KMS_MEMBER };
        assert_moves(&[
            (Changed(challenged), KMS, Some(Action::AskKms)),
            (Changed(Facts { has_key: true, ..challenged }), Life::KeyHeld, Some(Action::Join)),
        ]);
    }

    /// Checks the rules of protocol.md, section 5, for all facts and states.
    #[test]
    fn only_a_member_that_has_caught_up_opens() {
        for bits in 0..1_u8 << 5 {
            let is = |bit: u8| bits & 1 << bit != 0;
            let sources = [KeySource::Operators, KeySource::Kms, KeySource::KmsLater];
            let facts = sources.map(|source| Facts {
                is_open: is(0),
                has_config: is(1),
                is_member: is(2),
                has_pending_seal: is(3),
                has_key: is(4),
                source,
            });
            let lives = [Life::NoCluster, SHARES, KMS, LEADER, Life::KeyHeld, Life::Opening, Life::Open];
            for (life, facts) in lives.into_iter().flat_map(|life| facts.map(|facts| (life, facts))) {
                let (state, action) = life.next(Changed(facts));
                assert_ne!(action, Some(Action::Open), "without a read index: {life:?}, {facts:?}");
                assert_eq!(state == Life::Open, facts.is_open, "{life:?}, {facts:?}");
                let (_, action) = life.next(CaughtUp(facts));
                let may_open = facts.has_config && facts.is_member && facts.has_key && !facts.has_pending_seal;
                assert_eq!(action == Some(Action::Open), may_open && !facts.is_open, "{life:?}, {facts:?}");
            }
        }
    }
}
