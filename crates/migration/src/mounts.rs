//! Imports the mounts with their UUIDs and accessors, and lets each engine and auth method import its records.

use std::collections::BTreeMap;

use super::output::MountSink;
use super::{Conversion, ConvertOptions, required};
use holdfast_backend::catalog::check_options;
use holdfast_backend::import::{ForeignMount, ForeignRecords, Import, ImportError, ImportResult, Importer, Object};
use holdfast_backend::token::role::TokenType;
use holdfast_base::limits::MOUNTS_MAX;
use holdfast_node::mounts::table::{Mount, MountClass, TuneValue};
use holdfast_node::record_writer::RecordWriter;
use holdfast_plugins::import::PluginImporter;

const TABLES: [(&str, MountClass); 4] = [
    ("core/mounts", MountClass::Secret),
    ("core/local-mounts", MountClass::Secret),
    ("core/auth", MountClass::Auth),
    ("core/local-auth", MountClass::Auth),
];

const BUILT_IN_PATHS: [&str; 4] = ["auth/token/", "cubbyhole/", "identity/", "sys/"];

pub(super) struct ImportedMount {
    pub record: Mount,
    pub foreign: ForeignMount,
    /// `None` for a mount that the core serves.
    pub importer: Option<&'static dyn Importer>,
}

impl ImportedMount {
    /// Returns the records of this mount among those of its namespace.
    pub(super) fn old_records<'a>(&self, all: &'a dyn ForeignRecords) -> PrefixedRecords<'a> {
        let directory = if self.record.class == MountClass::Auth { "auth" } else { "logical" };
        PrefixedRecords { all, prefix: format!("{directory}/{}/", self.foreign.uuid) }
    }
}

/// The old mounts by path; `None` for one that is left out.
pub(super) struct MountTable(BTreeMap<String, Option<ImportedMount>>);

impl MountTable {
    /// Returns the mount of a path, unless it is left out, and the rest of the path.
    pub(super) fn route<'p>(&self, path: &'p str) -> Option<(&ImportedMount, &'p str)> {
        let mut splits = path.rmatch_indices('/').map(|(slash, _)| path.split_at(slash + 1));
        let (mount, rest) = splits.find_map(|(mount, rest)| Some((self.0.get(mount)?, rest)))?;
        Some((mount.as_ref()?, rest))
    }

    /// Returns one of the mounts that each cluster has.
    pub(super) fn built_in(&self, path: &str) -> ImportResult<&ImportedMount> {
        let found = self.0.get(path).and_then(Option::as_ref).filter(|mount| mount.record.is_built_in());
        found.ok_or_else(|| ImportError::Failed(format!("the snapshot has no usable mount at {path}")))
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Mount> {
        self.0.values().flatten().map(|mount| &mount.record)
    }
}

impl Conversion<'_> {
    pub(super) fn import_mounts(&mut self, options: &ConvertOptions) -> ImportResult<MountTable> {
        let mut table = MountTable(BTreeMap::new());
        for (key, class) in TABLES {
            for entry in required("the table of mounts", self.mount_entries(key))? {
                let prefix = if class == MountClass::Auth { "auth/" } else { "" };
                let path = format!("{prefix}{}", required("a mount", entry.text("path"))?);
                if required("a mount", self.is_empty_agent_registry(&entry))? {
                    continue;
                }
                let imported = self.import_mount(options, &entry, class, &path);
                let imported = self.report.or_leave_out(&path, imported)?;
                // A mount of a namespace may have the path of an imported one.
                let known = table.0.entry(path).or_default();
                *known = imported.or(known.take());
            }
        }
        for path in BUILT_IN_PATHS {
            table.built_in(path)?;
        }
        if table.records().count() > MOUNTS_MAX as usize {
            let reason =
                format!("there are more than {MOUNTS_MAX} mounts: they work, but no further one can be enabled");
            self.report.note_change("sys/mounts", reason);
        }
        Ok(table)
    }

    /// Each Vault 2 has this mount. Without records, the operator loses nothing.
    fn is_empty_agent_registry(&self, entry: &Object) -> ImportResult<bool> {
        Ok(entry.text("type").is_ok_and(|kind| kind == "agent_registry")
            && self.source.keys(&format!("logical/{}/", entry.text("uuid")?), "", 1)?.is_empty())
    }

    /// Calls `work` with the records of one mount.
    pub(super) fn in_mount<T>(&mut self, mount: &ImportedMount, work: impl FnOnce(&mut Import<'_>) -> T) -> T {
        work(&mut Import {
            product: self.product,
            mount: &mount.foreign,
            source: &mount.old_records(self.source),
            sink: &mut MountSink { output: &mut self.output, mount: &mount.record },
            report: &mut self.report,
            now: self.now,
            entropy: self.entropy,
        })
    }

    /// Returns the mounts of a table. OpenBao has a record for each mount, and Vault has one for the table.
    fn mount_entries(&self, key: &str) -> ImportResult<Vec<Object>> {
        let keys = self.source.keys(&format!("{key}/"), "", usize::MAX)?;
        match keys.is_empty() {
            true => self.get_object(key)?.unwrap_or_default().objects("entries"),
            false => keys.iter().map(|key| Ok(self.get_object(key)?.unwrap_or_default())).collect(),
        }
    }

    fn import_mount(
        &mut self,
        options: &ConvertOptions,
        entry: &Object,
        class: MountClass,
        path: &str,
    ) -> ImportResult<ImportedMount> {
        self.check_namespace(&entry.text("namespace_id")?)?;
        if entry.flag("tainted")? {
            return Err(ImportError::unusable("the old server was removing this mount"));
        }
        let mut record = Mount { namespace: self.namespace.record.number, ..parse_mount(entry, class, path)? };
        let (kind, is_auth) = (&record.kind.clone(), class == MountClass::Auth);
        let backend = options.catalog.find(kind, is_auth, &record.options);
        let importer = if record.is_built_in() {
            None
        } else if backend.is_none() && self.attach_plugin(options, entry, &mut record)? {
            Some(&PluginImporter as &dyn Importer)
        } else {
            let what = if is_auth { "auth method" } else { "secret engine" };
            let backend =
                backend.ok_or_else(|| ImportError::unusable(format!("this server has no {what} {kind:?}")))?;
            Some(
                backend
                    .describe()
                    .importer
                    .ok_or_else(|| ImportError::unusable(format!("the {what} {kind:?} has no import")))?,
            )
        };
        let foreign = ForeignMount {
            path: path.to_string(),
            kind: kind.clone(),
            uuid: entry.text("uuid")?,
            accessor: record.accessor.clone(),
            backend_aware_uuid: entry.text("backend_aware_uuid")?,
            options: record.options.clone(),
        };
        let mount = ImportedMount { record, foreign, importer };
        if let Some(importer) = importer {
            self.in_mount(&mount, |import| importer.import_records(import))?;
        }
        self.output.put_record(mount.record.key(), &mount.record);
        mount.record.add_to_index(&mut self.output);
        self.report.count(if is_auth { "sys/auth/" } else { "sys/mounts/" }, "mounts");
        Ok(mount)
    }
}

