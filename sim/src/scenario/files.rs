//! Finds scenarios: by their path, by their name in the folder `scenarios/` of the present directory, or by their name
//! among those that are built in.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{Scenario, ScenarioError, parse_sized};
use crate::swarm;

/// Path and text of each scenario of the repository, from the build script.
const BUILT_IN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// A scenario's file.
struct Source {
    path: PathBuf,
    /// The text, if the scenario is built in.
    built_in: Option<&'static str>,
}

/// Reads the scenario `name`: a path that ends with `.toml`, or a name.
pub fn load(name: &str) -> Result<Scenario, ScenarioError> {
    load_sized(name, None)
}

fn load_sized(name: &str, nodes: Option<usize>) -> Result<Scenario, ScenarioError> {
    let source = find(name)?;
    let (path, stem) = (source.path.display(), source.name());
    let scenario = parse_sized(&path.to_string(), &source.text()?, nodes)?;
    if scenario.name != stem {
        return Err(ScenarioError(format!("{path}: name: must be the name of the file, `{stem}`")));
    }
    Ok(scenario)
}

/// Does the same as [`load`], and also accepts [`swarm`], which draws a scenario from the seed. `nodes` replaces the
/// scenario's number of nodes.
pub fn load_for(name: &str, seed: u64, nodes: Option<usize>) -> Result<Scenario, ScenarioError> {
    if name == swarm::SWARM { parse_sized(name, &swarm::draw(seed), nodes) } else { load_sized(name, nodes) }
}

/// Returns the name of a scenario and its text.
pub fn text(name: &str, seed: u64) -> Result<(String, String), ScenarioError> {
    if name == swarm::SWARM {
        return Ok((name.to_string(), swarm::draw(seed)));
    }
    Ok((load(name)?.name, find(name)?.text()?))
}

/// Returns the names of the planted bugs that scenarios find (`scenarios/mutants.txt`). They are places in the code
/// that runs should reach.
pub fn points() -> BTreeSet<String> {
    let text = include_str!("../../../scenarios/mutants.txt");
    let words = text.lines().filter_map(|line| line.split('#').next()?.split_whitespace().next());
    words.map(str::to_string).collect()
}

/// Returns what [`load`] needs for each scenario except those in `negative/`, in the order of the names: the path of
/// a file, or the name of a built-in scenario.
pub fn all() -> Vec<PathBuf> {
    let is_negative = |source: &Source| source.path.components().any(|part| part.as_os_str() == "negative");
    let sources = sources().into_iter().filter(|source| !is_negative(source));
    sources.map(|source| if source.built_in.is_some() { source.name().into() } else { source.path }).collect()
}

/// Returns the folder of the user's own scenarios, which need not exist.
pub fn folder() -> PathBuf {
    PathBuf::from("scenarios")
}

fn find(name: &str) -> Result<Source, ScenarioError> {
    let path = PathBuf::from(name);
    if is_toml(&path) {
        return Ok(Source { path, built_in: None });
    }
    let missing = || format!("no scenario `{name}` is built in or in scenarios/; `holdfast-sim list` shows all names");
    let mut found = sources().into_iter().filter(|source| source.name() == name);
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
    name == swarm::SWARM || built_in().any(|source| source.name() == name)
}

/// Returns the path of the scenario `name` if it has the name of a built-in scenario, but another text.
pub fn replacement(name: &str) -> Option<PathBuf> {
    let source = find(name).ok()?;
    let original = built_in().find(|original| original.name() == source.name())?;
    (original.text().ok()? != source.text().ok()?).then_some(source.path)
}

fn built_in() -> impl Iterator<Item = Source> {
    BUILT_IN.iter().map(|(path, text)| Source { path: path.into(), built_in: Some(text) })
}

/// Returns all scenarios in the order of their names. A file replaces the built-in scenario of the same name.
fn sources() -> Vec<Source> {
    let mut files = Vec::new();
    collect(&folder(), &mut files);
    files.sort();
    let mut sources: Vec<Source> = files.into_iter().map(|path| Source { path, built_in: None }).collect();
    let replaced: BTreeSet<String> = sources.iter().map(Source::name).collect();
    sources.extend(built_in().filter(|source| !replaced.contains(&source.name())));
    sources.sort_by_cached_key(Source::name);
    sources
}

fn collect(folder: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if path.is_dir() {
            collect(&path, found);
        } else if is_toml(&path) {
            found.push(path);
        }
    }
}

fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml")
}

impl Source {
    fn name(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    fn text(&self) -> Result<String, ScenarioError> {
        match self.built_in {
            Some(text) => Ok(text.to_string()),
            None => std::fs::read_to_string(&self.path)
                .map_err(|error| ScenarioError(format!("{}: {error}", self.path.display()))),
        }
    }
}
