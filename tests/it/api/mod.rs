//! The parts of the API that belong to no engine and no auth method.

mod admission;
mod audit_devices;
mod bad_input;
#[cfg(feature = "mutants")]
mod interruptions;
mod metrics;
mod paging;
mod policies;
mod rows;
mod system;
mod token_settings;
mod token_validity;
mod wrapping;
