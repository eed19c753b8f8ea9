//! Errors of Vault's API, which has no error codes. Other modules ask this one, and compare no texts themselves.

/// An error of Vault, OpenBao or Holdfast that shares its status with other errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiMessage {
    Sealed,
    PermissionDenied,
    /// The mount exists, but has no such endpoint.
    UnsupportedPath,
    /// Most engines answer a read of missing settings with 404. Vault's engine for Consul does not.
    NotConfigured,
    UnknownToken,
    UnknownLease,
    SshExtensionRefused,
    TransitKeyMissing,
    /// The version of the ciphertext is below `min_decryption_version`.
    TransitVersionTooOld,
    /// Another key has created the ciphertext.
    TransitWrongKey,
}

impl ApiMessage {
    /// Returns whether the server's message reports this error. Pass only the server's own words: a formatted error
    /// also contains the URL, with names that users choose.
    pub fn is_in(self, message: &str) -> bool {
        let phrases: &[&str] = match self {
            ApiMessage::Sealed => &["is sealed"],
            ApiMessage::PermissionDenied => &["permission denied"],
            ApiMessage::UnsupportedPath => &["unsupported path"],
            ApiMessage::NotConfigured => &["haven't been configured"],
            ApiMessage::UnknownToken => &["invalid accessor", "bad token"],
            ApiMessage::UnknownLease => &["invalid lease"],
            ApiMessage::SshExtensionRefused => &["extension"],
            ApiMessage::TransitKeyMissing => &["encryption key not found"],
            ApiMessage::TransitVersionTooOld => &["too old"],
            ApiMessage::TransitWrongKey => &["message authentication failed"],
        };
        phrases.iter().any(|phrase| message.contains(phrase))
    }

    /// Like [`ApiMessage::is_in`], for all `errors` of a response.
    pub fn is_among(self, messages: &[String]) -> bool {
        messages.iter().any(|message| self.is_in(message))
    }
}
