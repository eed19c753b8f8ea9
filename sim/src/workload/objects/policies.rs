//! A policy that may expire, and a token that has it.

use serde_json::{Value, json};

use super::kinds::{LONG, Plan, Scene};
use super::request::{delete, get, list, patch, post};
use crate::workload::model::need;

/// Serial number of the policy's text. An even number allows a path, an odd one denies it.
const TEXT: usize = 0;

fn allows(serial: u64) -> bool {
    serial != 0 && serial.is_multiple_of(2)
}

pub(super) fn policy(scene: &Scene) -> Plan {
    let Scene { name, ttl, serial, .. } = scene.clone();
    let (path, old_path) = (format!("sys/policies/acl/{name}"), format!("sys/policy/{name}"));
    let guarded = format!("secret/data/{name}");
    let capability = if allows(serial) { "read" } else { "deny" };
    let text = format!("path \"{guarded}\" {{ capabilities = [\"{capability}\"] }}\n# {serial}");
    let write = |path: &str, mut body: Value| {
        let (expires, must_be_new) = (!body["ttl"].is_null(), !body["cas"].is_null());
        body["policy"] = text.as_str().into();
        post(path, body).starting_ttl(expires).model(move |cells| {
            need(!must_be_new || !cells.has(TEXT), 400)?;
            cells.set(TEXT, serial);
            if expires {
                cells.expire(TEXT, ttl);
            }
            Ok(())
        })
    };
    let token = json!({ "id": name, "policies": [name], "ttl": LONG.as_secs() });
    let set_up = vec![post("auth/token/create", token), write(&path, json!({ "ttl": ttl.as_secs() }))];
    let acts = vec![
        write(&path, json!({ "ttl": ttl.as_secs() })),
        write(&path, json!({ "ttl": ttl.as_secs(), "cas": -1 })),
        write(&path, json!({})),
        write(&old_path, json!({})),
        patch(&path, json!({ "policy": text })).model(move |cells| {
            cells.need(TEXT, 400)?;
            cells.change(TEXT, serial);
            Ok(())
        }),
        delete([&path, &old_path][scene.part % 2]).sets(TEXT, 0),
    ];
    let capabilities = post("sys/capabilities", json!({ "token": name, "paths": [guarded] }));
    let probes = vec![
        get(&path).showing("/data/policy").model(|cells| cells.show_or(TEXT, 404)),
        // The secret does not exist.
        get(&guarded).by(&name).model(|cells| Err(if allows(cells.get(TEXT)) { 404 } else { 403 })),
        capabilities.containing("/data/capabilities", "read").model(|cells| {
            let serial = cells.get(TEXT);
            cells.show(allows(serial))
        }),
        list("sys/policies/acl", &name).model(|cells| {
            let is_listed = cells.is_stored(TEXT);
            cells.show(is_listed)
        }),
    ];
    Plan { set_up, acts, probes, ..Plan::default() }
}
