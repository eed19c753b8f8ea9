//! The parts of the API that belong to no engine and no auth method.

mod access_report;
mod admission;
mod allocations;
mod approvals;
mod audit_devices;
mod bad_input;
mod custom_backends;
mod events;
mod growth;
#[cfg(feature = "mutants")]
mod interruptions;
mod metrics;
mod paging;
mod policies;
mod policy_analysis;
mod policy_history;
#[cfg(feature = "mutants")]
mod races;
mod reports;
mod revocation;
mod rows;
mod system;
mod token_list;
mod token_settings;
mod token_validity;
mod wrapping;

/// Cargo turns the feature `mutants` on only if it builds the simulator too. Without the feature, the tests that need it
/// would vanish without a word.
#[cfg(not(feature = "mutants"))]
#[test]
fn tests_with_planted_bugs_and_interruptions_are_built() {
    crate::support::programs::skip("needs `cargo test --workspace`, as do the tests of the simulator");
}
