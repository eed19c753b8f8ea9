//! Reads the log as steps, for secondaries and for the log archive.

mod effects;
mod source;

pub use effects::EntryEffects;
pub(crate) use source::SecondaryPositions;
pub use source::StepBatch;
