//! `migrate from-server`: copies a server through its API.
//!
//! The command stores nothing about its progress. Each step reads the new server first, and writes only what is
//! missing. So a second run continues where the first one ended, also on another machine.
//!
//! Logins come last. If something is missing that restricts callers, such as a policy, the logins that it may concern
//! are left out: a caller never has more rights than on the old server.

mod access;
mod kv;
mod mounts;
mod namespaces;
mod settings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use futures_util::future::try_join;

use super::servers::ids::IdMap;
use super::servers::kinds::{Class, STAGES, Shape, Stage, Transfer};
use super::servers::namespaces::is_holdfast;
use super::servers::objects::{Mount, MountTable, Object};
use super::servers::report::{FindingKind, Report};
use super::servers::server::{Cause, RequestError, Side};
use super::servers::{Data, EXIT_FINDINGS, Servers, SharedFlags, queue};
use crate::cli::commands::exact_args;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome};
use crate::client::ApiRequest;
use holdfast_base::sync::Mutex;
use holdfast_migration::ExtensionRows;

/// The paths of all logins begin with this.
const ALL_LOGINS: &str = "auth/";

/// Missing objects that the finding of one held-back object names.
const NAMED_BLOCKERS_MAX: usize = 10;

#[derive(Debug, clap::Args)]
pub struct FromServer {
    /// Only read both servers, and report what the copy would do.
    #[arg(long)]
    dry_run: bool,
    /// Replace objects of the new server that differ from those of the old one. A versioned secret stays if it was
    /// written later there.
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    shared: SharedFlags,
    #[arg(value_name = "OLD_URL")]
    args: Vec<String>,
}

/// Copies one namespace. The copiers of a run share their report, and each field in an `Arc`.
struct Copier {
    servers: Servers,
    dry_run: bool,
    overwrite: bool,
    ids: Arc<IdMap>,
    report: Report,
    extensions: ExtensionRows,
    /// Accessors of the auth methods that the new server does not get.
    lost_accessors: Arc<Mutex<Vec<String>>>,
    /// Paths of missing objects that restrict all logins, by their namespace.
    login_blockers: Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>,
    /// Paths of missing objects, by what they restrict: the mount with whose path the key begins.
    blockers: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// Old ids of the groups that have not had their turn.
    pending_groups: Mutex<BTreeSet<String>>,
    /// Groups that wait for their member groups.
    deferred: Mutex<Vec<Object>>,
    /// The path of a group, and the old id of a member group that had no new id at the group's turn.
    dropped_members: Mutex<BTreeSet<(String, String)>>,
}

/// The outcome of copying an object.
enum Verdict {
    Copied,
    /// The new server had it already.
    Present,
    /// There is nothing to copy, or the report has the reason already.
    Passed,
    Deferred,
    LeftOut(String),
    /// The new server has another object. These fields differ.
    Conflict(Vec<String>),
    ByHand(&'static str),
}

pub async fn run(context: &Context, args: FromServer) -> Outcome {
    let [old] = exact_args::<1>(args.args)?;
    let copier = Copier {
        servers: Servers::connect(context, args.shared, old, None).await?,
        dry_run: args.dry_run,
        overwrite: args.overwrite,
        ids: Arc::default(),
        report: Report::default(),
        extensions: ExtensionRows::new(crate::features::builtin_rows()),
        lost_accessors: Arc::default(),
        login_blockers: Arc::default(),
        blockers: Mutex::default(),
        pending_groups: Mutex::default(),
        deferred: Mutex::default(),
        dropped_members: Mutex::default(),
    };
    let (old, new) = copier.read_mounts().await?;
    let report = copier.report.clone();
    if !copier.servers.old.is_root() {
        let advice = "the copy cannot read the namespaces above: write their MFA enforcements, quotas and limits on the \
                      new server, and add the members from there to their groups";
        report.add(FindingKind::ByHand, "../", advice);
    }
    if let Err(failure) = copier.copy_tree(old, new).await {
        report.print(context, "The copy has stopped. Run the command again to continue it.")?;
        return Err(failure);
    }
    let is_complete = !report.has_any(&[FindingKind::LeftOut, FindingKind::Conflict, FindingKind::Unreadable]);
    let verdict = match (args.dry_run, is_complete) {
        (true, _) => "This was a dry run: nothing was written.",
        (false, true) => "The new server has all that the API gives.",
        (false, false) => "The copy is incomplete. Remove the causes or pass -exclude, and run the command again.",
    };
    report.print(context, verdict)?;
    Ok(if is_complete { 0 } else { EXIT_FINDINGS })
}

impl Copier {
    /// Reads the mounts of both servers, and refuses a copy in the wrong direction.
    async fn read_mounts(&self) -> Result<(MountTable, MountTable), Failure> {
        let address = &self.servers.new.client.config().address;
        if self.servers.are_one_cluster().await? {
            return Err(Failure::local(format!("{address} is the old cluster. Set VAULT_ADDR to the new one.")));
        }
        let (old, new) = try_join(Mount::read_all(&self.servers.old), Mount::read_all(&self.servers.new)).await?;
        // The copy relies on a server that refuses each restriction that it does not honour.
        if !is_holdfast(&new) {
            return Err(Failure::local(format!("{address} is not a Holdfast. Set VAULT_ADDR to the new cluster.")));
        }
        Ok((old, new))
    }

