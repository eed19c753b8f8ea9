//! The marks with which a row of the server's own endpoints describes an operation to the pipeline.
//!
//! An operation without a mark is closed to tenants, rehearsals and loaded snapshots.

use crate::Core;
use crate::api::endpoint::{Endpoint, HandlerFunctions};
use holdfast_node::namespace::Namespace;

/// Each field has a method of [`HandlerFunctions`] that sets and explains it.
#[derive(Clone, Copy)]
pub(crate) struct Marks {
    pub scope: RowScope,
    pub subject: Option<Subject>,
    pub recovery: Option<Recovery>,
    pub is_read_only: bool,
    pub is_urgent: bool,
    pub is_inline: bool,
    pub is_journaled: bool,
    pub in_rehearsal: bool,
    pub issues_credential: bool,
    pub while_locked: bool,
    pub reads_snapshots: bool,
    pub uses_lockouts: bool,
}

impl Marks {
    pub const NONE: Marks = Marks {
        scope: RowScope::Root,
        subject: None,
        recovery: None,
        is_read_only: false,
        is_urgent: false,
        is_inline: false,
        is_journaled: false,
        in_rehearsal: false,
        issues_credential: false,
        while_locked: false,
        reads_snapshots: false,
        uses_lockouts: false,
    };
}

/// The namespaces that serve a row of `sys/`. All of them serve `auth/token/` and `identity/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowScope {
    Root,
    /// The root, and the namespace of `administrative_namespace_path`.
    Administrative,
    All,
    /// The root serves the row whatever the header says, because clients send the header with their probes too.
    IgnoresNamespace,
}

impl RowScope {
    /// Returns the scope that all operations of the row have. If they differ, only the root serves the row.
    pub(crate) fn of(row: &Endpoint) -> RowScope {
        let scopes = row.verbs.iter().map(|served| served.serve.marks.scope);
        scopes.reduce(|one, other| if one == other { one } else { RowScope::Root }).unwrap_or(RowScope::Root)
    }

    pub(crate) fn includes(self, core: &Core, namespace: &Namespace) -> bool {
        match self {
            RowScope::All => true,
            RowScope::Administrative => namespace.is_root() || core.is_administrative(namespace),
            // A listener hides fields of some answers by their paths, so no namespace may stand in front.
            RowScope::Root | RowScope::IgnoresNamespace => namespace.is_root(),
        }
    }
}

/// The object in whose namespace a request acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    OwnToken,
    /// The caller's token, if it is a wrapping token or cannot act in the named namespace.
    WrappingCaller,
    /// The token in the path, or else in the field `token`.
    Token,
    /// The lease in the path, or else in the field `lease_id`.
    Lease,
    /// The mount of the path's parameter, which may begin with the names of namespaces.
    Mount,
}

/// The kind of object that an update recovers from a loaded snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    Policy,
    /// A whole mount, which also needs sudo.
    Mount,
}

impl HandlerFunctions {
    pub const fn scope(mut self, scope: RowScope) -> HandlerFunctions {
        self.marks.scope = scope;
        self
    }

    /// Opens an operation of `sys/` to all namespaces. It must show and change only records of the request's namespace and
    /// of those below, or public facts.
    pub const fn in_namespaces(self) -> HandlerFunctions {
        self.scope(RowScope::All)
    }

    /// Makes all requests for the row act in the namespace of their subject, instead of the one that the client names.
    pub const fn acts_on(mut self, subject: Subject) -> HandlerFunctions {
        self.marks.subject = Some(subject);
        self
    }

    /// Lets an update take its object from a loaded snapshot.
    pub const fn recovers(mut self, object: Recovery) -> HandlerFunctions {
        self.marks.recovery = Some(object);
        self
    }

    /// Marks a POST that changes nothing. Like a read, it runs again if a restore or a failover interrupts it, and a
    /// rehearsal serves it.
    pub const fn read_only(mut self) -> HandlerFunctions {
        self.marks.is_read_only = true;
        self
    }

