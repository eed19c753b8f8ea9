//! Namespaces as objects, and the namespace in which an object of another kind runs.

use std::time::Duration;

use serde_json::{Value, json};

use super::kinds::{ADMIN_POLICY, LONG, PlanParams, RequestPlan};
use super::request::{Request, delete, get, list, mount, patch, post};
use crate::history::model::{Cells, ExpectedReply, require};
use crate::history::namespaces::marked_value;

/// The record that each namespace has under the same name. Unlike that of a secret, its key depends on the transaction.
const RECORD: &str = "sys/policies/acl/record";

/// Time in which the server usually finishes the deletion of a small namespace, and frees its number.
const DELETION_TIME: Duration = Duration::from_secs(10);

/// Moves the plan of any kind into a new namespace. The finale deletes some of these, so that the property `leftovers`
/// checks the deletion with the records of all kinds.
pub(super) fn move_into_child(mut plan: RequestPlan, params: &PlanParams) -> RequestPlan {
    let namespace = params.namespace();
    let mut set_up = vec![create(&namespace), write_admin_policy(&namespace)];
    if plan.set_up.iter().chain(&plan.probes).any(|request| request.path.starts_with("secret/")) {
        set_up.push(mount("secret", "kv-v2").in_namespace(&namespace));
    }
    // These methods find the simulated clouds through the environment of the nodes.
    if plan.set_up.iter().any(|request| ["\"azure\"", "\"gcp\""].iter().any(|method| request.body.contains(method))) {
        set_up.push(post(format!("sys/config/host-access/{namespace}"), json!({ "allow_server_identity": true })));
    }
    for request in [&mut plan.set_up, &mut plan.actions, &mut plan.probes, &mut plan.clean_up].into_iter().flatten() {
        request.namespace.clone_from(&namespace);
    }
    set_up.append(&mut plan.set_up);
    plan.clean_up.extend(params.number.is_multiple_of(3).then(|| remove(&namespace)));
    RequestPlan { set_up, ..plan }
}

/// A namespace that is deleted and created again. By the variant, these acts race with a mount of the same name, with
/// a child and a write, or with the settings.
pub(super) fn plan_namespace(params: &PlanParams) -> RequestPlan {
    /// The serial number in the metadata.
    const NAMESPACE: usize = 0;
    const CHILD: usize = 1;
    const VALUE: usize = 2;
    const CONNECTIONS: usize = 3;
    const PROXY: usize = 4;
    const MOUNT: usize = 5;
    let (name, serial) = (params.namespace(), params.serial);
    let (path, child) = (format!("sys/namespaces/{name}"), format!("{name}/x"));
    let (limits, access) = (format!("sys/quotas/namespace/{name}"), format!("sys/config/host-access/{name}"));
    let metadata = json!({ "custom_metadata": { "n": serial.to_string() } });
    let write = post(&path, metadata.clone()).with_model(move |cells| {
        require(!cells.has_value(MOUNT), 400)?;
        cells.set(NAMESPACE, serial);
        Ok(())
    });
    let end = remove(&name).with_model(|cells| {
        require(!cells.has_value(CHILD), 400)?;
        (NAMESPACE..MOUNT).for_each(|cell| cells.set(cell, 0));
        Ok(())
    });
    let set = |request: Request, cell: usize, value: u64| {
        request.with_model(move |cells| {
            cells.require_cell(NAMESPACE, 404)?;
            cells.set(cell, value);
            Ok(())
        })
    };
    let show = |request: Request, cell: usize, default: u64| {
        request.with_model(move |cells| {
            cells.require_cell(NAMESPACE, 404)?;
            let value = cells.last_value(cell);
            cells.expect_value(if value == 0 { default } else { value })
        })
    };
    let mut actions = vec![write.clone(), end];
    let mut probes = vec![
        show(get(&path).check_number_at("/data/custom_metadata/n"), NAMESPACE, 0),
        list("sys/namespaces", &format!("{name}/"))
            .with_model(|cells| cells.expect_value(cells.last_value(NAMESPACE) != 0)),
    ];
    match params.variant {
        0 => {
            let enable = mount(&name, "kv").with_model(|cells| {
                require(!cells.has_value(MOUNT) && !cells.has_value(NAMESPACE), 400)?;
                cells.set(MOUNT, 1);
                Ok(())
            });
            actions.extend([enable, delete(format!("sys/mounts/{name}")).sets_cell(MOUNT, 0)]);
            // The name is free at first, so that the two creations can race.
            return RequestPlan { actions, probes, ..RequestPlan::default() };
        }
        1 => {
            actions.extend([
                set(create(&child), CHILD, 1),
                set(remove(&child), CHILD, 0),
                set(write_record(&name, serial), VALUE, serial),
            ]);
            probes.extend([
                read_record(&name).with_model(|cells| cells.expect_cell_or_refusal(VALUE, 404)),
                get("sys/mounts").in_namespace(&child).with_model(|cells| cells.require_cell(CHILD, 404)),
            ]);
        }
        _ => {
            actions.extend([
                patch(&path, metadata).sets_cell_if([NAMESPACE], NAMESPACE, serial),
                set(post(&limits, json!({ "max_connections": serial })), CONNECTIONS, serial),
                set(delete(&limits), CONNECTIONS, 0),
                set(post(&access, json!({ "allow_proxy": true })), PROXY, 1),
                set(delete(&access), PROXY, 0),
            ]);
            let default = holdfast_base::limits::tenant::CONNECTIONS as u64;
            probes.extend([
                show(get(&limits).check_number_at("/data/max_connections"), CONNECTIONS, default),
                show(get(&access).check_number_at("/data/allow_proxy"), PROXY, 0),
            ]);
        }
    }
    RequestPlan { set_up: vec![write], actions, probes, ..RequestPlan::default() }
}

