//! The messages of database plugins.

use prost_types::{Struct, Timestamp};

use super::Texts;

/// The reply has the first field too.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Initialize {
    #[prost(message, optional, tag = "1")]
    pub details: Option<Struct>,
    #[prost(bool, tag = "2")]
    pub verifies: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NewUser {
    #[prost(message, optional, tag = "1")]
    pub name_parts: Option<NameParts>,
    #[prost(string, tag = "2")]
    pub password: String,
    #[prost(message, optional, tag = "3")]
    pub expiration: Option<Timestamp>,
    #[prost(message, optional, tag = "4")]
    pub statements: Option<Texts>,
    #[prost(message, optional, tag = "5")]
    pub rollback: Option<Texts>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NameParts {
    #[prost(string, tag = "1")]
    pub display_name: String,
    #[prost(string, tag = "2")]
    pub role: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateUser {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(message, optional, tag = "2")]
    pub password: Option<NewPassword>,
    #[prost(message, optional, tag = "3")]
    pub expiration: Option<NewExpiration>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NewPassword {
    #[prost(string, tag = "1")]
    pub password: String,
    #[prost(message, optional, tag = "2")]
    pub statements: Option<Texts>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct NewExpiration {
    #[prost(message, optional, tag = "1")]
    pub expiration: Option<Timestamp>,
    #[prost(message, optional, tag = "2")]
    pub statements: Option<Texts>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteUser {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(message, optional, tag = "2")]
    pub statements: Option<Texts>,
}
