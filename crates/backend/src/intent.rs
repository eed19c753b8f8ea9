//! Intents and their results, for the engines that change other services.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::logical::{Error, Result};
use crate::{RecordWrite, json};

/// Reads an intent, a question or the secret of a lease.
pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|error| Error::Internal(format!("a record of the engine is invalid: {error}")))
}

pub fn build_record_write<T: Serialize>(key: String, record: &T) -> RecordWrite {
    RecordWrite { key, value: Some(json::encode(record)) }
}

pub fn build_deletion(key: String) -> RecordWrite {
    RecordWrite { key, value: None }
}

/// After [`Error::Unavailable`] the core drops the intent without [`Backend::undo`](crate::Backend::undo). That is wrong if an earlier step has
/// changed something.
pub fn require_undo(error: Error) -> Error {
    match error {
        Error::Unavailable(reason) => Error::Unknown(reason),
        error => error,
    }
}
