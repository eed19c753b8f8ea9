//! Leases of secrets and tokens of logins. Both end with their mount, when it moves, and by a revocation of its prefix.

use std::time::Duration;

use serde_json::json;

use super::kinds::{LONG, Plan, Scene};
use super::request::{Request, delete, get, post};
use crate::workload::model::{Cells, need};

/// Whether the mount is at its first path.
const MOUNT: usize = 0;
/// Whether a client has just revoked the mount's prefix.
const SWEPT: usize = 1;
/// A lease or login from the set-up.
const EARLY: usize = 2;
/// A lease or login that races with the other acts.
const LATE: usize = 3;
/// A lease of the root token.
const OF_ROOT: usize = 4;
/// The token that owns the other leases, or the role of the logins.
const OWNER: usize = 5;
/// Whether the owning token still has its parent.
const LINK: usize = 6;
const DESCRIPTION: usize = 7;

/// Returns the acts that end everything that the mount at `path` has handed out. `table` is its path below `sys/`.
fn mount_acts(path: &str, table: &str, revocation: &str, scene: &Scene) -> Vec<Request> {
    let end_all = |cells: &mut Cells<'_>| {
        cells.set(MOUNT, 0);
        [EARLY, LATE, OF_ROOT].into_iter().for_each(|cell| cells.end_soon(cell));
    };
    let form = ["sys/leases", "sys"][scene.part % 2];
    let sweep = post(format!("{form}/{revocation}/{path}"), json!({ "sync": (scene.part / 2).is_multiple_of(2) }));
    vec![
        delete(format!("sys/{table}")).effect(end_all),
        post("sys/remount", json!({ "from": path, "to": format!("{path}-moved") })).model(move |cells| {
            cells.need(MOUNT, 400)?;
            end_all(cells);
            Ok(())
        }),
        sweep.waiting_for(&[EARLY, OF_ROOT]).model(|cells| {
            cells.set(SWEPT, 1);
            [EARLY, OF_ROOT].into_iter().for_each(|cell| cells.end_soon(cell));
            may_be_swept(cells);
            cells.expire(SWEPT, Duration::ZERO);
            // The answer reports if the engine fails. The server then tries again.
            need(cells.either(), 400)
        }),
    ]
}

/// A revocation by prefix compares times of creation, so it may or may not end a lease of about the same time.
fn may_be_swept(cells: &mut Cells<'_>) {
    if cells.has(SWEPT) && cells.either() {
        cells.end_soon(LATE);
    }
}

/// Sets the cell of a new lease or login, unless the clients have noted another one for it. Returns whether it did.
fn hand_out(cells: &mut Cells<'_>, cell: usize) -> bool {
    let is_noted = cells.shown() != Some(0);
    if is_noted {
        cells.set(cell, 1);
        may_be_swept(cells);
    }
    is_noted
}

/// Lets a lease end if its token has ended.
fn follow_owner(cells: &mut Cells<'_>, lease: usize) {
    if lease != OF_ROOT && !cells.has(OWNER) {
        cells.end_soon(lease);
    }
}

/// Leases of accounts at a service. In one variant the token has the round's TTL, in the others the leases.
pub(super) fn lease(scene: &Scene) -> Plan {
    let (name, parent, owner) = (&scene.name, format!("{}-parent", scene.name), format!("{}-owner", scene.name));
    let (token_ttl, ttl) = if scene.variant == 0 { (scene.ttl, LONG) } else { (LONG, scene.ttl) };
    let borrow = |cell: usize, note: &'static str| {
        let request = Request { token: (cell != OF_ROOT).then(|| owner.clone()), ..get(format!("{name}/creds")) };
        request.noting(note, "/lease_id").model(move |cells| {
            need(cell == OF_ROOT || cells.has(OWNER), 403)?;
            cells.need(MOUNT, 404)?;
            if hand_out(cells, cell) {
                cells.expire(cell, ttl);
            }
            Ok(())
        })
    };
    let mount = json!({ "type": "sample", "config": { "default_lease_ttl": format!("{}s", ttl.as_secs()) } });
    let create_owner = post("auth/token/create", json!({ "id": owner, "ttl": token_ttl.as_secs() })).by(&parent);
    let set_up = vec![
        post(format!("sys/mounts/{name}"), mount).sets(MOUNT, 1),
        borrow(OF_ROOT, "of root"),
        post("auth/token/create", json!({ "id": parent, "ttl": LONG.as_secs() })).sets(LINK, 1),
        create_owner.starting_ttl(scene.variant == 0).effect(move |cells| {
            cells.set(OWNER, 1);
            cells.expire(OWNER, token_ttl);
        }),
        borrow(EARLY, "early").starting_ttl(scene.variant != 0),
    ];
    let named = |verb: &str, id: &str, mut body: serde_json::Value| {
        let path = format!("{}/{verb}", ["sys/leases", "sys"][scene.part % 2]);
        body["lease_id"] = id.into();
        post(if (scene.part / 2).is_multiple_of(2) { path } else { format!("{path}/{id}") }, body)
    };
    let renew = |cell: usize, id: &str| {
        named("renew", id, json!({ "increment": ttl.as_secs() })).model(move |cells| {
            follow_owner(cells, cell);
            need(cells.has(cell) && !(cells.is_ending(cell) && cells.either()), 400)?;
            cells.expire(cell, ttl);
            Ok(())
        })
    };
    let revoke = |cell: &'static [usize; 1], id: &str| {
        named("revoke", id, json!({ "sync": (scene.part / 4).is_multiple_of(2) })).waiting_for(cell).model(
            move |cells| {
                cells.end_soon(cell[0]);
                need(cells.either(), 400)
            },
        )
    };
    let mut acts = vec![
        borrow(LATE, "late"),
        borrow(LATE, "late"),
        renew(EARLY, "<early>").starting_ttl(scene.variant != 0),
        renew(OF_ROOT, "<of root>"),
        revoke(&[EARLY], "<early>"),
        revoke(&[OF_ROOT], "<of root>"),
        post("auth/token/revoke", json!({ "token": owner })).sets(OWNER, 0),
        post("auth/token/revoke", json!({ "token": parent })).effect(|cells| {
            if cells.has(LINK) {
                cells.set(OWNER, 0);
            }
            cells.set(LINK, 0);
        }),
        post("auth/token/revoke-orphan", json!({ "token": owner })).sets_if([OWNER], OWNER, 0),
        post("auth/token/revoke-orphan", json!({ "token": parent })).sets_if([LINK], LINK, 0),
        post("sys/leases/tidy", json!({})),
    ];
    acts.extend(mount_acts(name, &format!("mounts/{name}"), "revoke-prefix", scene));
    let probe = |(cell, id): (usize, &str)| {
        post("sys/leases/lookup", json!({ "lease_id": id })).model(move |cells| {
            follow_owner(cells, cell);
            need(cells.is_stored(cell), 400)
        })
    };
    let probes = [(EARLY, "<early>"), (LATE, "<late>"), (OF_ROOT, "<of root>")].map(probe).into();
    let clean_up = vec![delete(format!("sys/mounts/{name}")), delete(format!("sys/mounts/{name}-moved"))];
    Plan { set_up, must_age: true, acts, probes, clean_up }
}

