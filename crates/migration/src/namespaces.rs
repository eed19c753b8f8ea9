//! Finds the namespaces of OpenBao. Each has the records of a whole server below `namespaces/UUID/`, including the
//! list of its children. The format of Vault Enterprise is not public, so its namespaces stay behind.

use std::collections::{BTreeMap, BTreeSet};

use super::mounts::{MountTable, PrefixedRecords, parse_uuid};
use super::{Conversion, detect_product, required};
use holdfast_backend::catalog::Catalog;
use holdfast_backend::import::{
    FindingKind, ForeignRecords, ImportError, ImportResult, Object, Product, Report, salted_hmac, salted_sha1,
};
use holdfast_backend::logical::namespace::{ROOT, check_name, parse_path};
use holdfast_base::runtime::Entropy;
use holdfast_node::namespace::NamespaceRecord;

/// The root or a child.
pub(super) struct OldNamespace<'a> {
    /// That of the root is never stored.
    pub record: NamespaceRecord,
    pub source: PrefixedRecords<'a>,
    /// Empty unless the namespace is locked.
    unlock_key: String,
}

impl OldNamespace<'_> {
    /// Returns the name under which this namespace stores a token.
    pub(super) fn salted_id(&self, token: &str) -> ImportResult<String> {
        let salt = self.source.get("sys/token/salt")?.unwrap_or_default();
        let salt = String::from_utf8_lossy(&salt);
        Ok(if token.contains('.') { format!("h{}", salted_hmac(&salt, token)) } else { salted_sha1(&salt, token) })
    }
}

/// The namespaces that are imported.
pub(super) struct NamespaceTree<'a> {
    /// The root is the first, and each parent comes before its children.
    pub all: Vec<OldNamespace<'a>>,
    /// Positions in `all`, by the id that the API shows.
    positions: BTreeMap<String, usize>,
    /// Findings about the namespaces themselves.
    pub report: Report,
}

impl<'a> NamespaceTree<'a> {
    /// `is_unsealed` says whether `source` can decrypt the namespace with this UUID and a seal of its own.
    pub(super) fn read(
        source: &'a dyn ForeignRecords,
        is_unsealed: &dyn Fn(&str) -> bool,
        entropy: &Entropy,
    ) -> ImportResult<NamespaceTree<'a>> {
        let root = OldNamespace {
            record: NamespaceRecord { public_id: ROOT.into(), ..NamespaceRecord::default() },
            source: PrefixedRecords { all: source, prefix: String::new() },
            unlock_key: String::new(),
        };
        let positions = BTreeMap::from([(ROOT.to_string(), 0)]);
        let mut tree = NamespaceTree { all: vec![root], positions, report: Report::default() };
        if detect_product(source)? == Product::Vault {
            if !source.keys("namespaces/", "", 1)?.is_empty() || !source.keys("core/namespaces", "", 1)?.is_empty() {
                let reason = "the namespaces of Vault Enterprise stay behind: copy them with `migrate from-server`";
                tree.report.leave_out("sys/namespaces/", reason);
            }
            return Ok(tree);
        }
        let (mut next, mut numbers) = (0, BTreeSet::from([0_u32]));
        while let Some(parent) = tree.all.get(next) {
            let (children, parent) = (read_children(source, &parent.source.prefix)?, parent.record.clone());
            for old in children {
                let path = required("a namespace", old.text("path"))?;
                let parsed = tree.parse_child(source, &parent, &old, is_unsealed).map_err(|error| match error {
                    ImportError::Unusable(reason) => ImportError::Unusable(format!(
                        "{reason}; its mounts, policies, tokens, leases and namespaces stay behind"
                    )),
                    failed => failed,
                });
                let Some(mut child) = tree.report.or_leave_out(&path, parsed)? else { continue };
                while !numbers.insert(child.record.number) {
                    child.record.number = u32::from_be_bytes(entropy.bytes());
                }
                tree.report.count("sys/namespaces/", "namespaces");
                tree.positions.insert(child.record.public_id.clone(), tree.all.len());
                tree.all.push(child);
            }
            next += 1;
        }
        if tree.all.len() > 1 {
            let reason = "each namespace has the default limits of requests and storage: raise those of large teams";
            tree.report.note_change("sys/quotas/namespace/", reason);
        }
        Ok(tree)
    }

    pub(super) fn root(&self) -> &OldNamespace<'a> {
        &self.all[0]
    }

    /// Returns the namespace that the suffix of an id names, or else the root.
    pub(super) fn of_id(&self, id: &str) -> &OldNamespace<'a> {
        let position = id.rsplit_once('.').and_then(|(_, suffix)| self.positions.get(suffix));
        &self.all[position.copied().unwrap_or(0)]
    }

    /// Returns whether an entity or a group is from a namespace above that of `group`; false if either is left out.
    ///
    /// # Errors
    /// If it is from below or beside. Without the membership, it could lose a denying policy or a second factor.
    pub(super) fn is_upper_member(&self, member: &str, group: &str) -> ImportResult<bool> {
        let is_left_out =
            |id: &str| id.rsplit_once('.').is_some_and(|(_, suffix)| !self.positions.contains_key(suffix));
        let (upper, lower) = (self.of_id(member).record.path.as_str(), self.of_id(group).record.path.as_str());
        if upper == lower || is_left_out(member) || is_left_out(group) {
            return Ok(false);
        }
        match lower.starts_with(upper) {
            true => Ok(true),
            false => Err(ImportError::unusable(format!(
                "the group {group} has the member {member} of {upper:?}, which is below or beside its namespace: remove \
                 that member, and save a new snapshot"
            ))),
        }
    }

    /// Returns the child without its number.
    fn parse_child(
        &mut self,
        source: &'a dyn ForeignRecords,
        parent: &NamespaceRecord,
        old: &Object,
        is_unsealed: &dyn Fn(&str) -> bool,
    ) -> ImportResult<OldNamespace<'a>> {
        let (path, public_id, uuid) = (parse_path(&old.text("path")?)?, old.text("id")?, old.text("uuid")?);
        check_name(path.strip_prefix(parent.path.as_str()).unwrap_or_default().trim_end_matches('/'))?;
        if old.flag("tainted")? {
            return Err(ImportError::unusable("the old server was deleting this namespace"));
        }
        if public_id.is_empty() || self.positions.contains_key(&public_id) {
            return Err(ImportError::unusable("its id is missing, or is that of another namespace"));
        }
        if has_own_seal(source, &uuid)? {
            if !is_unsealed(&uuid) {
                let flag = format!("-namespace-unseal-key={}=KEY", path.trim_end_matches('/'));
                return Err(ImportError::unusable(format!("it has a seal of its own, and {flag} is missing")));
            }
            self.report.note_change(path.as_str(), "it has lost its own seal: the seal of the cluster opens it now");
        }
        let record = NamespaceRecord {
            ancestors: parent
                .ancestors
                .iter()
                .copied()
                .chain((!parent.id().is_root()).then_some(parent.number))
                .collect(),
            path,
            public_id,
            uuid: parse_uuid(&uuid)?,
            custom_metadata: old.text_map("custom_metadata")?,
            ..NamespaceRecord::default()
        };
        let source = PrefixedRecords { all: source, prefix: storage_prefix(&uuid) };
        Ok(OldNamespace { record, source, unlock_key: old.text("unlock_key")? })
    }
}