/// The lock of a namespace, which also holds for its child and for its token. Clients know only the first unlock key.
pub(super) fn plan_lock(params: &PlanParams) -> RequestPlan {
    const LOCK: usize = 0;
    const VALUE: usize = 1;
    const FIRST_KEY: u64 = 1;
    let (name, serial) = (params.namespace(), params.serial);
    let child = format!("{name}/{name}x");
    let from_above = |verb: &str| post(format!("sys/namespaces/api-lock/{verb}/{name}"), json!({}));
    let from_inside =
        |verb: &str, body: Value| post(format!("sys/namespaces/api-lock/{verb}"), body).in_namespace(&name);
    let set_unless_locked = |request: Request, status: u16, cell: usize| {
        request.with_model(move |cells| {
            require(!cells.has_value(LOCK), status)?;
            cells.set(cell, serial);
            Ok(())
        })
    };
    let set_up = vec![
        create(&name),
        create(&child),
        create_token(&name, "token", json!({})),
        from_above("lock").capture("key", "/data/unlock_key").sets_cell(LOCK, FIRST_KEY),
    ];
    let force = from_above("unlock").sets_cell_if([LOCK], LOCK, 0);
    let actions = vec![
        force.clone(),
        force,
        from_inside("unlock", json!({ "unlock_key": "<key>" })).with_model(|cells| {
            require(cells.get(LOCK) == FIRST_KEY, 400)?;
            cells.set(LOCK, 0);
            Ok(())
        }),
        set_unless_locked(from_above("lock"), 400, LOCK),
        set_unless_locked(from_inside("lock", json!({})), 503, LOCK),
        set_unless_locked(write_record(&child, serial), 503, VALUE),
    ];
    let probes = vec![
        read_record(&child).with_model(|cells| {
            require(!cells.has_value(LOCK), 503)?;
            cells.expect_cell_or_refusal(VALUE, 404)
        }),
        get("auth/token/lookup-self").with_token("<token>").with_model(|cells| require(!cells.has_value(LOCK), 503)),
        get(format!("sys/namespaces/{name}"))
            .check_number_at("/data/locked")
            .with_model(|cells| cells.expect_value(cells.last_value(LOCK) != 0)),
    ];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// A token that may write in its namespace and read in a child. A sibling has a policy of the same name that allows
/// everything. In one variant the token has a number of uses, so each of its requests has two transactions.
pub(super) fn plan_neighbours(params: &PlanParams) -> RequestPlan {
    // The cell of a namespace has the value of its record.
    const HOME: usize = 0;
    const CHILD: usize = 1;
    const SIBLING: usize = 2;
    let (home, serial) = (params.namespace(), params.serial);
    let names = [home.clone(), format!("{home}/{home}x"), format!("{home}b")];
    let write = |place: usize| write_record(&names[place], serial).sets_cell(place, serial);
    let read =
        |place: usize| read_record(&names[place]).with_model(move |cells| cells.expect_cell_or_refusal(place, 404));
    let by_token = |request: Request| Request { token_namespace: home.clone(), ..request.with_token("<token>") };
    let rules = format!("path \"{RECORD}\" {{ policy = \"write\" }}\npath \"+/{RECORD}\" {{ policy = \"read\" }}");
    let token = json!({ "policies": [ADMIN_POLICY], "num_uses": 1000 * params.variant });
    let mut set_up: Vec<Request> = names.iter().map(|name| create(name)).collect();
    set_up.extend([
        write(SIBLING),
        write_admin_policy(&names[SIBLING]),
        post(format!("sys/policies/acl/{ADMIN_POLICY}"), json!({ "policy": rules })).in_namespace(&home),
        create_token(&home, "token", token).capture("accessor", "/auth/accessor"),
    ]);
    let outside = if params.part.is_multiple_of(2) { names[SIBLING].as_str() } else { "" };
    let by_accessor = |verb: &str| {
        post(format!("auth/token/{verb}-accessor"), json!({ "accessor": "<accessor>" })).in_namespace(outside)
    };
    let actions = vec![
        by_token(write(HOME)),
        by_token(write(HOME)),
        write(CHILD),
        write(SIBLING),
        by_token(write(CHILD)).with_model(deny),
        by_token(write_record(outside, serial)).with_model(deny),
        // In a sibling the accessor is unknown, so its revocation succeeds.
        if outside.is_empty() { by_accessor("revoke").with_model(|_| Err(400)) } else { by_accessor("revoke") },
    ];
    let probes = vec![
        by_token(read(HOME)),
        by_token(read(CHILD)),
        read(HOME),
        read(SIBLING),
        by_token(read_record(outside)).with_model(deny),
        by_accessor("lookup").with_model(|_| Err(400)),
    ];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// A namespace with the name of a deleted one, whose record and tokens must stay dead. In one variant it is created during
/// the deletion, in the other after it, and then usually has the same number.
pub(super) fn plan_successor(params: &PlanParams) -> RequestPlan {
    const VALUE: usize = 0;
    let (name, serial) = (params.namespace(), params.serial);
    let token = |kind: &'static str| create_token(&name, kind, json!({ "policies": [ADMIN_POLICY], "type": kind }));
    let set_up = vec![
        create(&name),
        write_record(&name, serial),
        token("service"),
        token("batch"),
        Request { wrap: Some(LONG), ..read_record(&name) }.capture("wrapped", "/wrap_info/token"),
        remove(&name),
        Request { delay: (params.variant == 1).then_some(DELETION_TIME), ..create(&name) },
        write_admin_policy(&name),
    ];
    let unwrap = post("sys/wrapping/unwrap", json!({ "token": "<wrapped>" })).in_namespace(&name);
    let mut actions = vec![write_record(&name, serial).sets_cell(VALUE, serial), unwrap.with_model(|_| Err(400))];
    let mut probes = vec![read_record(&name).with_model(|cells| cells.expect_cell_or_refusal(VALUE, 404))];
    for token in ["<service>", "<batch>"] {
        actions.push(write_record(&name, serial).with_token(token).with_model(deny));
        probes.push(read_record(&name).with_token(token).with_model(deny));
    }
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// An account at a service that must end with its namespace, and not earlier. The finale of the load on leases finds
/// the accounts of the requests that race with the deletion.
pub(super) fn plan_leases(params: &PlanParams) -> RequestPlan {
    const NAMESPACE: usize = 0;
    const ACCOUNT: usize = 1;
    let name = params.namespace();
    let borrow = get("service/creds").in_namespace(&name).with_model(|cells| cells.require_cell(NAMESPACE, 404));
    let set_up = vec![
        create(&name).sets_cell(NAMESPACE, 1),
        mount("service", "sample").in_namespace(&name),
        borrow.clone().capture("account", "/data/username").sets_cell(ACCOUNT, 1),
    ];
    let end = remove(&name).with_effect(|cells| {
        cells.set(NAMESPACE, 0);
        cells.schedule_removal(ACCOUNT);
    });
    // The request only gives the look at the service its place among the calls.
    let has_account = get("auth/token/lookup-self").check_with(|answer| {
        let mut accounts = answer.accounts.into_iter().flat_map(|accounts| accounts.all());
        let name = answer.captured.get("account");
        accounts.any(|account| Some(&account.name) == name && account.removed_ns.is_none()).into()
    });
    let probes = vec![has_account.with_model(|cells| {
        let is_stored = cells.is_stored(ACCOUNT);
        cells.expect_value(is_stored)
    })];
    let actions = vec![end, borrow.clone(), borrow];
    RequestPlan { set_up, actions, probes, clean_up: vec![remove(&name)], ..RequestPlan::default() }
}

/// A mount that moves between two namespaces while clients write to it.
pub(super) fn plan_move(params: &PlanParams) -> RequestPlan {
    /// The cells before this one have the values of the keys.
    const PLACE: usize = 2;
    let (names, serial) = ([params.namespace(), format!("{}b", params.namespace())], params.serial);
    let write = |place: usize, key: usize| {
        post(format!("kv/k{key}"), json!({ "serial": serial })).in_namespace(&names[place]).with_model(move |cells| {
            require(cells.get(PLACE) == place as u64, 404)?;
            cells.set(key, serial);
            Ok(())
        })
    };
    let enable = mount("kv", "kv").in_namespace(&names[0]);
    let set_up = vec![create(&names[0]), create(&names[1]), enable, write(0, 0), write(0, 1)];
    let (mut plan, key) = (RequestPlan { set_up, ..RequestPlan::default() }, params.part % PLACE);
    for (place, name) in names.iter().enumerate() {
        let paths = json!({ "from": format!("{name}/kv"), "to": format!("{}/kv", names[1 - place]) });
        let remount = post("sys/remount", paths).with_model(move |cells| {
            require(cells.get(PLACE) == place as u64, 400)?;
            cells.set(PLACE, 1 - place as u64);
            Ok(())
        });
        plan.actions.extend([write(place, key), remount]);
        let read = get(format!("kv/k{key}")).in_namespace(name).check_number_at("/data/serial");
        plan.probes.push(read.with_model(move |cells| {
            require(cells.get(PLACE) == place as u64, 404)?;
            cells.expect_value(cells.last_value(key))
        }));
    }
    plan
}

fn create(namespace: &str) -> Request {
    let (parent, name) = namespace.rsplit_once('/').unwrap_or(("", namespace));
    post(format!("sys/namespaces/{name}"), json!({})).in_namespace(parent)
}

fn remove(namespace: &str) -> Request {
    let creation = create(namespace);
    delete(creation.path).in_namespace(&creation.namespace)
}

fn write_admin_policy(namespace: &str) -> Request {
    let rule = r#"path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }"#;
    post(format!("sys/policies/acl/{ADMIN_POLICY}"), json!({ "policy": rule })).in_namespace(namespace)
}

fn create_token(namespace: &str, capture: &'static str, mut body: Value) -> Request {
    body["ttl"] = LONG.as_secs().into();
    post("auth/token/create-orphan", body).in_namespace(namespace).capture(capture, "/auth/client_token")
}

fn write_record(namespace: &str, serial: u64) -> Request {
    let text = format!("path \"a\" {{ policy = \"deny\" }}\n# {} {serial}", marked_value("record", namespace));
    post(RECORD, json!({ "policy": text })).in_namespace(namespace)
}

fn read_record(namespace: &str) -> Request {
    get(RECORD).in_namespace(namespace).check_number_at("/data/policy")
}

fn deny(_: &mut Cells<'_>) -> ExpectedReply {
    Err(403)
}
