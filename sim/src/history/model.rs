//! Models of the server's objects. The state of an object is a few numbers, its *cells*. The model of a call is a
//! function that reads and changes the cells as the call would, if no other call ran at the same time.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::objects::{ObjectCall, Reply};
use crate::history::SKEW;

const SKEW_NS: u64 = SKEW.as_nanos() as u64;

/// The cells of an object. The value 0 means that a part does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectState([Cell; 12]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cell {
    value: u64,
    /// Earliest and latest time of the expiry, in nanoseconds.
    expiry: Option<(u64, u64)>,
    /// Whether a background job must remove the value.
    is_ending: bool,
}

/// Success, or the status of a refusal.
pub type ExpectedReply = Result<(), u16>;

/// The model of one call.
#[derive(Clone)]
pub struct CallModel(Arc<dyn Fn(&mut Cells<'_>) -> ExpectedReply + Send + Sync>);

impl CallModel {
    pub fn new(model: impl Fn(&mut Cells<'_>) -> ExpectedReply + Send + Sync + 'static) -> CallModel {
        CallModel(Arc::new(model))
    }
}

impl fmt::Debug for CallModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Model")
    }
}

impl ObjectState {
    /// Returns the states that `call` may leave. There is none if its reply is impossible in this state.
    pub fn possible_next_states(&self, call: &ObjectCall) -> Vec<ObjectState> {
        let (mut states, mut choices, mut most) = (Vec::new(), 0, 0u32);
        while choices < (1u64 << most) {
            let mut cells = Cells { state: self.clone(), call, choices, chosen: 0, is_wrong: false };
            let expected = (call.model.0)(&mut cells);
            let fits = match call.reply {
                Reply::Done { .. } => expected.is_ok() && !cells.is_wrong,
                Reply::Refused { status } => expected == Err(status),
                Reply::Unknown { .. } | Reply::InternalError => true,
            };
            most = most.max(cells.chosen);
            if fits && !states.contains(&cells.state) {
                states.push(cells.state);
            }
            choices += 1;
        }
        states
    }
}

/// The cells during one call.
pub struct Cells<'a> {
    state: ObjectState,
    call: &'a ObjectCall,
    /// The results of [`Cells::branch_both_ways`], one bit each.
    choices: u64,
    chosen: u32,
    is_wrong: bool,
}

impl Cells<'_> {
    /// Returns [`ObjectCall::order`] of this call.
    pub fn call_order(&self) -> (u64, u64) {
        self.call.order
    }

    /// Lets the server choose: the model runs with both results.
    pub fn branch_both_ways(&mut self) -> bool {
        self.chosen += 1;
        (self.choices >> (self.chosen - 1)) & 1 == 1
    }

    /// Returns the value, or 0 after its expiry. Near the expiry both are possible, because clocks differ.
    pub fn get(&mut self, cell: usize) -> u64 {
        self.maybe_run_removal(cell, self.is_removal_pending(cell));
        let Cell { value, expiry, .. } = self.state.0[cell];
        let may_be_over = expiry.is_some_and(|(earliest, _)| self.call.end_ns.saturating_add(SKEW_NS) >= earliest);
        if self.is_expired(cell) || may_be_over && self.branch_both_ways() { 0 } else { value }
    }

    pub fn has_value(&mut self, cell: usize) -> bool {
        self.get(cell) != 0
    }

    /// Returns whether the value is stored. An expired value is stored until a background job removes it.
    pub fn is_stored(&mut self, cell: usize) -> bool {
        let is_expired = !self.has_value(cell);
        self.maybe_run_removal(cell, is_expired);
        self.last_value(cell) != 0
    }

    /// Returns the last value that was set, even after its expiry.
    pub fn last_value(&self, cell: usize) -> u64 {
        self.state.0[cell].value
    }

    /// Sets a value that never expires.
    pub fn set(&mut self, cell: usize, value: u64) {
        self.state.0[cell] = Cell { value, ..Cell::default() };
    }

    /// Changes a value, and keeps its expiry.
    pub fn update_value(&mut self, cell: usize, value: u64) {
        self.state.0[cell].value = value;
    }

    /// Lets the value expire `ttl` after this call.
    pub fn expire_after(&mut self, cell: usize, ttl: Duration) {
        let after = |ns: u64| ns.saturating_add(ttl.as_nanos() as u64);
        self.state.0[cell].expiry = Some((after(self.call.start_ns), after(self.call.end_ns)));
    }

    /// Lets a background job remove the value: at any time from now on, but before the end of the run.
    pub fn schedule_removal(&mut self, cell: usize) {
        self.state.0[cell].is_ending = self.last_value(cell) != 0;
    }

    pub fn is_removal_pending(&self, cell: usize) -> bool {
        self.state.0[cell].is_ending
    }

    /// Whether the background jobs must have finished before this call.
    pub fn is_after_jobs(&self) -> bool {
        self.call.is_after_jobs
    }

    /// Returns the number in the answer, if the call succeeded.
    pub fn response_value(&self) -> Option<u64> {
        if let Reply::Done { shown } = self.call.reply { Some(shown) } else { None }
    }

    /// Requires that the answer has this number.
    pub fn expect_value(&mut self, value: impl Into<u64>) -> ExpectedReply {
        let value = value.into();
        self.is_wrong |= self.response_value().is_some_and(|shown| shown != value);
        Ok(())
    }

    /// Requires that the answer has the value of the cell, or is a refusal with `status` if there is no value.
    pub fn expect_cell_or_refusal(&mut self, cell: usize, status: u16) -> ExpectedReply {
        let value = self.get(cell);
        require(value != 0, status)?;
        self.expect_value(value)
    }

    /// Requires that the call is refused with `status` if the cell has no value.
    pub fn require_cell(&mut self, cell: usize, status: u16) -> ExpectedReply {
        require(self.has_value(cell), status)
    }

    fn is_expired(&self, cell: usize) -> bool {
        self.state.0[cell].expiry.is_some_and(|(_, latest)| latest.saturating_add(SKEW_NS) < self.call.start_ns)
    }

    fn maybe_run_removal(&mut self, cell: usize, is_due: bool) {
        let has_run = self.call.is_after_jobs && (self.is_removal_pending(cell) || self.is_expired(cell));
        if is_due && self.last_value(cell) != 0 && (has_run || self.branch_both_ways()) {
            self.set(cell, 0);
        }
    }
}

/// Requires that the call is refused with `status` unless the condition holds.
pub fn require(condition: bool, status: u16) -> ExpectedReply {
    if condition { Ok(()) } else { Err(status) }
}
