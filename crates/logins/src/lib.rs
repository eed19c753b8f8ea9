//! The auth methods.
#![forbid(unsafe_code)]

pub mod auth;

// The modules of the lower crates, so that their paths begin with `crate::` too.
use holdfast_backend::*;
use holdfast_base::*;
use holdfast_config::*;
use holdfast_outbound::*;
