//! Converts a snapshot of Vault or OpenBao to one of Holdfast, without a server (ADR 22). Each step returns the value
//! that the next one needs:
//!
//! | step | file | result |
//! |---|---|---|
//! | [`ForeignSnapshot::read`] | `reader.rs` | the checked records, still encrypted, in a temporary file |
//! | [`ForeignSnapshot::open_with_shares`], [`ForeignSnapshot::open_with_kms`] | `keys.rs` | the old keyring, and the new cluster's keys under the old seal |
//! | [`OpenSnapshot::convert`] | this file, which calls the file of each topic | the report, and the new records in temporary files |
//! | [`NewSnapshot::write`] | `output.rs` | the new snapshot |
//!
//! The steps block their thread. Temporary files contain only what snapshots contain too: storage keys and ciphertext.
#![forbid(unsafe_code)]
#![cfg(not(madsim))]

mod audit;
mod cubbyholes;
mod extensions;
mod files;
mod identity;
mod keys;
mod leases;
mod lockouts;
mod mfa;
mod mounts;
mod namespaces;
mod output;
mod plugins;
mod policies;
mod reader;
mod settings;
mod sorted;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use self::namespaces::{NamespaceTree, OldNamespace};
use holdfast_backend::catalog::Catalog;
use holdfast_backend::import::{self, ForeignRecords, ImportError, ImportResult, Object, Product, Report};
use holdfast_base::records::codec::Record;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_config::lockout::Lockouts;
use holdfast_core::api::BuiltinRows;
use holdfast_core::request::lockout::{self, StoredLockouts};
use holdfast_node::record_writer::RecordWriter;

pub use extensions::ExtensionRows;
pub use files::Workspace;
pub use keys::{ForeignSeal, OpenSnapshot};
pub use output::NewSnapshot;
pub use reader::{ForeignSnapshot, SnapshotReader};

/// Gets the number of bytes that a step has processed since the last call.
pub type ProgressFn<'a> = &'a dyn Fn(usize);

/// The newest releases whose records were compared with this import, as major and minor version.
const NEWEST_VAULT: (u64, u64) = (2, 0);
const NEWEST_OPENBAO: (u64, u64) = (2, 7);

pub struct ConvertOptions {
    pub catalog: Arc<Catalog>,
    pub builtin_rows: BuiltinRows,
    /// `max_lease_ttl` of the old server's configuration.
    pub max_lease_ttl: Duration,
    /// The `user_lockout` stanzas of the old server's configuration.
    pub user_lockout: Lockouts,
    /// The plugin for the mounts of a type that is not built in, by `secret/TYPE` or `auth/TYPE`.
    pub plugins: std::collections::BTreeMap<String, String>,
    /// Whether to make only the report.
    pub dry_run: bool,
}

/// The old cluster, and the result of its import.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub product: Product,
    /// The newest version that has run on the data; empty if the data does not say.
    pub version: String,
    /// Type of the seal.
    pub seal: String,
    #[serde(flatten)]
    pub report: Report,
}

impl OpenSnapshot {
    /// Converts all records. Returns no snapshot for a dry run.
    ///
    /// # Errors
    /// If the disk fails, a value cannot be decrypted, or a restriction can be neither imported nor left out safely.
    pub fn convert(
        self,
        options: &ConvertOptions,
        progress: ProgressFn<'_>,
    ) -> ImportResult<(Summary, Option<NewSnapshot>)> {
        let OpenSnapshot { snapshot, keyring, namespace_keyrings, rotation, init } = self;
        let source = keys::DecryptedRecords {
            table: &snapshot.records,
            keyring: &keyring,
            of_namespaces: &namespace_keyrings,
            progress,
        };
        let workspace = &snapshot.workspace;
        let output = output::Output::new(workspace, &init, options.dry_run);
        let tree = NamespaceTree::read(&source, &|uuid| namespace_keyrings.contains_key(uuid), &workspace.entropy)?;
        let mut conversion = Conversion::new(&tree, workspace, output)?;
        let version = conversion.check_version()?;
        conversion.import_all(options, &keyring, &rotation)?;
        let Conversion { product, report, output, .. } = conversion;
        Ok((Summary { product, version, seal: snapshot.seal.kind.clone(), report }, output.finish()))
    }
}

/// The state of one conversion. The file of each topic adds its methods.
struct Conversion<'a> {
    tree: &'a NamespaceTree<'a>,
    /// The namespace that is being converted, and its old records.
    namespace: &'a OldNamespace<'a>,
    source: &'a dyn ForeignRecords,
    workspace: &'a Workspace,
    output: output::Output,
    report: Report,
    product: Product,
    now: UnixTime,
    entropy: &'a Entropy,
    /// Names of the policies that a denying one replaces, with the number of their namespace.
    refused_policies: BTreeSet<(u32, String)>,
    /// For a group whose namespace comes later, its member groups from above.
    upper_groups: BTreeMap<String, BTreeSet<String>>,
    /// Ids of the imported MFA methods. An enforcement may name one of an ancestor.
    mfa_methods: BTreeSet<String>,
    /// Ids of the groups that an MFA enforcement names.
    enforced_groups: BTreeSet<String>,
}

