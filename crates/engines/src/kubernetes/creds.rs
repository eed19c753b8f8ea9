//! Creates the token of a lease with its objects, and deletes these.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::{Api, Object, ObjectKind};
use super::role::{self, Role};
use super::{Question, config};
use crate::template::log_kept_user;
use holdfast_backend::intent::require_undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::ttl::{self, TtlBounds, TtlRequest};
use holdfast_backend::{Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease};

/// The API server issues no token for a shorter time.
const TOKEN_TTL_MIN: Duration = Duration::from_secs(600);

/// The secret of a lease.
#[derive(Serialize, Deserialize)]
pub(super) struct LeasedObjects {
    pub namespace: String,
    /// In the order of their creation.
    pub objects: Vec<Object>,
    /// The address of the API server at that time.
    pub url: String,
}

/// The intent to create a token.
#[derive(Serialize, Deserialize)]
pub(super) struct NewToken {
    namespace: String,
    account: String,
    /// The name of all new objects.
    name: String,
    /// The objects to create, each with its fields.
    objects: Vec<(ObjectKind, Value)>,
    metadata: Value,
    audiences: Vec<String>,
    ttl: Duration,
    warning: Option<String>,
    /// Whether the name has no random part.
    may_repeat: bool,
}

/// `creds/{name}`.
pub(super) async fn begin_creation(call: Call<'_>, name: &str) -> Result<Effect> {
    let (request, name) = (call.request, &name.to_lowercase());
    let role =
        role::load(call.txn, name).await?.ok_or_else(|| Error::invalid(format!("role '{name}' does not exist")))?;
    call.txn.get(config::KEY).await?.ok_or_else(config::missing_error)?;
    let (listed, selector) = (&role.allowed_kubernetes_namespaces, role.selector()?);
    let namespace = match (request.text("kubernetes_namespace")?.filter(|name| !name.is_empty()), &listed[..]) {
        (Some(given), _) => given,
        (None, [only]) if only != "*" && selector.is_none() => only.clone(),
        (None, _) => {
            return Err(Error::field("kubernetes_namespace", "is required unless the role has a single namespace"));
        }
    };
    if !namespace.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
        return Err(Error::field("kubernetes_namespace", "expected lower-case letters, digits and dashes"));
    }
    match (selector, call.told) {
        _ if listed.iter().any(|allowed| allowed == "*" || *allowed == namespace) => {}
        (Some(_), None) => return Ok(Effect::Ask(json!(Question::NamespaceLabels(namespace)))),
        (Some(selector), Some(labels)) if selector.matches_labels(labels) => {}
        _ => return Err(Error::field("kubernetes_namespace", &format!("the role does not allow {namespace:?}"))),
    }
    let is_cluster_wide = request.flag("cluster_role_binding")?.unwrap_or_default();
    if is_cluster_wide && role.role_kind() != ObjectKind::ClusterRole {
        return Err(Error::invalid("a ClusterRoleBinding cannot ref a Role"));
    }
    if is_cluster_wide && !listed.iter().any(|allowed| allowed == "*") {
        return Err(Error::field("cluster_role_binding", "needs a role whose allowed_kubernetes_namespaces is *"));
    }
    let asked = request.duration("ttl")?.filter(|ttl| !ttl.is_zero()).unwrap_or(role.token_default_ttl);
    let bounds = TtlBounds { default: call.default_lease, max: ttl::min_nonzero(role.token_max_ttl, call.max_lease) };
    let (ttl, warning) = bounds.grant(&TtlRequest { ttl: asked, ..TtlRequest::default() });
    let (account, name, objects, may_repeat) = match role.service_account_name.as_str() {
        "" => {
            let account = role.render_name(&call, name)?;
            let may_repeat = account == role.render_name(&call, name)?;
            let objects = plan_objects(&role, &namespace, &account, is_cluster_wide)?;
            (account.clone(), account, objects, may_repeat)
        }
        // Only the deletion of an object ends a token, so this one is bound to an empty Secret.
        existing => {
            let name = format!("holdfast-lease-{}", call.entropy.uuid());
            (existing.to_string(), name, vec![(ObjectKind::Secret, json!({}))], false)
        }
    };
    let mut labels = role.extra_labels;
    labels.insert("app.kubernetes.io/managed-by".into(), "holdfast".into());
    let metadata = json!({ "name": name, "labels": labels, "annotations": role.extra_annotations });
    let audiences =
        request.list("audiences")?.filter(|names| !names.is_empty()).unwrap_or(role.token_default_audiences);
    let intent = NewToken { namespace, account, name, objects, metadata, audiences, ttl, warning, may_repeat };
    Ok(Effect::Act(ExternalIntent(json!(intent))))
}

