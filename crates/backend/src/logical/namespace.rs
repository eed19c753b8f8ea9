//! The names of namespaces, and the parts of a request that have them.

use std::borrow::Cow;

use super::printable::is_printable;
use super::{Error, Request, Result};

/// The header with which a client names a namespace. The path of its request may name further levels.
pub const HEADER: &str = "x-vault-namespace";

/// The id of the root namespace, and its name in the header.
pub const ROOT: &str = "root";

pub const NAME_BYTES_MAX: usize = 128;

/// Levels below the root.
pub const DEPTH_MAX: usize = 16;

/// The namespace in which a request acts.
#[derive(Debug)]
pub struct ResolvedNamespace {
    /// Such as `team/app/`; empty for the root.
    pub path: String,
    /// The id that the API shows.
    pub id: String,
}

/// Returns whether no namespace can have this name.
pub fn is_reserved(name: &str) -> bool {
    matches!(name, ROOT | "sys" | "audit" | "auth" | "cubbyhole" | "identity")
}

/// Checks the name of one level, without a slash.
///
/// # Errors
/// 400 with the reason.
pub fn check_name(name: &str) -> Result<()> {
    if is_reserved(name) {
        return Err(Error::invalid(format!("\"{name}/\" is a reserved path and cannot be used as a namespace name")));
    }
    check_segment(name)
}

fn check_segment(name: &str) -> Result<()> {
    let problem = if name.is_empty() || name.len() > NAME_BYTES_MAX {
        format!("must have 1 to {NAME_BYTES_MAX} bytes")
    } else if name.contains('/') {
        "cannot contain /".to_string()
    } else if name.contains(char::is_whitespace) {
        format!("{name:?} contains space characters")
    } else if name.contains(['+', '*', '{', '}']) {
        format!("{name:?} contains wildcard characters or braces, which have a meaning in policies")
    } else if matches!(name, "." | "..") {
        format!("{name:?} is invalid: relative paths not supported")
    } else if !name.chars().all(is_printable) {
        format!("{name:?} is invalid: path must not contain non-printable characters")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("namespace name {problem}")))
}

/// Returns the canonical form of a namespace's path: empty for the root, otherwise with a slash behind each name.
///
/// # Errors
/// 400 for `.`, `..`, an empty segment, a wildcard, or a path beyond the limits. Nothing is repaired.
pub fn parse_path(text: &str) -> Result<String> {
    let text = text.trim_matches([' ', '\t']);
    let text = text.strip_prefix('/').unwrap_or(text);
    let names = text.strip_suffix('/').unwrap_or(text);
    if text.is_empty() || names == ROOT {
        return Ok(String::new());
    }
    if names.split('/').nth(DEPTH_MAX).is_some() {
        return Err(Error::invalid(format!("namespaces have at most {DEPTH_MAX} levels")));
    }
    names.split('/').try_for_each(check_segment)?;
    Ok(format!("{names}/"))
}

/// Returns the part of a path that may be a path of `sys/`, `auth/` or another reserved name within a namespace. Without
/// the registry this is only a possibility: `a` in `a/sys/mounts` may also be a mount.
pub fn builtin_suffix(path: &str) -> Option<&str> {
    let starts = std::iter::once(0).chain(path.match_indices('/').map(|(at, _)| at + 1));
    starts.take(DEPTH_MAX + 1).map(|at| &path[at..]).find(|rest| rest.split('/').next().is_some_and(is_reserved))
}

pub fn not_found_error() -> Error {
    Error::NoRoute("namespace not found".into())
}

impl Request {
    /// Returns the path of the namespace in which the request acts, such as `team/app/`; empty for the root.
    pub fn namespace(&self) -> &str {
        self.resolved_namespace.as_ref().map_or("", |namespace| &namespace.path)
    }

    /// Returns the id of that namespace, as the API shows it.
    pub fn namespace_id(&self) -> &str {
        self.resolved_namespace.as_ref().map_or(ROOT, |namespace| &namespace.id)
    }

    /// Returns the part of the namespace's path that the header does not name.
    pub fn namespace_below_header(&self) -> &str {
        let header = self.headers.get(HEADER).and_then(|text| parse_path(text).ok()).unwrap_or_default();
        self.namespace().strip_prefix(header.as_str()).unwrap_or_default()
    }

    /// Returns the path of the request with that of its namespace in front.
    pub fn whole_path(&self) -> Cow<'_, str> {
        match self.namespace() {
            "" => Cow::Borrowed(&self.path),
            namespace => Cow::Owned(format!("{namespace}{}", self.path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_one_form_or_is_refused() {
        for (texts, path) in [(["a", "a/", "/a/", " a "], "a/"), (["", "/", "root", "root/"], "")] {
            for text in texts {
                assert_eq!(parse_path(text).unwrap(), path, "{text}");
            }
        }
        assert_eq!(parse_path("root/a").unwrap(), "root/a/");
        let (deep, long) = ("a/".repeat(DEPTH_MAX + 1), "a".repeat(NAME_BYTES_MAX + 1));
        for text in
            ["//", "..", "a/../b", "a//x", "a/*", "+", "a b", "a\u{200b}", "{{a}}", deep.as_str(), long.as_str()]
        {
            assert!(parse_path(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_first_reserved_name_begins_the_builtin_path() {
        assert_eq!(builtin_suffix("a/x/sys/auth/b"), Some("sys/auth/b"));
        assert_eq!(builtin_suffix("auth/sys/login"), Some("auth/sys/login"));
        assert_eq!(builtin_suffix("kv/system/a"), None);
    }
}
