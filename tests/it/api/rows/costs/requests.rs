//! The costs of single requests, at the small limits and at a tenth of them.

use std::time::Duration;

use holdfast_backend::logical::Operation::{Delete, List, Patch, Read, Scan, Update};
use holdfast_backend::logical::contract::size_in_memory;
use holdfast_backend::logical::route::FieldKind;
use holdfast_base::limits::tenant::DECODED_FACTOR;
use holdfast_base::secret::Secret;
use serde_json::json;

use super::super::{MountedEndpoint, NAME};
use super::fillers::{Filling, Shape};
use super::gauge::{enable_audit, measure, with_whole_lists};
use super::{Faults, Tenant, fill_rows};

/// Ten times the input may cost this many times as much. A product of two lists costs a hundred times as much.
const GROWTH_MAX: u32 = 30;

/// Shorter times are too uncertain to show any growth.
const CERTAIN_TIME: Duration = Duration::from_millis(20);

/// The longest poll on a worker, in a build that is several times slower than a release. A shorter one is
/// a fault if it is most of its request's time.
const POLL_MAX: Duration = Duration::from_millis(100);

/// The checks that depend on the speed of the machine.
const TIMED: [&str; 2] = ["growth", "worker"];

/// Memory that a request may need beyond its charges.
const UNCHARGED_BYTES_MAX: usize = 8 << 20;

/// The default of `max_entry_bytes`.
const AUDIT_ENTRY_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Allowed,
    Denied,
    Wrapped,
}

#[test]
fn many_entries_cost_what_the_meter_allows() {
    check_requests(Shape::ManyEntries);
}

#[test]
fn long_values_cost_what_the_meter_allows() {
    check_requests(Shape::LongValues);
}

#[test]
fn long_names_cost_what_the_meter_allows() {
    check_requests(Shape::LongNames);
}

#[test]
fn control_characters_cost_what_the_meter_allows() {
    check_requests(Shape::ControlCharacters);
}

fn check_requests(shape: Shape) {
    let rows = fill_rows(shape);
    let mut faults = measure_requests(&rows);
    // Each run has its own server, because a repeated request would leave records that later requests read.
    for _ in 0..2 {
        if faults.has_unaccepted(&TIMED) {
            faults.retain_repeated(&measure_requests(&rows));
        }
    }
    if shape != Shape::ManyEntries {
        return faults.assert_accepted(&[]);
    }
    for (place, _) in rows.iter().filter(|(place, filling)| place.has(Update) && filling.is_empty()) {
        if place.fields().any(|field| matches!(field.kind, FieldKind::List | FieldKind::Map)) {
            faults.add("unfilled", &place.pattern(), "the row refuses all fillers".into());
        }
    }
    faults.assert_accepted(&["unfilled"]);
}

fn measure_requests(rows: &[(MountedEndpoint, Filling)]) -> Faults {
    let (mut faults, mut served) = (Faults::default(), 0);
    with_whole_lists(async |mut server| {
        let tenants = [Tenant::create(&mut server, "tenth").await, Tenant::create(&mut server, "full").await];
        enable_audit(&server).await;
        let mut strangers = Vec::new();
        for tenant in &tenants {
            let made = tenant.send(&server, Update, "auth/token/create", json!({ "policies": ["default"] })).await;
            strangers.push(Secret::from(made.expect("a token").auth.expect("a token").client_token.as_str()));
        }
        let (applied, mut were_commits_equal) = (|| server.node.core().raft.state().applied(), true);
        for operation in [Update, Patch, Read, List, Scan, Delete] {
            for (place, filling) in rows.iter().filter(|(place, _)| place.has(operation)) {
                let is_filled = operation.writes() && !filling.is_empty();
                for mode in [Mode::Denied, Mode::Allowed, Mode::Wrapped] {
                    // A denial ends before the row's objects are read, and a deletion has no answer to wrap.
                    if mode == Mode::Denied && !is_filled || mode == Mode::Wrapped && operation == Delete {
                        continue;
                    }
                    let [small, large] = [(0, 10), (1, 1)].map(|(side, divisor): (usize, usize)| {
                        let body =
                            if operation.writes() { filling.body(&server, place, divisor, 0) } else { json!({}) };
                        let mut request = tenants[side].request(&server, operation, &server.path(place, NAME), body);
                        request.wrap_ttl = (mode == Mode::Wrapped).then_some(Duration::from_secs(3600));
                        if mode == Mode::Denied {
                            request.token = Some(strangers[side].clone());
                        }
                        request
                    });
                    let before = applied();
                    let (small_outcome, tenth) = measure(&server, tenants[0].id, &small).await;
                    let between = applied();
                    let (outcome, cost) = measure(&server, tenants[1].id, &large).await;
                    served += usize::from(is_filled && outcome.is_ok());
                    // A refusal can end at any point, so its costs compare only with those of another refusal.
                    let is_comparable = small_outcome.is_ok() == outcome.is_ok() && were_commits_equal;
                    // Only a small repeated setting needs no commit. The next request of the other tenant loads it again.
                    were_commits_equal = (between > before) == (applied() > between);
                    // An audit entry beyond its limit is read again and shortened, which a tenth of it is spared.
                    let is_same_work = is_comparable && cost.is_audit_shortened == tenth.is_audit_shortened;
                    let takes_longer = is_same_work && cost.time > (GROWTH_MAX * tenth.time).max(CERTAIN_TIME);
                    let worker_max = (cost.time * 3 / 4).clamp(CERTAIN_TIME, POLL_MAX);
                    // The listener charges the body.
                    let charged = cost.charged + DECODED_FACTOR * size_in_memory(&large);
                    let allocates_more = is_comparable && cost.allocated > GROWTH_MAX as usize * tenth.allocated;
                    for (check, is_fault) in [
                        ("growth", allocates_more || takes_longer),
                        ("worker", cost.longest_worker_poll > worker_max),
                        ("memory", cost.peak_memory > charged + UNCHARGED_BYTES_MAX),
                        ("audit", cost.longest_audit_entry > AUDIT_ENTRY_BYTES_MAX),
                    ] {
                        if is_fault {
                            let details = format!("{operation:?} {mode:?} has {cost:?}, and a tenth has {tenth:?}");
                            faults.add(check, &place.pattern(), details);
                        }
                    }
                }
            }
        }
    });
    eprintln!("{served} filled requests were served");
    assert!(served >= 40, "the test has measured only refusals");
    faults
}
