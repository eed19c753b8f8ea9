//! The limits of a node, drawn from the seed and often tiny. So a run with a few hundred records has second pages, full
//! caches and commands that must be continued. `docs/simulation-reference.md` lists the limits that are not drawn.

use std::time::Duration;

use holdfast_base::limits::Limits;

use crate::base::rng::SeededRng;

/// Returns the limits of the node with this name. They stay the same when the node restarts.
pub fn draw_limits(seed: u64, node: &str) -> &'static Limits {
    let usual = Limits::PRODUCTION;
    // `apply` must do the same on all nodes.
    let shared = SeededRng::new(seed, "limits");
    let own = SeededRng::new(seed, &format!("limits {node}"));
    let sites = SeededRng::new(seed, &format!("limits of replication {node}"));
    let state = SeededRng::new(seed, &format!("limits of groups and values {node}"));
    let (few, bytes) = (|usual| draw_count(&own, usual), |usual| draw_size(&own, usual));
    Box::leak(Box::new(Limits {
        scan_page: few(usual.scan_page),
        list_page: few(usual.list_page),
        list_keys_min: few(usual.list_keys_min),
        list_keys_max: few(usual.list_keys_max),
        view_bytes: bytes(usual.view_bytes),
        acl_rules: few(usual.acl_rules),
        // The first repetitions are free, and writes to one path must succeed while a few clients compete.
        conflict_retries: few(usual.conflict_retries as usize).max(3) as u32,
        job_pause: if own.one_in(3) { usual.job_pause } else { Duration::from_millis(100 + own.number_below(900)) },
        // Jobs sleep most of the time, and must keep up with the load although their pages are small.
        job_steps: few(usual.job_steps).max(5),
        intents_page: few(usual.intents_page),
        leases_page: few(usual.leases_page),
        leases_at_once: few(usual.leases_at_once),
        lease_mounts_at_once: few(usual.lease_mounts_at_once),
        leases_marked: few(usual.leases_marked),
        leases_marked_idle: few(usual.leases_marked_idle),
        leases_marked_busy: few(usual.leases_marked_busy),
        revoke_page: few(usual.revoke_page),
        children_page: few(usual.children_page),
        orphans: few(usual.orphans as usize) as u32,
        tidy_page: few(usual.tidy_page),
        tick_page: few(usual.tick_page),
        direct_members: usual.direct_members.min(few(usual.direct_members) / 2),
        delete_page: few(usual.delete_page as usize) as u32,
        upgrade_page_keys: few(usual.upgrade_page_keys),
        upgrade_page_bytes: bytes(usual.upgrade_page_bytes),
        key_uses: if own.one_in(3) { usual.key_uses } else { 20 + own.number_below(500) },
        audit_batch_bytes: bytes(usual.audit_batch_bytes),
        deleted_keys: self::draw_count(&shared, usual.deleted_keys as usize) as u32,
        deleted_bytes: self::draw_size(&shared, usual.deleted_bytes),
        group_batches: self::draw_count(&state, usual.group_batches).max(2),
        // A write of the load has about 400 bytes.
        group_bytes: self::draw_size(&state, usual.group_bytes).max(1024),
        group_wait: if state.one_in(3) { usual.group_wait } else { Duration::from_millis(1 + state.number_below(40)) },
        recent_value_bytes: self::draw_size(&state, usual.recent_value_bytes),
        // A member with a slow disk must apply entries faster than clients write.
        commit_entries: usual.commit_entries,
        commit_bytes: usual.commit_bytes,
        inline_entries: usual.inline_entries,
        // Nothing is applied during a flush, because simulated nodes do not flush in the background.
        flush_bytes: usual.flush_bytes,
        // A restore reads pieces of this size, and each read takes the time of a disk.
        restore_commit_bytes: bytes(usual.restore_commit_bytes).max(4096),
        restore_flush_bytes: bytes(usual.restore_flush_bytes as usize) as u64,
        // A member with a slow link and a slow disk must receive entries and snapshots faster than clients write.
        append_entries: usual.append_entries,
        appends_in_flight: usual.appends_in_flight,
        snapshot_chunk: usual.snapshot_chunk,
        // A secondary behind a slow line must copy faster than clients write.
        replication_answer_bytes: self::draw_size(&sites, usual.replication_answer_bytes).max(4096),
        replication_range_bytes: self::draw_size(&sites, usual.replication_range_bytes).max(256),
        replication_ranges_page: self::draw_count(&sites, usual.replication_ranges_page),
        replication_log_bytes: self::draw_size(&sites, usual.replication_log_bytes as usize) as u64,
        snapshot_chunks_in_flight: usual.snapshot_chunks_in_flight,
        frame_bytes: usual.frame_bytes,
        lost_answers: if own.one_in(2) { 0 } else { 5 },
    }))
}

/// Returns a number from 1 to 5, or in one of three cases the usual number.
fn draw_count(draw: &SeededRng, usual: usize) -> usize {
    if draw.one_in(3) { usual } else { 1 + draw.index(5) }
}

/// Returns a size from 64 bytes to 8 KiB, or in one of three cases the usual size.
fn draw_size(draw: &SeededRng, usual: usize) -> usize {
    if draw.one_in(3) { usual } else { 64 << draw.number_below(8) }
}