    /// Marks an operation that needs no place among its tenant's requests, so that a stolen token cannot prevent its own
    /// revocation. It must wait for no other service.
    pub const fn urgent(mut self) -> HandlerFunctions {
        self.marks.is_urgent = true;
        self
    }

    /// Lets an operation run on the runtime's worker threads, like [`holdfast_backend::Backend::inline_rows`].
    pub const fn inline(mut self) -> HandlerFunctions {
        self.marks.is_inline = true;
        self
    }

    /// Marks an operator's command that can cause or end an outage. The journal records it.
    pub const fn journaled(mut self) -> HandlerFunctions {
        self.marks.is_journaled = true;
        self
    }

    /// Lets a rehearsal serve a write that a client needs in order to read, such as the creation of a token.
    pub const fn in_rehearsal(mut self) -> HandlerFunctions {
        self.marks.in_rehearsal = true;
        self
    }

    /// Marks a read whose answer other services accept as a proof, such as a signed token. A rehearsal refuses it.
    pub const fn issues_credential(mut self) -> HandlerFunctions {
        self.marks.issues_credential = true;
        self
    }

    /// Lets a locked namespace serve the row.
    pub const fn while_locked(mut self) -> HandlerFunctions {
        self.marks.while_locked = true;
        self
    }

    /// Lets a read or a list run in a loaded snapshot.
    pub const fn reads_snapshots(mut self) -> HandlerFunctions {
        self.marks.reads_snapshots = true;
        self
    }

    /// Marks an operation that reads or changes the lockouts of users, which a new active node must load first.
    pub const fn uses_lockouts(mut self) -> HandlerFunctions {
        self.marks.uses_lockouts = true;
        self
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;
    use crate::api::{identity, sys, token};
    use holdfast_backend::logical::route::{AccessRule, ServingNode};

    /// The snapshot lists the access rule and the marks of each row, so a reviewer sees each change of them.
    #[test]
    fn the_marks_of_all_rows_are_as_reviewed() {
        let mut table = String::new();
        let rows = sys::rows().map(|row| ("sys/", row));
        let rows = rows.chain(token::rows().map(|row| ("auth/token/", row)));
        for (mount, row) in rows.chain(identity::rows().map(|row| ("identity/", row))) {
            for served in row.verbs {
                let marks = served.serve.marks;
                let words = [
                    (served.access != AccessRule::Policy).then(|| format!("access={:?}", served.access)),
                    (served.node != ServingNode::Active).then(|| format!("node={:?}", served.node)),
                    (marks.scope != RowScope::Root).then(|| format!("scope={:?}", marks.scope)),
                    marks.subject.map(|subject| format!("acts_on={subject:?}")),
                    marks.recovery.map(|object| format!("recovers={object:?}")),
                ];
                let flags = [
                    (marks.is_read_only, "read_only"),
                    (marks.is_urgent, "urgent"),
                    (marks.is_inline, "inline"),
                    (marks.is_journaled, "journaled"),
                    (marks.in_rehearsal, "in_rehearsal"),
                    (marks.issues_credential, "issues_credential"),
                    (marks.while_locked, "while_locked"),
                    (marks.reads_snapshots, "reads_snapshots"),
                    (marks.uses_lockouts, "uses_lockouts"),
                    (served.on_secondary, "on_secondary"),
                ];
                let flags = flags.map(|(is_set, name)| is_set.then(|| name.to_string()));
                let words: String = words.into_iter().chain(flags).flatten().map(|word| format!(" {word}")).collect();
                writeln!(table, "{mount}{} {:?}{words}", row.path, served.operation).unwrap();
            }
        }
        insta::assert_snapshot!("rows", table);
    }

    #[test]
    fn the_operations_of_a_row_have_one_scope() {
        for row in sys::rows() {
            assert!(row.verbs.iter().all(|served| served.serve.marks.scope == RowScope::of(row)), "{}", row.path);
        }
    }

    /// A listener finds uploads by the whole path.
    #[test]
    fn uploads_are_for_the_root() {
        for row in sys::rows().filter(|row| row.verbs.iter().any(|verb| verb.has_streamed_body)) {
            assert_eq!(RowScope::of(row), RowScope::Root, "{}", row.path);
        }
    }
}
