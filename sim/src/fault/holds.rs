//! Tasks that a scenario stops at a hold point of the server's code (`holdfast_base::runtime::delay`), to provoke a race.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::gate::IoGate;

/// The holds of all nodes.
#[derive(Default)]
pub struct TaskHolds(Mutex<Vec<TaskHold>>);

/// The effect of one step `hold`.
struct TaskHold {
    point: &'static str,
    /// Names of the nodes whose tasks are held.
    nodes: Vec<String>,
    /// Number of further tasks to hold.
    free_places: usize,
    /// The held tasks wait here.
    release: IoGate,
    /// The time after which each task continues by itself, for the step `slow-down`.
    time: Option<Range<Duration>>,
}

impl TaskHolds {
    /// Holds the next `count` tasks of these nodes that reach the point.
    pub fn add(&self, point: &'static str, nodes: Vec<String>, count: usize) {
        let release = IoGate::default();
        release.close();
        self.lock().push(TaskHold { point, nodes, free_places: count, release, time: None });
    }

    /// Lets each task of these nodes wait at the point for a time in this range.
    pub fn slow_down(&self, point: &'static str, nodes: Vec<String>, time: Range<Duration>) {
        self.lock().push(TaskHold { point, nodes, free_places: 0, release: IoGate::default(), time: Some(time) });
    }

    pub(super) fn slow_down_time(&self, point: &str, node: &str) -> Option<Range<Duration>> {
        let holds = self.lock();
        let mut own = holds.iter().filter(|hold| hold.point == point && hold.nodes.iter().any(|name| name == node));
        own.find_map(|hold| hold.time.clone())
    }

    /// Returns whether all tasks that are to be held at this point have reached it.
    pub fn has_all_tasks_arrived(&self, point: &str) -> bool {
        self.lock().iter().all(|hold| hold.point != point || hold.free_places == 0)
    }

    /// Lets the tasks at this point continue, or at all points, and holds no further tasks there.
    pub fn release(&self, point: Option<&str>) {
        let mut holds = self.lock();
        for hold in holds.extract_if(.., |hold| point.is_none_or(|point| point == hold.point)) {
            hold.release.open();
        }
    }

    /// Returns the gate at which a task of this node must wait, if it is held at the point.
    pub(super) fn try_hold_task(&self, point: &str, node: &str) -> Option<IoGate> {
        let mut holds = self.lock();
        let mut at_point = holds.iter_mut().filter(|hold| hold.point == point && hold.free_places > 0);
        let hold = at_point.find(|hold| hold.nodes.iter().any(|name| name == node))?;
        hold.free_places -= 1;
        Some(hold.release.clone())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<TaskHold>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_stops_the_next_tasks_until_its_release() {
        let holds = TaskHolds::default();
        holds.add("commit", vec!["n1".into()], 1);
        holds.add("apply", vec!["n1".into()], 2);
        assert!(holds.try_hold_task("commit", "n2").is_none() && holds.try_hold_task("seal", "n1").is_none());
        let (commit, apply) =
            (holds.try_hold_task("commit", "n1").unwrap(), holds.try_hold_task("apply", "n1").unwrap());
        assert!(holds.has_all_tasks_arrived("commit") && !holds.has_all_tasks_arrived("apply"));
        assert!(holds.try_hold_task("commit", "n1").is_none(), "only one task was to be held");
        holds.release(Some("commit"));
        assert!(!commit.is_closed() && apply.is_closed());
        holds.release(None);
        assert!(!apply.is_closed() && holds.try_hold_task("apply", "n1").is_none());
    }
}
