//! The page with the real and the simulated timeline side by side. It has no script and no external part. Text from a
//! bundle is escaped, and appears only as the content of elements.

use super::draft::Draft;
use super::{DATE, Report, format_clock};
use crate::explain::escape_html;
use crate::incident::Incident;
use crate::incident::fault::Fault;
use crate::incident::period::{Period, format_length, format_time};

const HEAD: &str = include_str!("page_head.html");

pub(super) fn render(draft: &Draft<'_>, report: &Report<'_>) -> String {
    let real = report.real;
    let class = if report.is_reproduced { "verdict" } else { "verdict bad" };
    let mut page = format!(
        "{HEAD}<h1>Incident of {}</h1>\n<p class=\"{class}\"><b>{}</b>{}</p>\n<main>\n",
        format_time(real.period.from, DATE),
        escape_html(&real.symptom.sentence(real.journals_end)),
        escape_html(&report.verdict),
    );
    let length = draft.length().max(1);
    page += &Chart { incident: real, length, position: &|at| draft.scenario_time(at) }.render("Real", &format_clock);
    if let Some(trial) = &report.simulated {
        let position = |at: i64| (at - trial.incident.period.from).clamp(0, length);
        let chart = Chart { incident: &trial.incident, length, position: &position };
        page += &chart.render(&format!("Simulated, seed {}", trial.seed), &|at| format_length(position(at)));
    }
    page += "</main>\n";
    let alternatives: Vec<String> = report.alternatives.iter().map(|it| it.sentence.clone()).collect();
    let violations = report.simulated.as_ref().map(|trial| trial.violations.clone()).unwrap_or_default();
    let changes = real.earlier_changes().iter().map(|it| format!("{} {}", format_clock(it.at), it.sentence));
    let lists = [
        ("What clients saw", real.client_sentences()),
        ("What changed before", changes.chain(real.cause_sentence()).collect()),
        ("What would have helped", alternatives),
        ("The simulated run also violated", violations),
        ("Guesses", draft.guesses()),
    ];
    for (title, lines) in lists.iter().filter(|(_, lines)| !lines.is_empty()) {
        let items: Vec<String> = lines.iter().map(|line| escape_html(line)).collect();
        page += &format!("<h2>{title}</h2>\n<ul><li>{}</li></ul>\n", items.join("</li>\n<li>"));
    }
    page + "<footer>The simulation repeats the faults and the symptom, not each real request.</footer>\n</body>\n</html>\n"
}

/// One timeline. Both have the scale of the scenario.
struct Chart<'a> {
    incident: &'a Incident,
    length: i64,
    /// Converts a time of the incident to the time in the scenario.
    position: &'a dyn Fn(i64) -> i64,
}

impl Chart<'_> {
    fn render(&self, title: &str, format_moment: &dyn Fn(i64) -> String) -> String {
        let incident = self.incident;
        let mut html = format!("<section>\n<h2>{title}</h2>\n<div class=\"chart\">\n");
        let mut writes = self.bars("success", &incident.successes, "ok");
        for outage in &incident.outages {
            writes += &self.bars("outage", &[*outage], &format!("none for {}", format_length(outage.length())));
        }
        writes.extend(incident.symptom.errors.iter().map(|errors| self.bars("outage", &[errors.period], "errors")));
        html += &lane("writes", &writes);
        for node in &incident.nodes {
            let faults = incident.faults.iter().filter(|fault| fault.affects(&node.name));
            let (silent, others): (Vec<&Fault>, Vec<&Fault>) = faults.partition(|fault| fault.kind.is_silent());
            let mut states =
                self.bars("standby", &[incident.period], if node.has_journal { "standby" } else { "no journal" });
            states += &self.bars("active", &node.active, "active");
            states += &self.bars("sealed", &node.sealed, "sealed");
            states.extend(silent.iter().map(|fault| self.bars("down", &[fault.period], fault.kind.label())));
            html += &lane(&node.name, &states);
            if !others.is_empty() {
                let bars: String =
                    others.iter().map(|fault| self.bars("fault", &[fault.period], fault.kind.label())).collect();
                html += &lane("", &bars);
            }
        }
        let ticks = [0, 1, 2, 3, 4].map(|quarter: i64| format_length(self.length * quarter / 4)).join("</span><span>");
        html += &format!("<span></span><div class=\"axis\"><span>{ticks}</span></div>\n</div>\n<table>\n");
        for (at, sentence) in incident.sentences() {
            html += &format!("<tr><th>{}</th><td>{}</td></tr>\n", format_moment(at), escape_html(&sentence));
        }
        html + "</table>\n</section>\n"
    }

    fn bars(&self, class: &'static str, periods: &[Period], label: &str) -> String {
        let percent = |at: i64| (self.position)(at) as f64 * 100.0 / self.length as f64;
        let mut html = String::new();
        for period in periods {
            let (left, width) = (percent(period.from), percent(period.to) - percent(period.from));
            let label = escape_html(label);
            html += &format!("<div class=\"{class}\" style=\"left:{left:.2}%;width:{width:.2}%\">{label}</div>");
        }
        html
    }
}

fn lane(name: &str, bars: &str) -> String {
    format!("<span>{}</span><div class=\"lane\">{bars}</div>\n", escape_html(name))
}
