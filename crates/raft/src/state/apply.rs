//! Applies log entries. The result depends only on the state and the entries: never on clock, random numbers,
//! configuration or environment. The limits are part of the command format, so changing one needs a new format.

mod sites;

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, ControlFlow};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ed25519_dalek::{Signature, VerifyingKey};
use openraft::EntryPayload;

pub(crate) use sites::ReplicationEvent;

use super::engine::{Blocking, Changes, Engine, StateMeta, Visitor};
use super::lease_count::{self, LeaseChange};
use super::shared::StateInner;
use super::size::StateSize;
use super::{RecordChange, RecordWatcher, Site, VersionedValue};
use crate::command::{ApplyResult, Batch, CommandBody, DecodeError, FORMAT, Outcome, RangeCheck, Write};
use crate::sites::ReplicatedStep;
use crate::types::{Entry, Incarnation, LogId, StoredMembership};
use holdfast_base::limits::Limits;
use holdfast_base::records::codec;
use holdfast_base::records::plain::{self, ClusterVersion, EncryptionCount, Init, LiftedSeals, SealConfig, SealRecord};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};

/// The result of applying some entries.
pub(crate) struct AppliedCommit {
    pub(crate) meta: StateMeta,
    pub(crate) site: Site,
    pub(crate) changes: Changes,
    /// The result of each command, and at least one for each entry.
    pub(crate) results: Vec<ApplyResult>,
    /// The change of the state's extent.
    pub(crate) grown: StateSize,
    pub(crate) notes: Vec<ReplicationEvent>,
}

/// Applies `entries` to the state of `engine`, whose metadata is `meta`, in one commit. `node` is this node and the
/// version of the cluster that it supports. `shared` learns of the last index and of the leases before any reader can
/// see the writes.
///
/// # Errors
/// An I/O error of the engine, or an entry that does not follow the last applied one. Nothing was committed then. With
/// [`Blocking::No`] also `WouldBlock`, if the call would have to wait for a disk.
pub(crate) fn apply(
    engine: &Engine,
    meta: StateMeta,
    entries: &[Entry],
    node: (Incarnation, u32),
    shared: &StateInner,
    blocking: Blocking,
) -> io::Result<AppliedCommit> {
    let (incarnation, knows) = node;
    let (changes, grown, leases) = (BTreeMap::new(), StateSize::default(), Vec::new());
    let (limits, site, notes) = (shared.limits, shared.site(), Vec::new());
    let (watcher, watched) = (shared.watcher.get().map(|watcher| &**watcher), Vec::new());
    let mut applier = Applier {
        engine,
        meta,
        site,
        notes,
        changes,
        grown,
        leases,
        watcher,
        watched,
        incarnation,
        knows,
        limits,
        blocking,
    };
    let (mut answers, mut hashes) = (Vec::with_capacity(entries.len()), Vec::with_capacity(entries.len()));
    for entry in entries {
        let outcomes = applier.apply_entry(entry)?;
        hashes.push((entry.log_id.index, applier.meta.hashes.revisions));
        answers.extend(outcomes.into_iter().map(|outcome| ApplyResult { index: entry.log_id.index, outcome }));
    }
    shared.observed_index.fetch_max(applier.meta.index(), Ordering::AcqRel);
    shared.leases.record_changes(applier.leases.clone());
    engine
        .commit(&applier.changes, &applier.meta, blocking)
        .inspect_err(|_| shared.leases.undo_changes(applier.leases))?;
    shared.record_hashes(&hashes);
    let Applier { meta, mut site, changes, grown, notes, watched, .. } = applier;
    if let Some(watcher) = watcher.filter(|_| !watched.is_empty()) {
        watcher.on_changes(watched);
    }
    site.set_applied(&meta);
    Ok(AppliedCommit { meta, site, changes, results: answers, grown, notes })
}

