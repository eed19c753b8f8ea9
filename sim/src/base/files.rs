//! Reads the user's text files, in the encodings that the server accepts. An error begins with the path.

use std::path::{Path, PathBuf};

use holdfast_base::text;

pub fn read_text(path: &Path) -> Result<String, String> {
    text::decode(&read(path)?).map(String::from).map_err(|error| format!("{}: {error}", path.display()))
}

/// Reads a log or a trace, which a few damaged bytes do not make useless.
pub fn read_log(path: &Path) -> Result<String, String> {
    Ok(encoding_rs::UTF_8.decode(&read(path)?).0.into_owned())
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the folders with the test data of engines and auth methods, if `root` is a checkout of the repository.
pub fn backend_folders(root: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root.join("tests/backends")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}
