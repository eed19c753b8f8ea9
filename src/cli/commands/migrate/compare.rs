//! `migrate compare`: reads two servers, and lists their differences by path and field. It never prints a value.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::try_join;

use super::servers::fields::{self, Fields, Origin};
use super::servers::ids::IdMap;
use super::servers::kinds::{self, Class, Shape};
use super::servers::namespaces::{NAMESPACES, is_holdfast, read_child_mounts};
use super::servers::objects::{self, Mount, MountTable, Object};
use super::servers::report::{FindingKind, Report};
use super::servers::server::RequestError;
use super::servers::{Data, EXIT_FINDINGS, Servers, SharedFlags, queue, text};
use crate::cli::commands::exact_args;
use crate::cli::context::Context;
use crate::cli::{EXIT_SERVER, Failure, Outcome};

#[derive(Debug, clap::Args)]
pub struct Compare {
    /// The new server got its data through the API, for example by `migrate from-server`. Translate ids and accessors,
    /// and compare no times, tokens, secret ids and leases.
    #[arg(long)]
    copy: bool,
    #[command(flatten)]
    shared: SharedFlags,
    #[arg(value_name = "OLD_URL NEW_URL")]
    args: Vec<String>,
}

/// Compares one namespace. All comparisons of a run share their ids and their report.
struct Comparison {
    servers: Servers,
    origin: Origin,
    ids: Arc<IdMap>,
    report: Report,
}

pub async fn run(context: &Context, args: Compare) -> Outcome {
    let [old, new] = exact_args::<2>(args.args)?;
    let servers = Servers::connect(context, args.shared, old, Some(new)).await?;
    if servers.are_one_cluster().await? {
        crate::cli::output::print_error("WARNING! Both servers have the same cluster id: they may be one cluster.");
    }
    let origin = if args.copy { Origin::Copy } else { Origin::Snapshot };
    let report = Report::default();
    Comparison { servers, origin, ids: Arc::default(), report: report.clone() }.compare_tree().await?;
    let (code, verdict) = if report.has_any(&[FindingKind::Unreadable]) {
        (EXIT_SERVER, "The comparison is incomplete.")
    } else if report.has_any(&[FindingKind::OnlyOld, FindingKind::OnlyNew, FindingKind::Different]) {
        (EXIT_FINDINGS, "The servers differ.")
    } else {
        (0, "The servers show no differences.")
    };
    report.print(context, verdict)?;
    Ok(code)
}

impl Comparison {
    /// Compares this namespace and all below it.
    async fn compare_tree(self) -> Result<(), Failure> {
        let (old, new) = try_join(Mount::read_all(&self.servers.old), Mount::read_all(&self.servers.new)).await?;
        let (mut waiting, mut namespaces) = (vec![(self, old, new)], Vec::new());
        // Objects name each other by id, also across namespaces, so all pairs must be known first.
        while let Some((comparison, old, new)) = waiting.pop() {
            let objects = comparison.pair_objects(comparison.compare_mounts(&old, &new)).await?;
            waiting.extend(comparison.compare_children().await?);
            namespaces.push((comparison, objects));
        }
        for (comparison, objects) in namespaces {
            queue::run_all("Comparing", comparison.servers.parallel, objects, |object| comparison.visit(object))
                .await?;
        }
        Ok(())
    }

