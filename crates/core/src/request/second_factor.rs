//! The second factor of a login. If one is required, the login is stored for five minutes, and `sys/mfa/validate`
//! creates its token.
//!
//! The enforcements and methods of a namespace also hold below it. An entity's secrets are in its own namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::Core;
use crate::request::lockout::{LockoutPolicy, scoped_accessor};
use crate::request::login::ResolvedLogin;
use crate::request::revocations::last_move;
use holdfast_backend::logical::namespace::ROOT;
use holdfast_backend::logical::{Auth, Error, Request, Response, Result};
use holdfast_backend::{Login, MountTxn, json as record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_kv::totp::key::Key;
use holdfast_node::identity::lower_groups::LowerGroups;
use holdfast_node::identity::resolve::groups_with_ancestors;
use holdfast_node::identity::{Entity, Group};
use holdfast_node::mounts::table::{Mount, read_mount};
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Time limit for the second factor.
const PATIENCE: Duration = Duration::from_secs(300);

const WAITING: &str = "mfa/login/";
const ENDS: &str = "mfa/ends/";

/// Maximum number of expired logins that each new login deletes.
const SWEPT: usize = 10;

/// A login that waits for its second factor.
#[derive(Serialize, Deserialize)]
struct PendingLogin {
    /// UUID of the auth mount.
    mount: [u8; 16],
    /// Id of the mount's last move. Earlier releases have not stored it.
    #[serde(default)]
    last_move: Option<String>,
    path: String,
    entity: String,
    login: Login,
    until: UnixTime,
    /// Accepted methods, by the name of the enforcement.
    wanted: BTreeMap<String, Vec<String>>,
}

fn expiry_index_key(until: UnixTime, id: &str) -> String {
    format!("{ENDS}{:012}.{id}", until.seconds())
}

fn names_mount(enforcement: &Enforcement, mount: &Mount) -> bool {
    enforcement.auth_method_accessors.contains(&mount.accessor) || enforcement.auth_method_types.contains(&mount.kind)
}

fn names_entity(enforcement: &Enforcement, entity: &Entity, groups: &[Group]) -> bool {
    // The heir of a merge logs in with the aliases of the other entities.
    std::iter::once(&entity.id).chain(&entity.merged).any(|id| enforcement.identity_entity_ids.contains(id))
        || groups.iter().any(|group| enforcement.identity_group_ids.contains(&group.id))
}

/// Returns the numbers and ids of a namespace and its ancestors.
fn levels_upward(namespace: &Namespace) -> Vec<(NamespaceId, &str)> {
    let children = namespace.lineage().rev().map(|record| (record.id(), record.public_id.as_str()));
    children.chain([(NamespaceId::ROOT, ROOT)]).collect()
}

impl Core {
    /// Returns the mount that stores the data of second factors.
    async fn identity_mount(&self, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<std::sync::Arc<Mount>> {
        let router = self.mounts.table_of(unsealed, namespace).await?;
        let found = router.by_path("identity/").map(|found| std::sync::Arc::clone(&found.record));
        found.ok_or_else(|| Error::Internal("there is no identity mount".into()))
    }

    /// Returns the enforcements for logins in the transaction's namespace. The name of an ancestor's begins with the id of
    /// its namespace and a slash, so that a child cannot replace it.
    pub(crate) async fn enforcements(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
    ) -> Result<BTreeMap<String, Enforcement>> {
        let (namespace, mut all) = (self.mounts.namespaces.require(unsealed, txn.namespace()).await?, BTreeMap::new());
        for (owner, public_id) in levels_upward(&namespace) {
            let identity = self.identity_mount(unsealed, owner).await?;
            let stored: Option<BTreeMap<String, Enforcement>> =
                record::get(&mut MountView::new(txn, identity.namespace, &identity.uuid), ENFORCEMENTS).await?;
            for (name, enforcement) in stored.unwrap_or_default() {
                all.insert(if owner == namespace.id() { name } else { format!("{public_id}/{name}") }, enforcement);
            }
        }
        Ok(all)
    }

    /// Refuses a member from above if an enforcement names one of its groups here: its login has not seen that group.
    /// The membership may be newer than the enforcement, indirect or imported.
    pub(crate) async fn check_lower_enforcements(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        lower: &[LowerGroups],
    ) -> Result<()> {
        let all = self.enforcements(unsealed, txn).await?;
        let named: BTreeSet<&String> = all.values().flat_map(|one| &one.identity_group_ids).collect();
        let mut groups = lower.iter().flat_map(|level| &level.groups);
        match groups.find(|group| named.contains(&group.record.id)) {
            Some(group) => Err(Error::Forbidden(format!(
                "permission denied: the group {} needs a second factor, which a login above its namespace cannot check",
                group.record.id
            ))),
            None => Ok(()),
        }
    }

    /// Returns the paths of the namespaces at and below `top` that have an enforcement with this method.
    pub(crate) async fn namespaces_with_mfa_method(
        &self,
        unsealed: &UnsealedKeys,
        top: &Namespace,
        id: &String,
    ) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        for namespace in self.mounts.namespaces.subtree_where(unsealed, top.clone(), |_| true).await? {
            // A namespace that is deleted meanwhile has no mounts.
            let Ok(identity) = self.identity_mount(unsealed, namespace.id()).await else { continue };
            let mut reads = self.state.begin_in(unsealed, namespace.id());
            let stored: Option<BTreeMap<String, Enforcement>> =
                record::get(&mut MountView::new(&mut reads, identity.namespace, &identity.uuid), ENFORCEMENTS).await?;
            if stored.unwrap_or_default().values().any(|one| one.mfa_method_ids.contains(id)) {
                paths.extend(namespace.path_from(top.id()).map(String::from));
            }
        }
        Ok(paths)
    }

    /// Returns a method of the transaction's namespace or of an ancestor.
    pub(crate) async fn usable_mfa_method(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        id: &str,
    ) -> Result<Option<MfaMethod>> {
        let namespace = self.mounts.namespaces.require(unsealed, txn.namespace()).await?;
        for (owner, _) in levels_upward(&namespace) {
            let identity = self.identity_mount(unsealed, owner).await?;
            let mut data = MountView::new(txn, identity.namespace, &identity.uuid);
            let method: Option<MfaMethod> = record::get(&mut data, &format!("{METHODS}{id}")).await?;
            if method.is_some() {
                return Ok(method);
            }
        }
        Ok(None)
    }

    /// Returns a response that asks for the second factor, or `None` if the login requires none or the request contains
    /// it.
    pub(crate) async fn require_second_factor(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        mount: &Mount,
        request: &Request,
        login: &Login,
        entity: &Entity,
    ) -> Result<Option<Response>> {
        let wanted = self.required_factors(unsealed, txn, mount, entity).await?;
        if wanted.is_empty() {
            return Ok(None);
        }
        if let Some(given) = request.headers.get("x-vault-mfa") {
            let given = parse_mfa_header(given);
            return self.check_factors(unsealed, txn, &entity.id, &wanted, &given).await.map(|_| None);
        }
        let mut constraints = Map::new();
        for (name, methods) in &wanted {
            let mut any = Vec::new();
            for method in methods {
                let known = self.usable_mfa_method(unsealed, txn, method).await?;
                let name = known.map(|known| known.name).unwrap_or_default();
                any.push(json!({ "type": "totp", "id": method, "uses_passcode": true, "name": name }));
            }
            constraints.insert(name.clone(), json!({ "any": any }));
        }
        let identity = self.identity_mount(unsealed, txn.namespace()).await?;
        let mut data = MountView::new(txn, identity.namespace, &identity.uuid);
        let now = self.state.time.for_access();
        for name in data.list(ENDS, "", SWEPT).await? {
            let Some((seconds, id)) = name.split_once('.') else { continue };
            if seconds.parse().is_ok_and(|seconds: i64| seconds < now.seconds()) {
                data.delete(&format!("{WAITING}{id}"));
                data.delete(&format!("{ENDS}{name}"));
            }
        }
        let (id, until) = (self.runtime.entropy.uuid(), now.plus(PATIENCE));
        let (path, login, entity) = (request.path.clone(), login.clone(), entity.id.clone());
        let waiting = PendingLogin {
            mount: mount.uuid,
            last_move: Some(last_move(mount).into()),
            path,
            entity,
            login,
            until,
            wanted,
        };
        record::put(&mut data, &format!("{WAITING}{id}"), &waiting);
        data.put(&expiry_index_key(until, &id), b"");
        let mfa_requirement = Some(requirement_to_json(&id, constraints));
        let auth = Auth { token_type: "default", mfa_requirement, ..Auth::default() };
        let text = "A login request was issued that is subject to MFA validation. Please make sure to validate the login by \
                    sending another request to sys/mfa/validate endpoint.";
        Ok(Some(Response { auth: Some(auth), ..Response::default() }.warn(text)))
    }

    /// Returns the accepted methods of each enforcement that covers this login.
    async fn required_factors(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        mount: &Mount,
        entity: &Entity,
    ) -> Result<BTreeMap<String, Vec<String>>> {
        let all = self.enforcements(unsealed, txn).await?;
        if all.is_empty() {
            return Ok(BTreeMap::new());
        }
        let groups = self.access.entities.groups_in_txn(txn, entity).await?;
        let holds = |one: &Enforcement| names_mount(one, mount) || names_entity(one, entity, &groups);
        Ok(all.into_iter().filter(|(_, one)| holds(one)).map(|(name, one)| (name, one.mfa_method_ids)).collect())
    }

    /// Returns whether an enforcement names the entity or one of its groups. Those of a mount hold for any entity.
    pub(crate) async fn has_own_enforcement(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entity: &Entity,
    ) -> Result<bool> {
        let all = self.enforcements(unsealed, txn).await?;
        let groups = self.access.entities.groups_in_txn(txn, entity).await?;
        Ok(all.values().any(|one| names_entity(one, entity, &groups)))
    }

    /// Returns whether an enforcement names the group or one that contains it.
    pub(crate) async fn is_group_enforced(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        id: &str,
    ) -> Result<bool> {
        let all = self.enforcements(unsealed, txn).await?;
        let groups = groups_with_ancestors(txn, vec![id.to_string()]).await?;
        Ok(all.values().any(|one| groups.iter().any(|group| one.identity_group_ids.contains(&group.id))))
    }

    /// Returns whether an enforcement covers all logins at a mount of the transaction's namespace, if it were there.
    pub(crate) async fn is_mount_enforced(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        mount: &Mount,
    ) -> Result<bool> {
        Ok(self.enforcements(unsealed, txn).await?.values().any(|one| names_mount(one, mount)))
    }

    /// For each method for which the heir of a merge has no secret, gives it that of the first other entity with one.
    pub(crate) async fn inherit_mfa_secrets(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        heir: &str,
        others: &[String],
    ) -> Result<()> {
        let (namespace, mut methods) = (self.mounts.namespaces.require(unsealed, txn.namespace()).await?, Vec::new());
        for (owner, _) in levels_upward(&namespace) {
            let identity = self.identity_mount(unsealed, owner).await?;
            methods.extend(MountView::new(txn, identity.namespace, &identity.uuid).list_checked(METHODS).await?);
        }
        let identity = self.identity_mount(unsealed, txn.namespace()).await?;
        let mut data = MountView::new(txn, identity.namespace, &identity.uuid);
        for method in &methods {
            if data.get(&secret_key(method, heir)).await?.is_some() {
                continue;
            }
            for other in others {
                if let Some(secret) = data.get(&secret_key(method, other)).await? {
                    data.put(&secret_key(method, heir), &secret);
                    data.delete(&secret_key(method, other));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Serves `sys/mfa/validate`: checks the second factor and creates the token of the login.
    pub(crate) async fn finish_login(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
    ) -> Result<Response> {
        let id = request.required_text("mfa_request_id")?;
        let given = parse_mfa_payload(request)?;
        let identity = self.identity_mount(unsealed, txn.namespace()).await?;
        let mut data = MountView::new(txn, identity.namespace, &identity.uuid);
        let place = format!("{WAITING}{id}");
        let waiting: Option<PendingLogin> = record::get(&mut data, &place).await?;
        let waiting = waiting.filter(|waiting| waiting.until > self.state.time.for_access());
        let waiting = waiting.ok_or_else(|| Error::invalid("invalid request ID"))?;
        let passed = self.check_factors(unsealed, txn, &waiting.entity, &waiting.wanted, &given).await?;
        let mut data = MountView::new(txn, identity.namespace, &identity.uuid);
        // The commit that creates the token also deletes the login, so that a login gives only one token.
        data.delete(&place);
        data.delete(&expiry_index_key(waiting.until, &id));
        let uuid = waiting.mount;
        plant!("mfa-mount-from-view", let uuid = identity.uuid);
        // The request's path is not below the auth method, so no guard has added that mount to the read set.
        let mount = read_mount(txn, &uuid).await?;
        plant!("mfa-mount-from-view", let mount =
            self.mounts.mount_by_uuid(unsealed, &waiting.mount).await?.as_deref().cloned());
        let mount = mount.filter(|mount| !mount.disabling && waiting.path.starts_with(&mount.path));
        let mount = mount.filter(|mount| waiting.last_move.as_ref().is_none_or(|id| id == last_move(mount)));
        let mount = mount.ok_or_else(|| Error::invalid("the auth method of this login was disabled or moved"))?;
        let (entity, has_new_entity) = self.resolve_login_entity(unsealed, txn, &mount, &waiting.login).await?;
        // The code has proved only the entity that the login had at first.
        let Some(proved) = entity.as_ref().filter(|entity| entity.id == waiting.entity) else {
            return Err(Error::Forbidden(
                "permission denied: the entity of this login has changed; log in again".into(),
            ));
        };
        // An enforcement or a membership may be newer than the login.
        let required = self.required_factors(unsealed, txn, &mount, proved).await?;
        if let Some((name, _)) = required.iter().find(|(_, methods)| !methods.iter().any(|id| passed.contains(id))) {
            return Err(Error::Forbidden(format!(
                "permission denied: the enforcement {name:?} now requires another second factor; log in again"
            )));
        }
        let login = ResolvedLogin { login: waiting.login, path: &waiting.path, entity, has_new_entity };
        self.create_login_token(unsealed, txn, &mount, request, login).await
    }

    /// Checks that the codes satisfy all enforcements, and returns the ids of their methods. Each code is accepted only once.
    async fn check_factors(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        entity: &str,
        wanted: &BTreeMap<String, Vec<String>>,
        given: &BTreeMap<String, String>,
    ) -> Result<BTreeSet<String>> {
        let identity = self.identity_mount(unsealed, txn.namespace()).await?;
        let namespace = self.mounts.namespaces.require(unsealed, txn.namespace()).await?;
        let mut passed = BTreeSet::new();
        for (name, methods) in wanted {
            let mut reason = format!("{name:?} requires a code of one of the methods {}", methods.join(", "));
            for id in methods {
                if passed.contains(id) {
                    reason.clear();
                    break;
                }
                let Some(method) = self.usable_mfa_method(unsealed, txn, id).await? else {
                    reason.push_str(&format!("; the method {id} was deleted"));
                    continue;
                };
                let Some(code) = given.get(id).or_else(|| given.get(&method.name)) else { continue };
                let mut data = MountView::new(txn, identity.namespace, &identity.uuid);
                match self.check_code(&namespace, &mut data, entity, id, &method, code).await? {
                    Ok(()) => {
                        passed.insert(id.clone());
                        reason.clear();
                        break;
                    }
                    Err(why) => reason = why,
                }
            }
            if !reason.is_empty() {
                return Err(Error::Denied(vec![format!("failed to satisfy enforcement {name}. error: {reason}")]));
            }
        }
        Ok(passed)
    }

    async fn check_code(
        &self,
        namespace: &Namespace,
        data: &mut MountView<'_>,
        entity: &str,
        id: &str,
        method: &MfaMethod,
        code: &str,
    ) -> Result<Result<(), String>> {
        let place = secret_key(id, entity);
        let Some(mut key) = record::get::<Key>(data, &place).await? else {
            return Ok(Err("MFA secret for method not present for entity".into()));
        };
        let (now, boot) = (self.runtime.clock.now(), self.runtime.clock.boot());
        let rules = LockoutPolicy::new(method.max_validation_attempts);
        let scope = scoped_accessor(namespace.record(), id);
        if self.limits.lockouts.is_locked(&scope, entity, boot) {
            return Ok(Err("too many wrong codes: try again later".into()));
        }
        let Some(step) = key.find_matching_step(code.trim(), now) else {
            self.limits.lockouts.record_failure(&scope, entity, &rules, boot);
            return Ok(Err("failed to validate TOTP passcode".into()));
        };
        if key.used.contains(&step) {
            return Ok(Err("code already used; new code is available in the next time period".into()));
        }
        self.limits.lockouts.clear(&scope, entity);
        let oldest = key.time_step(now).saturating_sub(key.skew);
        key.used.retain(|used| *used >= oldest);
        key.used.push(step);
        record::put(data, &place, &key);
        Ok(Ok(()))
    }
}

/// Parses the header: `METHOD:CODE` or `METHOD:passcode=CODE`, separated by commas.
fn parse_mfa_header(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(',').filter_map(|one| one.trim().split_once(':'));
    pairs.map(|(method, code)| (method.to_string(), strip_passcode_prefix(code))).collect()
}

fn strip_passcode_prefix(text: &str) -> String {
    text.trim().strip_prefix("passcode=").unwrap_or(text.trim()).to_string()
}

/// Returns the codes in the body, by the id or name of their method.
fn parse_mfa_payload(request: &Request) -> Result<BTreeMap<String, String>> {
    let unfit = || Error::field("mfa_payload", "expected an object with a code for each method");
    let Some(Value::Object(given)) = request.data.get("mfa_payload") else { return Err(unfit()) };
    let code = |value: &Value| match value {
        Value::String(code) => Some(strip_passcode_prefix(code)),
        Value::Number(code) => Some(code.to_string()),
        Value::Array(codes) => codes.first().map(|code| strip_passcode_prefix(code.as_str().unwrap_or_default())),
        _ => None,
    };
    given.iter().map(|(method, value)| Ok((method.clone(), code(value).ok_or_else(unfit)?))).collect()
}

pub const METHODS: &str = "mfa/method/";

/// All enforcements are in one record, because each login reads them.
pub const ENFORCEMENTS: &str = "mfa/enforcements";

/// Settings of an MFA method, which define its codes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MfaMethod {
    pub name: String,
    pub issuer: String,
    pub period: u64,
    pub key_size: usize,
    pub qr_size: u32,
    pub algorithm: String,
    pub digits: u32,
    pub skew: u64,
    pub max_validation_attempts: u64,
}

impl Default for MfaMethod {
    fn default() -> MfaMethod {
        MfaMethod {
            name: String::new(),
            issuer: String::new(),
            period: 30,
            key_size: 20,
            qr_size: 200,
            algorithm: "SHA1".into(),
            digits: 6,
            skew: 1,
            max_validation_attempts: 5,
        }
    }
}

impl MfaMethod {
    pub(crate) fn to_json(&self, namespace: &Namespace, id: &str) -> Value {
        json!({
            "algorithm": self.algorithm,
            "digits": self.digits,
            "id": id,
            "issuer": self.issuer,
            "key_size": self.key_size,
            "max_validation_attempts": self.max_validation_attempts,
            "name": self.name,
            "namespace_id": namespace.public_id(),
            "namespace_path": namespace.path(),
            "period": self.period,
            "qr_size": self.qr_size,
            "skew": self.skew,
            "type": "totp",
        })
    }
}

/// A rule that requires a second factor for some logins: those that match any of the lists.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Enforcement {
    pub id: String,
    /// Accepted methods; a code of one of them is enough.
    pub mfa_method_ids: Vec<String>,
    pub auth_method_accessors: Vec<String>,
    pub auth_method_types: Vec<String>,
    pub identity_group_ids: Vec<String>,
    pub identity_entity_ids: Vec<String>,
}

impl Enforcement {
    pub(crate) fn named_lists_mut(&mut self) -> [(&'static str, &mut Vec<String>); 5] {
        [
            ("mfa_method_ids", &mut self.mfa_method_ids),
            ("auth_method_accessors", &mut self.auth_method_accessors),
            ("auth_method_types", &mut self.auth_method_types),
            ("identity_group_ids", &mut self.identity_group_ids),
            ("identity_entity_ids", &mut self.identity_entity_ids),
        ]
    }

    pub(crate) fn build_json(&mut self, namespace: &Namespace, name: &str) -> Value {
        let mut shown = json!({
            "id": self.id, "name": name, "namespace_id": namespace.public_id(), "namespace_path": namespace.path(),
        });
        for (field, list) in self.named_lists_mut() {
            shown[field] = json!(list);
        }
        shown
    }
}

/// Returns the storage key of the secret that an entity has for a method.
pub fn secret_key(method: &str, entity: &str) -> String {
    format!("mfa/secret/{method}/{entity}")
}

/// Returns the part of the response that lists the required second factors.
pub(crate) fn requirement_to_json(request: &str, constraints: Map<String, Value>) -> Value {
    json!({ "mfa_request_id": request, "mfa_constraints": constraints })
}
