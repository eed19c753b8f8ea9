//! The limits of metadata, which identities and logins share.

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
