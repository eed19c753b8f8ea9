//! The LDAP client of the auth method and of the secret engine, with the settings that both have.
#![forbid(unsafe_code)]

pub mod ber;
pub mod change;
pub mod connection;
pub mod filter;
pub mod ldif;
pub mod settings;
