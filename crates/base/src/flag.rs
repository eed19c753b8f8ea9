//! Booleans in the format of Vault's clients.

/// Reads a boolean like Go's `ParseBool`. Returns `None` for other texts.
pub fn parse(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
