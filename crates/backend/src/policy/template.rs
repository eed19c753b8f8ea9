//! Templates in the paths of rules: `{{identity.entity.id}}` is replaced by a value of the caller.

/// Special characters that a value may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllowedChars {
    pub slashes: bool,
    pub wildcards: bool,
}

/// A path whose templates are replaced by values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilledPath {
    pub path: String,
    /// Whether a value has characters that are not allowed. The path would then match more than the author
    /// of the rule intended.
    pub reaches_further: bool,
}

/// Replaces the templates of a path; `None` if one of them has no value.
pub fn fill(path: &str, allowed: AllowedChars, value: &dyn Fn(&str) -> Option<String>) -> Option<FilledPath> {
    let mut filled = FilledPath { path: String::with_capacity(path.len()), reaches_further: false };
    let mut rest = path;
    while let Some((before, behind)) = rest.split_once("{{") {
        let (name, after) = behind.split_once("}}")?;
        // An empty value would join two parts of the path.
        let value = value(name.trim()).filter(|value| !value.is_empty())?;
        filled.reaches_further |= !allowed.slashes && value.contains('/');
        filled.reaches_further |= !allowed.wildcards && value.contains(['*', '+']);
        filled.path.push_str(before);
        filled.path.push_str(&value);
        rest = after;
    }
    filled.path.push_str(rest);
    Some(filled)
}

// Programs written for 0.1.0 use these names.
#[doc(hidden)]
pub use self::{AllowedChars as Allowed, FilledPath as Filled};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_replaced_by_values() {
        let value = |name: &str| match name {
            "id" => Some("1".to_string()),
            "path" => Some("a/*".to_string()),
            "empty" => Some(String::new()),
            _ => None,
        };
        let fill =
            |path: &str, allowed| fill(path, allowed, &value).map(|filled| (filled.path, filled.reaches_further));
        let all = AllowedChars { slashes: true, wildcards: true };
        assert_eq!(fill("a/{{id}}/{{ id }}*", AllowedChars::default()), Some(("a/1/1*".into(), false)));
        assert_eq!(fill("{{path}}", AllowedChars::default()), Some(("a/*".into(), true)));
        assert_eq!(fill("{{path}}", AllowedChars { wildcards: false, ..all }), Some(("a/*".into(), true)));
        assert_eq!(fill("{{path}}", all), Some(("a/*".into(), false)));
        assert_eq!((fill("{{other}}", all), fill("a{{empty}}", all)), (None, None));
    }
}
