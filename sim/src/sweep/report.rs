//! The results of a sweep for CI: a summary for people, and a file in JUnit's XML format.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use crate::base::outcome::ViolationClass;

/// The results of all runs, by scenario and seed.
#[derive(Default)]
pub struct SweepReport(BTreeMap<String, Vec<RunRecord>>);

pub struct RunRecord {
    pub seed: u64,
    /// Processor time of the run.
    pub cost: Duration,
    pub failure: Option<Failure>,
}

pub struct Failure {
    /// Exit code of the run.
    pub code: i32,
    /// Class and property of the violation.
    pub violated: String,
    /// The run's last line, the command that repeats the run, and its folder.
    pub details: String,
    /// Folder of the failure, if it was kept.
    pub folder: Option<String>,
}

impl SweepReport {
    pub fn add(&mut self, scenario: &str, run: RunRecord) {
        let runs = self.0.entry(scenario.to_string()).or_default();
        runs.insert(runs.partition_point(|other| other.seed <= run.seed), run);
    }

    /// Returns the number of failures, and a line for each scenario and property that failed.
    pub fn summary(&self) -> String {
        let mut groups: BTreeMap<(&str, &str), Vec<(u64, &Failure)>> = BTreeMap::new();
        for (scenario, runs) in &self.0 {
            for (seed, failure) in runs.iter().filter_map(|run| Some((run.seed, run.failure.as_ref()?))) {
                groups.entry((scenario, &failure.violated)).or_default().push((seed, failure));
            }
        }
        let (runs, failed): (usize, usize) = (self.0.values().map(Vec::len).sum(), groups.values().map(Vec::len).sum());
        let mut text = format!("summary: {} of {runs} runs passed, {failed} failed", runs - failed);
        for ((scenario, violated), failures) in groups {
            let seeds: String = failures.iter().take(SEEDS_SHOWN).map(|(seed, _)| format!(" {seed}")).collect();
            text += &format!("\n    {scenario}: {violated}; seeds{seeds}");
            if failures.len() > SEEDS_SHOWN {
                text += &format!(" and {} more", failures.len() - SEEDS_SHOWN);
            }
            if let Some(folder) = failures.iter().find_map(|(_, failure)| failure.folder.as_ref()) {
                text += &format!("; see {folder}");
            }
        }
        text
    }

    /// Returns a test suite for each scenario, with a test case for each seed.
    pub fn to_junit(&self) -> String {
        let all = suite_attributes(self.0.values().flatten());
        let mut xml = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"holdfast-sim\" {all}>\n");
        for (scenario, runs) in &self.0 {
            let name = escape_xml(&Path::new(scenario).file_stem().unwrap_or_default().to_string_lossy());
            xml += &format!("  <testsuite name=\"{name}\" {}>\n", suite_attributes(runs.iter()));
            for RunRecord { seed, cost, failure } in runs {
                let time = cost.as_secs_f64();
                xml += &format!("    <testcase classname=\"{name}\" name=\"{name} seed {seed}\" time=\"{time:.3}\"");
                xml += &match failure {
                    None => "/>\n".to_string(),
                    Some(failure) => {
                        let (tag, message, text) =
                            (failure.junit_tag(), escape_xml(&failure.violated), escape_xml(&failure.details));
                        format!(">\n      <{tag} message=\"{message}\">{text}</{tag}>\n    </testcase>\n")
                    }
                };
            }
            xml += "  </testsuite>\n";
        }
        xml + "</testsuites>\n"
    }
}

impl Failure {
    /// In JUnit's words, a run without a verdict on the server is an error.
    fn junit_tag(&self) -> &'static str {
        if self.code == ViolationClass::Harness as i32 { "error" } else { "failure" }
    }
}

/// Returns the attributes of a suite with these runs.
fn suite_attributes<'a>(runs: impl Iterator<Item = &'a RunRecord> + Clone) -> String {
    let count = |tag| runs.clone().filter_map(|run| run.failure.as_ref()).filter(|it| it.junit_tag() == tag).count();
    let (tests, failures, errors) = (runs.clone().count(), count("failure"), count("error"));
    let time = runs.map(|run| run.cost).sum::<Duration>().as_secs_f64();
    format!("tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\" time=\"{time:.3}\"")
}

/// Escapes a text for XML, and replaces the characters that XML 1.0 forbids.
pub fn escape_xml(text: &str) -> String {
    let is_forbidden = |c: char| (c < ' ' && !matches!(c, '\n' | '\t')) || matches!(c, '\u{fffe}' | '\u{ffff}');
    let text = text.replace(is_forbidden, "\u{fffd}");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Maximum number of seeds in a line of the summary.
const SEEDS_SHOWN: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_report() -> SweepReport {
        let mut report = SweepReport::default();
        for (seed, code, violated) in [(3, 14, "harness harness"), (1, 0, ""), (2, 11, "safety durable")] {
            let (details, folder) = ("<\"a\" & \x1b>".to_string(), Some(format!("failures/x-{seed}")));
            let failure = (code != 0).then(|| Failure { code, violated: violated.into(), details, folder });
            report.add("own/x.toml", RunRecord { seed, cost: Duration::from_millis(500), failure });
        }
        report
    }

    #[test]
    fn junit_has_a_case_for_each_seed() {
        let expected = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="holdfast-sim" tests="3" failures="1" errors="1" time="1.500">
  <testsuite name="x" tests="3" failures="1" errors="1" time="1.500">
    <testcase classname="x" name="x seed 1" time="0.500"/>
    <testcase classname="x" name="x seed 2" time="0.500">
      <failure message="safety durable">&lt;&quot;a&quot; &amp; _&gt;</failure>
    </testcase>
    <testcase classname="x" name="x seed 3" time="0.500">
      <error message="harness harness">&lt;&quot;a&quot; &amp; _&gt;</error>
    </testcase>
  </testsuite>
</testsuites>
"#;
        assert_eq!(sample_report().to_junit(), expected.replace('_', "\u{fffd}"));
    }

    #[test]
    fn the_summary_names_each_failure() {
        let expected = [
            "summary: 1 of 3 runs passed, 2 failed",
            "    own/x.toml: harness harness; seeds 3; see failures/x-3",
            "    own/x.toml: safety durable; seeds 2; see failures/x-2",
        ];
        assert_eq!(sample_report().summary(), expected.join("\n"));
    }
}
