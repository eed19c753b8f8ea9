//! When all links work, a node that refuses clients does not report that it is ready: load balancers would keep it.

use super::NodeSurvey;
use crate::base::outcome::Violation;

/// Judges the answers of all nodes after the links have healed. The driver calls it.
pub fn check_readiness(survey: &NodeSurvey) -> Option<Violation> {
    let node = survey.refusing.intersection(&survey.ready).next()?;
    Some(Violation::safety("honest-readiness", format!("n{} refuses clients, and reports that it is ready", node + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusing_node_is_not_ready() {
        let survey = |ready| NodeSurvey { refusing: [1].into(), ready: [ready].into(), ..NodeSurvey::default() };
        assert_eq!([0, 1].map(|ready| check_readiness(&survey(ready)).is_some()), [false, true]);
    }
}
