//! Identity: the same client across auth methods. An entity is a person or a program. An alias is the name of an
//! entity at one auth mount. A group gives policies to its entities. This module has the records, their
//! transactions and their cache, and finds the entity of a login. It has no endpoints.

pub mod alias;
pub(crate) mod cache;
pub mod record;
pub(crate) mod resolve;
pub mod store;
pub mod template;

pub use record::{Alias, Entity, Group};

use std::collections::BTreeMap;

use crate::logical::{Error, Result};

/// Checks the size of the metadata of an entity, alias or group.
///
/// # Errors
/// 400 with the name of the request's field.
pub fn check_metadata(field: &str, metadata: &BTreeMap<String, String>) -> Result<()> {
    if metadata.len() > 64 {
        return Err(Error::invalid(format!("{field} has more than 64 keys")));
    }
    match metadata.iter().find(|(key, value)| key.len() > 128 || value.len() > 512) {
        Some((key, _)) => Err(Error::invalid(format!(
            "{field} key {key:?} is longer than 128 bytes, or its value is longer than 512 bytes"
        ))),
        None => Ok(()),
    }
}
