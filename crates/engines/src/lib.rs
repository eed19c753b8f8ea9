//! The secret engines that use cryptography or call another service, each in its own module.
#![forbid(unsafe_code)]

pub mod aws;
pub mod consul;
#[cfg(not(madsim))]
pub mod database;
pub mod kubernetes;
pub mod ldap;
pub mod nomad;
pub mod pki;
pub mod rabbitmq;
mod reference;
mod rest;
pub mod ssh;
pub mod template;
pub mod transit;

/// Records of real servers, for the tests of imports.
#[cfg(test)]
const EXAMPLES: &str = include_str!("../testdata/imports.json");
