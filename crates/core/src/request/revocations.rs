//! Revocations that end many tokens or leases: a mount is disabled or moved, or a prefix is revoked.
//!
//! Such a request commits one record, and a job removes the tokens and leases later. Each check of a token and each
//! renewal of a lease reads these records, so the access ends with the commit.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::request::authorize::AccessControl;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::entry::Login;
use holdfast_backend::token::{Entry, keys};
use holdfast_base::records::codec::{self, AddedFields, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::shares::TenantId;
use holdfast_node::history::{self, History};
use holdfast_node::lease::{self, Lease, MountId};
use holdfast_node::mounts::table::{Mount, read_mount};
use holdfast_node::namespace::Namespace;
use holdfast_node::state::views::{Table, TableView};
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;

/// Name in [`Login::data`] of the mount's last move before the login. Without it, a token would be valid again if its
/// mount moved back. Imported tokens and those of earlier releases lack it.
const LAST_MOVE: &str = "_move";

/// Empty setting that each new mark writes and each creation of a token reads. A creation that runs meanwhile conflicts, so
/// it cannot store a token that the job misses.
const FENCE: &str = "revoke-prefix-fence";

/// Each child has its own [`FENCE`], so that its revocations make no other namespace's creations conflict.
fn fence_key(namespace: NamespaceId) -> Bytes {
    if namespace.is_root() { settings::key(FENCE) } else { namespace.system_key("revocation-fence", b"") }
}

/// Prefix of the settings for paths that an auth method has left. Each is a [`PrefixRevocation`] for the logins without
/// [`LAST_MOVE`]. It stays, because no job can delete a batch token.
const VACATED_PATHS: &str = "revoke-prefix-logins/";

/// Progress of an unfinished revocation by prefix.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PrefixRevocation {
    /// Beginning of the lease ids; it ends with a slash.
    pub(crate) prefix: String,
    /// Tokens and leases that were created later are kept, if their mount is still there.
    pub(crate) until: UnixTime,
    /// Last key that was checked: first of the tokens, then of the leases.
    pub(crate) behind: Vec<u8>,
    /// Whether the record of a lease is deleted even if its engine cannot revoke the secret. Format 2.
    pub(crate) force: bool,
    /// Number of the namespace in which the prefix is. Format 3.
    pub(crate) namespace: u32,
}

impl PrefixRevocation {
    /// Returns a mark for [`PrefixRevocation::begin`], which sets the namespace.
    pub(crate) fn new(prefix: String, until: UnixTime) -> PrefixRevocation {
        PrefixRevocation { prefix, until, behind: Vec::new(), force: false, namespace: 0 }
    }

    /// Stores a new mark for `namespace`, and returns the name of its setting. `id` is a UUID.
    ///
    /// # Errors
    /// 429 if the tenant has too many marks.
    pub(crate) async fn begin(&self, txn: &mut BarrierTxn, namespace: &Namespace, id: &str) -> Result<String> {
        let folder = namespace.tenant().map_or(MARKS.to_string(), |tenant| format!("{CHILD_MARKS}{}/", tenant.id.0));
        if !namespace.is_root() && txn.list(&settings::key(&folder), "", MARKS_MAX).await?.len() >= MARKS_MAX {
            let message =
                format!("namespace quota exceeded: {MARKS_MAX} revocations by prefix are unfinished; try again");
            return Err(Error::TooMany { message, headers: Vec::new() });
        }
        let name = format!("{folder}{id}");
        namespace.expect_unchanged(txn);
        settings::put(txn, &name, &PrefixRevocation { namespace: namespace.id().number(), ..self.clone() });
        txn.put(fence_key(namespace.id()), b"");
        Ok(name)
    }

    /// Returns whether the mark ends a token or lease below its prefix, which `mount` has created at `path`. A mount may
    /// create some between the time of the mark and the commit that moves or disables the mount. They end too.
    pub(crate) async fn covers(
        &self,
        txn: &mut BarrierTxn,
        created: UnixTime,
        mount: Option<&MountId>,
        path: &str,
    ) -> Result<bool> {
        let Some(mount) = mount.filter(|_| created > self.until) else {
            return Ok(created <= self.until);
        };
        let mount = read_mount(txn, mount).await?;
        Ok(mount.is_none_or(|mount| mount.disabling || !path.starts_with(&mount.path)))
    }
}

