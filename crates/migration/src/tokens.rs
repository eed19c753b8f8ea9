//! Imports service tokens with their cubbyholes, token roles, and the keys of signed tokens and batch tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Conversion;
use super::cubbyholes::Cubbyholes;
use super::keys::ForeignKeyring;
use super::mounts::MountTable;
use holdfast_backend::import::{ForeignLogin, ForeignRecords, ImportError, ImportResult, Object};
use holdfast_backend::policy::name;
use holdfast_backend::token::entry::Login;
use holdfast_backend::token::role::LegacyFieldNames;
use holdfast_backend::token::{self, Entry, Hash, Role, keys};
use holdfast_base::runtime::UnixTime;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::record_writer::RecordWriter;
use holdfast_node::token_store;
use holdfast_node::token_store::imported::{self, ImportedKeys};

const TOKENS: &str = "sys/token/id/";
const MOUNT: &str = "auth/token/";
const ACCESSORS_PATH: &str = "auth/token/accessors/";

/// Numbers of tokens that cannot be renewed, by the path of their login without its last part, and by the reason.
type UnrenewableTokens = BTreeMap<(String, String), u64>;

impl Conversion<'_> {
    /// `max_lease_ttl` is that of the old server.
    pub(super) fn import_token_keys(
        &mut self,
        keyring: &ForeignKeyring,
        tables: &[MountTable],
        max_lease_ttl: Duration,
    ) -> ImportResult<ImportedKeys> {
        let auth_mounts =
            tables.iter().flat_map(|table| table.records()).filter(|mount| mount.class == MountClass::Auth);
        let longest = auth_mounts.map(|mount| mount.max_lease_ttl).fold(max_lease_ttl, Duration::max);
        let keys = ImportedKeys {
            signing_key: self.get_text("core/index-header-hmac-key")?,
            batch_keys: keyring.iter().map(|(term, key)| (*term, *key.danger_expose())).collect(),
            imported: self.now,
            batch_until: self.now.plus(longest),
        };
        self.put_setting(imported::SETTING, &keys);
        Ok(keys)
    }

    pub(super) fn import_tokens(
        &mut self,
        mounts: &MountTable,
        cubbyholes: &Cubbyholes<'_>,
        keys: &ImportedKeys,
    ) -> ImportResult<()> {
        self.for_each("sys/token/roles/", "auth/token/roles/", |this, name, stored| {
            let role = parse_role(&Object::parse(stored)?)?;
            if role.no_default_policy && !has_policy_lists(&role) {
                let reason = "the old server ignored token_no_default_policy in this role: new tokens lack the policy \
                              `default` unless you turn the setting off";
                this.report.note_change(format!("auth/token/roles/{name}"), reason);
            }
            this.output.put_record(Role::key(name), &role);
            this.report.count(MOUNT, "roles");
            Ok(())
        })?;
        let mut unrenewable = UnrenewableTokens::new();
        self.for_each(TOKENS, TOKENS, |this, salted_id, stored| {
            let old = Object::parse(stored)?;
            let hash = this.output.salt.hash(&old.text("id")?);
            let imported = this.import_token(mounts, cubbyholes, keys, &old, salted_id, &mut unrenewable);
            let path = format!("{ACCESSORS_PATH}{}", old.text("accessor")?);
            if this.report.or_leave_out(&path, imported)? != Some(true) {
                // The new cluster ends the children and the leases of this token.
                this.output.put(keys::revocation_marker(&hash), b"");
            }
            Ok(())
        })?;
        for ((path, reason), count) in unrenewable {
            let reason = format!("tokens work until they expire, but cannot be renewed (number: {count}): {reason}");
            self.report.note_change(path, reason);
        }
        Ok(())
    }

    /// Returns false for a token that the old server had begun to revoke.
    fn import_token(
        &mut self,
        mounts: &MountTable,
        cubbyholes: &Cubbyholes<'_>,
        keys: &ImportedKeys,
        old: &Object,
        salted_id: &str,
        unrenewable: &mut UnrenewableTokens,
    ) -> ImportResult<bool> {
        let namespace = &self.namespace.record;
        let suffix = if namespace.id().is_root() { String::new() } else { format!(".{}", namespace.public_id) };
        let lease_key = format!("sys/expire/id/{}/{salted_id}{suffix}", old.text("path")?.trim_end_matches('/'));
        let lease = self.get_object(&lease_key)?.unwrap_or_default();
        let Some(mut entry) = parse_token(old, &lease)? else { return Ok(false) };
        self.check_namespace(&old.text("namespace_id")?)?;
        entry.namespace = namespace.number;
        entry.parent = self.find_parent(keys, &old.text("parent")?)?;
        if entry.accessor.is_empty() {
            entry.accessor = token::id::new_accessor(self.entropy) + &suffix;
        }
        if entry.policies == [name::RESPONSE_WRAPPING] {
            entry.wraps = Some(entry.path.clone());
        } else if entry.path.starts_with("auth/") && !entry.path.starts_with(MOUNT) {
            match self.import_login(mounts, &mut entry, &lease.object("auth")?) {
                Err(ImportError::Unusable(reason)) if std::mem::take(&mut entry.renewable) => {
                    let mount = entry.path.split_once("/login").map_or(entry.path.as_str(), |(mount, _)| mount);
                    *unrenewable.entry((format!("{mount}/"), reason)).or_default() += 1;
                }
                Ok(()) | Err(ImportError::Unusable(_)) => {}
                Err(failed) => return Err(failed),
            }
        }
        let salt = self.output.salt.clone();
        let hash = salt.hash(&old.text("id")?);
        self.import_cubbyholes(cubbyholes, &mut entry, &hash, old, salted_id)?;
        token_store::create(&mut self.output, &salt, &hash, &entry);
        self.report.count(MOUNT, "tokens");
        self.report_refused_policies(&format!("{ACCESSORS_PATH}{}", entry.accessor), &entry.policies);
        Ok(true)
    }

    /// A token whose parent has no record is valid in the old cluster, so it becomes an orphan.
    fn find_parent(&self, keys: &ImportedKeys, parent: &str) -> ImportResult<Option<Hash>> {
        if parent.is_empty() {
            return Ok(None);
        }
        let id = keys.inner_id(parent).unwrap_or_else(|| parent.to_string());
        // The parent may be in a namespace above.
        let namespace = self.tree.of_id(&id);
        let key = format!("{TOKENS}{}", namespace.salted_id(&id)?);
        Ok(namespace.source.get(&key)?.map(|_| self.output.salt.hash(&id)))
    }

    /// Binds the token to its auth method. `auth` is the part of its lease.
    fn import_login(&mut self, mounts: &MountTable, entry: &mut Entry, auth: &Object) -> ImportResult<()> {
        let found = mounts.route(&entry.path).and_then(|(mount, path)| Some((mount, mount.importer?, path)));
        let (mount, importer, path) = found.ok_or_else(|| ImportError::unusable("their auth method is left out"))?;
        let (uuid, accessor) = (mount.record.uuid, mount.record.accessor.clone());
        let own = entry.login.insert(Login { mount: uuid, accessor, data: BTreeMap::new() });
        let (internal_data, alias) = (auth.object("internal_data")?, auth.object("alias")?.text("name")?);
        let login = ForeignLogin {
            path,
            auth,
            issued: entry.created,
            internal_data: &internal_data,
            metadata: &entry.metadata,
            alias: &alias,
        };
        own.data = self.in_mount(mount, |import| importer.import_login(import, &login))?;
        Ok(())
    }
}

