//! `kubernetes`: pods log in with the token of their service account. The cluster's API server reviews that token.

mod import;

use std::collections::BTreeMap;

use http::header::AUTHORIZATION;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::cloud_api::{attach_question, current_reply};
use crate::{http_client, roles};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::logical::endpoint::{read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token_params::{self, OLDER};
use holdfast_backend::{
    Alias, Backend, BoxResult, Call, Description, Effect, ExternalContext, Login, Logins, RenewalLimits, TokenParams,
    json as record, jws,
};
use holdfast_base::limits;
use holdfast_outbound::Http;
use holdfast_outbound::kubernetes::{LabelSelector, credentials};

pub struct Kubernetes;

const CONFIG: &str = "config";

const CONFIG_FIELDS: &[Field] = &[
    Field::new("kubernetes_host", FieldKind::Text, "The URL of the API server.")
        .with_example("https://kubernetes.default.svc")
        .required_with(NO_HOST),
    Field::new(
        "kubernetes_ca_cert",
        FieldKind::Text,
        "The API server's CA certificate in PEM; by default that of this server's own pod.",
    )
    .main()
    .multiline()
    .user_data(),
    Field::new(
        "token_reviewer_jwt",
        FieldKind::Text,
        "A token that may review other tokens; by default that of this server's own pod, or else the token that logs \
         in. Never returned.",
    )
    .main()
    .secret(),
    Field::new(
        "disable_local_ca_jwt",
        FieldKind::Flag,
        "Ignores the CA certificate and the token of this server's own pod.",
    ),
    Field::new(
        "pem_keys",
        FieldKind::List,
        "Public keys of the cluster in PEM. A token that none of them has signed is refused without asking the API \
         server.",
    )
    .multiline(),
    Field::new(
        "disable_iss_validation",
        FieldKind::Flag,
        "Whether tokens of any issuer are sent to the API server, which checks the issuer, too; true by default.",
    )
    .defaults_to("true"),
    Field::new(
        "issuer",
        FieldKind::Text,
        "With disable_iss_validation=false, the issuer that tokens must name in `iss`.",
    ),
    Field::new(
        "use_annotations_as_alias_metadata",
        FieldKind::Flag,
        "Copies the annotations `vault.hashicorp.com/alias-metadata-KEY` of a service account into the metadata of \
         its alias, for templates of policies. The token that reviews others needs permission to read service \
         accounts.",
    ),
];
const CONFIG_SHOWN: &[Field] = &[
    field_named(CONFIG_FIELDS, "kubernetes_host"),
    field_named(CONFIG_FIELDS, "kubernetes_ca_cert"),
    field_named(CONFIG_FIELDS, "disable_local_ca_jwt"),
    field_named(CONFIG_FIELDS, "pem_keys"),
    field_named(CONFIG_FIELDS, "disable_iss_validation"),
    field_named(CONFIG_FIELDS, "issuer"),
    field_named(CONFIG_FIELDS, "use_annotations_as_alias_metadata"),
    Field::new("token_reviewer_jwt_set", FieldKind::Flag, "Whether a token_reviewer_jwt is stored."),
];
const OWN_ROLE_FIELDS: &[Field] = &[
    Field::new(
        "bound_service_account_names",
        FieldKind::List,
        "Service accounts that may log in; `*` is any. A new role needs this.",
    )
    .main(),
    Field::new(
        "bound_service_account_namespaces",
        FieldKind::List,
        "Namespaces whose service accounts may log in; `*` is any. A new role needs this, or a namespace selector.",
    )
    .main(),
    Field::new(
        "audience",
        FieldKind::Text,
        "The audience that the service account's token must have. Without it, tokens that were made for other services \
         can log in, too.",
    )
    .main(),
    Field::new(
        "alias_name_source",
        FieldKind::Text,
        "The name of the caller's alias; `serviceaccount_uid` by default.",
    )
    .defaults_to(BY_UID)
    .one_of(&[BY_UID, BY_NAME])
    .or_blank()
    .refused_with("invalid 'alias_name_source': {}"),
    Field::new(
        "bound_service_account_namespace_selector",
        FieldKind::Text,
        "Further namespaces whose service accounts may log in: a label selector of Kubernetes in JSON or YAML. The \
         token that reviews others needs permission to read namespaces.",
    )
    .multiline(),
];
const ROLE_FIELDS: &[Field] = joined![OWN_ROLE_FIELDS, &token_params::FIELDS];

static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs a pod in.",
        fields: &[
            Field::new("role", FieldKind::Text, "The name of the role.").required(),
            Field::new("jwt", FieldKind::Text, "The token of the pod's service account.").required().secret(),
        ],
        verbs: &[update("Returns a token.", serve!(log_in)).without_authentication()],
    },
    Endpoint {
        path: "config",
        about: "The Kubernetes cluster whose pods log in.",
        fields: CONFIG_FIELDS,
        verbs: &[
            read("Returns the configuration.", serve!(read_config)).with_response_fields(CONFIG_SHOWN),
            update("Replaces the configuration. For the same host, it keeps the keys and the checked issuer that it does not name.", serve!(write_config)).daily("Cluster").replaces_object(),
        ],
    },
    roles::list_endpoint::<Role>("role"),
    Endpoint {
        path: "role/{name}",
        about: "A role: which service accounts may log in, and the settings of their tokens.",
        fields: joined![ROLE_FIELDS, &[roles::NAME], &token_params::OLDER_FIELDS],
        verbs: &roles::role_operations::<Role>(ROLE_FIELDS),
    },
];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Config {
    kubernetes_host: String,
    kubernetes_ca_cert: String,
    token_reviewer_jwt: String,
    pem_keys: Vec<String>,
    disable_local_ca_jwt: bool,
    disable_iss_validation: bool,
    issuer: String,
    use_annotations_as_alias_metadata: bool,
}

