//! The messages of secret engines and auth methods, and of their calls to the host. Durations are nanoseconds, and each `data`
//! is JSON.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost_types::Timestamp;

use super::{Text, Texts};

#[derive(Clone, PartialEq, prost::Message)]
pub struct BrokerAddress {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub network: String,
    #[prost(string, tag = "3")]
    pub address: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Setup {
    #[prost(uint32, tag = "1")]
    pub broker_id: u32,
    #[prost(btree_map = "string, string", tag = "2")]
    pub config: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub backend_uuid: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SpecialPathsReply {
    #[prost(message, optional, tag = "1")]
    pub paths: Option<SpecialPaths>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SpecialPaths {
    #[prost(string, repeated, tag = "1")]
    pub sudo: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub open: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct InitializeReply {
    #[prost(message, optional, tag = "1")]
    pub error: Option<PluginError>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PluginError {
    #[prost(uint32, tag = "1")]
    pub kind: u32,
    #[prost(string, tag = "2")]
    pub message: String,
    #[prost(int64, tag = "3")]
    pub status: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestArguments {
    #[prost(message, optional, tag = "2")]
    pub request: Option<Request>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "3")]
    pub operation: String,
    #[prost(string, tag = "4")]
    pub path: String,
    #[prost(string, tag = "5")]
    pub data: String,
    #[prost(message, optional, tag = "6")]
    pub secret: Option<Secret>,
    #[prost(message, optional, tag = "7")]
    pub auth: Option<Auth>,
    #[prost(btree_map = "string, message", tag = "8")]
    pub headers: BTreeMap<String, Texts>,
    #[prost(string, tag = "9")]
    pub client_token: String,
    #[prost(string, tag = "10")]
    pub token_accessor: String,
    #[prost(string, tag = "11")]
    pub display_name: String,
    #[prost(string, tag = "12")]
    pub mount_path: String,
    #[prost(string, tag = "13")]
    pub mount_type: String,
    #[prost(string, tag = "14")]
    pub mount_accessor: String,
    #[prost(message, optional, tag = "15")]
    pub wrapping: Option<WrapInfo>,
    #[prost(int64, tag = "16")]
    pub remaining_uses: i64,
    #[prost(string, tag = "17")]
    pub entity_id: String,
    #[prost(bool, tag = "19")]
    pub is_open: bool,
    #[prost(message, optional, tag = "20")]
    pub connection: Option<Connection>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Connection {
    #[prost(string, tag = "1")]
    pub address: String,
    #[prost(message, optional, tag = "2")]
    pub tls: Option<TlsState>,
    #[prost(int32, tag = "3")]
    pub port: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct TlsState {
    #[prost(bool, tag = "2")]
    pub is_complete: bool,
    #[prost(message, optional, tag = "8")]
    pub client_chain: Option<Chain>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Chain {
    #[prost(message, repeated, tag = "1")]
    pub certificates: Vec<Certificate>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Certificate {
    #[prost(bytes = "bytes", tag = "1")]
    pub der: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct WrapInfo {
    #[prost(int64, tag = "1")]
    pub ttl: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ExistenceReply {
    #[prost(bool, tag = "1")]
    pub has_check: bool,
    #[prost(bool, tag = "2")]
    pub exists: bool,
    #[prost(message, optional, tag = "3")]
    pub error: Option<PluginError>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestReply {
    #[prost(message, optional, tag = "1")]
    pub response: Option<Response>,
    #[prost(message, optional, tag = "2")]
    pub error: Option<PluginError>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    #[prost(message, optional, tag = "1")]
    pub secret: Option<Secret>,
    #[prost(message, optional, tag = "2")]
    pub auth: Option<Auth>,
    #[prost(string, tag = "3")]
    pub data: String,
    #[prost(string, tag = "4")]
    pub redirect: String,
    #[prost(string, repeated, tag = "5")]
    pub warnings: Vec<String>,
    #[prost(message, optional, tag = "6")]
    pub wrapping: Option<WrapInfo>,
    #[prost(btree_map = "string, message", tag = "7")]
    pub headers: BTreeMap<String, Texts>,
}

/// A plugin refuses this message without `issued`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Lifetime {
    #[prost(int64, tag = "1")]
    pub ttl: i64,
    #[prost(bool, tag = "2")]
    pub is_renewable: bool,
    #[prost(int64, tag = "3")]
    pub increment: i64,
    #[prost(message, optional, tag = "4")]
    pub issued: Option<Timestamp>,
    #[prost(int64, tag = "5")]
    pub max_ttl: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Secret {
    #[prost(message, optional, tag = "1")]
    pub lifetime: Option<Lifetime>,
    #[prost(string, tag = "2")]
    pub internal_data: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Auth {
    #[prost(message, optional, tag = "1")]
    pub lifetime: Option<Lifetime>,
    #[prost(string, tag = "2")]
    pub internal_data: String,
    #[prost(string, tag = "3")]
    pub display_name: String,
    #[prost(string, repeated, tag = "4")]
    pub policies: Vec<String>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub metadata: BTreeMap<String, String>,
    #[prost(int64, tag = "8")]
    pub period: i64,
    #[prost(int64, tag = "9")]
    pub num_uses: i64,
    #[prost(message, optional, tag = "11")]
    pub alias: Option<Alias>,
    #[prost(message, repeated, tag = "12")]
    pub group_aliases: Vec<Alias>,
    #[prost(string, repeated, tag = "13")]
    pub bound_cidrs: Vec<String>,
    #[prost(string, repeated, tag = "14")]
    pub token_policies: Vec<String>,
    #[prost(int64, tag = "16")]
    pub explicit_max_ttl: i64,
    #[prost(uint32, tag = "17")]
    pub token_type: u32,
    #[prost(bool, tag = "18")]
    pub no_default_policy: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Alias {
    #[prost(string, tag = "1")]
    pub mount_type: String,
    #[prost(string, tag = "2")]
    pub mount_accessor: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub metadata: BTreeMap<String, String>,
    #[prost(string, tag = "5")]
    pub id: String,
    #[prost(string, tag = "6")]
    pub namespace_id: String,
    #[prost(btree_map = "string, string", tag = "7")]
    pub custom_metadata: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Entity {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(message, repeated, tag = "3")]
    pub aliases: Vec<Alias>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub metadata: BTreeMap<String, String>,
    #[prost(bool, tag = "5")]
    pub is_disabled: bool,
    #[prost(string, tag = "6")]
    pub namespace_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Group {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(btree_map = "string, string", tag = "3")]
    pub metadata: BTreeMap<String, String>,
    #[prost(string, tag = "4")]
    pub namespace_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct EntityReply {
    #[prost(message, optional, tag = "1")]
    pub entity: Option<Entity>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupsReply {
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<Group>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct EnvironmentReply {
    #[prost(message, optional, tag = "1")]
    pub version: Option<Text>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ClusterReply {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// The argument of a write, and the reply to a read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EntryMessage {
    #[prost(message, optional, tag = "1")]
    pub entry: Option<Entry>,
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Only OpenBao's plugins send it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListPage {
    #[prost(string, tag = "1")]
    pub prefix: String,
    #[prost(string, tag = "2")]
    pub after: String,
    #[prost(int64, tag = "3")]
    pub limit: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ListReply {
    #[prost(string, repeated, tag = "1")]
    pub keys: Vec<String>,
    #[prost(string, tag = "2")]
    pub error: String,
}