    /// Copies this namespace and all below it. A stage ends in all of them before the next one begins, because objects
    /// name and restrict those of other namespaces.
    async fn copy_tree(self, old: MountTable, new: MountTable) -> Result<(), Failure> {
        let is_vault = super::servers::objects::is_vault(&old);
        let (mut waiting, mut namespaces) = (VecDeque::from([(self, old, new)]), Vec::new());
        while let Some((mut copier, old, new)) = waiting.pop_front() {
            for mount in old.values().filter(|_| is_vault) {
                copier.extensions.add_mount(&crate::catalog::all(), &mount.path, mount.mount_type(), &mount.options());
            }
            let mounts = copier.copy_mounts(old, &new).await?;
            waiting.extend(copier.copy_children().await?);
            namespaces.push((copier, mounts));
        }
        for (stage, what) in STAGES {
            for (copier, mounts) in &namespaces {
                copier.copy_stage(mounts, stage, what).await?;
            }
            for (copier, _) in &namespaces {
                copier.report_dropped_members();
            }
        }
        Ok(())
    }

    async fn copy_stage(&self, mounts: &[Arc<Mount>], stage: Stage, what: &str) -> Result<(), Failure> {
        let mut objects = Vec::new();
        for mount in mounts {
            let kinds = mount.kinds().unwrap_or_default().iter().filter(|kind| self.servers.has_kind(kind));
            for kind in kinds.filter(|kind| kind.stage == stage && kind.transfer != Transfer::Skip) {
                objects.extend(self.first_objects(Object::top(mount, kind)).await?);
            }
        }
        while !objects.is_empty() {
            let count = objects.len();
            queue::run_all(what, self.servers.parallel, objects, |object| self.visit(object)).await?;
            objects = std::mem::take(&mut *self.deferred.lock());
            // No group had its turn, so they contain each other. The new server decides about them.
            if objects.len() == count {
                self.pending_groups.lock().clear();
            }
        }
        Ok(())
    }

    /// Returns the top folder of a kind, or all its objects if they have ids.
    async fn first_objects(&self, top: Object) -> Result<Vec<Object>, Failure> {
        let Shape::ById { named_at, .. } = top.kind.shape else { return Ok(vec![top]) };
        if self.servers.is_excluded(&top.path()) {
            return Ok(Vec::new());
        }
        let paired = match top.pair_by_id(&self.servers, &self.ids).await {
            Ok(paired) => paired,
            Err(error) => return self.conclude(&top, Err(error)).map(|()| Vec::new()),
        };
        let (mut objects, mut names) = (Vec::new(), BTreeSet::new());
        for object in paired.into_iter().filter(|object| !self.servers.is_excluded(&object.path())) {
            let Some(id) = object.id(Side::Old) else { continue };
            // The write of the second object would change the first. Aliases of removed mounts are not written.
            let is_written = object.kind.class != Class::Alias || object.name.starts_with(ALL_LOGINS);
            if named_at.is_some() && is_written && !names.insert(object.name.to_lowercase()) {
                let reason = "the old server has two objects of this name: merge them there".to_string();
                self.conclude(&object, Ok(Verdict::LeftOut(reason)))?;
                continue;
            }
            if object.kind.class == Class::Group {
                self.pending_groups.lock().insert(id.to_string());
            }
            objects.push(object);
        }
        Ok(objects)
    }

    /// Copies an object, or returns the objects of a folder.
    async fn visit(&self, object: Object) -> Result<Vec<Object>, Failure> {
        if self.servers.is_excluded(&object.path()) {
            return Ok(Vec::new());
        }
        let result = if let Transfer::AllByHand(advice) = object.kind.transfer {
            // A list of all tokens is expensive, and never empty.
            let is_empty = object.kind.class != Class::Token
                && object.list(&self.servers.old).await.is_ok_and(|listing| listing.names.is_empty());
            Ok(if is_empty { Verdict::Passed } else { Verdict::ByHand(advice) })
        } else if object.is_folder() {
            match object.list(&self.servers.old).await {
                Ok(listing) => return Ok(listing.names.iter().map(|name| object.child(name)).collect()),
                Err(error) => Err(error),
            }
        } else {
            self.servers.new.repeat(|| self.copy_object(&object)).await
        };
        self.conclude(&object, result)?;
        Ok(Vec::new())
    }

    async fn copy_object(&self, object: &Object) -> Result<Verdict, RequestError> {
        match (object.kind.class, object.kind.shape, object.kind.transfer) {
            (Class::Kv1, ..) => self.copy_plain_secret(object).await,
            (Class::Kv2, ..) => self.copy_versioned_secret(object).await,
            (_, Shape::NamesOnly, Transfer::ByHand(advice)) => Ok(Verdict::ByHand(advice)),
            _ => self.copy_settings(object).await,
        }
    }

