//! Decides whether a primary has had the writes that its copy would overwrite at a secondary.

use bytes::Bytes;

use super::Replication;
use super::connection::Connection;
use super::messages::{ClusterInfo, EVIDENCE_VERSION, SiteRequest};
use crate::history::{self, Cause, Entry, History};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::pairs::PairReader;
use holdfast_base::records::{codec, schema};
use holdfast_raft::sites::Position;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ancestry {
    /// The primary has only appended to the secondary's data.
    Continued,
    /// An operator has replaced the primary or its data, or there is no evidence. The secondary first saves its data.
    Uncertain,
    /// The primary has lost writes, and nobody has chosen its data. The secondary waits for an operator.
    Lost,
}

struct Evidence {
    own: Position,
    /// Position of the primary's checkpoint, which has all its committed entries.
    theirs: Position,
    /// The term of the primary's entry at the index of `own`, if that is known.
    their_term: Option<u64>,
    /// The entries that only the primary's history has.
    events: Vec<Entry>,
}

impl Evidence {
    fn ancestry(&self) -> Ancestry {
        let Evidence { own, theirs, their_term, events } = self;
        let is_replaced = events.iter().any(|event| !matches!(event.cause, Cause::Init | Cause::Recovery));
        let is_cut = |event: &Entry| event.cause == Cause::Recovery && event.predecessor_end < own.index;
        if theirs.reign > own.reign {
            Ancestry::Uncertain
        } else if theirs.reign < own.reign
            || theirs.term < own.term
            || theirs.index < own.index
            || their_term.is_some_and(|term| term != own.term)
            // After a restore, the history has the events of the backup, whose indexes say nothing.
            || !is_replaced && events.iter().any(is_cut)
        {
            Ancestry::Lost
        } else if !is_replaced && (theirs.term == own.term || their_term.is_some()) {
            Ancestry::Continued
        } else {
            Ancestry::Uncertain
        }
    }
}

impl Replication {
    /// Compares this secondary's position with the checkpoint at `theirs`, which the node at `line` has opened.
    pub(super) async fn find_ancestry(
        &self,
        line: &Connection,
        about: &ClusterInfo,
        own: Position,
        theirs: Position,
    ) -> Result<Ancestry> {
        let their_term = match about.version >= EVIDENCE_VERSION {
            true => line.call(&SiteRequest::TermAt(own.index)).await?,
            false => None,
        };
        let (from, mut pairs) = (history::key(), PairReader::default());
        let to = Some(schema::key_after(&from).into());
        pairs.push(&line.call::<Bytes>(&SiteRequest::Fetch { at: theirs, from, to }).await?);
        let record = pairs.next_pair().map_err(|error| Error::Unavailable(error.to_string()))?;
        let history: Option<History> = record.map(|(key, value)| codec::decode(&key, &value)).transpose()?;
        let (known, _) = self.node.stored_history().await?.unwrap_or_default();
        let mut events = history.unwrap_or_default().entries;
        events.retain(|event| known.entries.iter().all(|other| other.id != event.id));
        Ok(Evidence { own, theirs, their_term, events }.ancestry())
    }
}

pub(super) fn lost_writes_error() -> Error {
    Error::Unavailable(
        "the primary has lost writes that this secondary has, so this secondary keeps its data and does not follow. To \
         keep these writes, stop the primary and promote this secondary. To give them up, call update-primary with a \
         new activation token"
            .into(),
    )
}

#[cfg(test)]
mod tests {
    use super::Ancestry::{Continued, Lost, Uncertain};
    use super::*;

    #[test]
    fn only_evidence_of_a_loss_stops_a_secondary() {
        let event = |cause, predecessor_end| Entry { cause, predecessor_end, ..Entry::default() };
        let own = Position { reign: 2, term: 5, index: 100 };
        for (case, (reign, term, index), their_term, events, expected) in [
            ("a gap in the log", (2, 5, 900), None, vec![], Continued),
            ("a restart", (2, 6, 900), Some(5), vec![], Continued),
            ("a gap and a failover", (2, 6, 900), None, vec![], Uncertain),
            ("a later reign", (3, 6, 900), None, vec![], Uncertain),
            ("a restore", (2, 5, 900), Some(5), vec![event(Cause::Replacement, 50)], Uncertain),
            ("an undo", (2, 6, 900), None, vec![event(Cause::Recovery, 9), event(Cause::Replacement, 50)], Uncertain),
            ("a recovery without a loss", (2, 6, 900), Some(5), vec![event(Cause::Recovery, 100)], Continued),
            ("a recovery with a loss", (2, 6, 900), None, vec![event(Cause::Recovery, 99)], Lost),
            ("a shorter log", (2, 6, 99), None, vec![], Lost),
            ("an earlier term", (2, 4, 900), None, vec![], Lost),
            ("an earlier reign", (1, 6, 900), None, vec![], Lost),
            ("another entry", (2, 6, 900), Some(6), vec![], Lost),
        ] {
            let theirs = Position { reign, term, index };
            assert_eq!(Evidence { own, theirs, their_term, events }.ancestry(), expected, "{case}");
        }
    }
}
