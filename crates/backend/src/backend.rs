//! The trait of secret engines and auth methods, and the description in which a backend names its optional traits.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::endpoint::Endpoint;
use crate::import::{Importer, kinds::Kind};
use crate::intent::ErasedAccounts;
use crate::lease::ErasedLeases;
use crate::logical::endpoint::EndpointInfo;
use crate::logical::{Error, Operation, Request, Response, Result};
use crate::objects::{CredentialSource, ObjectKind, Objects, StoredRecord};
use crate::plugin::FindPluginUses;
use crate::policy::aliases::{ObjectNames, PathAlias};
use crate::reference_index::ReferenceIndex;
use crate::{
    Accounts, BoxResult, Call, ExternalContext, ExternalIntent, ExternalResult, Leases, Logins, MountTxn, RecordWrite,
    RenewalLimits,
};

/// A secret engine or an auth method.
pub trait Backend: Send + Sync + 'static {
    /// Returns the purpose of the engine, for the help of its mounts.
    fn about(&self) -> &'static str;

    /// Returns all endpoints with the functions that serve them.
    fn endpoints(&self) -> &'static [Endpoint];

    /// Returns the backend's optional traits, and the facts that the server needs about it.
    fn describe(&self) -> Description<'_> {
        Description::PLAIN
    }

    /// Answers the question of an [`Effect::Ask`](crate::Effect::Ask). It must not change anything, because the same
    /// question may be repeated.
    fn ask<'a>(&'a self, _question: &'a Value, _outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(ready(Err(Error::Internal("this backend asks nobody".into()))))
    }

    /// Returns the endpoint that matches a path.
    fn find(&self, path: &str) -> Option<&'static Endpoint> {
        Endpoint::find(self.endpoints().iter(), path).map(|(endpoint, _)| endpoint)
    }

    /// Returns the answer for a path without an endpoint.
    ///
    /// # Errors
    /// 404, unless the backend has a more precise answer.
    fn unknown_path(&self, _path: &str, _operation: Operation) -> Result<Response> {
        Err(Error::unsupported_path())
    }

    /// Returns all names of the object that a request names, if it can have several. The core asks only for callers with a
    /// `deny`, and only backends with [`Description::path_aliases`].
    fn object_names<'a>(
        &'a self,
        _path: &'a str,
        _request: &'a Request,
        _txn: &'a mut dyn MountTxn,
    ) -> BoxResult<'a, Option<ObjectNames>> {
        Box::pin(ready(Ok(None)))
    }

    /// Returns whether the settings of the mount make upper and lower case differ in parameters whose rows say that they
    /// ignore case.
    fn keeps_case<'a>(&'a self, _txn: &'a mut dyn MountTxn) -> BoxResult<'a, bool> {
        Box::pin(ready(Ok(false)))
    }
}

/// Everything that the server knows about a type of mount, apart from its endpoints. Begin with [`Description::PLAIN`].
#[derive(Clone, Copy)]
pub struct Description<'a> {
    /// An implementation of [`Accounts`].
    pub accounts: Option<&'a dyn ErasedAccounts>,
    /// An implementation of [`Leases`].
    pub leases: Option<&'a dyn ErasedLeases>,
    pub logins: Option<&'a dyn Logins>,
    pub periodic: Option<&'a dyn Periodic>,
    pub recovery: Option<&'a dyn Recover>,
    /// The interval between two calls of [`Periodic`].
    pub tick_every: Duration,
    /// Whether the periodic work replaces or deletes passwords or keys. It then pauses after a restore, so that an
    /// operator can undo a wrong one.
    pub rotates_by_schedule: bool,
    /// Whether the changes of [`Periodic::due`] must wait until each DR secondary has the mount's present data. That is so
    /// if they end a credential which a promoted secondary would otherwise still use.
    pub waits_for_secondaries: bool,
    /// The paths that reach the object of another path, so that a `deny` there holds for them too.
    pub path_aliases: &'static [PathAlias],
    /// Whether the end of a lease destroys something that its holder cannot fetch again at once, such as a certificate. The
    /// leases then outlast a move of the mount, and prevent one into another namespace.
    pub keeps_leases_at_move: bool,
    /// Whether logins name a role, so that a quota can apply to one. A rate limit asks [`Logins::role_of_login`], and a
    /// limit of leases reads `role` in [`Login::remembered`](crate::Login::remembered).
    pub has_roles: bool,
    /// Whether failed logins return [`Effect::Refuse`](crate::Effect::Refuse), so that an operator may tune the lockout.
    pub locks_out_users: bool,
    /// Whether a client outside `token_bound_cidrs` may log in, to pass the token to a host inside them.
    pub allows_login_for_other_hosts: bool,
    /// Whether a new mount matches the groups of its logins in any case, although it distinguishes the case of names.
    pub groups_ignore_case: bool,
    /// Whether a mount may use the server's identity, its files or its local addresses.
    pub uses_host: bool,
    /// The `max_lease_ttl` that the console suggests for a new mount.
    pub suggested_max_lease_ttl: Option<&'static str>,
    pub mount_recovery: MountRecovery,
    /// Advice for a request that a loaded snapshot does not serve.
    pub snapshot_advice: Option<&'static str>,
    /// Names for the report of a restore: the start of a key, the kind, and the path that replaces this start. A path
    /// without a final slash drops the rest of the key. Keys below `role/` and `roles/` are roles, and all others are
    /// settings. If a restore loses a key version, an issuer or a rotated password, it keeps its undo file.
    pub named_records: &'static [(&'static str, ObjectKind, &'static str)],
    /// The starts of the keys that the report leaves out: indexes, other records that change only together with a named
    /// one, and those that only earlier releases wrote.
    pub unnamed_records: &'static [&'static str],
    /// The indexes to which the core adds the records of earlier releases and of imports. It does not do so for a mount that
    /// is recovered from a snapshot, so `mount_recovery` must refuse that.
    pub reference_indexes: &'static [ReferenceIndex],
    /// Returns the objects of a record whose names or parts `named_records` cannot give.
    pub split_record: fn(&StoredRecord<'_>) -> Option<Objects>,
    /// The credentials that the reports show.
    pub credentials: &'static [CredentialSource],
    /// The names for `plugin_name` that need no external plugin.
    pub database_plugins: &'static [&'static str],
    pub find_plugin_uses: Option<FindPluginUses>,
    /// Converts a mount in a snapshot of Vault or OpenBao; `None` leaves such mounts out.
    pub importer: Option<&'static dyn Importer>,
    /// The objects that `migrate from-server` and `migrate compare` read; none leaves such mounts out.
    pub migrated_objects: &'static [Kind],
}