impl Config {
    /// The URL of the API server. The configuration has it as the client wrote it, since tools such as Terraform compare
    /// both.
    fn host(&self) -> &str {
        self.kubernetes_host.trim_end_matches('/')
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Role {
    bound_service_account_names: Vec<String>,
    bound_service_account_namespaces: Vec<String>,
    /// The selector as the client sent it; empty for none.
    namespace_selector: String,
    audience: String,
    by_name: bool,
    token: TokenParams,
}

/// The service account of a token, as the API server reports it.
struct ServiceAccount {
    namespace: String,
    name: String,
    uid: String,
}

impl Backend for Kubernetes {
    fn about(&self) -> &'static str {
        "Logs the pods of a Kubernetes cluster in by their service accounts."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            has_roles: true,
            uses_host: true,
            importer: Some(&Kubernetes),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move { Ok(attach_question(review_token(question, outside).await?, question)) })
    }
}

impl Logins for Kubernetes {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(roles::renew_login::<Role>(call, remembered, "role"))
    }
}

async fn read_config(call: Call<'_>) -> Result<Response> {
    let config: Config = record::get(call.txn, CONFIG).await?.ok_or(Error::Absent)?;
    Ok(Response::data(crate::private_keys::strip_from_json(json!({
        "kubernetes_host": config.kubernetes_host,
        "kubernetes_ca_cert": config.kubernetes_ca_cert,
        "token_reviewer_jwt_set": !config.token_reviewer_jwt.is_empty(),
        "disable_local_ca_jwt": config.disable_local_ca_jwt,
        "disable_iss_validation": config.disable_iss_validation,
        "issuer": config.issuer,
        "pem_keys": config.pem_keys,
        "use_annotations_as_alias_metadata": config.use_annotations_as_alias_metadata,
    }))))
}

