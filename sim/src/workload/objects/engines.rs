//! Records that the periodic work of an engine or an auth method reads page by page.

use serde_json::json;

use super::kinds::{PlanParams, RequestPlan};
use super::request::{delete, get, post};
use crate::history::model::require;

/// Number of records in a mount: the largest page that a seed draws. Each has the cell with its number.
const RECORDS: usize = 5;

/// The secret ids of an AppRole role, which have the round's TTL.
pub(super) fn plan_secret_ids(scene: &PlanParams) -> RequestPlan {
    let (path, ttl, id) = (format!("auth/{}", scene.name), scene.ttl, scene.part % RECORDS);
    let named =
        |verb: &str, id: usize| post(format!("{path}/role/app/{verb}"), json!({ "secret_id": format!("id{id}") }));
    // Clients log in with secret ids that have ended. This must not lock them out.
    let mount = json!({ "type": "approle", "config": { "user_lockout_config": { "lockout_disable": true } } });
    let role = json!({ "role_id": "role", "secret_id_ttl": ttl.as_secs() });
    let mut set_up = vec![post(format!("sys/{path}"), mount), post(format!("{path}/role/app"), role)];
    set_up.extend((0..RECORDS).map(|id| {
        named("custom-secret-id", id).with_ttl_restart(true).with_effect(move |cells| {
            cells.set(id, 1);
            cells.expire_after(id, ttl);
        })
    }));
    let log_in = |id: usize| {
        let request = post(format!("{path}/login"), json!({ "role_id": "role", "secret_id": format!("id{id}") }));
        request.with_token("").with_model(move |cells| cells.require_cell(id, 400))
    };
    let acts = vec![log_in(id), log_in(id), log_in(id), named("secret-id/destroy", id).sets_cell(id, 0)];
    RequestPlan {
        set_up,
        actions: acts,
        probes: vec![log_in(id), log_in((id + 1) % RECORDS)],
        ..RequestPlan::default()
    }
}

/// The keys of a transit mount. The cell of a key has its latest version.
pub(super) fn plan_transit_keys(scene: &PlanParams) -> RequestPlan {
    let (name, key) = (&scene.name, scene.part % RECORDS);
    let mut set_up = vec![post(format!("sys/mounts/{name}"), json!({ "type": "transit" }))];
    set_up.extend((0..RECORDS).map(|key| post(format!("{name}/keys/k{key}"), json!({})).sets_cell(key, 1)));
    let rotate = post(format!("{name}/keys/k{key}/rotate"), json!({}));
    let acts = vec![rotate.with_effect(move |cells| cells.set(key, cells.last_value(key) + 1))];
    let probes = [
        get(format!("{name}/keys/k{key}")).check_number_at("/data/latest_version"),
        post(format!("{name}/encrypt/k{key}"), json!({ "plaintext": "" })).check_number_at("/data/key_version"),
    ];
    let probes = probes.map(|probe| probe.with_model(move |cells| cells.expect_value(cells.last_value(key)))).into();
    RequestPlan { set_up, actions: acts, probes, ..RequestPlan::default() }
}

/// A static role in the database of the load on leases. Its password is due every five seconds.
pub(super) fn plan_static_role(scene: &PlanParams) -> RequestPlan {
    /// The serial number in the role's statement.
    const STATEMENT: usize = 0;
    let (name, serial, is_rewound) = (&scene.name, scene.serial, scene.is_rewound);
    let path = format!("database/static-roles/{name}");
    let statement = format!("ALTER ROLE \"{{{{name}}}}\" PASSWORD '{{{{password}}}}' CONNECTION LIMIT {serial}");
    let role = json!({ "db_name": "main", "username": name, "rotation_period": 5, "rotation_statements": [statement] });
    let write = post(&path, role).sets_cell(STATEMENT, serial);
    let probes = vec![
        get(&path)
            .check_number_at("/data/rotation_statements")
            .with_model(|cells| cells.expect_cell_or_refusal(STATEMENT, 404)),
        get(format!("database/static-creds/{name}")).with_model(move |cells| {
            // The server withholds a restored password that it has replaced since the snapshot.
            require(cells.has_value(STATEMENT) && (!is_rewound || cells.branch_both_ways()), 400)
        }),
    ];
    let acts = vec![write.clone(), post(format!("database/rotate-role/{name}"), json!({}))];
    RequestPlan { set_up: vec![write], actions: acts, probes, clean_up: vec![delete(path)], ..RequestPlan::default() }
}
