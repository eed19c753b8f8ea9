//! The requests of each auth method, for the model in `logins.rs`.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::kinds::{LONG, PlanParams};
use super::request::{Protocol, Request, delete, get, post};
use crate::history::model::require;
use crate::services::providers::keys::{CA_PEM, CERTIFICATES, FORGED_CERTIFICATES, FixedKey, USERS, crl_pem};
use crate::services::providers::{FORGED, HOST, URL, first_password, user_arn};

/// The user whom the role admits; no value if the role is deleted.
pub(super) const ADMITTED: usize = 0;
pub(super) const POLICY: usize = 1;
/// Whether the mount has a CRL with the users' certificates, or with their CA.
pub(super) const REVOKED: usize = 2;
/// Whether the clients' state of a login by browser is still valid.
pub(super) const SESSION: usize = 3;

type MethodBuilder = fn(&LoginParams<'_>) -> LoginMethod;

pub(super) const LOCAL: [MethodBuilder; 3] = [approle, cert, userpass];
/// Kubernetes is drawn twice as often, because its roles have the most restrictions.
pub(super) const WITH_PROVIDER: [MethodBuilder; 9] = [aws, azure, gcp, github, jwt, kubernetes, kubernetes, ldap, oidc];
/// The methods that ask their provider again at a renewal.
pub(super) const RECHECKING: [MethodBuilder; 3] = [gcp, github, ldap];

/// Hashes of the first passwords of [`USERS`], with the least cost that argon2 allows.
pub(crate) const PASSWORD_HASHES: [&str; 2] = [
    "$argon2id$v=19$m=8,t=1,p=1$c2ltdWxhdG9y$DU/zph28zZkcBDaSSvMdiw",
    "$argon2id$v=19$m=8,t=1,p=1$c2ltdWxhdG9y$O83COj/zzWM81oYcOFr1Iw",
];

#[derive(Clone, Copy)]
pub(super) struct LoginParams<'a> {
    pub plan: &'a PlanParams,
    /// Index in [`USERS`].
    pub user: usize,
    pub policy: u64,
}

/// The requests of an auth method for one user.
pub(super) struct LoginMethod {
    pub kind: &'static str,
    pub configuration: Vec<Request>,
    pub role_path: &'static str,
    /// The fields of a role that admits only this user.
    pub role: Value,
    pub can_delete_role: bool,
    pub begin_session: Option<Request>,
    pub login: Request,
    /// A login with forged or expired credentials.
    pub invalid_login: Request,
    /// Status of a refused login.
    pub refusal: u16,
    pub renewal: RenewalRule,
    pub has_groups: bool,
    pub other_actions: Vec<Request>,
}

/// The condition for the renewal of a token.
#[derive(Clone, Copy)]
pub(super) enum RenewalRule {
    RoleExists,
    /// The role still has the policies of the token, whomever it admits now.
    RoleKeepsPolicies,
    UserAdmitted,
    SamePolicies,
}

impl LoginMethod {
    fn new(kind: &'static str, role: Value, [login, invalid_login]: [Request; 2]) -> LoginMethod {
        LoginMethod {
            kind,
            configuration: Vec::new(),
            role_path: "role/app",
            role,
            can_delete_role: true,
            begin_session: None,
            login,
            invalid_login,
            refusal: 400,
            renewal: RenewalRule::RoleExists,
            has_groups: false,
            other_actions: Vec::new(),
        }
    }
}

impl LoginParams<'_> {
    pub fn path(&self, rest: &str) -> String {
        format!("auth/{}/{rest}", self.plan.name)
    }

    /// Returns the user's name at the providers. No other round uses it.
    pub fn user_name(&self) -> String {
        format!("{}-{}", self.plan.name, USERS[self.user])
    }

    /// Returns the value that stands for the user in a cell.
    pub fn user_value(&self) -> u64 {
        1 + self.user as u64
    }

    pub fn policy_name(&self) -> String {
        format!("p{}", self.policy)
    }

    fn post(&self, rest: &str, body: Value) -> Request {
        post(self.path(rest), body)
    }

    /// Returns the values of a role's restrictions. A drawn one names only this user, and the others name both users.
    fn restrictions<const N: usize>(&self) -> [Vec<String>; N] {
        let both = || (0..USERS.len()).map(|user| LoginParams { user, ..*self }.user_name()).collect::<Vec<String>>();
        std::array::from_fn(|index| if index == self.plan.part % N { vec![self.user_name()] } else { both() })
    }

    /// Returns the logins with a valid token, and with a token that has one drawn defect.
    fn jwt_logins(&self, mut claims: Value) -> [Request; 2] {
        // A role of `gcp` accepts no longer lifetime.
        claims["exp"] = json!(self.plan.now + 3600);
        let (valid, mut key) = (FixedKey::Trusted.sign_jwt(&claims), FixedKey::Trusted);
        match self.plan.part / 12 {
            0 => claims["exp"] = json!(self.plan.now - 3600),
            1 => claims["iss"] = json!("stranger"),
            2 => claims["aud"] = json!("stranger"),
            _ => key = FixedKey::Untrusted,
        }
        [valid, key.sign_jwt(&claims)].map(|jwt| self.post("login", json!({ "role": "app", "jwt": jwt })))
    }
}

