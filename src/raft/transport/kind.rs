//! The kinds of messages on the cluster port, and the order in which each is sent and handled.

use super::Purpose;

/// The kinds of messages. Their numbers are used on the wire: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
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

impl Kind {
    /// Returns the kind with that number, if this build supports it.
    pub fn from_u8(number: u8) -> Option<Kind> {
        ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Returns the number of the queue for messages of this kind. Messages of one lane keep their order. Lanes take
    /// turns, chunk by chunk, so a long message delays only its own lane.
    pub(super) fn lane(self) -> usize {
        match self {
            Kind::Append => 1,
            Kind::Forward | Kind::Propose | Kind::Status | Kind::LogEnd | Kind::Rise => 2,
            Kind::JoinChallenge | Kind::JoinAnswer | Kind::Activate | Kind::Sites => 2,
            Kind::SnapshotBegin | Kind::SnapshotChunk | Kind::SnapshotFinish | Kind::Restore | Kind::Replicate => 3,
            _ => 0,
        }
    }

    /// Returns whether requests of this kind are handled and answered in the order in which they were sent, for each
    /// lane.
    pub(super) fn is_ordered(self) -> bool {
        matches!(self, Kind::Append | Kind::Fitness | Kind::SnapshotChunk)
    }

    /// Returns whether a repeated request does no harm, so that it can be abandoned at once on a suspect connection.
    pub(super) fn is_idempotent(self) -> bool {
        !matches!(self, Kind::Forward | Kind::Propose | Kind::Transfer | Kind::JoinAnswer | Kind::Restore)
    }

    /// Returns the purpose of the connections on which this kind may be sent.
    pub(super) fn purpose(self) -> Purpose {
        match self {
            Kind::JoinChallenge | Kind::JoinAnswer | Kind::Activate => Purpose::Join,
            Kind::Replicate => Purpose::Site,
            _ => Purpose::Member,
        }
    }
}

/// Number of lanes.
pub(super) const LANES: usize = 4;

const ALL: [Kind; 24] = [
    Kind::Hello,
    Kind::Answer,
    Kind::Ping,
    Kind::Fitness,
    Kind::Append,
    Kind::Heartbeat,
    Kind::Vote,
    Kind::PreVote,
    Kind::Transfer,
    Kind::SnapshotBegin,
    Kind::SnapshotChunk,
    Kind::SnapshotFinish,
    Kind::ReadIndex,
    Kind::Forward,
    Kind::Propose,
    Kind::Status,
    Kind::LogEnd,
    Kind::Rise,
    Kind::JoinChallenge,
    Kind::JoinAnswer,
    Kind::Activate,
    Kind::Restore,
    Kind::Replicate,
    Kind::Sites,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_and_known() {
        for kind in ALL {
            assert_eq!(Kind::from_u8(kind as u8), Some(kind));
            assert!(kind.lane() < LANES);
        }
        assert_eq!(Kind::from_u8(0), None);
    }
}
