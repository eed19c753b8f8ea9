//! Credentials that log in once or a few times: second factors, codes of the OpenID provider, and secret ids.

use std::time::Duration;

use serde_json::json;

use super::credentials::{NAMES, placeholder};
use super::kinds::{LONG, PlanParams, RequestPlan};
use super::login_methods::open_approle;
use super::request::{Request, delete, enable_auth, get, mount, post};
use crate::history::model::require;

/// Time after which a login that waits for its second factor, or an unused code, expires.
const PATIENCE: Duration = Duration::from_secs(300);

fn log_in(name: &str) -> Request {
    post(format!("auth/{name}/login"), json!({ "role_id": "role" })).with_token("")
}

/// Returns the requests that capture a `token` and its `entity`. The token has the policy `name`.
fn create_user(name: &str) -> Vec<Request> {
    let mut role = open_approle("role");
    role["token_policies"] = json!(name);
    vec![
        enable_auth(name, "approle"),
        post(format!("auth/{name}/role/app"), role),
        log_in(name).capture("token", "/auth/client_token").capture("entity", "/auth/entity_id"),
    ]
}

/// Captures a text that is valid for [`PATIENCE`], under the name of its cell.
fn capture_expiring(request: Request, cell: usize, pointer: &'static str) -> Request {
    request.capture(NAMES[cell], pointer).with_effect(move |cells| {
        cells.set(cell, 1);
        cells.expire_after(cell, PATIENCE);
    })
}

