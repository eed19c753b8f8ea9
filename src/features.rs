//! The features that the program adds to the core.

use holdfast_backup::Backups;
use holdfast_core::api::BuiltinRows;
use holdfast_core::feature::Feature;

/// Returns the features for one node.
pub fn all() -> Vec<Box<dyn Feature>> {
    vec![Box::new(Backups::default())]
}

/// Returns the rows that the server serves itself, for code that runs without a server.
pub fn builtin_rows() -> BuiltinRows {
    BuiltinRows::new(&all())
}
