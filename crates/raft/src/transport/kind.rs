//! The kinds of messages on the cluster port, and the order in which each is sent and handled.

use super::ConnectionPurpose;

macro_rules! messages {
    ($($(#[$doc:meta])* $kind:ident = $number:literal,)*) => {
        /// The kind of a message.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum MessageKind { $($(#[$doc])* $kind = $number,)* }

        const ALL: &[MessageKind] = &[$(MessageKind::$kind,)*];
    };
}

// The numbers are used on the wire: never reuse one.
messages! {
    /// The first frame of a connection.
    Hello = 1,
    /// The answer to a hello.
    Answer = 2,
    /// Checks whether the peer is alive. The connection itself answers.
    Ping = 3,
    /// Reports a change of the sender's conditions. There is no answer.
    Conditions = 4,
    /// AppendEntries with entries. They are sent and handled in order.
    Append = 10,
    /// AppendEntries without entries, which shows that the leader is alive. It never waits behind entries.
    Heartbeat = 11,
    Vote = 12,
    /// A pre-vote, which is requested before the term is raised.
    PreVote = 13,
    /// The leader hands leadership to the receiver.
    Transfer = 14,
    /// Asks a voter whether the leader's process is dead.
    FailoverPoll = 15,
    /// Asks which chunks of a snapshot are missing.
    SnapshotBegin = 20,
    SnapshotChunk = 21,
    /// Tells the receiver that all chunks were sent, so that it installs the snapshot.
    SnapshotFinish = 22,
    /// Asks the leader for a read index.
    ReadIndex = 30,
    /// A client's request, forwarded to the active node. It is never repeated after it may have been sent.
    Forward = 31,
    /// A command for the leader. It is never repeated after it may have been sent.
    Propose = 32,
    Status = 33,
    /// Asks for the end of a node's log, for a recovery without a quorum.
    LogEnd = 34,
    /// Announces a new version of the cluster: the receiver must protect its data from programs that do not support
    /// that version.
    Rise = 35,
    /// Asks the active node for a read index, and to count reads for the rate limits.
    CountedReads = 36,
    /// Asks for a challenge, as a joining node.
    JoinChallenge = 40,
    /// Answers the challenge.
    JoinAnswer = 41,
    /// Redeems an activation token, as a cluster that wants to become a secondary.
    Activate = 42,
    /// Asks a node that is not a member of this cluster what it belongs to, and since when that cluster serves.
    Relatives = 43,
    /// Asks a member whether it would admit a new process of a member.
    CheckStart = 44,
    /// Requests between members about a restore.
    Restore = 50,
    /// Exchanges the ids of restored copies that the cluster has not recorded.
    Copies = 51,
    /// Asks for the receiver's undo files and its free disk space.
    UndoFiles = 55,
    /// Requests between two sites.
    Replicate = 60,
    /// Asks a member what it has seen of the other sites, and may tell it of a later reign.
    Sites = 61,
    /// Asks whether the receiver could go on writing audit entries after a change of the devices.
    AuditChange = 70,
    /// Seals the receiver without the log, or asks for its pending seals.
    Seal = 80,
    /// The leader reports why it cannot commit, or that it can again.
    LeaderHealth = 81,
    /// Asks whether the active node would serve a forwarded request. The answer is empty, or says why it cannot write.
    Probe = 82,
    /// Lets the receiver try a new seal, or hands the keys for a seal migration to the active node.
    SealChange = 83,
    /// Asks for the receiver's wall clock.
    Clock = 90,
    /// Asks for the receiver's journal.
    Journal = 91,
    /// Asks for the objects that the receiver's requests have used.
    Uses = 92,
}

impl MessageKind {
    /// Returns the kind with that number, if this build supports it.
    pub fn from_u8(number: u8) -> Option<MessageKind> {
        ALL.iter().copied().find(|kind| *kind as u8 == number)
    }

    /// Returns the number of the queue for messages of this kind. Messages of one lane keep their order. Lanes take
    /// turns, chunk by chunk, so a long message delays only its own lane.
    pub(super) fn queue_index(self) -> usize {
        match self {
            MessageKind::Append => 1,
            // A read that is forwarded after all must not overtake its count.
            MessageKind::CountedReads => 2,
            MessageKind::Forward
            | MessageKind::Propose
            | MessageKind::Status
            | MessageKind::LogEnd
            | MessageKind::Rise => 2,
            MessageKind::JoinChallenge | MessageKind::JoinAnswer | MessageKind::Activate | MessageKind::Sites => 2,
            MessageKind::SnapshotBegin
            | MessageKind::SnapshotChunk
            | MessageKind::SnapshotFinish
            | MessageKind::Restore
            | MessageKind::Journal
            | MessageKind::Uses
            | MessageKind::Replicate => 3,
            _ => 0,
        }
    }

    /// Returns whether requests of this kind are handled and answered in the order in which they were sent, for each
    /// lane.
    pub(super) fn is_ordered(self) -> bool {
        matches!(self, MessageKind::Append | MessageKind::Conditions | MessageKind::SnapshotChunk)
    }

    /// Returns whether a repeated request does no harm, so that it can be abandoned at once on a suspect connection.
    pub(super) fn is_idempotent(self) -> bool {
        !matches!(
            self,
            MessageKind::Forward
                // A probe must wait as long as the forwarded request for which it stands.
                | MessageKind::Probe
                | MessageKind::Propose
                | MessageKind::Transfer
                | MessageKind::JoinAnswer
                | MessageKind::Restore
        )
    }

    /// Returns the purpose of the connections on which this kind may be sent.
    pub(super) fn purpose(self) -> ConnectionPurpose {
        match self {
            MessageKind::JoinChallenge | MessageKind::JoinAnswer | MessageKind::Activate | MessageKind::Relatives => {
                ConnectionPurpose::Join
            }
            MessageKind::Replicate => ConnectionPurpose::Site,
            _ => ConnectionPurpose::Member,
        }
    }
}

/// Number of lanes.
pub(super) const LANES: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_and_known() {
        for &kind in ALL {
            assert_eq!(MessageKind::from_u8(kind as u8), Some(kind));
            assert!(kind.queue_index() < LANES);
        }
        assert_eq!(MessageKind::from_u8(0), None);
    }
}
