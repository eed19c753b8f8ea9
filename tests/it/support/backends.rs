//! Finds the test data of engines and auth methods. `tests/backends/README.md` describes their folders.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::root;

/// Returns the file or folder with this name of each backend that has one, sorted.
pub fn find_all(name: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = list(&root().join("tests/backends")).iter().map(|it| it.join(&name)).collect();
    found.retain(|path| path.exists());
    found
}

/// Returns the entries of a folder, sorted.
pub fn list(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

/// Reads a shared TOML file, and adds the files of the same name that backends have.
pub fn read_merged(shared: &str) -> Value {
    let shared = root().join(shared);
    let mut all = read_toml(&shared);
    for file in find_all(shared.file_name().expect("a file")) {
        merge(&mut all, read_toml(&file), &file);
    }
    all
}

pub fn read_toml<T: serde::de::DeserializeOwned>(file: &Path) -> T {
    let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn merge(all: &mut Value, more: Value, file: &Path) {
    match (all, more) {
        (Value::Object(all), Value::Object(more)) => {
            for (key, value) in more {
                merge(all.entry(key).or_insert(Value::Null), value, file);
            }
        }
        (Value::Array(all), Value::Array(more)) => all.extend(more),
        (all, more) => {
            assert!(all.is_null(), "{}: {more} would replace {all}", file.display());
            *all = more;
        }
    }
}
