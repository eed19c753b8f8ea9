use super::Standing::{Free, Stopped, Stopping, Waiting, Yielded};
use super::*;

fn profile(founding: &str, cluster_id: &str, replaced: &[&str], lost_members: usize, has_vacancy: bool) -> Profile {
    Profile {
        founding: founding.into(),
        cluster_id: cluster_id.into(),
        replaced: replaced.iter().map(|id| id.to_string()).collect(),
        lost_members,
        outlived: Vec::new(),
        has_vacancy: Some(has_vacancy),
    }
}

/// A cluster of one node, with what it keeps across a restart.
#[derive(Clone)]
struct Side {
    profile: Profile,
    machine: Machine,
    is_sealed: bool,
    serves: bool,
    recorded: Vec<String>,
    is_stopped: bool,
    file: Option<(String, Kinship)>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Restart,
    LoseQuorum,
    /// The node unseals and becomes active if it may, with or without a connection to the other cluster.
    Start(bool),
    Meet,
    /// The node writes its records and its file, which a restart may prevent.
    Store,
}

#[derive(Clone)]
struct World {
    sides: [Side; 2],
    now: Duration,
}

impl World {
    fn new(profiles: [Profile; 2]) -> World {
        let sides = profiles.map(|profile| Side {
            profile,
            machine: Machine::default(),
            is_sealed: true,
            serves: false,
            recorded: Vec::new(),
            is_stopped: false,
            file: None,
        });
        World { sides, now: Duration::ZERO }
    }

    fn apply(&mut self, own: usize, event: Event<'_>) -> Standing {
        let side = &mut self.sides[own];
        let observation = Observation { now: self.now, is_sealed: side.is_sealed, seems_served: side.serves };
        let standing = side.machine.apply(event, observation);
        if matches!(standing, Yielded | Stopped) {
            (side.is_sealed, side.serves) = (true, false);
        }
        standing
    }

    fn load(&mut self, own: usize) {
        let Side { recorded, is_stopped, .. } = self.sides[own].clone();
        self.apply(own, Event::Loaded(&recorded, is_stopped));
    }

    fn claim(&self, own: usize) -> Profile {
        Profile { outlived: self.sides[own].machine.outlived(), ..self.sides[own].profile.clone() }
    }

    fn hear_notice(&mut self, own: usize) {
        let (other, id) = (self.sides[1 - own].clone(), &self.sides[own].profile.cluster_id);
        if other.profile.replaced.contains(id) && !other.is_stopped {
            let kinship = if other.profile.has_vacancy == Some(true) { Kinship::Successor } else { Kinship::Copy };
            self.apply(own, Event::Met(&other.profile.cluster_id, kinship));
        }
    }

    fn compare(&mut self, own: usize, is_starting: bool) {
        if self.sides[1 - own].serves {
            self.apply(1 - own, Event::Served(self.now));
            let (profile, theirs) = (&self.claim(own), &self.claim(1 - own));
            if self.apply(own, Event::Compared(profile, theirs, is_starting)) == Stopping {
                self.sides[own].is_stopped = true;
                self.load(own);
            }
        }
    }

    /// Each step lasts as long as a break, so that no state depends on the time.
    fn take(&mut self, own: usize, step: Step) {
        let side = &mut self.sides[own];
        match step {
            Step::Restart => {
                (side.machine, side.is_sealed, side.serves) = (Machine::default(), true, false);
                if let Some((id, kinship)) = side.file.clone() {
                    self.apply(own, Event::Yielded(&id, kinship));
                }
                self.load(own);
            }
            Step::LoseQuorum => side.serves = false,
            Step::Start(_) if side.serves => {}
            Step::Start(is_connected) => {
                if is_connected {
                    self.hear_notice(own);
                }
                if self.apply(own, Event::Tick) == Free {
                    self.sides[own].is_sealed = false;
                    if is_connected {
                        self.compare(own, true);
                    }
                    self.sides[own].serves = self.apply(own, Event::Tick) == Free;
                }
            }
            Step::Meet => {
                self.hear_notice(own);
                if self.sides[own].serves {
                    self.compare(own, false);
                }
            }
            Step::Store => {
                side.file = side.machine.yielded_to();
                if side.serves {
                    side.recorded = side.machine.outlived();
                    self.load(own);
                }
            }
        }
        self.now += BREAK;
        for own in 0..2 {
            self.apply(own, if self.sides[own].serves { Event::Served(self.now) } else { Event::Tick });
        }
    }

    fn has_yielded(&self, own: usize) -> bool {
        matches!(self.sides[own].machine.standing, Yielded | Stopped)
    }

    fn state(&self) -> String {
        let state = |Side { machine, is_sealed, serves, recorded, is_stopped, file, .. }: &Side| {
            let relatives: Vec<_> = machine.relatives.values().map(|it| (it.kinship, it.verdict)).collect();
            format!("{relatives:?} {:?} {is_sealed} {serves} {recorded:?} {is_stopped} {file:?}", machine.winner)
        };
        self.sides.iter().map(state).collect()
    }
}

/// Visits every state that the two clusters can reach, and gives each step to `check` with the state before it.
fn explore(profiles: [Profile; 2], mut check: impl FnMut(&World, &World)) {
    let steps = [Step::Restart, Step::LoseQuorum, Step::Start(false), Step::Start(true), Step::Meet, Step::Store];
    let (mut open, mut seen) = (vec![World::new(profiles)], BTreeSet::new());
    while let Some(before) = open.pop() {
        for (own, step) in (0..2).flat_map(|own| steps.map(|step| (own, step))) {
            let mut after = before.clone();
            after.take(own, step);
            check(&before, &after);
            if seen.insert(after.state()) {
                open.push(after);
            }
        }
    }
    assert!(seen.len() > 20, "only {} states", seen.len());
}

