//! The part of a row that the pipeline enforces for every endpoint: how its path may be spelled.

use super::route::Field;

/// The path and the fields of a row.
#[derive(Clone, Copy, Debug)]
pub struct Contract {
    /// See [`Endpoint::path`](super::Endpoint::path).
    pub path: &'static str,
    /// See [`Endpoint::fields`](super::Endpoint::fields).
    pub fields: &'static [Field],
}

impl Contract {
    /// Returns whether `path`, which matches the row, ends with a slash that the function does not see.
    pub fn ignores_slash(self, path: &str) -> bool {
        path.ends_with('/') && !self.path.ends_with("...}")
    }

    /// Returns the positions of the segments whose case the function ignores, counted from the start of the whole
    /// path. The path consists of `mount`, which ends with a slash, and `rest`, which matches the row.
    pub fn caseless_segments(self, mount: &str, rest: &str) -> Vec<usize> {
        let mut segments = Vec::new();
        if !self.fields.iter().any(|field| field.ignores_case) {
            return segments;
        }
        let mut at = mount.matches('/').count();
        for part in self.path.split('/') {
            let length = match part.ends_with("...}") {
                true => 1 + rest.matches('/').count().saturating_sub(self.path.matches('/').count()),
                false => 1,
            };
            let name = part.strip_prefix('{').map(|name| name.trim_end_matches(['.', '}']));
            if self.fields.iter().any(|field| field.ignores_case && Some(field.name) == name) {
                segments.extend(at..at + length);
            }
            at += length;
        }
        segments
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logical::route::Kind;

    #[test]
    fn caseless_segments_follow_the_mount() {
        const FIELDS: &[Field] = &[Field::new("name", Kind::Text, "").ignores_case()];
        let segments = |path, rest| Contract { path, fields: FIELDS }.caseless_segments("auth/a/b/", rest);
        assert_eq!(segments("name/{name}/{other}", "name/x/y"), [4]);
        assert_eq!(segments("acl/{name...}", "acl/x/y"), [4, 5]);
        assert!(segments("id/{id}", "id/x").is_empty());
    }
}
