//! The calls for requests that need two approvals. Times are in nanoseconds.

/// One request, which writes a secret that nobody else writes.
#[derive(Clone, Debug, Default)]
pub struct ApprovalRound {
    pub name: String,
    /// The latest time at which a request with a short TTL ends.
    pub expires_ns: Option<u64>,
    /// Each call has begun after the end of the one before, except for adjacent unwraps.
    pub calls: Vec<ApprovalCall>,
}

#[derive(Clone, Copy, Debug)]
pub struct ApprovalCall {
    pub action: Action,
    pub outcome: Outcome,
    pub begin_ns: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// An approval by the first or the second member of the group.
    Approve(usize),
    /// An approval by the requester, or by somebody outside the group.
    ApproveWithoutRight,
    Unwrap,
    /// A denial, the revocation of the requester's token, or a member's removal from the group.
    Stop,
    /// A read of the secret has found this many versions, and whether the last one has the request's data.
    Read(u64, bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Refused,
    /// An unwrap has ended the request, which was then refused.
    Spent,
    /// The call may have an effect at any later time.
    Unknown,
}
