//! The marks with which a row describes an operation to the pipeline.
//!
//! An operation without a mark is closed to loaded snapshots, its writes to rehearsals, and in `sys/` to tenants.

use super::endpoint::{Endpoint, OperationHandler};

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
    pub fn of<F>(row: &Endpoint<F>) -> RowScope {
        let scopes = row.verbs.iter().map(|served| served.scope);
        scopes.reduce(|one, other| if one == other { one } else { RowScope::Root }).unwrap_or(RowScope::Root)
    }
}

/// The object in whose namespace a request acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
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
pub enum Recovery {
    /// An object of a backend, which its [`Recover`](crate::Recover) writes.
    Object,
    Policy,
    /// A whole mount, which also needs sudo.
    Mount,
}

impl<F: Copy> OperationHandler<F> {
    pub const fn scope(mut self, scope: RowScope) -> Self {
        self.verb.scope = scope;
        self
    }

    /// Opens an operation of `sys/` to all namespaces. It must show and change only records of the request's namespace and
    /// of those below, or public facts.
    pub const fn in_namespaces(self) -> Self {
        self.scope(RowScope::All)
    }

    /// Makes all requests for the row act in the namespace of their subject, instead of the one that the client names.
    pub const fn acts_on(mut self, subject: Subject) -> Self {
        self.verb.subject = Some(subject);
        self
    }

    /// Lets an update take its object from a loaded snapshot.
    pub const fn recovers(mut self, object: Recovery) -> Self {
        self.verb.recovery = Some(object);
        self
    }

    /// Marks a POST that changes nothing. Like a read, it runs again if a restore or a failover interrupts it, and a
    /// rehearsal serves it.
    pub const fn read_only(mut self) -> Self {
        self.verb.is_read_only = true;
        self
    }

    /// Marks an operation that needs no place among its tenant's requests, so that a stolen token cannot prevent its own
    /// revocation. It must wait for no other service.
    pub const fn urgent(mut self) -> Self {
        self.verb.is_urgent = true;
        self
    }

    /// Lets an operation run on the runtime's worker threads, which saves a switch of threads. Its work must be linear
    /// in the size of the request and of the records that it reads.
    pub const fn inline(mut self) -> Self {
        self.verb.is_inline = true;
        self
    }

    /// Marks an operator's command that can cause or end an outage. The journal records it.
    pub const fn journaled(mut self) -> Self {
        self.verb.is_journaled = true;
        self
    }

    /// Lets a rehearsal serve a write that a client needs in order to read, such as the creation of a token. In a
    /// backend, the write must store nothing, like a decryption. A rehearsal has production's keys, so the write must
    /// return nothing that another service accepts as a proof.
    pub const fn in_rehearsal(mut self) -> Self {
        self.verb.in_rehearsal = true;
        self
    }

    /// Like [`Self::in_rehearsal`], for a request whose only field is `name` with this value.
    pub const fn in_rehearsal_with(mut self, name: &'static str, value: &'static str) -> Self {
        self.verb.rehearsal_field = Some((name, value));
        self
    }

    /// Marks a read whose answer other services accept as a proof, such as a signed token. A rehearsal refuses it.
    pub const fn issues_credential(mut self) -> Self {
        self.verb.issues_credential = true;
        self
    }

    /// Lets a locked namespace serve the row.
    pub const fn while_locked(mut self) -> Self {
        self.verb.while_locked = true;
        self
    }

    /// Lets a read or a list run in a loaded snapshot. Its function must read only through the transaction.
    pub const fn reads_snapshots(mut self) -> Self {
        self.verb.reads_snapshots = true;
        self
    }

    /// Marks an operation that reads or changes the lockouts of users, which a new active node must load first.
    pub const fn uses_lockouts(mut self) -> Self {
        self.verb.uses_lockouts = true;
        self
    }
}
