//! Makes paths canonical. The policy check, the router and the storage all use the resulting string.

use super::name;
use crate::logical::printable::is_printable;

/// Reason why a path is refused with status 400.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("relative paths not supported")]
    Relative,
    #[error("empty path segments not supported")]
    EmptySegment,
    /// A control character, a line separator, a mark that changes the direction of text, or another character that does
    /// not print.
    #[error("path must not contain non-printable characters")]
    NotPrintable,
    #[error("path is longer than {MAX_PATH_BYTES} bytes")]
    TooLong,
}

/// Makes a path canonical. `raw` is the part behind `/v1/`, percent-decoded once (a `%` in it is an ordinary
/// character). One leading slash is removed. A trailing slash (a list) and the case of letters stay, except that names
/// of policies are converted to lower case, so that a rule on the path of a policy applies to every spelling.
///
/// # Errors
/// See [`PathError`]. Nothing is repaired silently, so all layers see the same path.
pub fn canonicalize(raw: &str) -> Result<String, PathError> {
    let path = raw.strip_prefix('/').unwrap_or(raw);
    if path.len() > MAX_PATH_BYTES {
        return Err(PathError::TooLong);
    }
    if !path.chars().all(is_printable) {
        return Err(PathError::NotPrintable);
    }
    let mut segments = path.split('/').peekable();
    while let Some(segment) = segments.next() {
        match segment {
            "." | ".." => return Err(PathError::Relative),
            "" if segments.peek().is_some() => return Err(PathError::EmptySegment),
            _ => {}
        }
    }
    Ok(lowercase_policy_name(path))
}

/// Converts the name of a policy in a path to lower case, also in the path of a rule, where `*` and `+` are wildcards.
pub fn lowercase_policy_name(path: &str) -> String {
    let named =
        POLICIES.iter().find_map(|folder| path.strip_prefix(folder).map(|name| (folder, name::normalize(name))));
    match named {
        Some((folder, name)) if !name.is_empty() => format!("{folder}{name}"),
        _ => path.to_string(),
    }
}

const POLICIES: [&str; 2] = ["sys/policies/acl/", "sys/policy/"];

/// Returns the path with these segments in lower case. The first segment has the position 0.
pub fn lowercase_segments(path: &str, segments: &[usize]) -> String {
    let spelled = |(at, segment): (usize, &str)| match segments.binary_search(&at) {
        Ok(_) => segment.to_lowercase(),
        Err(_) => segment.to_string(),
    };
    path.split('/').enumerate().map(spelled).collect::<Vec<_>>().join("/")
}

/// Returns the canonical path in the form for lists: with a trailing slash.
pub fn with_trailing_slash(mut canonical: String) -> String {
    if !canonical.is_empty() && !canonical.ends_with('/') {
        canonical.push('/');
    }
    canonical
}

pub const MAX_PATH_BYTES: usize = 8192;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn accepts_and_refuses_paths() {
        for (raw, path) in [
            ("secret/data/a", "secret/data/a"),
            ("/secret/data/a", "secret/data/a"),
            ("secret/metadata/", "secret/metadata/"),
            ("", ""),
            ("/", ""),
            ("a/...", "a/..."),
            ("a/..b/c..", "a/..b/c.."),
            (".hidden/x", ".hidden/x"),
            ("KV/A b/%2e%2e", "KV/A b/%2e%2e"),
            ("a/+/*", "a/+/*"),
            ("a\\b", "a\\b"),
            ("e\u{301}/é/日本", "e\u{301}/é/日本"),
            ("sys/policies/acl/ Admin ", "sys/policies/acl/admin"),
            ("sys/policy/ADMIN/", "sys/policy/admin/"),
            ("sys/policy/ ", "sys/policy/ "),
            ("sys/policies/ACL/Admin", "sys/policies/ACL/Admin"),
        ] {
            assert_eq!(canonicalize(raw).as_deref(), Ok(path), "{raw:?}");
        }
        for (raw, error) in [
            ("a/../b", PathError::Relative),
            ("..", PathError::Relative),
            ("a/.", PathError::Relative),
            ("./a", PathError::Relative),
            ("a//b", PathError::EmptySegment),
            ("//a", PathError::EmptySegment),
            ("a//", PathError::EmptySegment),
            ("//", PathError::EmptySegment),
            ("a\0b", PathError::NotPrintable),
            ("a\nb", PathError::NotPrintable),
            ("a\u{7f}", PathError::NotPrintable),
            ("a\u{85}", PathError::NotPrintable),
            ("a\u{a0}b", PathError::NotPrintable),
            ("a\u{202e}b", PathError::NotPrintable),
            ("a\u{200b}b", PathError::NotPrintable),
            ("a\u{feff}", PathError::NotPrintable),
            ("a\u{2028}", PathError::NotPrintable),
        ] {
            assert_eq!(canonicalize(raw), Err(error), "{raw:?}");
        }
        assert_eq!(canonicalize(&"a".repeat(MAX_PATH_BYTES + 1)), Err(PathError::TooLong));
    }

    #[test]
    fn a_list_ends_with_a_slash() {
        assert_eq!(with_trailing_slash("a/b".into()), "a/b/");
        assert_eq!(with_trailing_slash("a/b/".into()), "a/b/");
        assert_eq!(with_trailing_slash(String::new()), "");
    }

    proptest! {
        #[test]
        fn canonical_is_idempotent_and_clean(raw in prop_oneof!["[a./\\\\%+* ]{0,24}", any::<String>()]) {
            if let Ok(path) = canonicalize(&raw) {
                prop_assert_eq!(canonicalize(&path), Ok(path.clone()));
                prop_assert!(!path.contains("//") && !path.starts_with('/'));
                prop_assert!(!path.chars().any(char::is_control));
                prop_assert!(!path.split('/').any(|segment| segment == "." || segment == ".."));
                prop_assert_eq!(path.ends_with('/'), raw.ends_with('/') && raw != "/");
            }
        }
    }
}