/// Applies steps to a scratch state, in one commit. May block.
pub(crate) fn apply_to_scratch(
    shared: &StateInner,
    meta: StateMeta,
    steps: &[ReplicatedStep],
) -> io::Result<AppliedCommit> {
    // Only the revisions come from this position.
    let (engine, id) = (shared.engine(), LogId { leader_id: 0_u64.into(), index: 1 });
    let mut applier = Applier {
        engine: &engine,
        meta,
        site: shared.site(),
        notes: Vec::new(),
        changes: Changes::new(),
        grown: StateSize::default(),
        leases: Vec::new(),
        watcher: None,
        watched: Vec::new(),
        incarnation: 0,
        knows: crate::version::KNOWN,
        limits: shared.limits,
        blocking: Blocking::Yes,
    };
    steps.iter().try_for_each(|step| applier.apply_step(id, step))?;
    let Applier { meta, mut site, changes, grown, notes, .. } = applier;
    engine.commit(&changes, &meta, Blocking::Yes)?;
    site.set_applied(&meta);
    Ok(AppliedCommit { meta, site, changes, results: Vec::new(), grown, notes })
}

/// The state that the next entry sees: the engine's data with the changes of the entries before.
struct Applier<'a> {
    engine: &'a Engine,
    meta: StateMeta,
    site: Site,
    notes: Vec<ReplicationEvent>,
    changes: Changes,
    grown: StateSize,
    /// Added and deleted leases.
    leases: Vec<LeaseChange>,
    watcher: Option<&'a dyn RecordWatcher>,
    watched: Vec<RecordChange>,
    #[allow(dead_code, reason = "only a planted bug reads it")]
    incarnation: Incarnation,
    /// The latest version of the cluster that this node supports. It does not change the result of any command that
    /// the node supports.
    knows: u32,
    limits: &'static Limits,
    blocking: Blocking,
}

