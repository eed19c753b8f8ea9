//! Removes private keys from fields for certificates. Files often hold a certificate together with its key, and reads
//! return these fields.

use serde_json::Value;

use holdfast_base::text::pem;

/// Leaves only the other PEM blocks of a text with a private key, or a notice if one is damaged. Returns whether there was
/// a key.
pub(crate) fn remove(text: &mut String) -> bool {
    let has_key = text.contains("PRIVATE KEY-----") || text.contains("PRIVATE KEY BLOCK-----");
    if has_key {
        *text = match pem::blocks(text.as_bytes()) {
            Ok(blocks) => blocks.iter().filter(|block| !pem::is_private_key(block)).map(pem::encode).collect(),
            // An empty text would mean that any CA is trusted.
            Err(reason) => format!("a text with a private key was removed: {reason}"),
        };
    }
    has_key
}

/// Returns the data of a read without private keys in any of its texts.
pub(crate) fn strip_from_json(mut data: Value) -> Value {
    remove_recursively(&mut data);
    data
}

/// Removes private keys from all texts in a value.
pub(crate) fn remove_recursively(value: &mut Value) {
    match value {
        Value::String(text) => {
            remove(text);
        }
        Value::Array(values) => values.iter_mut().for_each(remove_recursively),
        Value::Object(fields) => fields.values_mut().for_each(remove_recursively),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_private_keys_are_removed() {
        let block = |label: &str| format!("-----BEGIN {label}-----\r\nAAAA\r\n-----END {label}-----\r\n");
        let certificate = block("CERTIFICATE");
        for label in ["PRIVATE KEY", "EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY"] {
            let given = format!("our CA\n{0}{certificate}{0}", block(label));
            assert_eq!(strip_from_json(json!({ "a": [given] })), json!({ "a": [certificate.replace('\r', "")] }));
        }
        assert!(!remove(&mut (certificate + &block("PUBLIC KEY"))));
    }
}