/// Returns the fields of an AppRole role that needs no secret id.
pub(super) fn open_approle(role_id: &str) -> Value {
    json!({ "role_id": role_id, "bind_secret_id": false, "token_bound_cidrs": "0.0.0.0/0" })
}

fn approle(params: &LoginParams<'_>) -> LoginMethod {
    let (id, user) = (USERS[params.user], params.user_value());
    let logins = [id, FORGED].map(|id| params.post("login", json!({ "role_id": id })));
    let change_id = params.post("role/app/role-id", json!({ "role_id": id })).with_model(move |cells| {
        cells.require_cell(ADMITTED, 404)?;
        cells.set(ADMITTED, user);
        Ok(())
    });
    LoginMethod { other_actions: vec![change_id], ..LoginMethod::new("approle", open_approle(id), logins) }
}

fn userpass(params: &LoginParams<'_>) -> LoginMethod {
    let password = json!({ "password_hash": PASSWORD_HASHES[params.user] });
    let logins =
        [USERS[params.user], FORGED].map(|user| params.post("login/app", json!({ "password": first_password(user) })));
    LoginMethod {
        role_path: "users/app",
        renewal: RenewalRule::RoleKeepsPolicies,
        // The login of an unknown user computes a hash of the usual cost, which would slow the run.
        can_delete_role: false,
        other_actions: vec![
            params.post("users/app/password", password.clone()).sets_cell(ADMITTED, params.user_value()),
            params
                .post("users/app/policies", json!({ "token_policies": params.policy_name() }))
                .sets_cell(POLICY, params.policy),
        ],
        ..LoginMethod::new("userpass", password, logins)
    }
}

fn cert(params: &LoginParams<'_>) -> LoginMethod {
    let role = json!({ "certificate": CA_PEM.as_str(), "allowed_common_names": USERS[params.user] });
    let logins = [&CERTIFICATES[params.user], &FORGED_CERTIFICATES[params.user]]
        .map(|certificate| params.post("login", json!({})).with_protocol(Protocol::ClientCertificate(certificate)));
    let revoke = |names: &[&str]| {
        params.post("crls/ca", json!({ "crl": crl_pem(names, params.plan.now, LONG) })).sets_cell(REVOKED, 1)
    };
    LoginMethod {
        role_path: "certs/app",
        renewal: RenewalRule::SamePolicies,
        other_actions: vec![
            revoke(&USERS),
            revoke(&["ca"]),
            revoke(&["ca"]),
            delete(params.path("crls/ca")).sets_cell(REVOKED, 0),
        ],
        ..LoginMethod::new("cert", role, logins)
    }
}

fn jwt(params: &LoginParams<'_>) -> LoginMethod {
    let (user, [audiences, teams]) = (params.user_name(), params.restrictions::<2>());
    let role = json!({ "role_type": "jwt", "user_claim": "sub", "bound_audiences": audiences, "bound_claims": { "team": teams } });
    let logins = params.jwt_logins(json!({ "iss": URL, "sub": user, "aud": user, "team": user }));
    let configure = params.post("config", json!({ "jwks_url": format!("{URL}/certs"), "bound_issuer": URL }));
    LoginMethod {
        configuration: vec![configure.clone()],
        other_actions: vec![configure],
        ..LoginMethod::new("jwt", role, logins)
    }
}

fn oidc(params: &LoginParams<'_>) -> LoginMethod {
    let (user, redirect) = (params.user_name(), "https://app.test/callback");
    let role =
        json!({ "role_type": "oidc", "user_claim": "sub", "bound_subject": user, "allowed_redirect_uris": redirect });
    let wrong = if params.plan.part.is_multiple_of(2) { (FORGED, "own") } else { ("<nonce>", FORGED) };
    let logins = [("<nonce>", "own"), wrong].map(|(nonce, client_nonce)| {
        get(params.path(&format!("oidc/callback?state=<state>&code={user}.{nonce}&client_nonce={client_nonce}")))
    });
    let config = json!({ "oidc_discovery_url": URL, "oidc_client_id": "client", "oidc_client_secret": "secret" });
    let begin = params.post("oidc/auth_url", json!({ "role": "app", "redirect_uri": redirect, "client_nonce": "own" }));
    let begin = begin.with_protocol(Protocol::Browser).capture("state", "/state").capture("nonce", "/nonce");
    LoginMethod {
        configuration: vec![params.post("config", config)],
        begin_session: Some(begin.with_effect(|cells| cells.expire_after(SESSION, Duration::from_secs(300)))),
        ..LoginMethod::new("oidc", role, logins)
    }
}