    /// Returns the comparison of each child that both servers have, with its mounts at the old and at the new server.
    async fn compare_children(&self) -> Result<Vec<(Comparison, MountTable, MountTable)>, Failure> {
        let (servers, mut children) = (&self.servers, Vec::new());
        let (old, new) = match try_join(servers.list_children(&servers.old), servers.list_children(&servers.new)).await
        {
            Ok(both) => both,
            Err(error) => {
                self.report.add(FindingKind::Unreadable, NAMESPACES, error.reason()?);
                return Ok(children);
            }
        };
        let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        for name in names {
            let path = format!("{NAMESPACES}{name}");
            let (Some(old), Some(new)) = (old.get(name), new.get(name)) else {
                self.report.add(only_on_one_side(old.contains_key(name)), &path, "");
                continue;
            };
            let [old_fields, new_fields] = [old, new].map(|record| Fields::new(&kinds::NAMESPACE, record, self.origin));
            self.conclude(kinds::NAMESPACE.noun, &path, old_fields.differences(&new_fields));
            let (servers, report) = (servers.child(name), self.report.child(name));
            let Some(old) = read_child_mounts(&servers.old, old, &report).await? else { continue };
            let Some(new) = read_child_mounts(&servers.new, new, &report).await? else { continue };
            if is_holdfast(&old) && is_holdfast(&new) {
                servers.report_tenant_settings(&report, FindingKind::Different, "").await?;
            }
            children.push((Comparison { servers, origin: self.origin, ids: Arc::clone(&self.ids), report }, old, new));
        }
        Ok(children)
    }

    /// Replaces the top folder of each kind with ids by its objects.
    async fn pair_objects(&self, tops: Vec<Object>) -> Result<Vec<Object>, Failure> {
        let (with_ids, others): (Vec<_>, Vec<_>) =
            tops.into_iter().partition(|top| matches!(top.kind.shape, Shape::ById { .. }));
        let objects = holdfast_base::sync::Mutex::new(others);
        let pair = |top: Object| {
            let objects = &objects;
            async move {
                let paired = self.or_report(&top, top.pair_by_id(&self.servers, &self.ids).await)?;
                objects.lock().extend(paired);
                Ok(Vec::new())
            }
        };
        queue::run_all("Listing identities and issuers", self.servers.parallel, with_ids, pair).await?;
        Ok(std::mem::take(&mut *objects.lock()))
    }

    /// Returns the top folders and the single objects of the mounts that both servers have.
    fn compare_mounts(&self, old: &MountTable, new: &MountTable) -> Vec<Object> {
        let mut tops = Vec::new();
        let paths: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        for path in paths.into_iter().filter(|path| !self.servers.is_excluded(path)) {
            let (Some(old), Some(new)) = (old.get(path), new.get(path)) else {
                self.report.add(only_on_one_side(old.contains_key(path)), path, "");
                continue;
            };
            self.ids.insert(text(&old.data, "accessor"), text(&new.data, "accessor"));
            let [old_fields, new_fields] = [old, new].map(|mount| Fields::new(&kinds::MOUNT, &mount.data, self.origin));
            self.conclude(kinds::MOUNT.noun, path, old_fields.differences(&new_fields));
            match old.kinds() {
                Some(kinds) if old.has_engine_of(new) => {
                    let kinds = kinds.iter().filter(|kind| {
                        self.origin == Origin::Snapshot || !matches!(kind.class, Class::Token | Class::Lease)
                    });
                    tops.extend(kinds.map(|kind| Object::top(old, kind)));
                }
                Some(_) => {}
                None => self.report.add(FindingKind::Unreadable, path, "this command does not know the mount's type"),
            }
        }
        tops.retain(|top| self.servers.has_kind(top.kind) && !self.servers.is_excluded(&top.path()));
        tops
    }

    /// Compares an object or a folder. Returns the objects below it.
    async fn visit(&self, object: Object) -> Result<Vec<Object>, Failure> {
        if self.servers.is_excluded(&object.path()) {
            return Ok(Vec::new());
        }
        let result = match object.is_folder() {
            true => self.compare_folder(&object).await,
            false => self.compare_object(&object).await,
        };
        self.or_report(&object, result)
    }

    async fn compare_folder(&self, folder: &Object) -> Result<Vec<Object>, RequestError> {
        let (old, new) = try_join(folder.list(&self.servers.old), folder.list(&self.servers.new)).await?;
        let [old, new] = [old, new].map(|listing| listing.names.into_iter().collect::<BTreeSet<_>>());
        let mut children = Vec::new();
        for name in old.union(&new) {
            let child = folder.child(name);
            // Objects that may have ended, or that only one product creates, must be read to know that.
            let needs_read = !matches!(
                folder.kind.class,
                Class::Plain | Class::AcmeBinding | Class::Kv1 | Class::Kv2 | Class::SshRole
            );
            if needs_read || (old.contains(name) && new.contains(name)) {
                children.push(child);
            } else if !self.servers.is_excluded(&child.path()) {
                self.report.add(only_on_one_side(old.contains(name)), &child.path(), "");
            }
        }
        Ok(children)
    }

