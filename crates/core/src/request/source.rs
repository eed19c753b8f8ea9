//! The state from which a request takes its data.

use holdfast_backend::logical::{Request, snapshot};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Source {
    #[default]
    Live,
    /// A read or a list in the loaded snapshot with this id.
    Snapshot(String),
    /// A write of an object that the loaded snapshot with this id has.
    Recovery(String),
}

impl Source {
    pub fn of(request: &Request) -> Source {
        match (snapshot::recovery_id(request), snapshot::read_id(request)) {
            (Some(id), _) => Source::Recovery(id.to_string()),
            (None, Some(id)) => Source::Snapshot(id.to_string()),
            (None, None) => Source::Live,
        }
    }

    pub fn is_live(&self) -> bool {
        matches!(self, Source::Live)
    }

    pub fn is_recovery(&self) -> bool {
        matches!(self, Source::Recovery(_))
    }

    /// Returns the id of the snapshot that a read or a list is for.
    pub fn snapshot_id(&self) -> Option<&str> {
        if let Source::Snapshot(id) = self { Some(id) } else { None }
    }
}