fn kubernetes(params: &LoginParams<'_>) -> LoginMethod {
    let (user, [names, mut namespaces, audiences, teams]) = (params.user_name(), params.restrictions::<4>());
    let mut selector = String::new();
    if namespaces.len() > 1 {
        let labels = if teams.len() == 1 { json!({ "team": user }) } else { json!({ "stage": "test" }) };
        (selector, namespaces) = (json!({ "matchLabels": labels }).to_string(), Vec::new());
    }
    let role = json!({
        "bound_service_account_names": names,
        "bound_service_account_namespaces": namespaces,
        "bound_service_account_namespace_selector": selector,
        "audience": if audiences.len() == 1 { user.as_str() } else { "" },
    });
    let logins = [user.as_str(), FORGED].map(|jwt| params.post("login", json!({ "role": "app", "jwt": jwt })));
    let configuration = vec![params.post("config", json!({ "kubernetes_host": URL, "disable_local_ca_jwt": true }))];
    LoginMethod { configuration, refusal: 403, ..LoginMethod::new("kubernetes", role, logins) }
}

fn ldap(params: &LoginParams<'_>) -> LoginMethod {
    let (user, admin) = (params.user_name(), &params.plan.name);
    let role = json!({ "userfilter": format!("(&(cn={{{{.Username}}}})(ou={user}))") });
    let logins = [user.as_str(), FORGED]
        .map(|owner| params.post(&format!("login/{user}"), json!({ "password": first_password(owner) })));
    let config = json!({
        "url": format!("ldap://{HOST}"),
        "starttls": false,
        "binddn": format!("cn={admin}"),
        "bindpass": first_password(admin),
        "userdn": "ou=users",
        "groupdn": "ou=groups",
    });
    // A busy directory refuses the new password. Logins must work after any outcome.
    let rotate =
        params.post("config/rotate-root", json!({})).with_model(|cells| require(cells.branch_both_ways(), 400));
    LoginMethod {
        configuration: vec![params.post("config", config), params.post("groups/staff", json!({ "policies": "staff" }))],
        role_path: "config",
        can_delete_role: false,
        renewal: RenewalRule::SamePolicies,
        has_groups: true,
        other_actions: vec![rotate.clone(), rotate],
        ..LoginMethod::new("ldap", role, logins)
    }
}

fn github(params: &LoginParams<'_>) -> LoginMethod {
    let user = params.user_name();
    let role =
        json!({ "base_url": format!("{URL}/github"), "organization": user, "organization_id": params.user_value() });
    let logins = [user.as_str(), FORGED].map(|token| params.post("login", json!({ "token": token })));
    let map_team = |team: &str| params.post(&format!("map/teams/{team}"), json!({ "value": team }));
    LoginMethod {
        configuration: vec![map_team("staff"), map_team("strangers")],
        role_path: "config",
        can_delete_role: false,
        renewal: RenewalRule::SamePolicies,
        has_groups: true,
        ..LoginMethod::new("github", role, logins)
    }
}

fn aws(params: &LoginParams<'_>) -> LoginMethod {
    const SERVER_ID: &str = "x-vault-aws-iam-server-id";
    let user = params.user_name();
    let wrong = if params.plan.part.is_multiple_of(2) { (1, "own") } else { (0, "stranger") };
    let logins = [(0, "own"), wrong].map(|(key, server)| {
        let credential = format!("{user}.{key}/20260105/us-east-1/sts/aws4_request");
        let authorization = format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders=host;{SERVER_ID}");
        let body = json!({
            "role": "app",
            "iam_http_request_method": "POST",
            "iam_request_url": STANDARD.encode(URL),
            "iam_request_body": STANDARD.encode("Action=GetCallerIdentity&Version=2011-06-15"),
            "iam_request_headers": { "authorization": authorization, SERVER_ID: server },
        });
        params.post("login", body)
    });
    let config = json!({ "sts_endpoint": URL, "iam_endpoint": URL, "iam_server_id_header_value": "own" });
    LoginMethod {
        configuration: vec![params.post("config/client", config)],
        renewal: RenewalRule::UserAdmitted,
        other_actions: vec![params.post("config/identity", json!({ "iam_alias": "unique_id" }))],
        ..LoginMethod::new("aws", json!({ "bound_iam_principal_arn": user_arn(&user) }), logins)
    }
}

fn azure(params: &LoginParams<'_>) -> LoginMethod {
    let (user, [principals, groups]) = (params.user_name(), params.restrictions::<2>());
    let role = json!({ "bound_service_principal_ids": principals, "bound_group_ids": groups });
    let logins = params.jwt_logins(json!({ "iss": URL, "aud": "own", "oid": user, "groups": [user] }));
    let configuration = vec![params.post("config", json!({ "tenant_id": "tenant", "resource": "own" }))];
    LoginMethod { configuration, ..LoginMethod::new("azure", role, logins) }
}

fn gcp(params: &LoginParams<'_>) -> LoginMethod {
    let [accounts, projects] = params.restrictions::<2>();
    let role =
        json!({ "type": "iam", "max_jwt_exp": 3600, "bound_service_accounts": accounts, "bound_projects": projects });
    let logins =
        params.jwt_logins(json!({ "iss": "accounts.google.com", "aud": "vault/app", "sub": params.user_name() }));
    let config = json!({ "custom_endpoint": { "api": URL, "iam": URL, "crm": URL, "compute": URL } });
    LoginMethod {
        configuration: vec![params.post("config", config)],
        renewal: RenewalRule::SamePolicies,
        ..LoginMethod::new("gcp", role, logins)
    }
}