impl Applier<'_> {
    fn apply_entry(&mut self, entry: &Entry) -> io::Result<Vec<Outcome>> {
        let id = entry.log_id;
        // openraft's first entry has index 0.
        let next = self.meta.applied.map_or(0, |applied| applied.index + 1);
        if id.index != next || self.meta.applied.is_some_and(|applied| id < applied) {
            return Err(io::Error::other(format!("entry {id} cannot follow the applied index {}", self.meta.index())));
        }
        let outcomes = match &entry.payload {
            EntryPayload::Blank => vec![Outcome::Done { more: false }],
            EntryPayload::Normal(command) => {
                self.meta.log_bytes = self.meta.log_bytes.saturating_add(command.size() as u64);
                match command.decode() {
                    Ok(CommandBody::Group(batches)) if !batches.is_empty() => self.apply_group(id, batches)?,
                    body => vec![self.apply_command(id, body)?],
                }
            }
            EntryPayload::Membership(membership) => {
                self.meta.membership = StoredMembership::new(Some(id), membership.clone());
                vec![Outcome::Done { more: false }]
            }
        };
        self.meta.applied = Some(id);
        self.record_event(id, &outcomes);
        self.meta.log_bytes = self.meta.log_bytes.saturating_add(ENTRY_ALLOWANCE);
        Ok(outcomes)
    }

    /// Applies each batch as if it had an entry of its own, except that all writes get the same revision. A check still
    /// notices each write of an earlier batch: no proposer can have read the revision of this entry.
    fn apply_group(&mut self, id: LogId, batches: Vec<Batch>) -> io::Result<Vec<Outcome>> {
        let mut outcomes = Vec::with_capacity(batches.len());
        for batch in batches {
            let is_later = !outcomes.is_empty();
            plant!("group-checks-old-values" if is_later, let batch = {
                let revision = |key: &Bytes| Some(self.changes.get(key)?.as_ref()?.revision);
                let checks = batch.checks.into_iter().filter(|check| revision(&check.key) != Some(id.index));
                Batch { checks: checks.collect(), ..batch }
            });
            let outcome = self.apply_command(id, Ok(CommandBody::Batch(batch)))?;
            mark_if("conflict-in-group", is_later && matches!(outcome, Outcome::Conflict { .. }));
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn apply_command(&mut self, id: LogId, body: Result<CommandBody, DecodeError>) -> io::Result<Outcome> {
        if let Ok(body) = &body
            && mark_if("commit-of-earlier-epoch", body.epoch().is_some_and(|epoch| epoch != self.meta.epoch))
        {
            return Ok(Outcome::Conflict { key: Bytes::new() });
        }
        if let Some(refusal) = body.as_ref().ok().and_then(|body| self.refuse_secondary_write(body)) {
            return Ok(refusal);
        }
        match body {
            Ok(CommandBody::Batch(batch)) => self.apply_batch(id, batch),
            Ok(CommandBody::DeletePrefix { prefix, limit, .. }) => self.delete_prefix(id, &prefix, limit),
            Ok(CommandBody::Seal { id: record, .. }) => self.apply_seal(id, record),
            Ok(CommandBody::Unseal { id: record, signature, .. }) => self.apply_unseal(id, record, &signature),
            Ok(CommandBody::ClusterVersion { version, .. }) => self.apply_cluster_version(id, version),
            Ok(CommandBody::Noop) => Ok(Outcome::Done { more: false }),
            Ok(CommandBody::Group(_)) => Ok(refusal_outcome("a group without batches")),
            Ok(CommandBody::Turn(turn)) => self.apply_mode_change(id, *turn),
            Ok(CommandBody::Follow(follow)) => self.apply_follow(id, *follow),
            // The state machine itself applies a copy whose checks hold.
            Ok(CommandBody::Adopt(_)) => Ok(sites::conflict_outcome()),
            // The state machine applies a restore of the current epoch itself, so there can be none here.
            Ok(CommandBody::Restore { .. }) => Err(io::Error::other("a restore among other commands")),
            // A newer release can read this command and applies it. If this node continued without it, its state
            // would differ from the other nodes' state.
            Err(error @ DecodeError::Format(format)) if format > FORMAT => {
                Err(io::Error::new(io::ErrorKind::Unsupported, format!("{error}. Start a newer release on this node")))
            }
            Err(error) => Ok(Outcome::Refused { reason: error.to_string() }),
        }
    }

    fn apply_batch(&mut self, id: LogId, batch: Batch) -> io::Result<Outcome> {
        if let Some(outcome) = self.find_conflict(id, &batch)? {
            return Ok(outcome);
        }
        let mut counts = Vec::with_capacity(batch.sealed.len());
        // The counts are shared records, so a secondary leaves out the few values that it encrypts for itself.
        for (term, count) in batch.sealed.iter().filter(|_| !self.site.standing.is_copy_read_only()) {
            let key = schema::key(Kind::SealedCount, &term.to_be_bytes());
            match self.read_record::<EncryptionCount>(&key)? {
                RecordLookup::Absent => counts.push((key, u64::from(*count))),
                RecordLookup::Found(EncryptionCount(before)) => {
                    counts.push((key, before.saturating_add(u64::from(*count))))
                }
                RecordLookup::Malformed => {
                    return Ok(refusal_outcome(format!("the count of encrypted values of term {term} is malformed")));
                }
            }
        }
        self.apply_writes(id.index, &batch.writes, &counts)?;
        plant!("apply-twice" if self.incarnation % 2 == 1, self.apply_writes(id.index + 1, &batch.writes, &counts)?);
        Ok(Outcome::Done { more: false })
    }

    fn apply_writes(&mut self, revision: u64, writes: &[Write], counts: &[(Bytes, u64)]) -> io::Result<()> {
        for write in writes {
            match write {
                Write::Put { key, value } => self.set(key.clone(), Some(value.clone()), revision)?,
                Write::Delete { key } => self.set(key.clone(), None, revision)?,
            }
        }
        for (key, count) in counts {
            self.set(key.clone(), Some(codec::encode(&EncryptionCount(*count))), revision)?;
        }
        Ok(())
    }

    /// Returns the outcome of a batch whose term, checks or ranges do not match, or `None` if all match.
    fn find_conflict(&self, id: LogId, batch: &Batch) -> io::Result<Option<Outcome>> {
        let term = id.committed_leader_id().term;
        if mark_if("commit-of-earlier-term", batch.term.is_some_and(|bound| bound != term)) {
            return Ok(Some(Outcome::Conflict { key: Bytes::new() }));
        }
        for check in &batch.checks {
            if self.get(&check.key)?.map_or(0, |found| found.revision) != check.revision {
                mark("read-key-changed");
                return Ok(Some(Outcome::Conflict { key: check.key.clone() }));
            }
        }
        for range in &batch.ranges {
            if range.limit > MAX_RANGE {
                return Ok(Some(refusal_outcome(format!("a range check of more than {MAX_RANGE} keys"))));
            }
            if !self.is_range_unchanged(range)? {
                mark("read-range-changed");
                return Ok(Some(Outcome::Conflict { key: range.from.clone() }));
            }
        }
        Ok(None)
    }

    fn is_range_unchanged(&self, range: &RangeCheck) -> io::Result<bool> {
        let (mut count, mut highest) = (0, 0);
        if range.limit > 0 {
            self.visit(&range.from, &range.to, &mut |_, revision, _| {
                count += 1;
                highest = highest.max(revision);
                if count < range.limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        Ok(count == range.count && highest == range.revision)
    }

    fn delete_prefix(&mut self, id: LogId, prefix: &[u8], limit: u32) -> io::Result<Outcome> {
        let limit = limit.min(self.limits.deleted_keys) as usize;
        let (mut keys, mut bytes, mut more) = (Vec::new(), 0, false);
        self.visit(prefix, &schema::prefix_end(prefix), &mut |key, _, value| {
            if keys.len() >= limit || bytes >= self.limits.deleted_bytes {
                mark("deletion-second-page");
                more = true;
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        let watcher = self.watcher.take();
        for key in keys {
            self.set(key, None, id.index)?;
        }
        self.watcher = watcher;
        Ok(Outcome::Done { more })
    }

    fn apply_seal(&mut self, id: LogId, record: [u8; 16]) -> io::Result<Outcome> {
        let key = schema::key(Kind::SealRecord, &[]);
        if self.get(&key)?.is_some() {
            mark("sealed-twice");
            return Ok(Outcome::Conflict { key });
        }
        // A proposal with an unknown outcome may be repeated. It must not undo an unseal in between.
        if mark_if("lifted-seal-repeated", self.read_lifted_seals()?.0.contains(&record)) {
            return Ok(Outcome::Done { more: false });
        }
        self.set(key, Some(codec::encode(&SealRecord { id: record })), id.index)?;
        Ok(Outcome::Done { more: false })
    }

    fn read_lifted_seals(&self) -> io::Result<LiftedSeals> {
        match self.read_record::<LiftedSeals>(&schema::key(Kind::SealRecord, schema::LIFTED))? {
            RecordLookup::Found(lifted) => Ok(lifted),
            // A malformed record must not prevent an emergency seal.
            RecordLookup::Absent | RecordLookup::Malformed => Ok(LiftedSeals::default()),
        }
    }

    fn apply_unseal(&mut self, id: LogId, record: [u8; 16], signature: &[u8]) -> io::Result<Outcome> {
        let key = schema::key(Kind::SealRecord, &[]);
        match self.read_record::<SealRecord>(&key)? {
            RecordLookup::Found(present) if present.id == record => {}
            RecordLookup::Malformed => return Ok(refusal_outcome("the seal record is malformed")),
            // The seal was removed earlier, and the cluster may have been sealed again since. A second removal of the
            // same id does nothing.
            _ => return Ok(Outcome::Done { more: false }),
        }
        let init = self.read_record::<Init>(&schema::key(Kind::Init, &[]))?;
        let config = self.read_record::<SealConfig>(&schema::key(Kind::SealConfig, &[]))?;
        let (RecordLookup::Found(init), RecordLookup::Found(config)) = (init, config) else {
            return Ok(refusal_outcome("the cluster has no seal configuration"));
        };
        if !is_valid_signature(&config.check_key, &plain::unseal_message(&init.cluster_id, &record), signature) {
            return Ok(refusal_outcome("the seal's check key did not make this signature"));
        }
        // A removed key has no revision.
        self.set(key, None, 0)?;
        let mut lifted = self.read_lifted_seals()?;
        lifted.0.push(record);
        let surplus = lifted.0.len().saturating_sub(MAX_LIFTED);
        lifted.0.drain(..surplus);
        self.set(schema::key(Kind::SealRecord, schema::LIFTED), Some(codec::encode(&lifted)), id.index)?;
        Ok(Outcome::Done { more: false })
    }

    fn apply_cluster_version(&mut self, id: LogId, version: u32) -> io::Result<Outcome> {
        if version > self.knows {
            let message =
                format!("the cluster's version is {version} now, and this program supports only {}", self.knows);
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        let key = schema::key(Kind::ClusterVersion, &[]);
        match self.read_record::<ClusterVersion>(&key)? {
            RecordLookup::Malformed => return Ok(refusal_outcome("the record of the cluster's version is malformed")),
            RecordLookup::Found(ClusterVersion(present)) if present >= version => {}
            _ => self.set(key, Some(codec::encode(&ClusterVersion(version))), id.index)?,
        }
        Ok(Outcome::Done { more: false })
    }

    fn read_record<T: codec::Record>(&self, key: &[u8]) -> io::Result<RecordLookup<T>> {
        Ok(match self.get(key)? {
            None => RecordLookup::Absent,
            Some(found) => codec::decode(key, &found.value).map_or(RecordLookup::Malformed, RecordLookup::Found),
        })
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<VersionedValue>> {
        match self.changes.get(key) {
            Some(change) => Ok(change.clone()),
            None => self.engine.get_for_check(key, self.blocking),
        }
    }

    /// Sets or removes a key, and updates set hash and extent.
    fn set(&mut self, key: Bytes, value: Option<Bytes>, revision: u64) -> io::Result<()> {
        let before = match self.changes.get(&key) {
            Some(change) => change.clone(),
            None => self.engine.get_for_write(&key, self.blocking)?,
        };
        if let Some(before) = &before {
            self.meta.hashes.remove(&key, before);
            self.grown.remove(&key, &before.value);
        }
        let after = value.map(|value| VersionedValue { revision, value });
        if let Some(after) = &after {
            self.meta.hashes.insert(&key, after);
            self.grown.insert(&key, &after.value);
        }
        if schema::is_site_local(&key) {
            self.site.record_write(
                &key,
                before.as_ref().map(|found| &found.value),
                after.as_ref().map(|found| &found.value),
            );
        }
        if before.is_some() != after.is_some() && lease_count::is_lease(&key) {
            self.leases.push((key.clone(), after.is_some()));
        }
        if before.is_some() || after.is_some() {
            if self.watcher.is_some_and(|watcher| watcher.is_watched(&key)) {
                let (before, after) = (before.map(|old| old.value), after.as_ref().map(|new| new.value.clone()));
                self.watched.push(RecordChange { index: self.meta.index() + 1, key: key.clone(), before, after });
            }
            self.changes.insert(key, after);
        }
        Ok(())
    }

    /// Visits the pairs of `from..to` in order, including the changes of this batch so far.
    fn visit(&self, from: &[u8], to: &[u8], visitor: &mut Visitor<'_>) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        if self.blocking == Blocking::No && !self.engine.never_blocks() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let mut changes = self.changes.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))).peekable();
        let mut flow = ControlFlow::Continue(());
        self.engine.visit(from, to, &mut |key, revision, value| {
            while let Some((changed, change)) = changes.next_if(|(changed, _)| changed.as_ref() < key) {
                if let Some(found) = change {
                    flow = visitor(changed, found.revision, &found.value);
                    if flow.is_break() {
                        return flow;
                    }
                }
            }
            flow = match changes.next_if(|(changed, _)| changed.as_ref() == key) {
                Some((_, Some(found))) => visitor(key, found.revision, &found.value),
                Some((_, None)) => ControlFlow::Continue(()),
                None => visitor(key, revision, value),
            };
            flow
        })?;
        while flow.is_continue() {
            match changes.next() {
                Some((key, Some(found))) => flow = visitor(key, found.revision, &found.value),
                Some((_, None)) => {}
                None => break,
            }
        }
        Ok(())
    }
}

/// The result of reading a plain record.
enum RecordLookup<T> {
    Absent,
    Malformed,
    Found(T),
}

fn refusal_outcome(reason: impl Into<String>) -> Outcome {
    Outcome::Refused { reason: reason.into() }
}

fn is_valid_signature(key: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
    let (Ok(key), Ok(signature)) = (VerifyingKey::from_bytes(key), Signature::from_slice(signature)) else {
        return false;
    };
    key.verify_strict(message, &signature).is_ok()
}

/// Number of removed seal records whose ids are kept.
const MAX_LIFTED: usize = 64;

/// Maximum number of keys in one range check.
const MAX_RANGE: u32 = 65_536;

/// Approximate size of an entry in the log without its command, in bytes.
pub(crate) const ENTRY_ALLOWANCE: u64 = 64;
