//! Applies the commands of replication, and keeps a secondary's own commands away from its copy.

use std::io;

use bytes::Bytes;

use super::{Applier, RecordLookup, refusal_outcome};
use crate::command::{CommandBody, Outcome, Write};
use crate::sites::{DrState, FollowProgress, FollowSteps, Mode, ModeChange, REFUSAL, ReplicatedStep};
use crate::state::SetHash;
use crate::state::site::CommandId;
use crate::types::LogId;
use holdfast_base::records::codec;
use holdfast_base::records::plain::EncryptionCount;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};

/// A result of an entry that matters for replication.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplicationEvent {
    /// This command had no effect.
    Void(CommandId),
    /// A primary has applied an entry.
    Shared {
        reign: u64,
        index: u64,
        content: SetHash,
    },
    /// A secondary has reached this index of its primary's log.
    Followed {
        reign: u64,
        index: u64,
        content: SetHash,
    },
    Turned {
        change: &'static str,
        mode: Mode,
        reign: u64,
        index: u64,
    },
}

impl Applier<'_> {
    /// Returns the refusal of a secondary's own command that would change the shared records.
    pub(super) fn refuse_secondary_write(&self, body: &CommandBody) -> Option<Outcome> {
        if !self.site.standing.is_copy_read_only() {
            return None;
        }
        let changes_copy = match body {
            CommandBody::Batch(batch) => !are_site_local(&batch.writes),
            CommandBody::DeletePrefix { .. } | CommandBody::Restore { .. } => true,
            _ => false,
        };
        changes_copy.then(|| refusal_outcome(REFUSAL))
    }

    pub(super) fn apply_mode_change(&mut self, id: LogId, turn: ModeChange) -> io::Result<Outcome> {
        if mark_if("mode-changed-twice", turn.turn != self.site.standing.turn) {
            return Ok(conflict_outcome());
        }
        if !are_site_local(&turn.writes) {
            return Ok(refusal_outcome("a change of the replication mode may write only records of the site"));
        }
        let standing = match self.site.standing.after_transition(&turn.change, id, self.content_hash()) {
            Ok(standing) => standing,
            Err(reason) => return Ok(refusal_outcome(reason)),
        };
        self.apply_writes(id.index, &turn.writes, &[])?;
        let change = turn.change.name();
        self.notes.push(ReplicationEvent::Turned {
            change,
            mode: standing.mode,
            reign: standing.reign,
            index: id.index,
        });
        self.write_dr_state(id, &standing)
    }

    pub(super) fn apply_follow(&mut self, id: LogId, follow: FollowSteps) -> io::Result<Outcome> {
        let standing = &self.site.standing;
        let continues = standing.has_copy && follow.from == standing.position();
        plant!("follow-twice", let continues = standing.has_copy);
        let is_site_changed = follow.site.as_ref().is_some_and(|site| site.before != self.site.own);
        if standing.mode != Mode::Secondary || follow.turn != standing.turn || !continues || is_site_changed {
            mark("steps-outdated");
            return Ok(conflict_outcome());
        }
        if follow.steps.iter().any(changes_site_records)
            || follow.site.as_ref().is_some_and(|site| !are_site_local(&site.writes))
        {
            return Ok(refusal_outcome("the primary's steps and the records of this site are mixed up"));
        }
        for step in &follow.steps {
            self.apply_step(id, step)?;
        }
        if let Some(site) = &follow.site {
            self.apply_writes(id.index, &site.writes, &[])?;
        }
        let (before, content) = (self.site.standing.followed, self.content_hash());
        let differs = follow.content.map(|theirs| theirs != content);
        plant!("content-not-compared", let differs = None);
        let followed = FollowProgress {
            position: follow.upto,
            is_final: follow.is_final,
            diverged: differs.unwrap_or(before.is_some_and(|before| before.diverged)),
            current_at: follow.current_at.or(before.and_then(|before| before.current_at)),
        };
        self.notes.push(ReplicationEvent::Followed { reign: follow.upto.reign, index: follow.upto.index, content });
        self.write_dr_state(id, &self.site.standing.with_progress(followed))
    }

    pub(super) fn apply_step(&mut self, id: LogId, step: &ReplicatedStep) -> io::Result<()> {
        match step {
            ReplicatedStep::DeletePrefix { prefix, limit } => self.delete_prefix(id, prefix, *limit).map(drop),
            ReplicatedStep::Write { writes, sealed } => {
                let mut counts = Vec::with_capacity(sealed.len());
                for (term, count) in sealed {
                    let key = schema::key(Kind::SealedCount, &term.to_be_bytes());
                    // A malformed count makes the content differ, and the next copy mends it.
                    let before = if let RecordLookup::Found(EncryptionCount(before)) = self.read_record(&key)? {
                        before
                    } else {
                        0
                    };
                    counts.push((key, before.saturating_add(u64::from(*count))));
                }
                self.apply_writes(id.index, writes, &counts)
            }
        }
    }

    /// Notes the commands without effect, which the log archive needs on every cluster, and a primary's content.
    pub(super) fn record_event(&mut self, id: LogId, outcomes: &[Outcome]) {
        for (place, outcome) in outcomes.iter().enumerate() {
            if !matches!(outcome, Outcome::Done { .. }) {
                self.notes.push(ReplicationEvent::Void(CommandId { index: id.index, place }));
            }
        }
        let Some(source) = &self.site.standing.source else { return };
        if source.end.is_some_and(|end| end.position.index < id.index) {
            return;
        }
        let shared = ReplicationEvent::Shared {
            reign: source.start.position.reign,
            index: id.index,
            content: self.content_hash(),
        };
        self.notes.push(shared);
    }

    fn write_dr_state(&mut self, id: LogId, standing: &DrState) -> io::Result<Outcome> {
        self.set(schema::key(Kind::Replication, b""), Some(codec::encode(standing)), id.index)?;
        Ok(Outcome::Done { more: false })
    }

    /// Returns the hash of the shared records.
    fn content_hash(&self) -> SetHash {
        self.meta.hashes.content.minus(self.site.own)
    }
}

pub(super) fn conflict_outcome() -> Outcome {
    Outcome::Conflict { key: Bytes::from_static(&[Kind::Replication as u8]) }
}

fn are_site_local(writes: &[Write]) -> bool {
    writes.iter().all(|write| schema::is_site_local(write.key()))
}

fn changes_site_records(step: &ReplicatedStep) -> bool {
    match step {
        ReplicatedStep::Write { writes, .. } => writes.iter().any(|write| schema::is_site_local(write.key())),
        ReplicatedStep::DeletePrefix { prefix, .. } => {
            schema::site_prefixes().iter().any(|own| own.starts_with(prefix) || prefix.starts_with(own))
        }
    }
}
