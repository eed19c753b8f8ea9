//! Compares a run on real processes with the simulated run of the same scenario and seed.

use holdfast_sim::explain::{Span, Timeline};

/// Returns a table with the steps, calls and results of both runs.
pub fn format_table(simulated: &Timeline, real: &Timeline) -> String {
    let steps =
        |story: &Timeline| story.spans.iter().filter(|span| span.kind == "step").cloned().collect::<Vec<Span>>();
    let (ours, theirs) = (steps(simulated), steps(real));
    let mut out = format!("{:<56} {:>10} {:>10}\n", "", "simulated", "real");
    for at in 0..ours.len().max(theirs.len()) {
        let (left, right) = (ours.get(at), theirs.get(at));
        let text = left.or(right).map(|span| span.text.clone()).unwrap_or_default();
        let took = |span: Option<&Span>| span.map(|span| (span.to - span.from) as f64 / 1e9);
        out += &format_row(
            &text,
            &format_seconds(took(left)),
            &format_seconds(took(right)),
            durations_differ(took(left), took(right)),
        );
    }
    let unanswered = |story: &Timeline| {
        let unknown = story.calls.iter().filter(|call| call.outcome == "unknown").count();
        format!("{unknown}/{}", story.calls.len())
    };
    out += &format_row("calls with unknown outcome", &unanswered(simulated), &unanswered(real), false);
    let (left, right) = (verdict(simulated), verdict(real));
    out += &format_row("verdict", &left, &right, left != right);
    out
}

/// Returns whether both runs have the same result: no violation, or the same violated property first.
pub fn has_same_verdict(simulated: &Timeline, real: &Timeline) -> bool {
    verdict(simulated) == verdict(real)
}

fn verdict(story: &Timeline) -> String {
    let property = |text: &String| {
        text.split(':').next().and_then(|words| words.split(' ').next_back()).unwrap_or("?").to_string()
    };
    story.violations.first().map_or("ok".to_string(), property)
}

fn format_row(text: &str, left: &str, right: &str, differs: bool) -> String {
    let text: String = text.chars().take(56).collect();
    format!("{text:<56} {left:>10} {right:>10}{}\n", if differs { "  differs" } else { "" })
}

fn format_seconds(took: Option<f64>) -> String {
    took.map_or("-".to_string(), |took| format!("{took:.2} s"))
}

/// Returns whether the durations differ by more than a busy machine explains: one is twice as long as the other, and at
/// least two seconds longer.
fn durations_differ(left: Option<f64>, right: Option<f64>) -> bool {
    match (left, right) {
        (Some(left), Some(right)) => (left - right).abs() > 2.0 && left.max(right) > 2.0 * left.min(right),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_timeline(step_ns: u64, violation: &str) -> Timeline {
        let trace = format!(
            "[ 0] world world scenario=x seed=1 nodes=3\n[ 0] world world step line=5 crash leader\n\
             [ {step_ns}] world world finale\n{violation}"
        );
        Timeline::from_trace(&trace).unwrap()
    }

    #[test]
    fn differences_are_marked() {
        let (short, long) = (sample_timeline(1_000_000_000, ""), sample_timeline(9_000_000_000, ""));
        assert!(!format_table(&short, &short).contains("differs") && has_same_verdict(&short, &long));
        assert!(
            format_table(&short, &long).contains("line 5 crash leader")
                && format_table(&short, &long).contains("9.00 s  differs")
        );
        let failed = sample_timeline(1_000_000_000, "[ 9000000000] world violation safety durable: a write is lost\n");
        assert!(!has_same_verdict(&short, &failed));
        assert!(format_table(&short, &failed).contains("durable  differs"));
    }
}
