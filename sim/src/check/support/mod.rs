//! Views of a run that several checkers share. No file here is a property.

pub mod failovers;
pub mod histories;
pub mod restores;
pub mod rewind;
pub mod token_history;
