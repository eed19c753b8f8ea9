//! A failure as a folder: scenario, seed, trace, logs, and the incident as text and as an HTML page. The folder has all
//! that is needed to replay the failure, even if the scenario in the repository has changed.

pub mod shrink;

use std::path::{Path, PathBuf};

use toml::{Table, Value};

use crate::explain::{Timeline, render_html, render_text};
use crate::program;
use crate::program::child_process::{self, RunResult};
use crate::scenario::{self, ScenarioError};
use crate::script::{self, Case};

/// Input that repeats a run.
#[derive(Clone, Debug)]
pub struct FailureCase {
    /// Name or path of the scenario.
    pub scenario: String,
    pub seed: u64,
    /// Further arguments of `run`, such as a planted bug or the toy server.
    pub extra_args: Vec<String>,
    /// Last line of the failed run. Only a case that was read from a folder has it.
    pub last_line: Option<String>,
    /// Version and commit of the program that wrote the folder, if the folder names them.
    pub program: Option<String>,
}

impl FailureCase {
    pub fn new(scenario: &str, seed: u64, extra: Vec<String>) -> FailureCase {
        FailureCase { scenario: scenario.to_string(), seed, extra_args: extra, last_line: None, program: None }
    }

    /// Reads the case from a failure's folder.
    pub fn open(folder: &Path) -> Result<FailureCase, String> {
        let path = folder.join(FILE);
        let failed = |what: &str| format!("{}: {what}", path.display());
        let text = crate::base::files::read_text(&path)?;
        let table: Table = text.parse().map_err(|error: toml::de::Error| failed(error.message()))?;
        let text = |key: &str| table.get(key).and_then(Value::as_str).map(str::to_string);
        let seed =
            text("seed").and_then(|seed| seed.parse().ok()).ok_or_else(|| failed("seed: expected a number as text"))?;
        let scenario =
            text("scenario").ok_or_else(|| failed("scenario: expected the name of a file in the same folder"))?;
        let extra = table.get("extra").cloned().map(Value::try_into::<Vec<String>>).transpose();
        let extra = extra.map_err(|_| failed("extra: expected a list of texts"))?.unwrap_or_default();
        Ok(FailureCase {
            scenario: folder.join(scenario).display().to_string(),
            seed,
            extra_args: extra,
            last_line: text("said"),
            program: text("program"),
        })
    }

    /// Checks the scenario and the planted bug. In the process of the run, such an error would look like a violation.
    pub fn validate(&self) -> Result<(), String> {
        let value_of = |flag: &str| self.extra_args.iter().skip_while(|word| *word != flag).nth(1).map(String::as_str);
        program::check_mutant(value_of("--mutant"))?;
        if script::is_case(&self.scenario) {
            return Case::load(&self.scenario).map(drop);
        }
        let nodes = value_of("--nodes").and_then(|nodes| nodes.parse().ok());
        scenario::load_or_generate(&self.scenario, self.seed, nodes).map(drop).map_err(|ScenarioError(error)| error)
    }

    /// Returns the arguments for `run`.
    pub fn arguments(&self) -> Vec<String> {
        let words = [self.scenario.clone(), "--seed".to_string(), self.seed.to_string()];
        words.into_iter().chain(self.extra_args.iter().cloned()).collect()
    }

    /// Runs the case again and writes all its files into a new folder below `into`. Returns the folder's path.
    pub fn write_folder(&self, into: &Path, ran: &RunResult) -> Result<PathBuf, String> {
        let ((name, text), extension) = match script::is_case(&self.scenario) {
            true => (Case::load(&self.scenario).map(|case| (case.name.clone(), case.text().to_string()))?, "txt"),
            false => (scenario::read_text(&self.scenario, self.seed).map_err(|ScenarioError(error)| error)?, "toml"),
        };
        let folder = into.join(format!("{name}-{}", self.seed));
        let failed = |error: std::io::Error| format!("{}: {error}", folder.display());
        std::fs::create_dir_all(&folder).map_err(failed)?;
        let file = format!("{name}.{extension}");
        std::fs::write(folder.join(&file), text).map_err(failed)?;
        let mut table = Table::new();
        table.insert("scenario".into(), file.clone().into());
        table.insert("seed".into(), self.seed.to_string().into());
        table.insert("extra".into(), Value::Array(self.extra_args.iter().cloned().map(Value::from).collect()));
        table.insert("said".into(), ran.last_line.clone().into());
        table.insert("program".into(), program::version_and_commit().into());
        std::fs::write(folder.join(FILE), table.to_string()).map_err(failed)?;
        let trace = folder.join(TRACE);
        let mut arguments =
            FailureCase { scenario: folder.join(file).display().to_string(), ..self.clone() }.arguments();
        arguments.extend(["--trace".to_string(), trace.display().to_string(), "--log".to_string(), "info".to_string()]);
        child_process::run(&arguments, Some(&folder.join("log.txt")));
        write_timeline(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        Ok(folder)
    }
}

/// Reads the trace of a folder and writes the incident next to it, as text and as an HTML page.
pub fn write_timeline(folder: &Path) -> Result<Timeline, String> {
    let said = |error: std::io::Error| error.to_string();
    let bytes = std::fs::read(folder.join(TRACE)).map_err(said)?;
    let story = Timeline::from_trace(&String::from_utf8_lossy(&bytes))?;
    std::fs::write(folder.join("incident.txt"), render_text(&story)).map_err(said)?;
    std::fs::write(folder.join("incident.html"), render_html(&story)).map_err(said)?;
    Ok(story)
}

/// Name of the file that describes the case.
pub const FILE: &str = "case.toml";
/// Name of the file with the trace.
pub const TRACE: &str = "trace.txt";