impl Record for PrefixRevocation {
    const NAME: &'static str = "mark of a revocation by prefix";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 1 }, AddedFields { empty_bytes: 1 }];

    fn format(&self) -> u8 {
        match (NamespaceId::new(self.namespace).is_root(), self.force) {
            (false, _) => 3,
            (true, true) => 2,
            (true, false) => 1,
        }
    }
}

/// Prefix of the settings that hold unfinished revocations by prefix.
pub(crate) const MARKS: &str = "revoke-prefix/";

/// Prefix of the marks of child namespaces, which sort after the UUIDs of the root's. The tenant's number follows.
pub(crate) const CHILD_MARKS: &str = "revoke-prefix/~";

/// Unfinished revocations of one tenant. The token checks of all namespaces load them.
const MARKS_MAX: usize = 100;

pub(crate) fn tenant_of_mark(name: &str) -> Option<TenantId> {
    name.strip_prefix(CHILD_MARKS)?.split_once('/')?.0.parse().ok().map(TenantId)
}

/// A token has the path of its login as the client has spelled it. Users' names ignore case and repeated spaces.
pub(crate) fn fold_user_name(path: &str) -> Cow<'_, str> {
    let parts = path.strip_prefix("auth/").and_then(|rest| rest.rsplit_once("/login/"));
    parts.map_or(Cow::Borrowed(path), |(mount, user)| {
        format!(
            "auth/{mount}/login/{}",
            user.split('/').map(token_store::path_index::fold).collect::<Vec<_>>().join("/")
        )
        .into()
    })
}

/// For each namespace and prefix, without its last slash, the latest creation time that is revoked.
struct Cutoffs(BTreeMap<u32, BTreeMap<String, UnixTime>>);

impl Cutoffs {
    fn new(table: &Table<Option<PrefixRevocation>>, folder: &str) -> Cutoffs {
        let (mut until, folder) = (BTreeMap::<u32, BTreeMap<String, UnixTime>>::new(), settings::key(folder));
        let records = table.iter().filter(|(key, _)| key.starts_with(&folder));
        for mark in records.filter_map(|(_, found)| Option::as_ref(&found.record)) {
            let prefixes = until.entry(mark.namespace).or_default();
            let latest = prefixes.entry(fold_user_name(mark.prefix.trim_end_matches('/')).into()).or_insert(mark.until);
            *latest = mark.until.max(*latest);
        }
        Cutoffs(until)
    }

    fn covers(&self, namespace: u32, path: &str, created: UnixTime) -> bool {
        let Some(prefixes) = self.0.get(&namespace) else { return false };
        let path = &*fold_user_name(path);
        let is_revoked = |prefix: &str| prefixes.get(prefix).is_some_and(|until| created <= *until);
        is_revoked(path) || path.match_indices('/').any(|(at, _)| is_revoked(&path[..at]))
    }
}

/// The unfinished revocations, and the paths that auth methods have left.
pub(super) struct RevokedPrefixes {
    marks: Cutoffs,
    vacated_paths: Cutoffs,
    /// Revision of [`FENCE`].
    fence: u64,
}

pub(super) type RevokedPrefixesView = TableView<Option<PrefixRevocation>, RevokedPrefixes>;

pub(super) fn new_cache() -> RevokedPrefixesView {
    let view: RevokedPrefixesView = TableView::new(
        Kind::Setting,
        |key, bytes| Ok((key != settings::key(FENCE)).then(|| codec::decode(key, bytes)).transpose()?),
        RevokedPrefixes::new,
    );
    // This includes the fence, which sorts before the marks and so is read first.
    view.with_prefix(MARKS.trim_end_matches('/'))
}

impl RevokedPrefixes {
    fn new(table: Table<Option<PrefixRevocation>>) -> RevokedPrefixes {
        RevokedPrefixes {
            marks: Cutoffs::new(&table, MARKS),
            vacated_paths: Cutoffs::new(&table, VACATED_PATHS),
            fence: table.get(&settings::key(FENCE)).map_or(0, |found| found.revision),
        }
    }

