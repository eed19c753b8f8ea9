//! Imports cubbyholes. A token has one in its own namespace and in each below. The old server keeps each in the mount
//! of its namespace, and this server keeps all in the mount of the root.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Conversion;
use super::mounts::{ImportedMount, MountTable};
use super::namespaces::{NamespaceTree, OldNamespace};
use super::output::MountSink;
use holdfast_backend::import::{self, ForeignRecords, ImportResult, Object, RecordSink, salted_sha1};
use holdfast_backend::token::{Entry, Hash};
use holdfast_kv::cubbyhole;

const MOUNT: &str = "cubbyhole/";

/// The old mounts of cubbyholes.
pub(super) struct Cubbyholes<'a> {
    /// The root is the first.
    mounts: Vec<(&'a OldNamespace<'a>, &'a ImportedMount)>,
    /// For the folder of a token, the positions of the children's mounts that have it.
    folders: BTreeMap<String, Vec<usize>>,
}

impl<'a> Cubbyholes<'a> {
    /// `tables` has the mounts of each namespace of the tree.
    pub(super) fn find(tree: &'a NamespaceTree<'a>, tables: &'a [MountTable]) -> ImportResult<Cubbyholes<'a>> {
        let mut found = Cubbyholes { mounts: Vec::new(), folders: BTreeMap::new() };
        for (position, (namespace, table)) in tree.all.iter().zip(tables).enumerate() {
            let mount = table.built_in(MOUNT)?;
            found.mounts.push((namespace, mount));
            if position > 0 {
                import::for_each_key(&mount.old_records(&namespace.source), "", |key| {
                    let folder = key.split('/').next().unwrap_or_default();
                    let positions = found.folders.entry(folder.to_string()).or_default();
                    if positions.last() != Some(&position) {
                        positions.push(position);
                    }
                    Ok(())
                })?;
            }
        }
        Ok(found)
    }
}

impl Conversion<'_> {
    /// `old` is the token's old record, and `salted_id` its key.
    pub(super) fn import_cubbyholes(
        &mut self,
        all: &Cubbyholes<'_>,
        entry: &mut Entry,
        hash: &Hash,
        old: &Object,
        salted_id: &str,
    ) -> ImportResult<()> {
        let folder = old.text("cubbyhole_id")?;
        let positions: Vec<usize> = match folder.as_str() {
            "" => (0..all.mounts.len()).collect(),
            _ => std::iter::once(0).chain(all.folders.get(&folder).into_iter().flatten().copied()).collect(),
        };
        for (namespace, mount) in positions.into_iter().map(|position| all.mounts[position]) {
            let is_own = namespace.record.number == entry.namespace;
            let folder = match folder.as_str() {
                // A token with a chosen id has another folder in each namespace.
                "" if is_own => salted_sha1(&mount.foreign.uuid, salted_id),
                "" => salted_sha1(&mount.foreign.uuid, &namespace.salted_id(&old.text("id")?)?),
                _ => folder.clone(),
            };
            let source = mount.old_records(&namespace.source);
            let lower = if is_own { String::new() } else { cubbyhole::lower_folder(hash, &mount.record.uuid) };
            let prefix = format!("{lower}{}", cubbyhole::prefix(hash));
            import::for_each_key(&source, &format!("{folder}/"), |key| {
                let name = key.split_once('/').map_or(key, |(_, name)| name);
                let parsed = Object::parse(&source.get(key)?.unwrap_or_default());
                let Some(object) = self.report.or_leave_out(&format!("{MOUNT}{key}"), parsed)? else { return Ok(()) };
                if entry.wraps.is_some() && name == "wrapinfo" {
                    // The path differs from that of the token after a rewrap.
                    entry.wraps = Some(object.text("creation_path")?);
                    return Ok(());
                }
                self.report.count(MOUNT, "objects");
                let mut sink = MountSink { output: &mut self.output, mount: &all.mounts[0].1.record };
                sink.put(&format!("{prefix}{name}"), &cubbyhole::encode(Value::Object(object.0)))
            })?;
        }
        Ok(())
    }
}
