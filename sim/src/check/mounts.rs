//! I5 for mounts: a read from a mount returns data written since the mount was last enabled. The data of a disabled
//! mount does not come back, a disabled mount accepts no data, and an enabled mount returns all its data (Herlihy and
//! Wing 1990, section 3).

use std::collections::BTreeMap;

use super::Evidence;
use super::support::token_history::may_see_write;
use crate::base::outcome::Violation;
use crate::history::access::{AccessCall, AccessOp, AccessOutcome};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut mounts: BTreeMap<usize, Vec<&AccessOp>> = BTreeMap::new();
    for act in &evidence.access_ops {
        if let AccessCall::Enable { mount }
        | AccessCall::Disable { mount }
        | AccessCall::Store { mount, .. }
        | AccessCall::Load { mount } = act.call
        {
            mounts.entry(mount).or_default().push(act);
        }
    }
    let found = mounts.values().flat_map(|acts| acts.iter().filter_map(|act| check_read(acts, act)));
    found.map(|what| Violation::safety("mounts", what)).collect()
}

fn check_read(acts: &[&AccessOp], act: &AccessOp) -> Option<String> {
    let of = |wanted: fn(&AccessCall) -> bool| acts.iter().copied().filter(move |act| wanted(&act.call));
    let switches: Vec<&AccessOp> =
        of(|deed| matches!(deed, AccessCall::Enable { .. } | AccessCall::Disable { .. })).collect();
    let is_there = || {
        let mut enabled = switches.iter().filter(|act| matches!(act.call, AccessCall::Enable { .. }));
        enabled.any(|enable| may_see_write(enable, &switches, act, |_, _| false))
    };
    let stores = || of(|deed| matches!(deed, AccessCall::Store { .. }));
    match (&act.call, &act.outcome) {
        (AccessCall::Store { .. }, AccessOutcome::Done) | (AccessCall::Load { .. }, AccessOutcome::Saw { .. })
            if !is_there() =>
        {
            Some(format!("a mount that is not enabled answered: {act}"))
        }
        (AccessCall::Load { .. }, AccessOutcome::Saw { serial }) => {
            let wrote =
                |store: &&AccessOp| matches!(store.call, AccessCall::Store { serial: wrote, .. } if wrote == *serial);
            let Some(store) = stores().find(wrote).filter(|store| store.may_have_effect()) else {
                return Some(format!("a read returned data that no client wrote: {act}"));
            };
            let after = |other: &&AccessOp| {
                other.is_acknowledged() && other.start_ns > store.end_ns && other.end_ns < act.start_ns
            };
            let is_disable = |deed: &AccessCall| matches!(deed, AccessCall::Disable { .. });
            if let Some(disable) = of(is_disable).find(after) {
                return Some(format!("data of a disabled mount came back: {act} saw {store}, although {disable}"));
            }
            let later = stores().find(after)?;
            Some(format!("a stale read: {act} saw {store}, although {later}"))
        }
        (AccessCall::Load { .. }, AccessOutcome::Refused { .. }) => {
            let held = |store: &&AccessOp| {
                let may_be_gone = switches.iter().any(|switch| {
                    let disables = matches!(switch.call, AccessCall::Disable { .. }) && switch.may_have_effect();
                    disables && switch.end_ns > store.start_ns && switch.start_ns < act.end_ns
                });
                store.is_acknowledged() && store.end_ns < act.start_ns && !may_be_gone
            };
            let store = stores().find(held)?;
            Some(format!("data of an enabled mount was not found: {act}, although {store}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::support::token_history::sample::{access_op, acknowledged_op, run_check, unanswered_op};
    use super::*;

    const ENABLE: AccessCall = AccessCall::Enable { mount: 0 };
    const DISABLE: AccessCall = AccessCall::Disable { mount: 0 };
    const LOAD: AccessCall = AccessCall::Load { mount: 0 };
    const ABSENT: AccessOutcome = AccessOutcome::Refused { status: 404 };

    fn write_op(id: usize, serial: u64, span: (u64, u64)) -> AccessOp {
        acknowledged_op(id, AccessCall::Store { mount: 0, serial }, span)
    }

    fn read_op(id: usize, serial: u64, span: (u64, u64)) -> AccessOp {
        access_op(id, LOAD, span, AccessOutcome::Saw { serial })
    }

    #[test]
    fn a_mount_has_the_data_written_since_it_was_enabled() {
        let begun = || vec![acknowledged_op(0, ENABLE, (0, 1)), write_op(1, 7, (2, 3))];
        let with = |rest: Vec<AccessOp>| {
            let mut all = begun();
            all.extend(rest);
            run_check(check, all)
        };
        assert!(
            with(vec![read_op(2, 7, (4, 5)), acknowledged_op(3, DISABLE, (6, 7)), access_op(4, LOAD, (8, 9), ABSENT)])
                .is_empty()
        );
        assert!(with(vec![read_op(2, 8, (4, 5))])[0].contains("no client wrote"));
        assert!(with(vec![access_op(2, LOAD, (4, 5), ABSENT)])[0].contains("not found"));
        assert!(with(vec![unanswered_op(2, DISABLE, 3), access_op(3, LOAD, (4, 5), ABSENT)]).is_empty());
        assert!(with(vec![acknowledged_op(2, DISABLE, (4, 5)), read_op(3, 7, (6, 7))])[0].contains("not enabled"));
        assert!(with(vec![acknowledged_op(2, DISABLE, (4, 5)), write_op(3, 9, (6, 7))])[0].contains("not enabled"));
        assert!(with(vec![write_op(2, 8, (4, 5)), read_op(3, 7, (6, 7))])[0].contains("stale"));
        let again =
            vec![acknowledged_op(2, DISABLE, (4, 5)), acknowledged_op(3, ENABLE, (6, 7)), read_op(4, 7, (8, 9))];
        assert!(with(again)[0].contains("came back"));
    }
}
