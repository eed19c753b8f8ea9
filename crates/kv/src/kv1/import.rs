//! Imports a mount of KV version 1 from Vault or OpenBao. Each record is an object, and its key is the path.

use serde::de::IgnoredAny;
use serde_json::Value;

use super::{DATA, Kv1};
use holdfast_backend::fields;
use holdfast_backend::import::kinds::{Class, Kind, named};
use holdfast_backend::import::{Import, ImportError, ImportResult, Importer, Object};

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
    let object = Object::parse(bytes).map_err(|error| fail_if_too_deep(path, bytes, error))?;
    Ok(fields::encode_json(&Value::Object(object.0)))
}

/// Ends the whole import if the old server can read a secret that this one cannot hold. Otherwise returns `error`.
pub(crate) fn fail_if_too_deep(path: &str, json: &[u8], error: ImportError) -> ImportError {
    // Only this type is read without a limit for the depth.
    let is_sound = serde_json::from_slice::<IgnoredAny>(json).is_ok();
    match is_sound && serde_json::from_slice::<Value>(json).is_err() {
        true => ImportError::Failed(format!(
            "the secret {path} is nested too deeply: at the old server, store its JSON as one string, destroy the deep \
             versions, and take a new snapshot"
        )),
        false => error,
    }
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

    #[test]
    fn a_deep_secret_ends_the_import() {
        let deep = format!("{}1{}", r#"{"a":"#.repeat(150), "}".repeat(150));
        assert!(matches!(encode_imported("a", deep.as_bytes()), Err(ImportError::Failed(_))));
        assert!(matches!(encode_imported("a", &deep.as_bytes()[1..]), Err(ImportError::Unusable(_))));
    }
}
