//! Tokens: a tree with cubbyholes, batch tokens, and wrapping tokens.

use serde_json::json;

use super::batch_key::ROTATION_PATH;
use super::kinds::{LONG, PlanParams, RequestPlan};
use super::request::{Request, delete, get, post};
use crate::history::model::{Cells, require};

/// The parent of each token of the tree. The cell of a token has the serial number of its creation.
const PARENTS: [Option<usize>; 4] = [None, Some(0), Some(1), Some(1)];
/// First of the cells that say whether a token still has its parent.
const LINK: usize = 4;
/// First of the cells with the value in a token's cubbyhole.
const CUBBYHOLE: usize = 8;
/// Serial number of the first tokens. Only their accessors are known.
const FIRST: u64 = 1;
const ACCESSORS: [&str; 4] = ["accessor0", "accessor1", "accessor2", "accessor3"];

fn children(token: usize) -> impl Iterator<Item = usize> {
    (0..PARENTS.len()).filter(move |child| PARENTS[*child] == Some(token))
}

fn is_valid(cells: &mut Cells<'_>, token: usize) -> bool {
    cells.has_value(token)
        && PARENTS[token].is_none_or(|parent| !cells.has_value(LINK + token) || is_valid(cells, parent))
}

fn revoke_tree(cells: &mut Cells<'_>, token: usize) {
    for child in children(token) {
        if cells.has_value(LINK + child) {
            revoke_tree(cells, child);
        }
    }
    [token, LINK + token, CUBBYHOLE + token].into_iter().for_each(|cell| cells.set(cell, 0));
}