    async fn compare_object(&self, object: &Object) -> Result<Vec<Object>, RequestError> {
        let (kind, path) = (object.kind, object.path());
        if kind.class == Class::AcmeBinding {
            self.conclude(kind.noun, &path, Vec::new());
            return Ok(Vec::new());
        }
        if kind.shape == Shape::NamesOnly {
            self.report.add(FindingKind::Unreadable, &path, "both servers have it, but this command cannot compare it");
            return Ok(Vec::new());
        }
        let (mut old, new) = match try_join(object.read(&self.servers.old), object.read(&self.servers.new)).await? {
            (Some(old), Some(new)) => (old, new),
            (None, None) => return Ok(Vec::new()),
            // The products differ in whether a setting exists before its first write.
            (old, new) if kind.shape == Shape::Single => (old.unwrap_or_default(), new.unwrap_or_default()),
            (old, new) => {
                if !old.iter().chain(&new).any(|data| object.is_built_in(data)) {
                    self.report.add(only_on_one_side(old.is_some()), &path, "");
                }
                return Ok(Vec::new());
            }
        };
        if kind.class == Class::Kv1 {
            let differences = if fields::have_equal_data(&old, &new) { Vec::new() } else { vec!["data".to_string()] };
            self.conclude(kind.noun, &path, differences);
            return Ok(Vec::new());
        }
        if self.origin == Origin::Copy && kind.class != Class::Kv2 {
            self.ids.translate(&mut old);
        }
        let mut differences = Fields::new(kind, &old, self.origin).differences(&Fields::new(kind, &new, self.origin));
        if kind.class == Class::Kv2 {
            differences.extend(self.compare_versions(object, &old, &new).await?);
        }
        self.conclude(kind.noun, &path, differences);
        let has_secret_ids = kind.class == Class::AppRole && self.origin == Origin::Snapshot;
        let secret_ids = || Object { kind: &kinds::SECRET_IDS, ..object.child("/secret-id/") };
        Ok(has_secret_ids.then(secret_ids).into_iter().collect())
    }

    /// Returns the names of the versions whose data differs.
    async fn compare_versions(&self, secret: &Object, old: &Data, new: &Data) -> Result<Vec<String>, RequestError> {
        let versions = objects::versions(old).into_iter().chain(objects::versions(new));
        let kept: BTreeSet<u64> =
            versions.filter(|(_, it)| !fields::is_destroyed(it)).map(|(number, _)| number).collect();
        let mut differences = Vec::new();
        for number in kept {
            let [old, new] = [&self.servers.old, &self.servers.new].map(|server| secret.read_version(server, number));
            let is_equal = match try_join(old, new).await? {
                (Some(old), Some(new)) => fields::are_equal(&old, &new),
                (old, new) => old.is_none() && new.is_none(),
            };
            if !is_equal {
                differences.push(format!("versions.{number}.data"));
            }
        }
        Ok(differences)
    }

    fn conclude(&self, noun: &'static str, path: &str, differences: Vec<String>) {
        self.report.count("compared", noun);
        if !differences.is_empty() {
            self.report.add_fields(FindingKind::Different, path, differences, "");
        }
    }

    fn or_report(&self, object: &Object, result: Result<Vec<Object>, RequestError>) -> Result<Vec<Object>, Failure> {
        result.or_else(|error| {
            self.report.add(FindingKind::Unreadable, &object.path(), error.reason()?);
            Ok(Vec::new())
        })
    }
}

fn only_on_one_side(is_old: bool) -> FindingKind {
    if is_old { FindingKind::OnlyOld } else { FindingKind::OnlyNew }
}
