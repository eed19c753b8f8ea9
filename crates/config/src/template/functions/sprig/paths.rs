//! Paths with slashes. These functions work on the text, and never look at the disk.

use crate::template::functions::{Function, function};

pub const ALL: &[Function] = &[
    function("sprig_base", 1, 1, |_, a| {
        let last = a.text(0)?.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        Ok(if last.is_empty() { if a.text(0)?.is_empty() { "." } else { "/" } } else { last }.into())
    }),
    function("sprig_ext", 1, 1, |_, a| {
        let last = a.text(0)?.rsplit('/').next().unwrap_or_default();
        Ok(last.rfind('.').map_or("", |at| &last[at..]).into())
    }),
    function("sprig_clean", 1, 1, |_, a| Ok(clean(a.text(0)?).into())),
    function("sprig_dir", 1, 1, |_, a| Ok(clean(a.text(0)?.trim_end_matches(|c| c != '/')).into())),
    function("sprig_isAbs", 1, 1, |_, a| Ok(a.text(0)?.starts_with('/').into())),
];

/// Removes empty parts, `.`, and each `..` with the part before it.
fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if is_absolute || parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    match (is_absolute, parts.join("/")) {
        (true, joined) => format!("/{joined}"),
        (false, joined) if joined.is_empty() => ".".to_string(),
        (false, joined) => joined,
    }
}