/// A token that gets its first lease at its last moment.
pub(super) fn lease_of_expiring_token(scene: &Scene) -> Plan {
    let (name, ttl) = (&scene.name, scene.ttl);
    let mount = json!({ "type": "sample", "config": { "default_lease_ttl": format!("{}s", LONG.as_secs()) } });
    let create = post("auth/token/create", json!({ "id": name, "ttl": ttl.as_secs() })).starting_ttl(true);
    let set_up = vec![
        post(format!("sys/mounts/{name}"), mount),
        create.effect(move |cells| {
            cells.set(OWNER, 1);
            cells.expire(OWNER, ttl);
        }),
    ];
    let borrow = get(format!("{name}/creds")).by(name).noting("late", "/lease_id").model(|cells| {
        cells.need(OWNER, 403)?;
        hand_out(cells, LATE);
        Ok(())
    });
    let probe = post("sys/leases/lookup", json!({ "lease_id": "<late>" })).model(|cells| {
        follow_owner(cells, LATE);
        need(cells.is_stored(LATE), 400)
    });
    let clean_up = vec![delete(format!("sys/mounts/{name}"))];
    Plan { set_up, acts: vec![borrow], probes: vec![probe], clean_up, ..Plan::default() }
}

/// An auth method with a role, and the tokens of its logins.
pub(super) fn login(scene: &Scene) -> Plan {
    let (path, serial) = (format!("auth/{}", scene.name), scene.serial);
    let log_in = |cell: usize, note: &'static str| {
        let request = post(format!("{path}/login"), json!({ "role_id": "role" })).by("");
        request.noting(note, "/auth/client_token").model(move |cells| {
            // A login is never repeated, so it may find the mount and then miss the role, which was deleted with it.
            need(cells.has(MOUNT) || cells.either(), 403)?;
            need(cells.has(MOUNT) && cells.has(OWNER), 400)?;
            hand_out(cells, cell);
            Ok(())
        })
    };
    let set_role = |request: Request, value: u64| {
        request.model(move |cells| {
            cells.need(MOUNT, 404)?;
            cells.set(OWNER, value);
            Ok(())
        })
    };
    let role = json!({ "role_id": "role", "bind_secret_id": false, "token_bound_cidrs": "0.0.0.0/0" });
    let write_role = set_role(post(format!("{path}/role/app"), role), 1);
    // Clients log in while the role is deleted. This must not lock them out.
    let mount = json!({ "type": "approle", "config": { "user_lockout_config": { "lockout_disable": true } } });
    let set_up = vec![post(format!("sys/{path}"), mount).sets(MOUNT, 1), write_role.clone(), log_in(EARLY, "early")];
    let tune = post(format!("sys/{path}/tune"), json!({ "description": serial.to_string() }));
    let mut acts = vec![
        log_in(LATE, "late"),
        log_in(LATE, "late"),
        log_in(LATE, "late"),
        write_role,
        set_role(delete(format!("{path}/role/app")), 0),
        tune.sets_if([MOUNT], DESCRIPTION, serial),
    ];
    // A forced revocation would leave accounts at a service that fails, so only this kind has it.
    acts.extend(mount_acts(&path, &path, ["revoke-prefix", "revoke-force"][scene.part / 4 % 2], scene));
    let probe = |token, cell| get("auth/token/lookup-self").by(token).model(move |cells| cells.need(cell, 403));
    let described = get(format!("sys/{path}")).showing("/data/description").model(|cells| {
        cells.need(MOUNT, 400)?;
        cells.show(cells.last(DESCRIPTION))
    });
    let probes = vec![probe("<early>", EARLY), probe("<late>", LATE), described];
    Plan { set_up, must_age: true, acts, probes, ..Plan::default() }
}