async fn write_config(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let text = |field: &str| Ok::<_, Error>(request.text(field)?.unwrap_or_default());
    let given_keys = request.list("pem_keys")?.unwrap_or_default();
    let mut config = Config {
        kubernetes_host: text("kubernetes_host")?.trim().to_string(),
        kubernetes_ca_cert: text("kubernetes_ca_cert")?,
        token_reviewer_jwt: text("token_reviewer_jwt")?.trim().to_string(),
        pem_keys: given_keys.iter().filter(|key| !key.is_empty()).cloned().collect(),
        disable_local_ca_jwt: request.flag("disable_local_ca_jwt")?.unwrap_or(false),
        disable_iss_validation: request.flag("disable_iss_validation")?.unwrap_or_default(),
        issuer: text("issuer")?,
        use_annotations_as_alias_metadata: request.flag("use_annotations_as_alias_metadata")?.unwrap_or(false),
    };
    if config.host().is_empty() {
        return Err(Error::invalid(NO_HOST));
    }
    let has_only_blanks = config.pem_keys.is_empty() && !given_keys.is_empty();
    if has_only_blanks || !config.pem_keys.iter().all(|pem| crate::jwt::is_public_key_pem(pem)) {
        return Err(Error::field("pem_keys", "expected public keys or certificates in PEM"));
    }
    // A script that only replaces the reviewer's token must not lift a restriction.
    if let Some(old) = record::get::<Config>(call.txn, CONFIG).await?.filter(|old| old.host() == config.host()) {
        let is_unnamed = |field: &str| request.data.get(field).is_none_or(Value::is_null);
        if is_unnamed("pem_keys") {
            config.pem_keys = old.pem_keys;
        }
        if is_unnamed("kubernetes_ca_cert") {
            config.kubernetes_ca_cert = old.kubernetes_ca_cert;
        }
        if is_unnamed("issuer") && is_unnamed("disable_iss_validation") && !old.disable_iss_validation {
            (config.issuer, config.disable_iss_validation) = (old.issuer, false);
        }
    }
    record::put(call.txn, CONFIG, &config);
    Ok(Response::empty())
}

const NO_AUDIENCE: &str =
    "the role has no audience: tokens that service accounts have for other services can log in, too";

const NO_HOST: &str = "no host provided";
const BY_NAME: &str = "serviceaccount_name";
const BY_UID: &str = "serviceaccount_uid";

impl roles::Role for Role {
    const FOLDER: &'static str = "role/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        data.insert("bound_service_account_names".into(), json!(self.bound_service_account_names));
        data.insert("bound_service_account_namespaces".into(), json!(self.bound_service_account_namespaces));
        data.insert("bound_service_account_namespace_selector".into(), json!(self.namespace_selector));
        data.insert("alias_name_source".into(), if self.by_name { BY_NAME.into() } else { BY_UID.into() });
        if !self.audience.is_empty() {
            data.insert("audience".into(), self.audience.clone().into());
        }
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        let mut role = found.unwrap_or_default();
        apply_role_fields(&mut role, call.request)?;
        roles::put(call.txn, name, &role);
        Ok(match role.audience.is_empty() {
            true => Response::empty().warn(NO_AUDIENCE).into(),
            false => Response::empty().into(),
        })
    }
}

fn apply_role_fields(role: &mut Role, request: &Request) -> Result<()> {
    if let Some(names) = request.list("bound_service_account_names")? {
        role.bound_service_account_names = names;
    }
    if let Some(namespaces) = request.list("bound_service_account_namespaces")? {
        role.bound_service_account_namespaces = namespaces;
    }
    if let Some(selector) = request.text("bound_service_account_namespace_selector")? {
        if selector.len() > limits::SELECTOR_BYTES {
            let reason = format!("it is longer than {} bytes", limits::SELECTOR_BYTES);
            return Err(Error::field("bound_service_account_namespace_selector", &reason));
        }
        if !selector.trim().is_empty() {
            LabelSelector::parse(&selector)
                .map_err(|reason| Error::field("bound_service_account_namespace_selector", &reason))?;
        }
        role.namespace_selector = selector;
    }
    if let Some(audience) = request.text("audience")? {
        role.audience = audience;
    }
    role.by_name = request.text("alias_name_source")?.map_or(role.by_name, |source| source == BY_NAME);
    for (field, list) in [
        ("bound_service_account_names", &role.bound_service_account_names),
        ("bound_service_account_namespaces", &role.bound_service_account_namespaces),
    ] {
        if list.is_empty() && (field == "bound_service_account_names" || role.namespace_selector.is_empty()) {
            return Err(Error::invalid(format!("{field:?} can not be empty")));
        }
        if list.len() > 1 && list.iter().any(|name| name == "*") {
            return Err(Error::invalid(format!("can not mix \"*\" with values in {field:?}")));
        }
    }
    role.token.apply_fields_with_legacy_names(request, &OLDER)
}

