//! Decides whether a body that is sent in parts is complete. Its status has been sent by then, so only a broken transfer
//! can show a client that the server has failed.

use holdfast_base::text::json::JsonPosition;

/// Tells whether a body may end after the parts that were sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Completeness {
    /// The body may end now. A log always may.
    Complete,
    /// The sender ends the body with an empty part, which has not come yet.
    AwaitsEndMark,
    /// The body may end after an object or a list. The sender cannot forget to report a failure.
    Json(JsonPosition),
}

impl Completeness {
    /// Returns the state of a body of this media type before its first part.
    pub fn of_media_type(media_type: &[u8]) -> Completeness {
        match media_type {
            b"application/gzip" => Completeness::AwaitsEndMark,
            b"application/json" => Completeness::Json(JsonPosition::default()),
            _ => Completeness::Complete,
        }
    }

    pub fn push(&mut self, part: &[u8]) {
        match self {
            Completeness::AwaitsEndMark if part.is_empty() => *self = Completeness::Complete,
            Completeness::Json(position) => part.iter().for_each(|byte| position.advance(*byte)),
            _ => {}
        }
    }

    pub fn is_complete(&self) -> bool {
        match self {
            Completeness::Complete => true,
            Completeness::AwaitsEndMark => false,
            Completeness::Json(position) => position.has_begun() && position.is_at_top(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_complete(media_type: &str, parts: &[&[u8]]) -> bool {
        let mut completeness = Completeness::of_media_type(media_type.as_bytes());
        parts.iter().for_each(|part| completeness.push(part));
        completeness.is_complete()
    }

    #[test]
    fn json_is_complete_only_with_its_last_byte() {
        let text = br#"{"data":{"keys":["}]}}","\"]}}","\\","{["]},"warnings":null}"#;
        for length in 0..text.len() {
            let (front, back) = text.split_at(length);
            assert!(!is_complete("application/json", &[front]), "{length}");
            assert!(is_complete("application/json", &[front, back]), "{length}");
        }
    }

    #[test]
    fn an_archive_needs_its_end_mark_and_a_log_needs_none() {
        assert!(!is_complete("application/gzip", &[b"a"]) && is_complete("application/gzip", &[b"a", b""]));
        assert!(is_complete("application/x-ndjson", &[b"{"]));
    }
}
