//! Objects on which the periodic work of an engine or an auth method acts. The work must be done in the finale, and must
//! never remove what clients still need.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::credentials::{NAMES, placeholder};
use super::issuers::create_ca;
use super::kinds::{LONG, PlanParams, RequestPlan};
use super::login_methods::PASSWORD_HASHES;
use super::request::{
    CheckedValue, Observation, Protocol, Request, delete, enable_auth, get, last_number_in, mount, post,
};
use crate::history::model::{Cells, require};
use crate::services::providers::keys::{CA_PEM, CERTIFICATES, USERS};
use crate::services::providers::{FORGED, URL, first_password, google_key_file};

/// Gives a cell a value that the periodic work must remove.
fn make_due(cells: &mut Cells<'_>, cell: usize) {
    cells.set(cell, 1);
    cells.schedule_removal(cell);
}

/// Tidy removes the expired certificates, and keeps the others and their revocations. In the second variant the
/// certificates have leases.
pub(super) fn plan_pki_tidy(params: &PlanParams) -> RequestPlan {
    /// Number of certificates that do not expire. The cell of each has a value until its revocation.
    const LASTING: usize = 2;
    const EXPIRED_STORED: usize = 2;
    let (name, has_leases, drawn) = (&params.name, params.variant == 1, params.part % LASTING);
    let mut set_up = create_ca(name, json!({ "allow_any_name": true, "generate_lease": has_leases }));
    set_up.extend(NAMES.iter().enumerate().map(|(index, serial)| {
        let ttl = if index < LASTING { LONG.as_secs() } else { 1 };
        let issue = post(format!("{name}/issue/app"), json!({ "common_name": "app", "ttl": ttl }));
        issue.capture(serial, "/data/serial_number").capture("lease", "/lease_id").sets_cell(index, 1)
    }));
    let mut options = json!({ "tidy_cert_store": true, "tidy_revoked_certs": true, "tidy_expired_issuers": true, "safety_buffer": 1 });
    let mut actions = vec![
        post(format!("{name}/revoke"), json!({ "serial_number": placeholder(drawn) })).sets_cell(drawn, 0),
        post(format!("{name}/tidy"), options.clone()),
        post(format!("{name}/tidy-cancel"), json!({})),
    ];
    let end_lease = post("sys/leases/revoke", json!({ "lease_id": "<lease>", "sync": false }));
    actions.extend(has_leases.then(|| end_lease.with_effect(|cells| cells.schedule_removal(0))));
    options["enabled"] = json!(true);
    options["interval_duration"] = json!(5);
    // The default delays the first run after a restart for longer than the finale waits.
    options["min_startup_backoff_duration"] = json!(0);
    options["max_startup_backoff_duration"] = json!(0);
    set_up.push(post(format!("{name}/config/auto-tidy"), options).with_effect(|cells| make_due(cells, EXPIRED_STORED)));
    let stored = get(format!("{name}/certs?list=true")).check_with(|answer| {
        let listed = answer.body["data"]["keys"].to_string();
        let is_listed =
            |name: &&'static str| answer.captured.get(name).is_some_and(|serial| listed.contains(serial.as_str()));
        if NAMES[..LASTING].iter().all(is_listed) { NAMES[LASTING..].iter().any(is_listed).into() } else { u64::MAX }
    });
    let stored = stored.with_model(|cells| {
        let has_expired = cells.has_value(EXPIRED_STORED);
        cells.expect_value(has_expired)
    });
    let crl = get(format!("{name}/issuer/default/crl")).check(CheckedValue::SerialsInCrl(NAMES)).with_model(|cells| {
        let revoked: u64 = (0..LASTING).map(|cell| u64::from(!cells.has_value(cell)) << cell).sum();
        // The end of a lease may revoke a certificate in its last second.
        let expiring = (cells.response_value().unwrap_or(0) >> LASTING << LASTING) % (1_u64 << NAMES.len());
        cells.expect_value(revoked | expiring)
    });
    // Without a new CRL, nobody would notice that tidy has removed a revocation.
    let probes = vec![stored, get(format!("{name}/crl/rotate")), crl];
    RequestPlan {
        set_up,
        actions,
        probes,
        clean_up: vec![delete(format!("sys/mounts/{name}"))],
        ..RequestPlan::default()
    }
}