async fn log_in(call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let wanted = |field: &str| request.required_text(field).map(|text| text.trim().to_string());
    let (name, jwt) = (wanted("role")?.to_lowercase(), wanted("jwt")?);
    jws::check_size("jwt", &jwt)?;
    let role: Option<Role> = roles::get(call.txn, &name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("invalid role name {name:?}")))?;
    let config: Config =
        record::get(call.txn, CONFIG).await?.ok_or_else(|| Error::invalid("could not load backend configuration"))?;
    if !config.pem_keys.is_empty() && !crate::jwt::is_signed(&jwt, &config.pem_keys) {
        return Err(Error::denied());
    }
    let claims = unverified_claims(&jwt);
    if !config.disable_iss_validation && !config.issuer.is_empty() && claims["iss"] != config.issuer.as_str() {
        return Err(Error::Denied(vec!["invalid issuer (iss) claim".into()]));
    }
    let by_labels = !role.namespace_selector.is_empty();
    let question = json!({ "config": config, "audience": role.audience, "jwt": jwt, "by_labels": by_labels });
    let Some(reply) = current_reply(call.told, &question) else {
        return Ok(Effect::Ask(question));
    };
    let account = parse_service_account(reply).ok_or_else(Error::denied)?;
    let allows =
        |list: &[String], name: &str| list.iter().any(|allowed| holdfast_base::text::glob::matches_glob(allowed, name));
    let has_labels = !role.namespace_selector.is_empty()
        && LabelSelector::parse(&role.namespace_selector)
            .is_ok_and(|selector| selector.matches_labels(&reply["namespace_labels"]));
    if !allows(&role.bound_service_account_namespaces, &account.namespace) && !has_labels {
        return Err(Error::Denied(vec!["namespace not authorized".into()]));
    }
    if !allows(&role.bound_service_account_names, &account.name) {
        return Err(Error::Denied(vec!["service account name not authorized".into()]));
    }
    let ServiceAccount { namespace, name: service_account, uid } = account;
    let alias = if role.by_name { format!("{namespace}/{service_account}") } else { uid.clone() };
    let metadata = BTreeMap::from([
        ("role".to_string(), name.clone()),
        ("service_account_name".to_string(), service_account.clone()),
        ("service_account_namespace".to_string(), namespace.clone()),
        ("service_account_secret_name".to_string(), claims[OWN_SECRET].as_str().unwrap_or_default().to_string()),
        ("service_account_uid".to_string(), uid),
    ]);
    let annotated = annotations_to_metadata(&reply["annotations"]);
    if let Some(taken) = annotated.keys().find(|key| key.starts_with("service_account_") && metadata.contains_key(*key))
    {
        return Err(Error::invalid(format!(
            "the service account's annotation {ANNOTATION}{taken} would replace metadata that each login sets"
        )));
    }
    let mut of_alias = metadata.clone();
    of_alias.extend(annotated);
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: alias, metadata: of_alias }),
        display_name: format!("{namespace}-{service_account}"),
        metadata,
        remembered: [("role".to_string(), name)].into(),
        token: role.token,
        ..Login::default()
    })))
}

/// Prefix of the annotations that become metadata of the alias.
const ANNOTATION: &str = "vault.hashicorp.com/alias-metadata-";

/// The claim with the name of the secret that has the token. Only tokens that never end have such a secret.
const OWN_SECRET: &str = "kubernetes.io/serviceaccount/secret.name";