    pub(super) fn covers(&self, namespace: NamespaceId, path: &str, created: UnixTime) -> bool {
        self.marks.covers(namespace.number(), path, created)
    }

    /// A batch token has no lease, so no mark names it.
    pub(super) fn covers_token(&self, entry: &Entry) -> bool {
        !entry.batch && self.marks.covers(entry.namespace, &entry.path, entry.created)
            || self.vacated_paths.covers(entry.namespace, &entry.path, entry.created) && is_unbound(entry)
    }
}

/// Returns whether a token may come from a login without [`LAST_MOVE`]. An imported batch token has no [`Login`].
fn is_unbound(entry: &Entry) -> bool {
    entry.login.as_ref().map_or(entry.batch, |login| !login.data.contains_key(LAST_MOVE))
}

/// Storage keys are not encrypted, so they must not contain the path of a mount.
fn vacated_path_name(unsealed: &UnsealedKeys, path: &str) -> String {
    format!("{VACATED_PATHS}{}", hex::encode(unsealed.secrets.salt.hash(path)))
}

/// Returns whether an auth method of a child namespace has left a folder of `path`. The child keeps these records
/// itself, so that they do not fill the view of the cluster.
async fn is_vacated_in_child(unsealed: &UnsealedKeys, txn: &mut BarrierTxn, path: &str) -> Result<bool> {
    if path.starts_with("auth/token/") {
        return Ok(false);
    }
    for (at, _) in path.match_indices('/') {
        if txn.get(&settings::key(&vacated_path_name(unsealed, &path[..=at]))).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Earlier releases had a rollback, which ended the later batch tokens. Such a token has no record, so the history refuses it.
async fn is_discarded_by_rollback(txn: &mut BarrierTxn, entry: &Entry) -> Result<bool> {
    let key = history::key();
    let Some(stored) = txn.raw_txn().get(&key).await? else { return Ok(false) };
    Ok(codec::decode::<History>(&key, &stored.value)?.has_discarded(entry.created))
}

/// Returns the part of a new token that binds it to its auth method. `data` belongs to the method.
pub(super) fn new_login(mount: &Mount, mut data: BTreeMap<String, String>) -> Login {
    data.insert(LAST_MOVE.into(), last_move(mount).into());
    Login { mount: mount.uuid, accessor: mount.accessor.clone(), data }
}

pub(super) fn last_move(mount: &Mount) -> &str {
    mount.moved.as_ref().map_or("", |moved| &moved.id)
}

/// Ends the imported tokens and those of earlier releases, whose auth method leaves `path` in this transaction.
pub(crate) fn vacate_path(unsealed: &UnsealedKeys, txn: &mut BarrierTxn, path: &str) {
    let until = UnixTime(i64::MAX);
    let (name, namespace) = (vacated_path_name(unsealed, path), txn.namespace().number());
    settings::put(
        txn,
        &name,
        &PrefixRevocation { prefix: path.into(), until, behind: Vec::new(), force: false, namespace },
    );
}

impl AccessControl {
    /// Call this before you read a token or a lease: the job removes a mark after the records that it covers.
    pub(super) async fn revoked_prefixes(&self, unsealed: &UnsealedKeys) -> Result<Arc<RevokedPrefixes>> {
        self.revoked_prefixes.get(self.state.replicated(), &unsealed.keyring).await
    }

    /// Returns whether a token has ended with its prefix or its auth method. The method's record joins the read set.
    pub(super) async fn is_revoked_by_origin(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        prefixes: &RevokedPrefixes,
        entry: &Entry,
    ) -> Result<bool> {
        if prefixes.covers_token(entry) || entry.batch && is_discarded_by_rollback(txn, entry).await? {
            return Ok(true);
        }
        let mut txn = txn.enter(NamespaceId::new(entry.namespace));
        let may_be_vacated = !txn.namespace().is_root() && is_unbound(entry);
        if may_be_vacated && Box::pin(is_vacated_in_child(unsealed, &mut txn, &entry.path)).await? {
            return Ok(true);
        }
        let Some(login) = &entry.login else {
            return Ok(false);
        };
        let (router, path) = (self.mounts.table_of(unsealed, NamespaceId::new(entry.namespace)).await?, &entry.path);
        let found = path.match_indices('/').find_map(|(at, _)| router.by_path(&path[..=at]));
        let Some(found) = found.filter(|found| found.record.uuid == login.mount) else { return Ok(true) };
        txn.expect_revision(&found.record.key(), found.revision);
        Ok(login.data.get(LAST_MOVE).is_some_and(|id| id != last_move(&found.record)))
    }

    /// Refuses a new token that an unfinished revocation covers, because this clock is behind the revocation's time. The
    /// token would be invalid at first, and valid later if the job has already passed its key.
    pub(crate) async fn check_new_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entry: &Entry,
    ) -> Result<()> {
        let namespace = NamespaceId::new(entry.namespace);
        if !namespace.is_root() {
            // The store can be one commit ahead of the view, which then lacks the mark that has written the fence.
            let fence = txn.raw_txn().get(&fence_key(namespace)).await?;
            if fence.is_some_and(|fence| fence.revision > self.state.replicated().applied()) {
                return Err(Error::Conflict);
            }
        }
        let prefixes = self.revoked_prefixes(unsealed).await?;
        if namespace.is_root() {
            txn.expect_revision(&fence_key(namespace), prefixes.fence);
        }
        match prefixes.covers_token(entry) {
            true => Err(Error::Unavailable("the tokens of this path are being revoked: try again".into())),
            false => Ok(()),
        }
    }

    /// Returns whether a lease has ended with its prefix or its token, although no job may have marked it as due yet.
    pub(crate) async fn is_lease_revoked(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        id: &str,
        lease: &Lease,
    ) -> Result<bool> {
        if self.revoked_prefixes(unsealed).await?.covers(namespace, lease::path_of(id), lease.issued) {
            return Ok(true);
        }
        let Some(token) = &lease.token else { return Ok(false) };
        // These reads stay out of the renewal's commit, which must not conflict with each use or renewal of the token.
        let mut reads = self.state.begin_in(unsealed, namespace);
        if self.token_with_parents(unsealed, &mut reads, token).await?.is_some() {
            return Ok(false);
        }
        // Without both records, the job has marked the token's leases, or an import has kept a lease without its token.
        let is_revoked =
            reads.get(&keys::token(token)).await?.is_some() || token_store::is_being_revoked(&mut reads, token).await?;
        if reads.raw_txn().is_outdated().await? { Err(Error::Conflict) } else { Ok(is_revoked) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_node::state::views::VersionedRecord;

    fn revoked_until_9(folder: &str) -> RevokedPrefixes {
        let marks = [("first", 9), ("second", 5)].map(|(key, until)| {
            let mark = PrefixRevocation {
                prefix: "auth/a/".into(),
                until: UnixTime(until),
                behind: Vec::new(),
                force: false,
                namespace: 0,
            };
            (settings::key(&format!("{folder}{key}")), VersionedRecord { revision: 1, record: Arc::new(Some(mark)) })
        });
        RevokedPrefixes::new(marks.into())
    }

    #[test]
    fn a_vacated_path_ends_only_logins_without_their_last_move() {
        let bound = new_login(&Mount::default(), BTreeMap::new());
        let earlier = Login { data: BTreeMap::new(), ..bound.clone() };
        for (login, batch, is_covered) in
            [(Some(earlier), true, true), (Some(bound), true, false), (None, true, true), (None, false, false)]
        {
            let entry = Entry { path: "auth/a/login".into(), login, batch, ..Entry::default() };
            assert_eq!(revoked_until_9(VACATED_PATHS).covers_token(&entry), is_covered, "{entry:?}");
        }
    }

    #[test]
    fn a_prefix_covers_whole_segments_until_its_latest_revocation() {
        let prefixes = revoked_until_9(MARKS);
        for (path, created, is_covered) in
            [("auth/a", 9, true), ("auth/a/login", 9, true), ("auth/a/login", 10, false), ("auth/ab/login", 1, false)]
        {
            assert!(!prefixes.covers(NamespaceId::new(7), path, UnixTime(created)));
            assert_eq!(prefixes.covers(NamespaceId::ROOT, path, UnixTime(created)), is_covered, "{path} {created}");
        }
    }
}
