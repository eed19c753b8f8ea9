//! Auth methods: they identify callers. A method returns a [`Login`], for which the core makes a token.
#![forbid(unsafe_code)]

pub mod approle;
pub mod aws;
pub mod azure;
pub mod cert;
mod cloud_api;
mod cloud_client;
pub mod gcp;
pub mod github;
mod http_client;
pub mod jwt;
pub mod kubernetes;
pub mod ldap;
mod metadata_names;
mod private_keys;
mod roles;
pub mod userpass;

/// Records of real servers, for the tests of imports.
#[cfg(test)]
const EXAMPLES: &str = include_str!("../testdata/imports.json");
