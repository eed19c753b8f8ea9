//! Applies the commands of replication, and keeps a secondary's own commands away from its copy.

use std::io;

use bytes::Bytes;

use super::{Applier, Record, refused};
use crate::raft::command::{Body, Outcome, Write};
use crate::raft::sites::{Follow, Followed, Mode, REFUSAL, Standing, Step, Turn};
use crate::raft::state::SetHash;
use crate::raft::types::LogId;
use crate::records::codec;
use crate::records::plain::SealedCount;
use crate::records::schema::{self, Kind};
use crate::runtime::failpoint::{mark, marked, mutant};

/// A result of an entry that matters for replication.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Note {
    /// The command at this index of a primary's log had no effect.
    Void(u64),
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
    pub(super) fn guard(&self, body: &Body) -> Option<Outcome> {
        if !self.site.standing.guards_copy() {
            return None;
        }
        let changes_copy = match body {
            Body::Batch(batch) => !are_of_site(&batch.writes),
            Body::DeletePrefix { .. } | Body::Restore { .. } => true,
            _ => false,
        };
        changes_copy.then(|| refused(REFUSAL))
    }

    pub(super) fn turn(&mut self, id: LogId, turn: Turn) -> io::Result<Outcome> {
        if marked("mode-changed-twice", turn.turn != self.site.standing.turn) {
            return Ok(conflict());
        }
        if !are_of_site(&turn.writes) {
            return Ok(refused("a change of the replication mode may write only records of the site"));
        }
        let standing = match self.site.standing.after(&turn.change, id, self.content()) {
            Ok(standing) => standing,
            Err(reason) => return Ok(refused(reason)),
        };
        self.write(id.index, &turn.writes, &[])?;
        let change = turn.change.name();
        self.notes.push(Note::Turned { change, mode: standing.mode, reign: standing.reign, index: id.index });
        self.stand(id, &standing)
    }

    pub(super) fn follow(&mut self, id: LogId, follow: Follow) -> io::Result<Outcome> {
        let standing = &self.site.standing;
        let continues = standing.has_copy && (follow.from == standing.position() || mutant("follow-twice"));
        let is_site_changed = follow.site.as_ref().is_some_and(|site| site.before != self.site.own);
        if standing.mode != Mode::Secondary || follow.turn != standing.turn || !continues || is_site_changed {
            mark("steps-outdated");
            return Ok(conflict());
        }
        if follow.steps.iter().any(touches_site) || follow.site.as_ref().is_some_and(|site| !are_of_site(&site.writes))
        {
            return Ok(refused("the primary's steps and the records of this site are mixed up"));
        }
        for step in &follow.steps {
            self.step(id, step)?;
        }
        if let Some(site) = &follow.site {
            self.write(id.index, &site.writes, &[])?;
        }
        let (before, content) = (self.site.standing.followed, self.content());
        let differs = follow.content.filter(|_| !mutant("content-not-compared")).map(|theirs| theirs != content);
        let followed = Followed {
            position: follow.upto,
            is_final: follow.is_final,
            diverged: differs.unwrap_or(before.is_some_and(|before| before.diverged)),
            current_at: follow.current_at.or(before.and_then(|before| before.current_at)),
        };
        self.notes.push(Note::Followed { reign: follow.upto.reign, index: follow.upto.index, content });
        self.stand(id, &self.site.standing.with(followed))
    }

    fn step(&mut self, id: LogId, step: &Step) -> io::Result<()> {
        match step {
            Step::DeletePrefix { prefix, limit } => self.delete_prefix(id, prefix, *limit).map(drop),
            Step::Write { writes, sealed } => {
                let mut counts = Vec::with_capacity(sealed.len());
                for (term, count) in sealed {
                    let key = schema::key(Kind::SealedCount, &term.to_be_bytes());
                    // A malformed count makes the content differ, and the next copy mends it.
                    let before = if let Record::Found(SealedCount(before)) = self.record(&key)? { before } else { 0 };
                    counts.push((key, before.saturating_add(u64::from(*count))));
                }
                self.write(id.index, writes, &counts)
            }
        }
    }

    /// Notes the result of an entry that belongs to this cluster's reign.
    pub(super) fn note_entry(&mut self, id: LogId, outcome: &Outcome) {
        let Some(source) = &self.site.standing.source else { return };
        if source.end.is_some_and(|end| end.position.index < id.index) {
            return;
        }
        let shared = Note::Shared { reign: source.start.position.reign, index: id.index, content: self.content() };
        if !matches!(outcome, Outcome::Done { .. }) {
            self.notes.push(Note::Void(id.index));
        }
        self.notes.push(shared);
    }

    fn stand(&mut self, id: LogId, standing: &Standing) -> io::Result<Outcome> {
        self.set(schema::key(Kind::Replication, b""), Some(codec::encode(standing)), id.index)?;
        Ok(Outcome::Done { more: false })
    }

    /// Returns the hash of the shared records.
    fn content(&self) -> SetHash {
        self.meta.hashes.content.minus(self.site.own)
    }
}

pub(super) fn conflict() -> Outcome {
    Outcome::Conflict { key: Bytes::from_static(&[Kind::Replication as u8]) }
}

fn are_of_site(writes: &[Write]) -> bool {
    writes.iter().all(|write| schema::is_of_site(write.key()))
}

fn touches_site(step: &Step) -> bool {
    match step {
        Step::Write { writes, .. } => writes.iter().any(|write| schema::is_of_site(write.key())),
        Step::DeletePrefix { prefix, .. } => {
            schema::prefixes_of_site().iter().any(|own| own.starts_with(prefix) || prefix.starts_with(own))
        }
    }
}