/// Four tokens with chosen ids, so that a revoked token can be created again. The top one has the round's TTL.
pub(super) fn plan_token_tree(scene: &PlanParams) -> RequestPlan {
    let id = |token: usize| format!("{}-{token}", scene.name);
    let ttl = |token: usize| if token == 0 { scene.ttl } else { LONG };
    let create = |token: usize, parent: Option<usize>, serial: u64| {
        let (ttl, path) = (ttl(token), if parent == PARENTS[token] { "create" } else { "create-orphan" });
        let body = json!({ "id": id(token), "ttl": ttl.as_secs(), "meta": { "serial": serial.to_string() } });
        let request = Request { token: parent.map(id), ..post(format!("auth/token/{path}"), body) };
        request.with_ttl_restart(token == 0).with_model(move |cells| {
            require(parent.is_none_or(|parent| is_valid(cells, parent)), 403)?;
            // An id is taken until the background jobs have removed all records of its last token.
            require(!is_valid(cells, token) && (serial == FIRST || cells.branch_both_ways()), 400)?;
            revoke_tree(cells, token);
            cells.set(token, serial);
            cells.expire_after(token, ttl);
            cells.set(LINK + token, parent.is_some().into());
            Ok(())
        })
    };
    let store = |token: usize, serial: u64, request: Request| {
        request.with_token(id(token)).with_model(move |cells| {
            require(is_valid(cells, token), 403)?;
            cells.set(CUBBYHOLE + token, serial);
            Ok(())
        })
    };
    let renew = |token: usize, path: String, status: u16, only: Option<u64>| {
        let (ttl, accessor) = (ttl(token), format!("<{}>", ACCESSORS[token]));
        let body = json!({ "token": id(token), "accessor": accessor, "increment": ttl.as_secs() });
        post(format!("auth/token/{path}"), body).with_ttl_restart(token == 0).with_model(move |cells| {
            let is_renewable = is_valid(cells, token) && only.is_none_or(|serial| cells.last_value(token) == serial);
            // The caller's own token may expire between its check and its renewal.
            require(
                is_renewable,
                if !is_renewable && status == 403 && cells.branch_both_ways() { 400 } else { status },
            )?;
            cells.expire_after(token, ttl);
            Ok(())
        })
    };
    let (token, serial) = (scene.part % PARENTS.len(), scene.serial);
    let (own, accessor) = (id(token), format!("<{}>", ACCESSORS[token]));
    // Most endpoints have an older form, with the token or accessor in the path.
    let named = |path: &str, field: &str, value: &str| match scene.part / 4 % 3 {
        0 => post(format!("auth/token/{path}/{value}"), json!({})),
        _ => post(format!("auth/token/{path}"), json!({ field: value })),
    };
    let mut set_up: Vec<Request> = (0..PARENTS.len())
        .map(|token| create(token, PARENTS[token], FIRST).capture(ACCESSORS[token], "/auth/accessor"))
        .collect();
    set_up.push(store(token, serial, post("cubbyhole/key", json!({ "serial": serial }))));
    let acts = vec![
        create(token, PARENTS[token], serial),
        create(token, PARENTS[token].filter(|_| token != 3), serial),
        store(token, serial, post("cubbyhole/key", json!({ "serial": serial }))),
        store(token, 0, delete("cubbyhole/key")),
        renew(0, "renew".into(), 400, None),
        renew(token, format!("renew/{own}"), 400, None),
        renew(token, "renew-self".into(), 403, None).with_token(&own),
        renew(token, "renew-accessor".into(), 400, Some(FIRST)),
        named("revoke", "token", &own).with_effect(move |cells| revoke_tree(cells, token)),
        named("revoke-accessor", "accessor", &accessor).with_effect(move |cells| {
            if cells.last_value(token) == FIRST {
                revoke_tree(cells, token);
            }
        }),
        post("auth/token/revoke-self", json!({})).with_token(&own).with_model(move |cells| {
            require(is_valid(cells, token), 403)?;
            revoke_tree(cells, token);
            Ok(())
        }),
        named("revoke-orphan", "token", &id(token % 2)).with_model(move |cells| {
            require(is_valid(cells, token % 2), 400)?;
            children(token % 2).for_each(|child| cells.set(LINK + child, 0));
            revoke_tree(cells, token % 2);
            Ok(())
        }),
        post("auth/token/tidy", json!({})),
    ];
    let look_up = |request: Request, token: usize, status: u16, only: Option<u64>| {
        request.check_number_at("/data/meta/serial").with_model(move |cells| {
            let serial = cells.last_value(token);
            require(is_valid(cells, token) && only.is_none_or(|only| serial == only), status)?;
            cells.expect_value(serial)
        })
    };
    let probes = vec![
        look_up(get("auth/token/lookup-self").with_token(&own), token, 403, None),
        look_up(post("auth/token/lookup-self", json!({})).with_token(id(2)), 2, 403, None),
        look_up(named("lookup", "token", &own), token, 403, None),
        look_up(named("lookup-accessor", "accessor", &accessor), token, 400, Some(FIRST)),
        get("cubbyhole/key").with_token(&own).check_number_at("/data/serial").with_model(move |cells| {
            require(is_valid(cells, token), 403)?;
            cells.expect_cell_or_refusal(CUBBYHOLE + token, 404)
        }),
    ];
    RequestPlan { set_up, actions: acts, probes, ..RequestPlan::default() }
}

