//! Checks the table of layers in `lib.rs` against the code.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

const LIBRARY: &str = include_str!("lib.rs");

/// Returns the modules of the table from top to bottom.
fn layers() -> Vec<&'static str> {
    LIBRARY.lines().filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next()).collect()
}

/// Returns the Rust files of a module, given its path without an extension.
fn source_files(module: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(Some(module.with_extension("rs")).filter(|file| file.is_file()));
    let entries = fs::read_dir(module).into_iter().flatten();
    let children: BTreeSet<PathBuf> = entries.map(|entry| entry.unwrap().path().with_extension("")).collect();
    files.extend(children.iter().flat_map(|child| source_files(child)));
    files
}

/// Returns the top modules that a file names. `file_depth` is the length of the file's module path.
/// A group of top modules (`crate::{a, b}`) gives an empty name, which is in no layer.
fn used_modules(text: &str, file_depth: usize) -> BTreeSet<&str> {
    let path = Regex::new(r"\b(crate::|(?:super::)+)(\w*)").unwrap();
    let inline_module = Regex::new(r"^(pub\S* )?mod \w+ \{").unwrap();
    let (mut used, mut depth) = (BTreeSet::new(), file_depth);
    for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
        if line == "}" {
            depth = file_depth;
        } else if inline_module.is_match(line) {
            depth = file_depth + 1;
        }
        for (_, [start, name]) in path.captures_iter(line).map(|found| found.extract()) {
            if start == "crate::" || start.matches("super").count() >= depth {
                used.insert(name);
            }
        }
    }
    used
}

#[test]
fn the_table_has_each_module_once() {
    let mut declared: Vec<&str> =
        LIBRARY.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';')).collect();
    let mut listed = layers();
    declared.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, declared);
}

#[test]
fn no_module_uses_a_layer_above_it() {
    let (root, layers) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), layers());
    let mut upward = Vec::new();
    for (row, layer) in layers.iter().enumerate() {
        let files = source_files(&root.join(layer));
        assert!(!files.is_empty(), "{layer} has no files");
        for file in files {
            let name = file.strip_prefix(&root).unwrap();
            let depth = name.components().count() - usize::from(name.ends_with("mod.rs"));
            let text = fs::read_to_string(&file).unwrap();
            let above = used_modules(&text, depth).into_iter().filter(|used| !layers[row..].contains(used));
            upward.extend(above.map(|used| format!("{} uses `{used}`", name.display())));
        }
    }
    assert!(upward.is_empty(), "the table in sim/src/lib.rs does not allow this:\n{}", upward.join("\n"));
}

#[test]
fn absolute_and_relative_paths_are_found() {
    let text = "use crate::run::A;\n// crate::draft\nuse super::super::world::B;\nuse super::sibling;\n\
                mod tests {\n    use super::super::sample;\n}";
    assert_eq!(used_modules(text, 2), BTreeSet::from(["run", "world"]));
}