pub(super) fn storage_prefix(uuid: &str) -> String {
    format!("namespaces/{uuid}/")
}

/// Returns the records of the children of the namespace whose keys begin with `prefix`.
pub(super) fn read_children(source: &dyn ForeignRecords, prefix: &str) -> ImportResult<Vec<Object>> {
    let keys = source.keys(&format!("{prefix}core/namespaces/"), "", usize::MAX)?;
    keys.iter().map(|key| required("a namespace", Object::parse(&source.get(key)?.unwrap_or_default()))).collect()
}

pub(super) fn has_own_seal(source: &dyn ForeignRecords, uuid: &str) -> ImportResult<bool> {
    Ok(!source.keys(&format!("{}core/keyring", storage_prefix(uuid)), "", 1)?.is_empty())
}

impl<'a> Conversion<'a> {
    /// Runs `work` with the old records, the new keys and the paths of a namespace. Call it only from the root.
    pub(super) fn in_namespace<T>(
        &mut self,
        namespace: &'a OldNamespace<'a>,
        work: impl FnOnce(&mut Self) -> ImportResult<T>,
    ) -> ImportResult<T> {
        let (tree, path) = (self.tree, &namespace.record.path);
        if path.is_empty() {
            return work(self);
        }
        let whole = std::mem::take(&mut self.report);
        self.enter(namespace);
        let result = work(self);
        self.enter(tree.root());
        let part = std::mem::replace(&mut self.report, whole);
        self.add_report(path, part);
        result.map_err(|error| ImportError::Failed(format!("in the namespace {path:?}: {error}")))
    }

    /// Adds a child to the registry. Its old unlock key stays valid.
    pub(super) fn register_namespace(&mut self, catalog: &Catalog, mounts: &MountTable) {
        let OldNamespace { record, unlock_key, .. } = self.namespace;
        if record.id().is_root() {
            return;
        }
        let lock = (!unlock_key.is_empty()).then(|| self.output.salt.hash(unlock_key));
        NamespaceRecord { lock, ..record.clone() }.create(&mut self.output);
        let mut backends =
            mounts.records().filter_map(|it| catalog.find(&it.kind, it.path.starts_with("auth/"), &it.options));
        if backends.any(|backend| backend.describe().uses_host) {
            let reason = format!(
                "its mounts can use the server's cloud identity, files, proxy and local addresses only if \
                 sys/config/host-access/{} allows it",
                record.path.trim_end_matches('/')
            );
            self.report.note_change("", reason);
        }
    }

    /// Returns whether an object with this id of a namespace belongs to the current one.
    ///
    /// # Errors
    /// If it belongs to another imported namespace, whose callers it may restrict.
    pub(super) fn is_own(&self, id: &str) -> ImportResult<bool> {
        let is_own = id.is_empty() || id == self.namespace.record.public_id;
        if !is_own && self.tree.positions.contains_key(id) {
            return Err(ImportError::Failed(format!(
                "an object of the namespace with the id {id:?} is stored in another one: use `migrate from-server`"
            )));
        }
        Ok(is_own)
    }

    /// Refuses an object that does not belong to the current namespace.
    pub(super) fn check_namespace(&self, id: &str) -> ImportResult<()> {
        if self.is_own(id)? { Ok(()) } else { Err(ImportError::unusable("its namespace is left out")) }
    }

    fn enter(&mut self, namespace: &'a OldNamespace<'a>) {
        self.namespace = namespace;
        self.source = &namespace.source;
        self.output.namespace = namespace.record.id();
    }

    fn add_report(&mut self, prefix: &str, part: Report) {
        for (path, counts) in part.imported {
            let all = self.report.imported.entry(format!("{prefix}{path}")).or_default();
            for (what, count) in counts {
                *all.entry(what).or_default() += count;
            }
        }
        for finding in part.findings {
            let path = format!("{prefix}{}", finding.path);
            match finding.kind {
                FindingKind::LeftOut => self.report.leave_out(path, finding.reason),
                FindingKind::Changed => self.report.note_change(path, finding.reason),
            }
        }
        self.report.unlisted_findings += part.unlisted_findings;
    }
}