/// Three batch tokens. One ends with its parent, even if the parent's id is used again, and one with its auth method.
/// All batch tokens of the cluster end with their key, so other kinds must ask [`PlanParams::batch_key_rotations`].
pub(super) fn plan_batch_tokens(scene: &PlanParams) -> RequestPlan {
    const PARENT: usize = 0;
    const CHILD: usize = 1;
    const ORPHAN: usize = 2;
    const LOGIN: usize = 3;
    let method = format!("auth/{}", scene.name);
    let role =
        json!({ "role_id": "role", "bind_secret_id": false, "token_bound_cidrs": "0.0.0.0/0", "token_type": "batch" });
    let (parent, ttl) = (&scene.name, scene.ttl);
    let create_parent = post("auth/token/create", json!({ "id": parent, "ttl": LONG.as_secs() })).with_model(|cells| {
        require(!cells.has_value(PARENT) && cells.branch_both_ways(), 400)?;
        cells.set(PARENT, 1);
        Ok(())
    });
    let body = |ttl: std::time::Duration| json!({ "type": "batch", "policies": ["default"], "ttl": ttl.as_secs() });
    let set_up = vec![
        post(format!("sys/{method}"), json!({ "type": "approle" })),
        post(format!("{method}/role/app"), role),
        post(format!("{method}/login"), json!({ "role_id": "role" }))
            .with_token("")
            .capture("login", "/auth/client_token")
            .sets_cell(LOGIN, 1),
        create_parent.clone(),
        post("auth/token/create", body(LONG))
            .with_token(parent)
            .capture("child", "/auth/client_token")
            .sets_cell(CHILD, 1),
        (post("auth/token/create-orphan", body(ttl)).capture("orphan", "/auth/client_token").with_ttl_restart(true))
            .with_effect(move |cells| {
                cells.set(ORPHAN, 1);
                cells.expire_after(ORPHAN, ttl);
            }),
    ];
    let end = |ended: &'static [usize]| move |cells: &mut Cells<'_>| ended.iter().for_each(|cell| cells.set(*cell, 0));
    let acts = vec![
        create_parent.clone(),
        create_parent,
        post("auth/token/revoke", json!({ "token": parent })).with_effect(end(&[PARENT, CHILD])),
        post(ROTATION_PATH, json!({})).with_effect(end(&[CHILD, ORPHAN, LOGIN])),
        delete(format!("sys/{method}")).sets_cell(LOGIN, 0),
    ];
    let probe = |(token, cell)| {
        get("auth/token/lookup-self").with_token(token).with_model(move |cells| cells.require_cell(cell, 403))
    };
    let probes = [("<child>", CHILD), ("<orphan>", ORPHAN), ("<login>", LOGIN)].map(probe).into();
    RequestPlan { set_up, must_age: true, actions: acts, probes, ..RequestPlan::default() }
}

/// A wrapped answer, which may move to a second wrapping token.
pub(super) fn plan_wrapping(scene: &PlanParams) -> RequestPlan {
    const TOKENS: [&str; 2] = ["<first>", "<second>"];
    let (ttl, serial, cell) = (scene.ttl, scene.serial, scene.part % 2);
    let wrap = Request { wrap: Some(ttl), ..post("sys/wrapping/wrap", json!({ "serial": serial })) };
    let wrap = wrap.capture("first", "/wrap_info/token").capture("accessor", "/wrap_info/accessor");
    let set_up = vec![wrap.with_ttl_restart(true).with_effect(move |cells| {
        cells.set(0, serial);
        cells.expire_after(0, ttl);
    })];
    let unwrap = |request: Request| {
        request.check_number_at("/data/serial").with_model(move |cells| {
            cells.expect_cell_or_refusal(cell, 400)?;
            cells.set(cell, 0);
            Ok(())
        })
    };
    let rewrap = post("sys/wrapping/rewrap", json!({ "token": TOKENS[0] })).capture("second", "/wrap_info/token");
    let rewrap = rewrap.with_ttl_restart(true).with_model(move |cells| {
        cells.require_cell(0, 400)?;
        cells.set(1, cells.last_value(0));
        cells.expire_after(1, ttl);
        cells.set(0, 0);
        Ok(())
    });
    let acts = vec![
        unwrap(post("sys/wrapping/unwrap", json!({})).with_token(TOKENS[cell])),
        unwrap(post("sys/wrapping/unwrap", json!({ "token": TOKENS[cell] }))),
        rewrap.clone(),
        rewrap,
        post("auth/token/revoke-accessor", json!({ "accessor": "<accessor>" })).sets_cell(0, 0),
    ];
    let probe = |cell: usize| {
        post("sys/wrapping/lookup", json!({ "token": TOKENS[cell] }))
            .with_model(move |cells| cells.require_cell(cell, 400))
    };
    RequestPlan { set_up, actions: acts, probes: vec![probe(0), probe(1)], ..RequestPlan::default() }
}