fn parse_mount(entry: &Object, class: MountClass, path: &str) -> ImportResult<Mount> {
    let config = entry.object("config")?;
    let kind = match entry.text("type")?.as_str() {
        "generic" => "kv".to_string(),
        "plugin" => config.text("plugin_name")?,
        kind @ ("ns_cubbyhole" | "ns_identity" | "ns_system" | "ns_token") => {
            kind.trim_start_matches("ns_").to_string()
        }
        kind => kind.to_string(),
    };
    let options = entry.text_map("options")?;
    check_options(&kind, &options)?;
    Ok(Mount {
        uuid: parse_uuid(&entry.text("uuid")?)?,
        class,
        path: path.to_string(),
        kind,
        description: entry.text("description")?,
        accessor: entry.text("accessor")?,
        options,
        default_lease_ttl: config.duration("default_lease_ttl")?,
        max_lease_ttl: config.duration("max_lease_ttl")?,
        tune: parse_tune(&config, class)?,
        local: entry.flag("local")?,
        seal_wrap: entry.flag("seal_wrap")?,
        external_entropy_access: entry.flag("external_entropy_access")?,
        ..Mount::default()
    })
}

fn parse_tune(config: &Object, class: MountClass) -> ImportResult<BTreeMap<String, TuneValue>> {
    let mut tune = Vec::new();
    for name in holdfast_core::api::sys::tune::LISTS.into_iter().filter(|name| config.is_set(name)) {
        tune.push((name, TuneValue::List(config.list(name)?)));
    }
    if config.is_set("listing_visibility") {
        tune.push(("listing_visibility", TuneValue::Text(config.text("listing_visibility")?)));
    }
    for name in ["force_no_cache", holdfast_core::api::sys::tune::TRIM_SLASHES] {
        if config.flag(name)? {
            tune.push((name, TuneValue::Flag(true)));
        }
    }
    let token_type = config.token_type("token_type")?;
    if let Some(kind) = token_type.filter(|kind| class == MountClass::Auth && *kind != TokenType::default()) {
        tune.push(("token_type", TuneValue::Text(kind.name().into())));
    }
    if config.is_set("user_lockout_config") {
        let lockout = config.object("user_lockout_config")?;
        let seconds = |name| Ok::<_, ImportError>(TuneValue::Number(lockout.integer(name)? / 1_000_000_000));
        tune.extend([
            ("user_lockout_threshold", TuneValue::Number(lockout.integer("lockout_threshold")?)),
            ("user_lockout_duration", seconds("lockout_duration")?),
            ("user_lockout_counter_reset_duration", seconds("lockout_counter_reset")?),
            ("user_lockout_disable", TuneValue::Flag(lockout.flag("disable_lockout")?)),
        ]);
    }
    Ok(tune.into_iter().map(|(name, value)| (name.to_string(), value)).collect())
}

pub(super) fn parse_uuid(text: &str) -> ImportResult<[u8; 16]> {
    let bytes = hex::decode(text.replace('-', "")).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| ImportError::unusable(format!("{text:?} is not a UUID")))
}

/// The records of one old mount or namespace, with keys relative to it.
pub(super) struct PrefixedRecords<'a> {
    pub all: &'a dyn ForeignRecords,
    pub prefix: String,
}

impl ForeignRecords for PrefixedRecords<'_> {
    fn get(&self, key: &str) -> ImportResult<Option<Vec<u8>>> {
        self.all.get(&format!("{}{key}", self.prefix))
    }

    fn keys(&self, prefix: &str, after: &str, limit: usize) -> ImportResult<Vec<String>> {
        let own = &self.prefix;
        let keys = self.all.keys(&format!("{own}{prefix}"), &format!("{own}{after}"), limit)?;
        Ok(keys.into_iter().map(|mut key| key.split_off(own.len())).collect())
    }
}
