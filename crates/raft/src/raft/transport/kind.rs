//! The kinds of messages on the cluster port, and the order in which each is sent and handled.

use super::ConnectionPurpose;

/// The kinds of messages. Their numbers are used on the wire: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum MessageKind {
    /// The first frame of a connection.
    Hello = 1,
    /// The answer to a hello.
    Answer = 2,
    /// Checks whether the peer is alive. The connection itself answers.
    Ping = 3,
    /// Reports a change of the sender's fitness. There is no answer.
    Fitness = 4,
    /// AppendEntries with entries. They are sent and handled in order.
    Append = 10,
    /// AppendEntries without entries, which shows that the leader is alive. It never waits behind entries.
    Heartbeat = 11,
    Vote = 12,
    /// A pre-vote, which is requested before the term is raised.
    PreVote = 13,
    /// The leader hands leadership to the receiver.
    Transfer = 14,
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
    /// Asks for a challenge, as a joining node.
    JoinChallenge = 40,
    /// Answers the challenge.
    JoinAnswer = 41,
    /// Redeems an activation token, as a cluster that wants to become a secondary.
    Activate = 42,
    /// Requests between members about a restore.
    Restore = 50,
    /// Requests between two sites.
    Replicate = 60,
    /// Asks a member what it has seen of the other sites, and may tell it of a later reign.
    Sites = 61,
}

impl MessageKind {
    /// Returns the kind with that number, if this build supports it.
    pub fn from_u8(number: u8) -> Option<MessageKind> {
        ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Returns the number of the queue for messages of this kind. Messages of one lane keep their order. Lanes take
    /// turns, chunk by chunk, so a long message delays only its own lane.
    pub(super) fn queue_index(self) -> usize {
        match self {
            MessageKind::Append => 1,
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
            | MessageKind::Replicate => 3,
            _ => 0,
        }
    }

    /// Returns whether requests of this kind are handled and answered in the order in which they were sent, for each
    /// lane.
    pub(super) fn is_ordered(self) -> bool {
        matches!(self, MessageKind::Append | MessageKind::Fitness | MessageKind::SnapshotChunk)
    }

    /// Returns whether a repeated request does no harm, so that it can be abandoned at once on a suspect connection.
    pub(super) fn is_idempotent(self) -> bool {
        !matches!(
            self,
            MessageKind::Forward
                | MessageKind::Propose
                | MessageKind::Transfer
                | MessageKind::JoinAnswer
                | MessageKind::Restore
        )
    }

    /// Returns the purpose of the connections on which this kind may be sent.
    pub(super) fn purpose(self) -> ConnectionPurpose {
        match self {
            MessageKind::JoinChallenge | MessageKind::JoinAnswer | MessageKind::Activate => ConnectionPurpose::Join,
            MessageKind::Replicate => ConnectionPurpose::Site,
            _ => ConnectionPurpose::Member,
        }
    }
}

/// Number of lanes.
pub(super) const LANES: usize = 4;

const ALL: [MessageKind; 24] = [
    MessageKind::Hello,
    MessageKind::Answer,
    MessageKind::Ping,
    MessageKind::Fitness,
    MessageKind::Append,
    MessageKind::Heartbeat,
    MessageKind::Vote,
    MessageKind::PreVote,
    MessageKind::Transfer,
    MessageKind::SnapshotBegin,
    MessageKind::SnapshotChunk,
    MessageKind::SnapshotFinish,
    MessageKind::ReadIndex,
    MessageKind::Forward,
    MessageKind::Propose,
    MessageKind::Status,
    MessageKind::LogEnd,
    MessageKind::Rise,
    MessageKind::JoinChallenge,
    MessageKind::JoinAnswer,
    MessageKind::Activate,
    MessageKind::Restore,
    MessageKind::Replicate,
    MessageKind::Sites,
];

// Programs written for 0.1.0 use these names.
#[doc(hidden)]
pub use self::MessageKind as Kind;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_and_known() {
        for kind in ALL {
            assert_eq!(MessageKind::from_u8(kind as u8), Some(kind));
            assert!(kind.queue_index() < LANES);
        }
        assert_eq!(MessageKind::from_u8(0), None);
    }
}