/// The binding comes last, so that it never binds an existing account or role with the same name.
fn plan_objects(role: &Role, namespace: &str, name: &str, is_cluster_wide: bool) -> Result<Vec<(ObjectKind, Value)>> {
    let mut objects = vec![(ObjectKind::ServiceAccount, json!({}))];
    objects.extend(role.rules()?.map(|rules| (role.role_kind(), json!({ "rules": rules }))));
    let bound = if role.kubernetes_role_name.is_empty() { name } else { &role.kubernetes_role_name };
    let binding = json!({
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": role.role_kind(), "name": bound },
        "subjects": [{ "kind": ObjectKind::ServiceAccount, "name": name, "namespace": namespace }],
    });
    objects.push((if is_cluster_wide { ObjectKind::ClusterRoleBinding } else { ObjectKind::RoleBinding }, binding));
    Ok(objects)
}

impl NewToken {
    pub async fn create(self, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        let api = Api::connect(&mut outside).await?;
        let mut made = LeasedObjects { namespace: self.namespace.clone(), objects: Vec::new(), url: api.0.url.clone() };
        let (token, lifetime) = match self.create_all(&api, &mut made).await {
            Ok(issued) => issued,
            Err(error) if made.objects.is_empty() => return Err(error),
            // A rollback does not know which objects of such a name are its own.
            Err(error) if self.may_repeat => {
                return Err(made.delete(outside).await.map_or_else(require_undo, |()| error));
            }
            Err(error) => return Err(require_undo(error)),
        };
        let data = json!({
            "service_account_name": self.account,
            "service_account_namespace": self.namespace,
            "service_account_token": token,
        });
        let shortened = (lifetime < self.ttl)
            .then(|| format!("Kubernetes has limited the token to {} seconds", lifetime.as_secs()));
        let lease =
            NewLease { secret: json!(made), ttl: self.ttl.min(lifetime), max_ttl: Duration::ZERO, renewable: false };
        let warnings = self.warning.into_iter().chain(shortened).collect();
        Ok(ExternalResult { data: data.as_object().cloned(), warnings, lease: Some(lease), writes: Vec::new() })
    }

    async fn create_all(&self, api: &Api, made: &mut LeasedObjects) -> Result<(String, Duration)> {
        for (kind, fields) in &self.objects {
            let mut body = fields.clone();
            body["metadata"] = self.metadata.clone();
            let uid = api.create(*kind, &self.namespace, &body).await?;
            made.objects.push(Object { kind: *kind, name: self.name.clone(), uid });
        }
        let secret = made.objects.iter().find(|object| object.kind == ObjectKind::Secret);
        // The token ends with the objects, so the lease may be shorter.
        api.request_token(&self.namespace, &self.account, self.ttl.max(TOKEN_TTL_MIN), &self.audiences, secret).await
    }

    pub async fn roll_back(self, outside: ExternalContext<'_>) -> Result<()> {
        if self.may_repeat {
            log_kept_user(outside.mount, &self.account);
            return Ok(());
        }
        let objects =
            self.objects.iter().map(|(kind, _)| Object { kind: *kind, name: self.name.clone(), uid: String::new() });
        LeasedObjects { objects: objects.collect(), namespace: self.namespace, url: String::new() }
            .delete(outside)
            .await
    }
}

impl LeasedObjects {
    pub async fn delete(self, mut outside: ExternalContext<'_>) -> Result<()> {
        // Vault has bound its tokens of existing accounts to nothing.
        if self.objects.is_empty() {
            return Ok(());
        }
        let api = Api::connect(&mut outside).await?;
        let present = self.delete_at(&api).await;
        let former = match api.0.load_former(&mut outside, &self.url).await? {
            Some(config) => Some(async { self.delete_at(&Api::with_config(config, &mut outside).await?).await }.await),
            None => None,
        };
        api.0.confirm_deletion(&self.url, present, former)
    }

    /// Deletes all objects at the same time: each deletion ends the token's rights, even if another one fails. Returns whether
    /// one has existed.
    async fn delete_at(&self, api: &Api) -> Result<bool> {
        let deletions =
            futures_util::future::join_all(self.objects.iter().map(|object| api.delete(&self.namespace, object)));
        let have_existed = deletions.await.into_iter().collect::<Result<Vec<bool>>>()?;
        Ok(have_existed.contains(&true))
    }
}
