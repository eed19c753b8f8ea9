//! The effects of single log entries, for the log archive. Unlike a secondary, the archive must be able to stop after
//! any entry, and it needs the site's own records too.

use std::io;

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::command::{Batch, CommandBody};
use crate::sites::ReplicatedStep;
use crate::state::site::CommandId;
use holdfast_base::records::schema::Kind;

/// The steps of one entry. Segments of the log archive store this type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryEffects {
    pub term: u64,
    pub index: u64,
    pub steps: Vec<ReplicatedStep>,
}

impl EntryEffects {
    /// Reads some entries after the one with this term and index, at most to the applied index `upto`. The result is
    /// empty if the history does not continue: the log is purged or has another entry there, or the next entry is a
    /// restore, a change of the replication mode, or the recovery of a quorum.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn read_after(raft: &Raft, (mut term, after): (u64, u64), upto: u64) -> io::Result<Vec<EntryEffects>> {
        let (log, mut found) = (&raft.inner().log, Vec::new());
        if after >= upto {
            return Ok(found);
        }
        let entries = log.entries(after + 1..=upto, raft.inner().runtime.limits.replication_answer_bytes).await?;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(found) };
        let continues = first.log_id.index == after + 1 && log.term_at_or_purged(after) == Some(term);
        // The voids are read after the log, so that a purge or a restore in between is noticed.
        let Some(voids) = raft.state().no_op_indexes(after, last.log_id.index).filter(|_| continues) else {
            return Ok(found);
        };
        for entry in &entries {
            let index = entry.log_id.index;
            let has_effect = |place| !voids.contains(&CommandId { index, place });
            let steps = match &entry.payload {
                // An elected leader begins its term with a blank entry; only a recovery begins one with a membership.
                EntryPayload::Membership(_) if entry.log_id.leader_id.term != term => break,
                EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
                EntryPayload::Normal(command) => match command.decode() {
                    Ok(CommandBody::Group(batches)) => {
                        let applied = batches.into_iter().enumerate().filter(|(place, _)| has_effect(*place));
                        applied.map(|(_, batch)| write_step(batch)).collect()
                    }
                    _ if !has_effect(0) => Vec::new(),
                    Ok(CommandBody::Batch(batch)) => vec![write_step(batch)],
                    Ok(CommandBody::DeletePrefix { prefix, limit, .. }) => {
                        vec![ReplicatedStep::DeletePrefix { prefix, limit }]
                    }
                    // A restore does not take their records from a snapshot.
                    Ok(CommandBody::Noop | CommandBody::ClusterVersion { .. }) => Vec::new(),
                    Ok(CommandBody::Seal { .. } | CommandBody::Unseal { .. }) => Vec::new(),
                    _ => break,
                },
            };
            term = entry.log_id.leader_id.term;
            found.push(EntryEffects { term, index, steps });
        }
        Ok(found)
    }
}

fn write_step(mut batch: Batch) -> ReplicatedStep {
    batch.writes.retain(|write| write.key().first() != Some(&(Kind::Replication as u8)));
    ReplicatedStep::Write { writes: batch.writes, sealed: batch.sealed }
}