/// The claims of a token. Its signature is not verified here, since the API server reviews the token.
fn unverified_claims(jwt: &str) -> Value {
    jws::unverified_claims(jwt).unwrap_or_default()
}

/// The metadata in a service account's annotations, which are an object of strings or null.
fn annotations_to_metadata(annotations: &Value) -> BTreeMap<String, String> {
    let metadata = |(key, value): (&String, &Value)| {
        Some((key.strip_prefix(ANNOTATION)?.to_string(), value.as_str()?.to_string()))
    };
    annotations.as_object().into_iter().flatten().filter_map(metadata).collect()
}

/// Sends the token to the API server for a review, and returns the `status` of the review.
async fn review_token(question: &Value, outside: ExternalContext<'_>) -> Result<Value> {
    let config: Config = serde_json::from_value(question["config"].clone()).map_err(|error| {
        Error::Internal(format!("cannot read the stored question to the Kubernetes API server: {error}"))
    })?;
    let jwt = question["jwt"].as_str().unwrap_or_default();
    let (ca, token) = (&config.kubernetes_ca_cert, &config.token_reviewer_jwt);
    let (ca, reviewer) = credentials(outside.runtime, ca, token, !config.disable_local_ca_jwt).await;
    let http = http_client::client(&outside, ca);
    let asked = question["audience"].as_str().filter(|audience| !audience.is_empty());
    let mut spec = json!({ "token": jwt });
    match (asked, &unverified_claims(jwt)["aud"]) {
        (Some(audience), _) => spec["audiences"] = json!([audience]),
        // Without an audience in the request, the API server accepts only tokens for itself.
        (None, Value::String(own)) => spec["audiences"] = json!([own]),
        (None, Value::Array(own)) if !own.is_empty() => spec["audiences"] = json!(own),
        _ => {}
    }
    let url = format!("{}/apis/authentication.k8s.io/v1/tokenreviews", config.host());
    let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec });
    let bearer = format!("Bearer {}", reviewer.as_deref().unwrap_or(jwt));
    let request = holdfast_outbound::Request::json(url, &review).with_secret(AUTHORIZATION, &bearer);
    let answer = http.send_idempotent(request.map_err(unreachable_error)?).await.map_err(unreachable_error)?;
    let review: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    match answer.status.as_u16() {
        200 | 201 if review.is_object() => {}
        200 | 201 => return Err(Error::Unavailable("the Kubernetes API server returned no JSON".into())),
        status @ (401 | 403) => {
            tracing::warn!(
                mount = outside.mount,
                status,
                reason = refusal_reason(&review),
                "login refused: the Kubernetes API server does not allow this server to review tokens"
            );
            return Err(Error::denied());
        }
        status => {
            return Err(Error::Unavailable(format!(
                "the Kubernetes API server returned status {status}: {}",
                refusal_reason(&review)
            )));
        }
    }
    if !is_authenticated(&review["status"]) {
        tracing::info!(
            mount = outside.mount,
            reason = review["status"]["error"].as_str().unwrap_or_default(),
            "login refused: the Kubernetes API server does not accept the token"
        );
        return Ok(Value::Null);
    }
    let audiences = review["status"]["audiences"].as_array();
    // An API server without support for audiences ignores the requested one and returns no `audiences`.
    if asked.is_some_and(|asked| !audiences.is_some_and(|of| of.iter().any(|one| one == asked))) {
        tracing::info!(mount = outside.mount, audience = asked, "login refused: the token is for another audience");
        return Ok(Value::Null);
    }
    let mut status = review["status"].clone();
    let Some(account) = parse_service_account(&status) else { return Ok(status) };
    let namespace = format!("{}/api/v1/namespaces/{}", config.host(), account.namespace);
    if question["by_labels"] == true {
        match fetch_json(&http, namespace.clone(), &bearer).await? {
            (200, found) => status["namespace_labels"] = found["metadata"]["labels"].clone(),
            (status @ (429 | 500..), refused) => {
                return Err(Error::Unavailable(format!(
                    "cannot read the labels of a namespace: the Kubernetes API server returned status {status}: {}",
                    refusal_reason(&refused)
                )));
            }
            (status, refused) => tracing::warn!(
                mount = outside.mount,
                status,
                reason = refusal_reason(&refused),
                "cannot read the labels of a namespace from the Kubernetes API server: the namespace selector matches \
                 nothing"
            ),
        }
    }
    if config.use_annotations_as_alias_metadata {
        if reviewer.is_none() {
            return Err(Error::invalid("cannot read the annotations of service accounts without a token_reviewer_jwt"));
        }
        match fetch_json(&http, format!("{namespace}/serviceaccounts/{}", account.name), &bearer).await? {
            (200, found) => status["annotations"] = found["metadata"]["annotations"].clone(),
            (status, refused) => {
                return Err(Error::Unavailable(format!(
                    "cannot read the annotations of a service account: the Kubernetes API server returned status \
                     {status}: {}",
                    refusal_reason(&refused)
                )));
            }
        }
    }
    Ok(status)
}