/// Two logins that wait for a second factor, and two methods with one code each. A TOTP engine is the user's authenticator.
pub(super) fn plan_second_factor(params: &PlanParams) -> RequestPlan {
    /// The cells 0 and 1 are the waiting logins. This cell and the next are the unused codes.
    const CODES: usize = 2;
    const ENFORCED: usize = 4;
    const METHOD_DISABLED: usize = 5;
    const ENTITY_DISABLED: usize = 6;
    const FACTORS: [[&str; 3]; 2] = [["method0", "url0", "code0"], ["method1", "url1", "code1"]];
    let (name, methods) = (&params.name, "identity/mfa/method/totp");
    let ids = |factor: usize| json!({ "method_id": format!("<method{factor}>"), "entity_id": "<entity>" });
    let mut set_up = create_user(name);
    let policy = format!("path \"{methods}/generate\" {{ capabilities = [\"update\"] }}");
    set_up.push(post(format!("sys/policies/acl/{name}"), json!({ "policy": policy })));
    set_up.push(mount(name, "totp"));
    for (factor, [method, url, code]) in FACTORS.into_iter().enumerate() {
        let settings =
            json!({ "issuer": name, "qr_size": 0, "period": LONG.as_secs(), "max_validation_attempts": 100 });
        let generate = match factor {
            0 => post(format!("{methods}/admin-generate"), ids(factor)),
            _ => post(format!("{methods}/generate"), json!({ "method_id": "<method1>" })).with_token("<token>"),
        };
        set_up.extend([
            post(methods, settings).capture(method, "/data/method_id"),
            generate.capture(url, "/data/url"),
            post(format!("{name}/keys/{method}"), json!({ "url": format!("<{url}>") })),
            get(format!("{name}/code/{method}")).capture(code, "/data/code").sets_cell(CODES + factor, 1),
        ]);
    }
    let (path, body, pointer, field) = match params.variant % 3 {
        0 => (format!("sys/auth/{name}"), None, "/data/accessor", "auth_method_accessors"),
        1 => ("identity/entity/id/<entity>".to_string(), None, "/data/id", "identity_entity_ids"),
        _ => (
            "identity/group".to_string(),
            Some(json!({ "member_entity_ids": ["<entity>"] })),
            "/data/id",
            "identity_group_ids",
        ),
    };
    set_up.push(body.map_or_else(|| get(&path), |body| post(&path, body)).capture("target", pointer));
    let enforcement = format!("identity/mfa/login-enforcement/{name}");
    let rule = json!({ "mfa_method_ids": ["<method0>", "<method1>"], field: ["<target>"] });
    let enforce = post(&enforcement, rule).sets_cell(ENFORCED, 1);
    set_up.push(enforce.clone());
    set_up
        .extend((0..CODES).map(|login| capture_expiring(log_in(name), login, "/auth/mfa_requirement/mfa_request_id")));

    let submit = |login: usize, factor: usize, code: &str| {
        let method = format!("<method{factor}>");
        let body = json!({ "mfa_request_id": placeholder(login), "mfa_payload": { method: [code] } });
        post("sys/mfa/validate", body).with_token("")
    };
    let validate = |login: usize, factor: usize| {
        submit(login, factor, &format!("<code{factor}>")).with_model(move |cells| {
            // A refused login is never repeated, so it may find the waiting login and then the code that has ended it.
            require(cells.has_value(CODES + factor) || cells.branch_both_ways(), 403)?;
            cells.require_cell(login, 400)?;
            cells.require_cell(CODES + factor, 403)?;
            require(!cells.has_value(METHOD_DISABLED), 400)?;
            require(!cells.has_value(ENTITY_DISABLED), 403)?;
            cells.set(login, 0);
            cells.set(CODES + factor, 0);
            Ok(())
        })
    };
    let drawn = params.part % 2;
    let mut actions = vec![
        validate(0, 0),
        validate(0, 1),
        validate(1, 0),
        validate(1, 1),
        post(format!("{methods}/admin-destroy"), ids(drawn)).sets_cell(CODES + drawn, 0),
        if drawn == 0 { enforce } else { delete(enforcement).sets_cell(ENFORCED, 0) },
    ];
    let first_step = log_in(name).check_with(|answer| answer.text("/auth/client_token").is_empty().into());
    let first_step = first_step.with_model(|cells| {
        require(!cells.has_value(ENTITY_DISABLED), 403)?;
        cells.expect_value(cells.last_value(ENFORCED))
    });
    let wrong_code = submit(drawn, 0, "1").with_model(move |cells| Err(if cells.has_value(drawn) { 403 } else { 400 }));
    // A waiting login ends with its auth method and with its entity.
    let mut probes = vec![first_step, wrong_code];
    if params.variant % 3 == 1 {
        actions.push(delete(format!("sys/auth/{name}")).sets_cell(METHOD_DISABLED, 1));
        probes.remove(0);
    } else if params.variant % 3 == 2 {
        let is_off = params.serial % 2;
        actions.push(
            post("identity/entity/id/<entity>", json!({ "disabled": is_off == 1 })).sets_cell(ENTITY_DISABLED, is_off),
        );
    }
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// Codes of the server's own OpenID provider. An access token survives rotations of its client's key, but needs an enabled
/// entity, and ends with the key of batch tokens. A code ends with the token that has asked for it.
pub(super) fn plan_oidc_codes(params: &PlanParams) -> RequestPlan {
    /// The cells before this one are the unused codes.
    const DISABLED: usize = 3;
    const REVOKED: usize = 4;
    const ISSUED: usize = 5;
    let (name, redirect, verifier) = (&params.name, "https://app.test/", "v".repeat(43));
    let [key, client, provider] = ["key", "client", "provider"].map(|kind| format!("identity/oidc/{kind}/{name}"));
    let mut set_up = create_user(name);
    set_up.extend([
        post(&key, json!({ "algorithm": "EdDSA", "allowed_client_ids": "*" })),
        post(&client, json!({ "key": name, "assignments": "allow_all", "redirect_uris": redirect })),
        get(&client).capture("client", "/data/client_id").capture("secret", "/data/client_secret"),
        post(&provider, json!({ "issuer": "https://id.test", "allowed_client_ids": "*" })),
    ]);
    let grant = json!({
        "client_id": "<client>", "redirect_uri": redirect, "response_type": "code", "scope": "openid",
        "code_challenge": verifier,
    });
    let authorize = post(format!("{provider}/authorize"), grant).with_token("<token>");
    set_up.extend((0..DISABLED).map(|code| capture_expiring(authorize.clone(), code, "/code")));
    let exchange = |code: usize, secret: &str, proof: &str| {
        let body = json!({
            "client_id": "<client>", "client_secret": secret, "redirect_uri": redirect,
            "grant_type": "authorization_code", "code": placeholder(code), "code_verifier": proof,
        });
        let is_proven = proof == verifier;
        post(format!("{provider}/token"), body).with_token("").with_model(move |cells| {
            // A refusal also uses the code up.
            let is_valid = cells.has_value(code);
            cells.set(code, 0);
            if is_valid && code == 0 {
                cells.set(ISSUED, cells.call_order().0);
            }
            require(is_valid && is_proven && !cells.has_value(DISABLED) && !cells.has_value(REVOKED), 400)
        })
    };
    set_up.push(exchange(0, "<secret>", &verifier).capture("access", "/access_token"));
    let rotations = params.batch_key_rotations.clone();
    let (code, disabled) = (params.part % DISABLED, params.serial % 2);
    let actions = vec![
        exchange(code, "<secret>", &verifier),
        exchange(code, "<secret>", &verifier),
        exchange(code, "<secret>", "wrong"),
        post(format!("{key}/rotate"), json!({})),
        post("identity/entity/id/<entity>", json!({ "disabled": disabled == 1 })).sets_cell(DISABLED, disabled),
        post("auth/token/revoke", json!({ "token": "<token>" })).sets_cell(REVOKED, 1),
    ];
    let probes = vec![
        get(format!("{provider}/userinfo")).with_token("<access>").with_model(move |cells| {
            if rotations.may_be_between(cells.get(ISSUED), cells.call_order().1) {
                require(cells.branch_both_ways(), 401)?;
            }
            require(!cells.has_value(DISABLED), 401)
        }),
        exchange(code, "wrong", &verifier).with_model(|_| Err(401)),
    ];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// Secret ids with two uses. They end with their role, and a new role with the same name does not get them.
pub(super) fn plan_secret_id_uses(params: &PlanParams) -> RequestPlan {
    /// The cells before this one have the remaining uses of the secret ids.
    const ROLE: usize = 3;
    let (name, id) = (&params.name, params.part % ROLE);
    let (role, secret) = (format!("auth/{name}/role/app"), format!("id{id}"));
    let write = post(&role, json!({ "role_id": "role", "secret_id_num_uses": 2 })).sets_cell(ROLE, 1);
    let mut set_up = vec![enable_auth(name, "approle"), write.clone()];
    set_up.extend((0..ROLE).map(|id| {
        let create = post(format!("{role}/custom-secret-id"), json!({ "secret_id": format!("id{id}") }));
        create.capture(NAMES[id], "/data/secret_id_accessor").sets_cell(id, 2)
    }));
    let login = post(format!("auth/{name}/login"), json!({ "role_id": "role", "secret_id": secret }));
    let login = login.with_token("").with_model(move |cells| {
        cells.require_cell(id, 400)?;
        cells.set(id, cells.last_value(id) - 1);
        Ok(())
    });
    let accessor = json!({ "secret_id_accessor": placeholder(id) });
    let destroy = post(format!("{role}/secret-id-accessor/destroy"), accessor.clone()).with_model(move |cells| {
        cells.require_cell(id, 404)?;
        cells.set(id, 0);
        Ok(())
    });
    let delete_role = delete(&role).with_effect(|cells| (0..=ROLE).for_each(|cell| cells.set(cell, 0)));
    let tidy = post(format!("auth/{name}/tidy/secret-id"), json!({}));
    let actions = vec![login.clone(), login.clone(), login, destroy, write, if id == 0 { delete_role } else { tidy }];
    let look_up =
        post(format!("{role}/secret-id-accessor/lookup"), accessor).check_number_at("/data/secret_id_num_uses");
    let probes = vec![look_up.with_model(move |cells| cells.expect_cell_or_refusal(id, 404))];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}
