//! The secret engines PKI, SSH, transit and database.
#![forbid(unsafe_code)]

pub mod engines;

// The modules of the lower crates, so that their paths begin with `crate::` too.
use holdfast_backend::*;
use holdfast_base::*;
use holdfast_config::*;
use holdfast_outbound::*;