/// The reason in the API server's answer to a request that it refused.
fn refusal_reason(answer: &Value) -> &str {
    answer["message"].as_str().unwrap_or("no reason")
}

/// Gets a URL of the API server: the status and the body.
async fn fetch_json(http: &Http, url: String, bearer: &str) -> Result<(u16, Value)> {
    let request = holdfast_outbound::Request::get(url).with_secret(AUTHORIZATION, bearer).map_err(unreachable_error)?;
    let answer = http.send_idempotent(request).await.map_err(unreachable_error)?;
    Ok((answer.status.as_u16(), serde_json::from_slice(&answer.body).unwrap_or_default()))
}

fn unreachable_error(error: holdfast_outbound::TransportError) -> Error {
    Error::Unavailable(format!("the Kubernetes API server did not answer: {error}"))
}

fn is_authenticated(status: &Value) -> bool {
    status["authenticated"] == true && (status["error"].is_null() || status["error"] == "")
}

/// The service account in a review's `status`, if the token is valid and belongs to a service account.
fn parse_service_account(status: &Value) -> Option<ServiceAccount> {
    if !is_authenticated(status) {
        return None;
    }
    let mut parts = status["user"]["username"].as_str()?.strip_prefix("system:serviceaccount:")?.splitn(2, ':');
    let (namespace, name) = (parts.next()?.to_string(), parts.next()?.to_string());
    Some(ServiceAccount { namespace, name, uid: status["user"]["uid"].as_str()?.to_string() })
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;
    use holdfast_backend::logical::Operation::Update;
    use holdfast_backend::testing::TestMount;
    use holdfast_outbound::testing::{FakeWebServer, make_response};

    fn mount(role: Value) -> TestMount<Kubernetes> {
        let mut mount = TestMount::new(Kubernetes);
        mount.update("config", json!({"kubernetes_host": "http://cluster.test"})).unwrap();
        mount.update("role/Web", role).unwrap();
        mount.external_reply = Some(json!({
            "authenticated": true,
            "user": {"username": "system:serviceaccount:shop:web", "uid": "u-1"},
            "namespace_labels": {"team": "a"},
        }));
        mount
    }

    /// Many guides use the older names: `vault write auth/kubernetes/role/web ... policies=app ttl=1h`.
    #[test]
    fn a_role_takes_the_older_names_of_fields() {
        let mut mount = mount(json!({
            "bound_service_account_names": "web", "bound_service_account_namespaces": "shop",
            "policies": "app", "ttl": "1h", "max_ttl": "2h", "token_max_ttl": "3h",
        }));
        let role = mount.read("role/web", json!({})).unwrap().data.unwrap();
        assert_eq!((&role["token_policies"], &role["token_ttl"]), (&json!(["app"]), &json!(3600)));
        assert_eq!(role["token_max_ttl"], 10800, "the newer name counts");
        // Programs that write the older names read them, too.
        assert_eq!((&role["policies"], &role["ttl"]), (&json!(["app"]), &json!(3600)));
        mount.update("role/web", json!({"token_policies": "other", "ttl": 0})).unwrap();
        let role = mount.read("role/web", json!({})).unwrap().data.unwrap();
        assert_eq!((role.get("policies"), role.get("ttl"), &role["max_ttl"]), (None, None, &json!(10800)));
    }

    #[test]
    fn a_role_is_for_accounts_in_namespaces() {
        let named = |names: &str, namespaces: &str| json!({"bound_service_account_names": names, "bound_service_account_namespaces": namespaces});
        for (role, fits) in [
            (named("web", "shop"), true),
            (named("*", "*"), true),
            (named("w*", "bank,shop"), true),
            (named("web", "bank"), false),
            (named("other", "shop"), false),
        ] {
            let login = mount(role.clone()).login("login", json!({"role": "web", "jwt": "x"}));
            assert_eq!(login.is_ok(), fits, "{role}");
            if let Ok(login) = login {
                assert_eq!((login.display_name.as_str(), login.alias.unwrap().name.as_str()), ("shop-web", "u-1"));
            }
        }
    }

    #[test]
    fn a_review_with_an_error_admits_nobody() {
        let mut mount = mount(json!({"bound_service_account_names": "*", "bound_service_account_namespaces": "*"}));
        for (error, is_admitted) in [("", true), ("expired", false)] {
            mount.external_reply.as_mut().unwrap()["error"] = json!(error);
            assert_eq!(mount.login("login", json!({"role": "web", "jwt": "x"})).is_ok(), is_admitted);
        }
    }

    #[test]
    fn annotations_are_metadata_of_the_alias() {
        let mut mount = mount(json!({"bound_service_account_names": "*", "bound_service_account_namespaces": "*"}));
        let mut log_in = |annotations: Value| {
            mount.external_reply.as_mut().unwrap()["annotations"] = annotations;
            mount.login("login", json!({"role": "web", "jwt": "x"}))
        };
        let login = log_in(json!({"vault.hashicorp.com/alias-metadata-team": "a", "other": "b"})).unwrap();
        let of_alias = login.alias.unwrap().metadata;
        assert_eq!((of_alias["team"].as_str(), of_alias["role"].as_str(), of_alias.len()), ("a", "web", 6));
        assert!(!login.metadata.contains_key("team"));
        assert_eq!(log_in(Value::Null).unwrap().alias.unwrap().metadata.len(), 5);
        let named = log_in(json!({"vault.hashicorp.com/alias-metadata-role": "clerk"})).unwrap();
        assert_eq!((named.alias.unwrap().metadata["role"].as_str(), named.metadata["role"].as_str()), ("clerk", "web"));
        let reserved = json!({"vault.hashicorp.com/alias-metadata-service_account_name": "admin"});
        let refused = log_in(reserved).unwrap_err().to_string();
        assert!(refused.contains("alias-metadata-service_account_name"), "{refused}");
    }

    /// A token without a signature, which only the API server checks.
    fn unsigned_token(claims: &Value) -> String {
        format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims.to_string()))
    }

    /// The API server accepts a token only for an audience that the request names, or for itself.
    #[tokio::test]
    async fn a_token_is_reviewed_for_its_own_audience() {
        let web = FakeWebServer::new(|asked| {
            let review: Value = serde_json::from_str(&asked.body).unwrap();
            let audiences = &review["spec"]["audiences"];
            let user = json!({"username": "system:serviceaccount:shop:web", "uid": "u-1"});
            make_response(
                201,
                match audiences == &json!(["vault"]) {
                    true => json!({"status": {"authenticated": true, "audiences": audiences, "user": user}}),
                    false => json!({"status": {"error": "invalid bearer token"}}),
                },
            )
        });
        let runtime = web.runtime();
        let role = |audience: &str| json!({"bound_service_account_names": "*", "bound_service_account_namespaces": "*", "audience": audience});
        for (audience, aud, fits) in [
            ("", json!(["vault"]), true),
            ("", json!("vault"), true),
            ("", json!(["other"]), false),
            ("vault", json!(["vault", "other"]), true),
            ("other", json!(["vault"]), false),
        ] {
            let mut mount = mount(role(audience));
            let login = json!({"role": "web", "jwt": unsigned_token(&json!({ "aud": aud }))});
            mount.external_reply = None;
            let question = match mount.run_for_effect(Update, "login", login.clone()) {
                Ok(Effect::Ask(question)) => question,
                other => panic!("{other:?}"),
            };
            mount.external_reply = Some(mount.query_external(&question, &runtime).await.unwrap());
            assert_eq!(mount.login("login", login).is_ok(), fits, "{audience} {aud}");
        }
    }

    #[test]
    fn the_issuer_is_compared_if_the_configuration_says_so() {
        let mut mount = mount(json!({"bound_service_account_names": "*", "bound_service_account_namespaces": "*"}));
        let claims = json!({"iss": "https://a/", "kubernetes.io/serviceaccount/secret.name": "web-token"});
        let login = json!({"role": "web", "jwt": unsigned_token(&claims)});
        for (issuer, disabled, fits) in
            [("https://a/", false, true), ("https://b", false, false), ("https://b", true, true), ("", false, true)]
        {
            let config = json!({"kubernetes_host": "http://cluster.test/", "issuer": issuer, "disable_iss_validation": disabled});
            mount.update("config", config).unwrap();
            let login = mount.login("login", login.clone());
            assert_eq!(login.is_ok(), fits, "{issuer} {disabled}");
            assert!(login.is_err() || login.unwrap().metadata["service_account_secret_name"] == "web-token");
        }
        assert_eq!(mount.read("config", json!({})).unwrap().data.unwrap()["kubernetes_host"], "http://cluster.test/");
    }

    #[tokio::test]
    async fn later_logins_reuse_the_connection() {
        let web = FakeWebServer::new(|_| make_response(201, json!({"status": {"authenticated": false}})));
        let runtime = web.runtime();
        let mut mount = mount(json!({"bound_service_account_names": "*", "bound_service_account_namespaces": "*"}));
        mount.external_reply = None;
        let login = json!({"role": "web", "jwt": "x"});
        let Ok(Effect::Ask(question)) = mount.run_for_effect(Update, "login", login) else { panic!("no question") };
        for _ in 0..3 {
            mount.query_external(&question, &runtime).await.unwrap();
        }
        assert!(web.take_requests().iter().all(|asked| asked.connection == 1));
    }

    #[test]
    fn labels_select_namespaces() {
        for (selector, fits) in [
            (r#"{"matchLabels": {"team": "a"}}"#, true),
            ("matchLabels: {team: b}", false),
            ("matchExpressions: [{key: team, operator: In, values: [a, b]}, {key: x, operator: DoesNotExist}]", true),
            ("matchExpressions: [{key: team, operator: NotIn, values: [a]}]", false),
            ("matchExpressions: [{key: x, operator: Exists}]", false),
        ] {
            let role =
                json!({"bound_service_account_names": "web", "bound_service_account_namespace_selector": selector});
            assert_eq!(mount(role).login("login", json!({"role": "web", "jwt": "x"})).is_ok(), fits, "{selector}");
        }
        for unfit in ["{}", "a", "matchLabel: {a: b}", "matchExpressions: [{key: a, operator: NotIn, values: []}]"] {
            let role = json!({"bound_service_account_names": "web", "bound_service_account_namespace_selector": unfit});
            let refused = TestMount::new(Kubernetes).update("role/web", role).unwrap_err().to_string();
            assert!(refused.contains("selector"), "{refused}");
        }
        assert!(
            !LabelSelector::parse("matchExpressions: [{key: x, operator: DoesNotExist}]")
                .unwrap()
                .matches_labels(&Value::Null)
        );
    }
}
