//! Tokens whose end needs more than one commit: a token with more children than a page, a token that gets its first
//! child or cubbyhole entry while it expires, and a token with a limited number of uses.

use serde_json::{Value, json};

use super::kinds::{LONG, PlanParams, RequestPlan};
use super::request::{Request, get, post};
use crate::history::model::{Cells, require};

/// The cell of the round's token. The cells of its children follow.
const TOKEN: usize = 0;
/// More than the largest page that a seed draws.
const CHILDREN: usize = 7;
/// Value of a child that ends with its parent.
const LINKED: u64 = 1;
/// Value of a child that has outlived its parent.
const ORPHAN: u64 = 2;

fn child_id(scene: &PlanParams, child: usize) -> String {
    format!("{}-{child}", scene.name)
}

fn is_valid_child(cells: &mut Cells<'_>, child: usize) -> bool {
    cells.last_value(child) == ORPHAN || cells.last_value(child) == LINKED && cells.has_value(TOKEN)
}

/// Creates the round's token with these further fields. Its cell gets `value`.
fn create_token(scene: &PlanParams, mut body: Value, value: u64) -> Request {
    let ttl = scene.ttl;
    (body["id"], body["ttl"]) = (scene.name.as_str().into(), ttl.as_secs().into());
    post("auth/token/create", body).with_ttl_restart(true).with_effect(move |cells| {
        cells.set(TOKEN, value);
        cells.expire_after(TOKEN, ttl);
    })
}

fn renew_token(scene: &PlanParams) -> Request {
    let ttl = scene.ttl;
    let request = post("auth/token/renew", json!({ "token": scene.name, "increment": ttl.as_secs() }));
    request.with_ttl_restart(true).with_model(move |cells| {
        cells.require_cell(TOKEN, 400)?;
        cells.expire_after(TOKEN, ttl);
        Ok(())
    })
}

fn revoke_token(scene: &PlanParams) -> Request {
    post("auth/token/revoke", json!({ "token": scene.name })).sets_cell(TOKEN, 0)
}

fn create_child(scene: &PlanParams, child: usize) -> Request {
    let body = json!({ "id": child_id(scene, child), "ttl": LONG.as_secs() });
    post("auth/token/create", body).with_token(&scene.name).with_model(move |cells| {
        cells.require_cell(TOKEN, 403)?;
        require(cells.last_value(child) == 0, 400)?;
        cells.set(child, LINKED);
        Ok(())
    })
}

fn look_up_child(scene: &PlanParams, child: usize) -> Request {
    let request = get("auth/token/lookup-self").with_token(child_id(scene, child));
    request.with_model(move |cells| require(is_valid_child(cells, child), 403))
}

fn write_cubbyhole(scene: &PlanParams, key: usize) -> Request {
    let request = post(format!("cubbyhole/k{key}"), json!({ "serial": scene.serial }));
    request.with_token(&scene.name).with_model(|cells| cells.require_cell(TOKEN, 403))
}

/// A token with many children and cubbyhole entries. The children end with it, or become orphans.
pub(super) fn plan_token_family(scene: &PlanParams) -> RequestPlan {
    let child = 1 + scene.part % CHILDREN;
    let mut set_up = vec![create_token(scene, json!({}), 1)];
    set_up.extend((1..=CHILDREN).map(|child| create_child(scene, child)));
    set_up.extend((0..scene.part % CHILDREN).map(|key| write_cubbyhole(scene, key)));
    let revoke_orphan = post("auth/token/revoke-orphan", json!({ "token": scene.name })).with_model(|cells| {
        cells.require_cell(TOKEN, 400)?;
        for child in 1..=CHILDREN {
            if cells.last_value(child) == LINKED {
                cells.set(child, ORPHAN);
            }
        }
        cells.set(TOKEN, 0);
        Ok(())
    });
    let of_child = |verb: &str| post(format!("auth/token/{verb}"), json!({ "token": child_id(scene, child) }));
    let acts = vec![
        of_child("renew").with_model(move |cells| require(is_valid_child(cells, child), 400)),
        of_child("revoke").sets_cell(child, 0),
        revoke_orphan.clone(),
        revoke_orphan.clone(),
        revoke_orphan,
        revoke_token(scene),
    ];
    let probes = (1..=CHILDREN).map(|child| look_up_child(scene, child)).collect();
    RequestPlan { set_up, actions: acts, probes, ..RequestPlan::default() }
}

/// A token that has nothing until its last moment. The property `leftovers` finds the records that outlive it.
pub(super) fn plan_expiring_token(scene: &PlanParams) -> RequestPlan {
    let child = 1 + scene.part % 2;
    let (write, create) = (write_cubbyhole(scene, 0), create_child(scene, child));
    // A burst at the last moment prefers the renewals, which would leave few tokens to expire.
    let renew = renew_token(scene).with_ttl_restart(false);
    let acts = vec![write.clone(), write, create.clone(), create, renew, revoke_token(scene)];
    let probes = vec![
        get("auth/token/lookup-self").with_token(&scene.name).with_model(|cells| cells.require_cell(TOKEN, 403)),
        look_up_child(scene, child),
    ];
    RequestPlan { set_up: vec![create_token(scene, json!({}), 1)], actions: acts, probes, ..RequestPlan::default() }
}

/// A token whose cell has the number of its remaining uses. Each request takes one, even if the server repeats it.
pub(super) fn plan_limited_use_token(scene: &PlanParams) -> RequestPlan {
    let uses = 2 + scene.part as u64 % 6;
    let using = |request: Request| {
        Request { acts_despite_503: true, ..request }.with_token(&scene.name).with_model(|cells| {
            cells.require_cell(TOKEN, 403)?;
            // The use has a commit of its own, and the token may expire after it.
            let is_still_valid = cells.has_value(TOKEN);
            cells.update_value(TOKEN, cells.last_value(TOKEN) - 1);
            require(is_still_valid, 403)
        })
    };
    let write = using(post("cubbyhole/key", json!({ "serial": scene.serial })));
    let acts = vec![write.clone(), write, using(get("auth/token/lookup-self")), renew_token(scene)];
    let look_up = post("auth/token/lookup", json!({ "token": scene.name })).check_number_at("/data/num_uses");
    let probes = vec![look_up.with_model(|cells| cells.expect_cell_or_refusal(TOKEN, 403))];
    RequestPlan {
        set_up: vec![create_token(scene, json!({ "num_uses": uses }), uses)],
        actions: acts,
        probes,
        ..RequestPlan::default()
    }
}
