//! The ways in which a proposal or a read index fails.

/// The reason why a proposal failed, or may have failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was rejected before it was appended: this node does not lead, or is handing leadership over.
    #[error("this node is not the leader")]
    NotLeader,
    /// The proposal was rejected before it was appended: the entry is too large.
    #[error("the entry has {bytes} bytes")]
    TooLarge { bytes: usize },
    /// The proposal was rejected before it was appended: the disk is full or failed, or too many proposals are in
    /// flight.
    #[error("{0}")]
    Refused(String),
    /// The proposal may or may not be committed.
    #[error("{0}")]
    Unknown(String),
}

impl ProposeError {
    pub(crate) fn timed_out() -> ProposeError {
        ProposeError::Unknown("no answer in time".into())
    }
}

impl From<ProposeError> for holdfast_base::error::Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::Standby,
            ProposeError::TooLarge { .. } => Self::EntryTooLarge,
            ProposeError::Refused(reason) => Self::Unavailable(reason),
            ProposeError::Unknown(reason) => Self::Unknown(reason),
        }
    }
}

/// The reason why there is no read index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no read index: {0}")]
pub struct ReadIndexError(pub String);
