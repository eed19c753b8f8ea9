//! Percent-encoding for the requests to other services.

/// Percent-encodes a component of a form, a query or a path. All characters are encoded except those that are safe in
/// each of the three.
pub fn percent_encode(text: &str) -> String {
    let mut out = String::new();
    percent_encode_into(text, &mut out);
    out
}

/// Appends what [`percent_encode`] returns. It makes no copy, so the caller can wipe a secret.
pub fn percent_encode_into(text: &str, out: &mut String) {
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
}