    /// Reports what became of an object, and holds back the logins that depend on it.
    fn conclude(&self, object: &Object, result: Result<Verdict, RequestError>) -> Result<(), Failure> {
        let old_id = object.id(Side::Old).unwrap_or_default();
        if matches!(result, Ok(Verdict::Deferred)) {
            self.deferred.lock().push(object.clone());
            return Ok(());
        }
        self.pending_groups.lock().remove(old_id);
        if let (Transfer::CopyWithout(advice), Ok(Verdict::Copied | Verdict::Present)) = (object.kind.transfer, &result)
            && !(object.kind.class == Class::OidcKey && object.name == "default")
        {
            self.report.add(FindingKind::ByHand, &Object::top(&object.mount, object.kind).path(), advice);
        }
        // The new server refuses a member from beside, which an MFA enforcement may name through this group.
        if object.kind.class == Class::Group && result.is_err() {
            self.block_all_namespaces(&object.path());
        }
        if !self.report_result(object.kind.noun, &object.path(), result)? {
            // An object of the new server that only has the same name must not get aliases and memberships.
            self.ids.remove(old_id);
            if object.kind.restricts {
                self.block(restricted_scope(object), &object.path());
            }
        }
        Ok(())
    }

    /// Adds a result to the report. Returns whether the new server is as it should be.
    fn report_result(
        &self,
        noun: &'static str,
        path: &str,
        result: Result<Verdict, RequestError>,
    ) -> Result<bool, Failure> {
        let is_fine = matches!(result, Ok(Verdict::Copied | Verdict::Present | Verdict::Passed));
        match result {
            Ok(Verdict::Copied) => self.report.count(if self.dry_run { "to_copy" } else { "copied" }, noun),
            Ok(Verdict::Present) => self.report.count("present", noun),
            Ok(Verdict::Passed | Verdict::Deferred) => {}
            Ok(Verdict::LeftOut(reason)) => self.report.add(FindingKind::LeftOut, path, reason),
            Ok(Verdict::ByHand(advice)) => self.report.add(FindingKind::ByHand, path, advice),
            Ok(Verdict::Conflict(fields)) => {
                let reason = "the new server has another object here; -overwrite replaces it";
                self.report.add_fields(FindingKind::Conflict, path, fields, reason);
            }
            Err(error) => {
                let reason = error.reason()?;
                match (error.side, &error.cause) {
                    (Side::Old, _) => self.report.add(FindingKind::Unreadable, path, reason),
                    (Side::New, Cause::Status { messages, .. }) => {
                        let messages = messages.join(" ");
                        let words: Vec<&str> = messages.split_whitespace().collect();
                        self.report.add(FindingKind::LeftOut, path, format!("{reason}: {}", words.join(" ")));
                    }
                    (Side::New, _) => self.report.add(FindingKind::LeftOut, path, reason),
                }
            }
        }
        Ok(is_fine)
    }

    /// Holds back the objects that the missing one at `path` restricts. `scope` is [`ALL_LOGINS`] or a key of `blockers`.
    fn block(&self, scope: &str, path: &str) {
        let namespace = self.servers.old.namespace.as_str();
        let (blockers, key) =
            if scope == ALL_LOGINS { (&*self.login_blockers, namespace) } else { (&self.blockers, scope) };
        blockers.lock().entry(key.to_string()).or_default().insert(format!("{namespace}{path}"));
    }

    /// Returns the paths of the missing objects that hold this one back, as a text for the report.
    fn blockers_of(&self, object: &Object) -> Option<String> {
        let (mount, is_login) = (&object.mount, object.kind.stage == Stage::Logins);
        if mount.is_auth() && !is_login {
            return None;
        }
        let of_all = if is_login { self.login_blockers_here(NAMED_BLOCKERS_MAX + 1) } else { Vec::new() };
        let blockers = self.blockers.lock();
        let of_mount = blockers.range(mount.path.clone()..).take_while(|(scope, _)| scope.starts_with(&mount.path));
        let mut paths = of_all.iter().chain(of_mount.flat_map(|(_, paths)| paths));
        let named: Vec<&str> = paths.by_ref().take(NAMED_BLOCKERS_MAX).map(String::as_str).collect();
        let more = if paths.next().is_some() { " and further objects of this report" } else { "" };
        (!named.is_empty()).then(|| format!("{}{more}", named.join(", ")))
    }

    /// Sends a request that changes the new server. A dry run sends nothing.
    async fn change(&self, request: ApiRequest) -> Result<Option<Data>, RequestError> {
        if self.dry_run {
            return Ok(None);
        }
        self.servers.new.send(request).await
    }
}

/// Returns the scope of [`Copier::block`] for an object that restricts callers.
fn restricted_scope(object: &Object) -> &str {
    match object.mount.mount_type() {
        // The name of an alias begins with the path of its auth method, and only logins there use it.
        "identity" if object.is_entity_alias() && object.name.starts_with(ALL_LOGINS) => &object.name,
        "identity" | "system" => ALL_LOGINS,
        _ => &object.mount.path,
    }
}