/// Returns each kind of pair with each combination of vacancies. An ancestor comes first.
fn all_pairs() -> Vec<[Profile; 2]> {
    let pairs = |(first, second)| {
        [
            [profile("b", "b", &[], 0, first), profile("a", "a", &["b"], 0, second)],
            [profile("b", "x", &[], 3, first), profile("a", "a", &["x"], 0, second)],
            [profile("b", "b", &[], 0, first), profile("a", "b", &[], 3, second)],
            [profile("a", "x", &[], 3, first), profile("b", "x", &[], 3, second)],
            [profile("a", "a", &["x"], 0, first), profile("b", "b", &["x"], 0, second)],
        ]
    };
    [(false, false), (false, true), (true, false), (true, true)].into_iter().flat_map(pairs).collect()
}

#[test]
fn never_both_yield() {
    for pair in all_pairs() {
        let mut has_loser = false;
        explore(pair.clone(), |_, world| {
            assert!(!(world.has_yielded(0) && world.has_yielded(1)), "{pair:?}: {}", world.state());
            has_loser |= world.has_yielded(0) || world.has_yielded(1);
        });
        assert!(has_loser, "{pair:?}");
    }
}

#[test]
fn of_two_serving_clusters_that_meet_exactly_one_serves_on() {
    for pair in all_pairs() {
        explore(pair.clone(), |_, world| {
            for first in (0..2).filter(|_| world.sides.iter().all(|side| side.serves)) {
                let mut world = world.clone();
                [first, 1 - first, first].into_iter().for_each(|own| world.take(own, Step::Meet));
                assert_ne!(world.sides[0].serves, world.sides[1].serves, "{pair:?}: {}", world.state());
            }
        });
    }
}

#[test]
fn two_leaders_that_decide_at_once_do_not_both_yield() {
    for pair in all_pairs() {
        explore(pair.clone(), |_, world| {
            let [first, second] = [0, 1].map(|own| world.claim(own));
            assert!(!(first.yields_to(&second, false) && second.yields_to(&first, false)), "{first:?} {second:?}");
        });
    }
}

#[test]
fn an_original_yields_only_to_a_copy_in_its_place_and_only_before_it_has_served_beside_it() {
    for pair in all_pairs().into_iter().filter(|[original, copy]| copy.descends_from(original)) {
        explore(pair.clone(), |before, after| {
            let original = &before.sides[0];
            let is_safe = original.serves || !original.recorded.is_empty() || pair[1].has_vacancy == Some(false);
            assert!(!(is_safe && after.has_yielded(0)), "{pair:?}: {} then {}", before.state(), after.state());
        });
    }
}

#[test]
fn a_cluster_yields_to_an_earlier_release_that_has_recorded_it_too() {
    let own = Profile { outlived: vec!["b".into()], ..profile("a", "a", &[], 0, true) };
    let theirs = Profile { outlived: vec!["a".into()], ..profile("b", "b", &["a"], 0, true) };
    assert!(!own.yields_to(&theirs, false));
    assert!(own.yields_to(&Profile { has_vacancy: None, ..theirs }, false));
}

fn apply_at(machine: &mut Machine, second: u64, event: Event<'_>, is_sealed: bool) -> Standing {
    machine.apply(event, Observation { now: Duration::from_secs(second), is_sealed, seems_served: false })
}

fn served(second: u64) -> Event<'static> {
    Event::Served(Duration::from_secs(second))
}

#[test]
fn an_election_is_no_break() {
    let machine = &mut Machine::default();
    apply_at(machine, 0, served(0), false);
    assert_eq!(apply_at(machine, 29, Event::Met("b", Kinship::Successor), false), Free);
    assert_eq!(apply_at(&mut machine.clone(), 30, Event::Tick, false), Yielded);
    apply_at(machine, 30, served(29), false);
    assert_eq!(apply_at(machine, 900, Event::Tick, true), Free);
}

#[test]
fn a_starting_node_yields_until_it_finds_its_cluster_serving() {
    let machine = &mut Machine::default();
    assert_eq!(apply_at(machine, 10, Event::Met("b", Kinship::Successor), true), Waiting);
    assert_eq!(apply_at(machine, 15, served(9), true), Yielded, "that probe is older than the contact");
    assert_eq!(apply_at(&mut machine.clone(), 60, served(60), true), Free);
    assert_eq!(apply_at(machine, 60, Event::Loaded(&["b".into()], false), true), Free);
}

#[test]
fn a_recovered_node_delays_a_cluster_only_while_it_answers() {
    let machine = &mut Machine::default();
    for second in [0, 9, 18] {
        assert_eq!(apply_at(machine, second, Event::Met("b", Kinship::Recovery), true), Waiting);
    }
    assert_eq!([27, 28].map(|second| apply_at(machine, second, Event::Tick, true)), [Waiting, Free]);
}

#[test]
fn a_failed_stop_lasts_until_the_cluster_has_recorded_one() {
    let machine = &mut Machine::default();
    apply_at(machine, 0, Event::StopFailed, false);
    let standings = [false, true, false].map(|is_stopped| apply_at(machine, 1, Event::Loaded(&[], is_stopped), true));
    assert_eq!(standings, [Stopped, Stopped, Free]);
}
