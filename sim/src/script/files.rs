//! Finds the files of scripts: those in `scenarios/scripts/` of the present directory, or else the built-in ones.

use std::collections::BTreeMap;
use std::path::Path;

use super::parser::{Script, parse_scripts};
use crate::scenario::user_scenario_folder;

/// Path and text of each file in the repository, from the build script.
const BUILT_IN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scripts.rs"));

/// The file of the reviewed reads. All others have scripts.
const UNCHECKED_READS: &str = "unchecked-reads.txt";

pub fn load_scripts() -> Result<Vec<Script>, String> {
    let mut scripts: Vec<Script> = Vec::new();
    for (name, text) in read_files()?.into_iter().filter(|(name, _)| name != UNCHECKED_READS) {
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
    read_files().unwrap_or_default().remove(UNCHECKED_READS).unwrap_or_default()
}

/// Returns the text of each file by its name.
fn read_files() -> Result<BTreeMap<String, String>, String> {
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let built_in = BUILT_IN.iter().map(|(path, text)| Ok((name(Path::new(path)), text.to_string())));
    let own = std::fs::read_dir(user_scenario_folder().join("scripts")).into_iter().flatten().flatten();
    let own = own.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|extension| extension == "txt"));
    built_in.chain(own.map(|path| Ok((name(&path), crate::base::files::read_text(&path)?)))).collect()
}