impl<'a> Conversion<'a> {
    fn new(tree: &'a NamespaceTree<'a>, workspace: &'a Workspace, output: output::Output) -> ImportResult<Self> {
        let namespace = tree.root();
        let source: &'a dyn ForeignRecords = &namespace.source;
        let product = detect_product(source)?;
        let (now, entropy) = (workspace.now, &workspace.entropy);
        let (report, refused_policies) = (tree.report.clone(), BTreeSet::new());
        Ok(Conversion {
            tree,
            namespace,
            source,
            workspace,
            output,
            report,
            product,
            now,
            entropy,
            refused_policies,
            upper_groups: BTreeMap::new(),
            mfa_methods: BTreeSet::new(),
            enforced_groups: BTreeSet::new(),
        })
    }

    fn import_all(
        &mut self,
        options: &ConvertOptions,
        keyring: &keys::ForeignKeyring,
        rotation: &Object,
    ) -> ImportResult<()> {
        let (tree, mut tables) = (self.tree, Vec::new());
        for namespace in &tree.all {
            tables.push(self.in_namespace(namespace, |this| {
                this.import_policies()?;
                let mounts = this.import_mounts(options)?;
                this.register_namespace(&options.catalog, &mounts);
                this.report_extensions(options, &mounts)?;
                this.import_identity(&mounts)?;
                Ok(mounts)
            })?);
        }
        let token_keys = self.import_token_keys(keyring, &tables, options.max_lease_ttl)?;
        let (cubbyholes, mut lockouts) = (cubbyholes::Cubbyholes::find(tree, &tables)?, StoredLockouts::new(self.now));
        for (namespace, mounts) in tree.all.iter().zip(&tables) {
            self.in_namespace(namespace, |this| {
                this.import_tokens(mounts, &cubbyholes, &token_keys)?;
                this.import_leases(mounts, &token_keys)?;
                this.import_lockouts(mounts, &options.user_lockout, &mut lockouts)
            })?;
        }
        self.put_setting(lockout::SETTING, &lockouts);
        self.import_settings(rotation)?;
        self.import_plugins(options)?;
        for namespace in &tree.all {
            self.in_namespace(namespace, Self::report_other_records)?;
        }
        self.import_audit()?;
        self.output.spill()
    }

    /// Returns the newest version that has run on the data. Refuses a newer major version, whose records may mean
    /// something else.
    fn check_version(&mut self) -> ImportResult<String> {
        let mut newest = (Vec::new(), String::new());
        import::for_each_key(self.source, "core/versions/", |key| {
            let text = key.trim_start_matches("core/versions/");
            let numbers: Vec<u64> = text.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect();
            if numbers > newest.0 {
                newest = (numbers, text.to_string());
            }
            Ok(())
        })?;
        let (product, (numbers, version)) = (self.product, newest);
        let (major, minor) = if product == Product::Vault { NEWEST_VAULT } else { NEWEST_OPENBAO };
        let reason =
            format!("{product:?} {version} is newer than {major}.{minor}, the newest version that this release knows");
        match numbers[..] {
            [found, ..] if found > major => return Err(ImportError::Failed(format!("{reason}: upgrade Holdfast"))),
            [found, next, ..] if (found, next) > (major, minor) => {
                self.report.note_change("sys/version-history", format!("{reason}: it may have settings that are lost"));
            }
            _ => {}
        }
        Ok(version)
    }

    /// Calls `convert` with the rest of the key and with the value of each record below `prefix`. A record that is
    /// [`ImportError::Unusable`] is reported below `path`.
    fn for_each(
        &mut self,
        prefix: &str,
        path: &str,
        mut convert: impl FnMut(&mut Self, &str, &[u8]) -> ImportResult<()>,
    ) -> ImportResult<()> {
        let source = self.source;
        import::for_each_key(source, prefix, |key| {
            let name = key.strip_prefix(prefix).unwrap_or(key);
            let converted = convert(self, name, &source.get(key)?.unwrap_or_default());
            self.report.or_leave_out(&format!("{path}{name}"), converted)?;
            self.output.spill()
        })
    }

    fn get_object(&self, key: &str) -> ImportResult<Option<Object>> {
        self.source.get(key)?.map(|bytes| Object::parse(&bytes)).transpose()
    }

    /// Returns a record that is text; an empty text if there is none.
    fn get_text(&self, key: &str) -> ImportResult<String> {
        let text = String::from_utf8(self.source.get(key)?.unwrap_or_default());
        text.map_err(|_| ImportError::unusable(format!("the record {key:?} is not text")))
    }

    fn put_setting<T: Record>(&mut self, name: &str, setting: &T) {
        self.output.put_record(holdfast_node::state::settings::key(name), setting);
    }
}

/// Only OpenBao has a record for each mount, and has renamed the copy of the root key.
fn detect_product(source: &dyn ForeignRecords) -> ImportResult<Product> {
    let has = |prefix| Ok::<_, ImportError>(!source.keys(prefix, "", 1)?.is_empty());
    Ok(if has("core/mounts/")? || has("core/root-key")? { Product::OpenBao } else { Product::Vault })
}

/// Turns an unusable record into the end of the import, where leaving it out would lift a restriction.
fn required<T>(what: &str, result: ImportResult<T>) -> ImportResult<T> {
    result.map_err(|error| match error {
        ImportError::Unusable(reason) => ImportError::Failed(format!("{what} cannot be imported: {reason}")),
        failed => failed,
    })
}
