//! Finds scenarios: by their path, by their name in the folder `scenarios/` of the present directory, or by their name
//! among those that are built in.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::cells::Cell;
use super::{Scenario, ScenarioError, cuts, parse_with_nodes};
use crate::scenario::swarm;

/// Path and text of each scenario of the repository, from the build script.
const BUILT_IN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// A scenario's file.
struct ScenarioFile {
    path: PathBuf,
    /// The text, if the scenario is built in.
    built_in: Option<&'static str>,
}

/// Reads the scenario `name`: a path that ends with `.toml`, or a name.
pub fn load(name: &str) -> Result<Scenario, ScenarioError> {
    load_with_nodes(name, None)
}

fn load_with_nodes(name: &str, nodes: Option<usize>) -> Result<Scenario, ScenarioError> {
    let source = find(name)?;
    let (path, stem) = (source.path.display(), source.name());
    let scenario = parse_with_nodes(&path.to_string(), &source.text()?, nodes)?;
    if scenario.name != stem {
        return Err(ScenarioError(format!("{path}: name: must be the name of the file, `{stem}`")));
    }
    Ok(scenario)
}

/// Does the same as [`load`], and also accepts the scenarios that are generated from the seed. `nodes` replaces the
/// scenario's number of nodes.
pub fn load_or_generate(name: &str, seed: u64, nodes: Option<usize>) -> Result<Scenario, ScenarioError> {
    match generate(name, seed) {
        Some(text) => parse_with_nodes(name, &text, nodes),
        None => load_with_nodes(name, nodes),
    }
}

fn generate(name: &str, seed: u64) -> Option<String> {
    if name == swarm::SWARM {
        Some(swarm::draw_scenario(seed))
    } else {
        swarm::lag::generate(name, seed).or_else(|| Some(Cell::parse(name)?.to_toml())).or_else(|| cuts::generate(name))
    }
}

/// Returns the name of a scenario and its text.
pub fn read_text(name: &str, seed: u64) -> Result<(String, String), ScenarioError> {
    if let Some(text) = generate(name, seed) {
        return Ok((name.to_string(), text));
    }
    Ok((load(name)?.name, find(name)?.text()?))
}

/// Returns the names of the planted bugs that scenarios find (`scenarios/mutants.txt`). They are places in the code
/// that runs should reach.
pub fn planted_bug_names() -> BTreeSet<String> {
    let text = include_str!("../../../scenarios/mutants.txt");
    let words = text.lines().filter_map(|line| line.split('#').next()?.split_whitespace().next());
    words.map(str::to_string).collect()
}

/// Returns what [`load`] needs for each scenario except those in `negative/`, in the order of the names: the path of
/// a file, or the name of a built-in scenario.
pub fn list_all() -> Vec<PathBuf> {
    let is_negative = |source: &ScenarioFile| source.path.components().any(|part| part.as_os_str() == "negative");
    let sources = list_files().into_iter().filter(|source| !is_negative(source));
    sources.map(|source| if source.built_in.is_some() { source.name().into() } else { source.path }).collect()
}

/// Returns the folder of the user's own scenarios, which need not exist.
pub fn user_scenario_folder() -> PathBuf {
    PathBuf::from("scenarios")
}

fn find(name: &str) -> Result<ScenarioFile, ScenarioError> {
    let path = PathBuf::from(name);
    if is_toml(&path) {
        return Ok(ScenarioFile { path, built_in: None });
    }
    let missing = || format!("no scenario `{name}` is built in or in scenarios/; `holdfast-sim list` shows all names");
    let mut found = list_files().into_iter().filter(|source| source.name() == name);
    match (found.next(), found.next()) {
        (None, _) => Err(ScenarioError(missing())),
        (Some(source), None) => Ok(source),
        (Some(first), Some(second)) => {
            let (first, second) = (first.path.display(), second.path.display());
            Err(ScenarioError(format!("{first} and {second} have the same name: rename one, or give its path")))
        }
    }
}

/// Returns whether the program itself has a scenario with this name.
pub fn is_built_in(name: &str) -> bool {
    name == swarm::SWARM || built_in_files().any(|source| source.name() == name)
}

/// Returns the path of the scenario `name` if it has the name of a built-in scenario, but another text.
pub fn overriding_file(name: &str) -> Option<PathBuf> {
    let source = find(name).ok()?;
    let original = built_in_files().find(|original| original.name() == source.name())?;
    (original.text().ok()? != source.text().ok()?).then_some(source.path)
}

fn built_in_files() -> impl Iterator<Item = ScenarioFile> {
    BUILT_IN.iter().map(|(path, text)| ScenarioFile { path: path.into(), built_in: Some(text) })
}

/// Returns all scenarios in the order of their names. A file replaces the built-in scenario of the same name.
fn list_files() -> Vec<ScenarioFile> {
    let mut files = Vec::new();
    collect_toml_files(&user_scenario_folder(), &mut files);
    for folder in crate::base::files::backend_folders(Path::new("")) {
        collect_toml_files(&folder.join("scenarios"), &mut files);
    }
    files.sort();
    let mut sources: Vec<ScenarioFile> = files.into_iter().map(|path| ScenarioFile { path, built_in: None }).collect();
    let replaced: BTreeSet<String> = sources.iter().map(ScenarioFile::name).collect();
    sources.extend(built_in_files().filter(|source| !replaced.contains(&source.name())));
    sources.sort_by_cached_key(ScenarioFile::name);
    sources
}

fn collect_toml_files(folder: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if path.is_dir() {
            collect_toml_files(&path, found);
        } else if is_toml(&path) {
            found.push(path);
        }
    }
}

fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml")
}

impl ScenarioFile {
    fn name(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    fn text(&self) -> Result<String, ScenarioError> {
        match self.built_in {
            Some(text) => Ok(text.to_string()),
            None => crate::base::files::read_text(&self.path).map_err(ScenarioError),
        }
    }
}