/// Returns the record without its parent and its login; `None` for a dead token. The end of a token is in its lease.
fn parse_token(old: &Object, lease: &Object) -> ImportResult<Option<Entry>> {
    let (policies, ttl) = (name::normalize_list(old.list("policies")?), old.duration("ttl")?);
    let expires = lease.time("expire_time")?;
    let is_endless = ttl.is_zero() && policies == [name::ROOT];
    let Ok(num_uses) = u64::try_from(old.integer("num_uses")?) else { return Ok(None) };
    if expires.is_none() && !is_endless {
        return Ok(None);
    }
    if let Some(field) = ["inline_policy", "no_identity_policies", "internal_meta"].iter().find(|name| old.is_set(name))
    {
        return Err(ImportError::unusable(format!(
            "without its {field} it would have other rights: its children and leases end too"
        )));
    }
    let created = UnixTime(old.integer("creation_time")?.saturating_mul(1_000_000_000));
    Ok(Some(Entry {
        accessor: old.text("accessor")?,
        policies,
        path: old.text("path")?,
        display_name: old.text("display_name")?,
        metadata: old.text_map("meta")?,
        // Only the lease has the fraction of the second.
        created: lease.time("issue_time")?.filter(|issued| issued.seconds() == created.seconds()).unwrap_or(created),
        creation_ttl: ttl,
        expires,
        renewed: lease.time("last_renewal_time")?,
        explicit_max_ttl: old.duration("explicit_max_ttl")?,
        period: old.duration("period")?,
        num_uses,
        renewable: lease.object("auth")?.flag("renewable")?,
        role: Some(old.text("role")?).filter(|role| !role.is_empty()),
        bound_cidrs: old.cidrs("bound_cidrs")?,
        entity_id: old.text("entity_id")?,
        ..Entry::default()
    }))
}

fn has_policy_lists(role: &Role) -> bool {
    [&role.allowed_policies, &role.disallowed_policies, &role.allowed_policies_glob, &role.disallowed_policies_glob]
        .iter()
        .any(|list| !list.is_empty())
}

fn parse_role(old: &Object) -> ImportResult<Role> {
    let params = old.token_params()?;
    if params.strictly_bind_ip {
        return Err(ImportError::unusable("token roles have no token_strictly_bind_ip"));
    }
    let older_max = old.duration("explicit_max_ttl")?;
    Ok(Role {
        allowed_policies: old.list("allowed_policies")?,
        disallowed_policies: old.list("disallowed_policies")?,
        allowed_policies_glob: old.list("allowed_policies_glob")?,
        disallowed_policies_glob: old.list("disallowed_policies_glob")?,
        orphan: old.flag("orphan")?,
        renewable: old.flag("renewable")?,
        path_suffix: old.text("path_suffix")?,
        bound_cidrs: params.bound_cidrs,
        explicit_max_ttl: if params.explicit_max_ttl.is_zero() { older_max } else { params.explicit_max_ttl },
        period: params.period,
        num_uses: params.num_uses,
        no_default_policy: params.no_default_policy,
        token_type: params.kind.unwrap_or_default(),
        allowed_entity_aliases: old
            .value("allowed_entity_aliases")
            .map(|_| old.list("allowed_entity_aliases"))
            .transpose()?,
        older_names: LegacyFieldNames {
            period: old.is_set("period"),
            explicit_max_ttl: !older_max.is_zero(),
            bound_cidrs: old.is_set("bound_cidrs"),
        },
    })
}
