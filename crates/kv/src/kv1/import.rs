//! Imports a mount of KV version 1 from Vault or OpenBao. Each record is an object, and its key is the path.

use serde_json::Value;

use super::{DATA, Kv1};
use holdfast_backend::fields;
use holdfast_backend::import::kinds::{Class, Kind, named};
use holdfast_backend::import::{Import, ImportResult, Importer, Object};

pub(super) const KINDS: &[Kind] = &[Kind { class: Class::Kv1, ..named("", "secrets") }];

impl Importer for Kv1 {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.for_each("", |import, path, bytes| {
            import.put(&format!("{DATA}{path}"), &encode_imported(path, bytes)?)?;
            import.count("secrets");
            Ok(())
        })
    }
}

/// Converts a stored object to the record of this engine.
pub(crate) fn encode_imported(path: &str, bytes: &[u8]) -> ImportResult<Vec<u8>> {
    fields::check_write_path(path)?;
    Ok(fields::encode_json(&Value::Object(Object::parse(bytes)?.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::import::testing::Example;

    #[test]
    fn objects_are_imported_and_damaged_ones_reported() {
        for mut example in Example::all(crate::EXAMPLES, "kv1/") {
            example.records.insert("damaged".into(), b"{".to_vec());
            example.assert_same_answers(&mut example.import(Kv1, &["damaged"]).0);
        }
    }
}
