//! Finds the files of scripts: those in `scenarios/scripts/` and `tests/backends/` of the present directory, or else the
//! built-in ones.

use std::collections::BTreeMap;
use std::path::Path;

use super::parser::{Script, parse_scripts};
use crate::base::files::{backend_folders, read_text};
use crate::scenario::user_scenario_folder;

/// Path and text of each file in the repository, from the build script.
const BUILT_IN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scripts.rs"));

/// The name of the files with reviewed reads. All others have scripts.
const UNCHECKED_READS: &str = "unchecked-reads.txt";

/// The file of scripts in the folder of a backend.
const BACKEND_SCRIPTS: &str = "script.txt";

pub fn load_scripts() -> Result<Vec<Script>, String> {
    let mut scripts: Vec<Script> = Vec::new();
    for (name, text) in read_files()?.into_iter().filter(|(name, _)| !name.ends_with(UNCHECKED_READS)) {
        for script in parse_scripts(&text).map_err(|error| format!("{name}: {error}"))? {
            if scripts.iter().any(|other| other.name == script.name) {
                return Err(format!("{name}: another script has the name `{}` too", script.name));
            }
            scripts.push(script);
        }
    }
    Ok(scripts)
}

/// If the files cannot be read, no read counts as reviewed.
pub fn read_unchecked_reads() -> String {
    let files = read_files().unwrap_or_default().into_iter().filter(|(name, _)| name.ends_with(UNCHECKED_READS));
    files.map(|(_, text)| text + "\n").collect()
}

/// Returns the text of each file by its path.
fn read_files() -> Result<BTreeMap<String, String>, String> {
    let built_in = BUILT_IN.iter().map(|(path, text)| Ok((path.to_string(), text.to_string())));
    let own = std::fs::read_dir(user_scenario_folder().join("scripts")).into_iter().flatten().flatten();
    let own = own.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|extension| extension == "txt"));
    let folders = backend_folders(Path::new(""));
    let of_backends =
        folders.iter().flat_map(|folder| [BACKEND_SCRIPTS, UNCHECKED_READS].map(|name| folder.join(name)));
    let own = own.chain(of_backends.filter(|path| path.exists()));
    built_in.chain(own.map(|path| Ok((path.display().to_string(), read_text(&path)?)))).collect()
}
