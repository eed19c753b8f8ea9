//! The protocol of plugins: gRPC with mutual TLS, over the sockets of [`Runtime`](holdfast_base::runtime::Runtime).
//!
//! The messages have only the fields that the host uses. Messages with the same numbers and types share a struct.

pub mod backend;
pub mod database;
pub mod grpc;
pub mod tls;

use prost_types::Timestamp;

use holdfast_base::runtime::UnixTime;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

pub fn timestamp(time: UnixTime) -> Option<Timestamp> {
    Some(Timestamp { seconds: time.0.div_euclid(NANOS_PER_SECOND), nanos: time.0.rem_euclid(NANOS_PER_SECOND) as i32 })
}

/// A message whose only field is a text, such as a key, a version or an error.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Text {
    #[prost(string, tag = "1")]
    pub text: String,
}

/// A message whose only field is a number or a flag.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Number {
    #[prost(int64, tag = "1")]
    pub number: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Texts {
    #[prost(string, repeated, tag = "1")]
    pub texts: Vec<String>,
}