/// Transit keys from an old backup, so that their rotation is due. Each rotates once, and still decrypts.
pub(super) fn plan_due_keys(params: &PlanParams) -> RequestPlan {
    /// The cell of each key has a value until its rotation. One more key has no period.
    const DUE_KEYS: usize = 4;
    let (name, key, secret) = (&params.name, params.part % DUE_KEYS, STANDARD.encode([7_u8; 32]));
    let restore = |key: usize, period: u64| {
        let version = json!({ "key": secret, "hmac_key": secret, "time": "2020-01-01T00:00:00Z" });
        let policy = json!({
            "type": 0, "latest_version": 1, "min_decryption_version": 1, "auto_rotate_period": period,
            "keys": { "1": version },
        });
        post(
            format!("{name}/restore/k{key}"),
            json!({ "backup": STANDARD.encode(json!({ "policy": policy }).to_string()) }),
        )
    };
    let encrypt = post(format!("{name}/encrypt/k{DUE_KEYS}"), json!({ "plaintext": "text" }));
    let mut set_up =
        vec![mount(name, "transit"), restore(DUE_KEYS, 0), encrypt.clone().capture("text", "/data/ciphertext")];
    set_up.extend(
        (0..DUE_KEYS).map(|key| restore(key, LONG.as_nanos() as u64).with_effect(move |cells| make_due(cells, key))),
    );
    let decrypt = post(format!("{name}/decrypt/k{key}"), json!({ "ciphertext": "<text>" }));
    let probes = vec![
        get(format!("{name}/keys/k{key}")).check_number_at("/data/latest_version").with_model(move |cells| {
            let version = 2 - cells.get(key);
            cells.expect_value(version)
        }),
        decrypt.check_contains("/data/plaintext", "text").with_model(|cells| cells.expect_value(true)),
        encrypt.check_number_at("/data/key_version").with_model(|cells| cells.expect_value(1_u64)),
    ];
    let actions = vec![post(format!("{name}/keys/k{key}/config"), json!({ "deletion_allowed": true }))];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// The CA revokes a certificate after the method `cert` has fetched its CRL. A later fetch must end the logins.
pub(super) fn plan_fetched_crl(params: &PlanParams) -> RequestPlan {
    const ACCEPTED: usize = 0;
    let name = &params.name;
    let write_role = post(format!("auth/{name}/certs/app"), json!({ "certificate": CA_PEM.as_str() }));
    let fetch = post(format!("auth/{name}/crls/ca"), json!({ "url": format!("{URL}/crl/{name}") }));
    let fetch = Request { departing_user: Some(name.clone()), ..fetch.with_effect(|cells| make_due(cells, ACCEPTED)) };
    let log_in = |user: usize| {
        post(format!("auth/{name}/login"), json!({}))
            .with_token("")
            .with_protocol(Protocol::ClientCertificate(&CERTIFICATES[user]))
    };
    RequestPlan {
        set_up: vec![enable_auth(name, "cert"), write_role.clone(), fetch],
        actions: vec![write_role, post(format!("auth/{name}/config"), json!({ "disable_binding": true }))],
        probes: vec![log_in(0).with_model(|cells| cells.require_cell(ACCEPTED, 400)), log_in(1)],
        ..RequestPlan::default()
    }
}

/// A user whom one wrong password locks out. In the second variant an operator unlocks the user. The active node stores
/// lockouts every ten seconds, so it must stay for that time after the last act.
pub(super) fn plan_lockout(params: &PlanParams) -> RequestPlan {
    const LOCKED: usize = 0;
    let path = format!("auth/{}", params.name);
    let lockout = json!({ "lockout_threshold": "1", "lockout_duration": format!("{}s", LONG.as_secs()) });
    let set_up = vec![
        post(format!("sys/{path}"), json!({ "type": "userpass", "config": { "user_lockout_config": lockout } })),
        get(format!("sys/{path}")).capture("accessor", "/data/accessor"),
        post(format!("{path}/users/app"), json!({ "password_hash": PASSWORD_HASHES[0] })),
    ];
    let log_in = |spelling: &str, owner: &str| {
        post(format!("{path}/login/{spelling}"), json!({ "password": first_password(owner) })).with_token("")
    };
    let mut actions = vec![log_in("App", FORGED).with_model(|cells| {
        let status = if cells.has_value(LOCKED) { 403 } else { 400 };
        cells.set(LOCKED, 1);
        Err(status)
    })];
    actions.extend(
        (params.variant == 1).then(|| post("sys/locked-users/<accessor>/unlock/app", json!({})).sets_cell(LOCKED, 0)),
    );
    let probes = vec![log_in("app", USERS[0]).with_model(|cells| require(!cells.has_value(LOCKED), 403))];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

pub(super) fn configure_aws(path: &str, user: &str) -> Request {
    post(
        path,
        json!({ "access_key": format!("{user}.0"), "secret_key": "secret", "iam_endpoint": URL, "sts_endpoint": URL }),
    )
}

/// Returns the number of keys that IAM had for the user during a call, or 0 if `key` was none of them.
fn count_keys_beside(key: &str, user: &str, answer: &Observation<'_>) -> u64 {
    let keys = answer.accounts.map(|accounts| accounts.providers().access_keys.valid_since(user, answer.start_ns));
    keys.filter(|keys| keys.iter().any(|valid| valid == key)).map_or(0, |keys| keys.len() as u64)
}

/// Judges a read of a mount's settings that shows `key`: 0 if the cloud refuses the key, 1 if each other key is a lost one
/// that the answer warns of, and else 2. The result is 3 if the server has deleted a key whose secret it never had.
fn judge_root_keys(key: &str, user: &str, answer: &Observation<'_>) -> u64 {
    let Some(accounts) = answer.accounts else { return 0 };
    let keys = &mut accounts.providers().access_keys;
    let (valid, lost) = (keys.valid_since(user, answer.start_ns), keys.never_used(user));
    let is_reported = |id: &String| lost.contains(id) && answer.text("/warnings/0").contains(&format!("{id:?}"));
    if !valid.iter().any(|id| id == key) {
        0
    } else if lost.iter().any(|id| !valid.contains(id)) {
        3
    } else {
        1 + u64::from(valid.iter().any(|id| id != key && !is_reported(id)))
    }
}

/// The own key of the engine or the auth method `aws`. IAM always accepts it. In the end, replaced keys are deleted, and lost
/// ones are reported.
pub(super) fn plan_aws_root_key(params: &PlanParams) -> RequestPlan {
    let name = params.name.clone();
    let (enable, folder, settings) = match params.variant {
        0 => (mount(&name, "aws"), format!("{name}/config"), "root"),
        _ => (enable_auth(&name, "aws"), format!("auth/{name}/config"), "client"),
    };
    let set_up = vec![enable, configure_aws(&format!("{folder}/{settings}"), &name)];
    let read = get(format!("{folder}/{settings}"))
        .check_with(move |answer| judge_root_keys(answer.text("/data/access_key"), &name, answer));
    build_rotation_plan(set_up, &folder, read)
}

/// The same for the auth methods `azure` and `gcp`.
pub(super) fn plan_cloud_root_key(params: &PlanParams) -> RequestPlan {
    let name = params.name.clone();
    let (config, first) = (format!("auth/{name}/config"), format!("{name}.0"));
    let (method, folder, field, settings) = if params.variant == 0 {
        let settings = json!({ "tenant_id": "tenant", "resource": "own", "client_id": name, "client_secret": first });
        ("azure", format!("auth/{name}"), "root_password_expiration_date", settings)
    } else {
        let settings = json!({ "credentials": google_key_file(&name, &first), "custom_endpoint": { "iam": URL } });
        ("gcp", config.clone(), "private_key_id", settings)
    };
    let set_up = vec![enable_auth(&name, method), post(&config, settings)];
    let read = get(config).check_with(move |answer| {
        judge_root_keys(&format!("{name}.{}", last_number_in(&answer.body["data"][field])), &name, answer)
    });
    build_rotation_plan(set_up, &folder, read)
}

/// `read` shows the result of [`judge_root_keys`].
fn build_rotation_plan(set_up: Vec<Request>, folder: &str, read: Request) -> RequestPlan {
    // The server refuses a rotation while the key before the last one exists, and at AWS also beside a lost key.
    let rotate =
        post(format!("{folder}/rotate-root"), json!({})).with_model(|cells| require(cells.branch_both_ways(), 400));
    let read = read.with_model(|cells| {
        let has_other = !cells.is_after_jobs() && cells.branch_both_ways();
        cells.expect_value(1 + u64::from(has_other))
    });
    RequestPlan { set_up, actions: vec![rotate], probes: vec![read], ..RequestPlan::default() }
}

/// Writes a static role of `aws`, and uses the cells 1 and 2. An interrupted creation may leave a key that nobody has, and the
/// server then refuses the next one, because it cannot tell that key from an operator's.
pub(super) fn write_aws_static_role(path: &str, user: &str, period: u64) -> Request {
    const CREATED: usize = 1;
    const LOST_KEY: usize = 2;
    let write = post(path, json!({ "username": user, "rotation_period": period }));
    Request { acts_despite_503: true, ..write }.with_model(|cells| {
        if !cells.has_value(CREATED) {
            require(!cells.has_value(LOST_KEY) || cells.branch_both_ways(), 400)?;
            if cells.branch_both_ways() {
                cells.set(LOST_KEY, 1);
                return Err(503);
            }
            cells.set(CREATED, 1);
        }
        Ok(())
    })
}

/// A static role of `aws`. IAM always accepts its key, which is replaced after a minute. In the second variant the role
/// is deleted, and its key with it.
pub(super) fn plan_aws_static_key(params: &PlanParams) -> RequestPlan {
    const HAS_FIRST_KEY: usize = 0;
    let (name, user) = (&params.name, format!("{}-app", params.name));
    let (role, config) = (format!("{name}/static-roles/app"), format!("{name}/config/root"));
    let (write, read) = (write_aws_static_role(&role, &user, 60), get(format!("{name}/static-creds/app")));
    let first_read =
        read.clone().capture("key", "/data/access_key").with_effect(|cells| make_due(cells, HAS_FIRST_KEY));
    let mut set_up = vec![mount(name, "aws"), configure_aws(&config, name), write.clone(), first_read];
    let (action, probe) = if params.variant == 0 {
        let read = read.check_with(move |answer| match answer.text("/data/access_key") {
            key if count_keys_beside(key, &user, answer) == 0 => u64::MAX,
            key => u64::from(answer.captured["key"] == key),
        });
        let probe = read.with_model(|cells| {
            let has_first_key = cells.has_value(HAS_FIRST_KEY);
            cells.expect_value(has_first_key)
        });
        (write, probe)
    } else {
        set_up.push(delete(&role));
        let probe = get(config).check_with(move |answer| count_keys_beside(&answer.captured["key"], &user, answer));
        (delete(role), probe.with_model(|cells| cells.expect_value(0_u64)))
    };
    RequestPlan { set_up, actions: vec![action], probes: vec![probe], ..RequestPlan::default() }
}