impl Description<'_> {
    /// A backend that only serves its endpoints.
    pub const PLAIN: Description<'static> = Description {
        accounts: None,
        leases: None,
        logins: None,
        periodic: None,
        recovery: None,
        tick_every: Duration::from_secs(60),
        rotates_by_schedule: false,
        waits_for_secondaries: false,
        path_aliases: &[],
        keeps_leases_at_move: false,
        has_roles: false,
        locks_out_users: false,
        allows_login_for_other_hosts: false,
        groups_ignore_case: false,
        uses_host: false,
        suggested_max_lease_ttl: None,
        mount_recovery: MountRecovery::Refused,
        snapshot_advice: None,
        named_records: &[],
        unnamed_records: &[],
        reference_indexes: &[],
        split_record: |_| None,
        credentials: &[],
        database_plugins: &[],
        find_plugin_uses: None,
        importer: None,
        migrated_objects: &[],
    };
}

/// Whether a whole mount can be copied from a loaded snapshot. Each text says what the copy lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountRecovery {
    Refused,
    Allowed,
    /// The caller needs `force`.
    Forced(&'static str),
}

/// Work that is due without a request.
pub trait Periodic: Sync {
    /// Returns changes in other services that are due without a request, such as the rotation of an old password. The
    /// core commits each of them as an intent, together with the writes of this transaction, and then calls
    /// [`Accounts::undo`] to complete it. Called before [`Periodic::tick`].
    fn due<'a>(&'a self, _call: Call<'a>) -> BoxResult<'a, Vec<ExternalIntent>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Runs one step of the periodic work, such as rotation or cleanup, in a transaction on the active node. Each step
    /// must be short. Returns whether the next step should follow immediately.
    fn tick<'a>(&'a self, _call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(ready(Ok(false)))
    }

    /// Like [`Periodic::due`], for a disabled mount with [`Accounts`] whose leases and intents have ended. The core repeats
    /// the call, and keeps the mount's data, until it returns `None`. [`Call::kept`] is empty.
    fn close<'a>(&'a self, _call: Call<'a>) -> BoxResult<'a, Option<Vec<ExternalIntent>>> {
        Box::pin(ready(Ok(None)))
    }

    /// Returns true if [`Periodic::due`] and [`Periodic::tick`] have nothing to do until the mount's stored data changes,
    /// however much time passes. In a child namespace, the core does not call them until then. [`Call::kept`] is empty.
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool>;
}

/// Recovers single objects from a loaded snapshot, for the updates with the mark `recovers`.
pub trait Recover: Sync {
    /// Writes the object at `source` in a loaded snapshot to [`Call::path`], which matches the same row. Writes nothing
    /// if the live object is equal. Returns [`Error::Absent`] if the snapshot lacks the object.
    fn recover<'a>(&'a self, call: Call<'a>, source: &'a str, snapshot: &'a mut dyn MountTxn) -> BoxResult<'a>;

    /// Returns whether [`Recover::recover`] would replace a live object at [`Call::path`].
    fn has_live_object<'a>(&'a self, _call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(ready(Ok(true)))
    }
}

impl dyn Backend {
    /// Returns all endpoints without their functions.
    pub fn rows(&self) -> Vec<EndpointInfo> {
        self.endpoints().iter().map(Endpoint::to_info).collect()
    }

    pub fn accounts(&self) -> &dyn ErasedAccounts {
        self.describe().accounts.unwrap_or(&Unimplemented)
    }

    pub fn leases(&self) -> &dyn ErasedLeases {
        self.describe().leases.unwrap_or(&Unimplemented)
    }

    pub fn logins(&self) -> &dyn Logins {
        self.describe().logins.unwrap_or(&Unimplemented)
    }
}

/// Stands for a trait that a backend does not name.
struct Unimplemented;

impl Accounts for Unimplemented {
    type Intent = IgnoredAny;

    async fn act(&self, _: IgnoredAny, _: ExternalContext<'_>) -> Result<ExternalResult> {
        Err(Error::Internal("the description of this backend has no `accounts`".into()))
    }

    async fn undo(&self, _: IgnoredAny, _: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        Ok(Vec::new())
    }
}

impl Leases for Unimplemented {
    type Secret = IgnoredAny;
}

impl Logins for Unimplemented {
    fn renew<'a>(&'a self, _: Call<'a>, _: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(ready(Ok(RenewalLimits::default())))
    }
}
