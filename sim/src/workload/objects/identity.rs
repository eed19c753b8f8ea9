//! Entities, groups and aliases, and records of `identity/` that refer to each other.

use serde_json::{Value, json};

use super::kinds::{LONG, PlanParams, RequestPlan};
use super::request::{Request, delete, get, post};
use crate::history::model::{Cells, require};

/// An entity with a token. It gets a policy by itself, from its group, or from the group above. It may be merged into
/// an heir.
pub(super) fn plan_entity(scene: &PlanParams) -> RequestPlan {
    const ENTITY: usize = 0;
    const HEIR: usize = 1;
    const MERGED: usize = 2;
    const DISABLED: usize = 3;
    const OWN_POLICY: usize = 4;
    const GROUP: usize = 5;
    const MEMBER: usize = 6;
    const GROUP_POLICY: usize = 7;
    /// Whether the group is a member of the upper group, which always has the policy.
    const BELOW: usize = 8;
    /// Whether the upper group is a member of the group.
    const ABOVE: usize = 9;
    let (name, is_on) = (&scene.name, !scene.part.is_multiple_of(3));
    let (guarded, on) = (format!("auth/token/roles/{name}"), u64::from(is_on));
    let if_on = |item: &str| if is_on { json!([item]) } else { json!([]) };
    let policy = format!("path \"{guarded}\" {{ capabilities = [\"read\"] }}");
    let token = json!({ "entity_alias": name, "policies": ["default"], "ttl": LONG.as_secs() });
    let token = post(format!("auth/token/create/{name}"), token).capture("token", "/auth/client_token");
    let group = json!({ "name": name, "member_entity_ids": ["<entity>"] });
    let set_up = vec![
        post(format!("sys/policies/acl/{name}"), json!({ "policy": policy })),
        post(&guarded, json!({ "allowed_entity_aliases": [name] })),
        token.capture("entity", "/auth/entity_id").sets_cell(ENTITY, 1),
        post("identity/entity", json!({ "name": name })).capture("heir", "/data/id").sets_cell(HEIR, 1),
        post("identity/group", json!({ "name": format!("{name}-upper"), "policies": [name] }))
            .capture("upper", "/data/id"),
        post("identity/group", group).capture("group", "/data/id").with_effect(|cells| {
            cells.set(GROUP, 1);
            cells.set(MEMBER, 1);
        }),
    ];
    let (entity, group) = ("identity/entity/id/<entity>", "identity/group/id/<group>");
    let nest = |path: &str, member: &str, cell: usize, reverse: usize| {
        post(path, json!({ "member_group_ids": if_on(member) })).with_model(move |cells| {
            require(cells.has_value(GROUP) || cell == BELOW && !is_on, 400)?;
            require(!is_on || !cells.has_value(reverse), 400)?;
            cells.set(cell, on);
            Ok(())
        })
    };
    let merge = json!({ "from_entity_ids": ["<entity>"], "to_entity_id": "<heir>" });
    let acts = vec![
        post(entity, json!({ "policies": if_on(name) })).sets_cell_if([ENTITY], OWN_POLICY, on),
        post(entity, json!({ "disabled": !is_on })).sets_cell_if([ENTITY], DISABLED, 1 - on),
        post(group, json!({ "policies": if_on(name) })).sets_cell_if([GROUP], GROUP_POLICY, on),
        post(group, json!({ "policies": if_on(name) })).sets_cell_if([GROUP], GROUP_POLICY, on),
        post(group, json!({ "member_entity_ids": if_on("<entity>") })).with_model(move |cells| {
            require(cells.has_value(GROUP) && (!is_on || cells.has_value(ENTITY)), 400)?;
            cells.set(MEMBER, on);
            Ok(())
        }),
        nest("identity/group/id/<upper>", "<group>", BELOW, ABOVE),
        nest("identity/group/id/<upper>", "<group>", BELOW, ABOVE),
        nest(group, "<upper>", ABOVE, BELOW),
        post("identity/entity/merge", merge).with_model(|cells| {
            require(cells.has_value(ENTITY) && cells.has_value(HEIR) && !cells.has_value(DISABLED), 400)?;
            [ENTITY, OWN_POLICY].into_iter().for_each(|cell| cells.set(cell, 0));
            cells.set(MERGED, 1);
            Ok(())
        }),
        match scene.part % 3 {
            0 => delete(entity).sets_cell(ENTITY, 0),
            1 => delete(group).sets_cell(GROUP, 0),
            _ => post("identity/entity/batch-delete", json!({ "entity_ids": ["<heir>"] })).sets_cell(HEIR, 0),
        },
    ];
    let exists = |cells: &mut Cells<'_>| cells.has_value(ENTITY) || cells.has_value(MERGED) && cells.has_value(HEIR);
    let access = get(&guarded).with_token("<token>").with_model(move |cells| {
        let by_group = cells.has_value(GROUP)
            && cells.has_value(MEMBER)
            && (cells.has_value(GROUP_POLICY) || cells.has_value(BELOW));
        require(exists(cells) && !cells.has_value(DISABLED) && (cells.has_value(OWN_POLICY) || by_group), 403)
    });
    let probes = vec![
        access.clone(),
        access,
        get(entity).check_number_at("/data/disabled").with_model(|cells| {
            cells.require_cell(ENTITY, 404)?;
            cells.expect_value(cells.last_value(DISABLED))
        }),
        get(group).check_contains("/data/member_entity_ids", "-").with_model(move |cells| {
            cells.require_cell(GROUP, 404)?;
            let has_member = exists(cells) && cells.has_value(MEMBER);
            cells.expect_value(has_member)
        }),
    ];
    RequestPlan { set_up, actions: acts, probes, ..RequestPlan::default() }
}

/// An entity with a token, and a group of a child namespace that has it as a member: directly, or through its group. The
/// member has created tokens in the child, which work only while its entity is enabled.
pub(super) fn plan_upper_member(scene: &PlanParams) -> RequestPlan {
    const ENTITY_IN_TEAM: usize = 0;
    const ENTITY_IN_STAFF: usize = 1;
    const STAFF_IN_TEAM: usize = 2;
    const DISABLED: usize = 3;
    /// Start of the batch token's creation, in the order of all calls.
    const BATCH_CREATED: usize = 4;
    let (name, is_on) = (&scene.name, scene.part.is_multiple_of(2));
    let guarded = format!("sys/policies/acl/{name}");
    let creation = r#"path "auth/token/create" { capabilities = ["update", "sudo"] }"#;
    let policy = json!({ "policy": format!("path \"{guarded}\" {{ capabilities = [\"read\"] }}\n{creation}") });
    let token = json!({ "entity_alias": name, "policies": ["default"], "ttl": LONG.as_secs() });
    let derive = |capture: &'static str, kind: &str, is_orphan: bool| {
        let body = json!({ "policies": [name], "type": kind, "no_parent": is_orphan, "ttl": LONG.as_secs() });
        post(format!("{name}/auth/token/create"), body).with_token("<token>").capture(capture, "/auth/client_token")
    };
    let (staff, team) = (format!("identity/group/name/{name}"), format!("{name}/identity/group/name/{name}"));
    let set_up = vec![
        post(format!("sys/namespaces/{name}"), json!({})),
        post(&guarded, policy.clone()),
        post(format!("{name}/{guarded}"), policy),
        post(format!("auth/token/roles/{name}"), json!({ "allowed_entity_aliases": [name] })),
        post(format!("auth/token/create/{name}"), token)
            .capture("token", "/auth/client_token")
            .capture("entity", "/auth/entity_id"),
        post(&staff, json!({})).capture("staff", "/data/id"),
        post(&team, json!({ "policies": [name], "member_entity_ids": ["<entity>"] })).sets_cell(ENTITY_IN_TEAM, 1),
        derive("child", "service", false),
        derive("orphan", "service", true),
        derive("batch", "batch", true).with_effect(|cells| cells.set(BATCH_CREATED, cells.call_order().0)),
    ];
    let set_member = |group: &str, field: &str, member: &str, cell: usize| {
        let members = if is_on { json!([member]) } else { json!([]) };
        post(group, json!({ field: members })).sets_cell(cell, u64::from(is_on))
    };
    let actions = vec![
        set_member(&team, "member_entity_ids", "<entity>", ENTITY_IN_TEAM),
        set_member(&team, "member_group_ids", "<staff>", STAFF_IN_TEAM),
        set_member(&staff, "member_entity_ids", "<entity>", ENTITY_IN_STAFF),
        post("identity/entity/id/<entity>", json!({ "disabled": !is_on })).sets_cell(DISABLED, u64::from(!is_on)),
    ];
    let access = get(format!("{name}/{guarded}")).with_token("<token>").with_model(|cells| {
        let by_staff = cells.has_value(ENTITY_IN_STAFF) && cells.has_value(STAFF_IN_TEAM);
        require((by_staff || cells.has_value(ENTITY_IN_TEAM)) && !cells.has_value(DISABLED), 403)
    });
    let (token, rotations) = (["<child>", "<orphan>", "<batch>"][scene.part % 3], scene.batch_key_rotations.clone());
    let derived = get(format!("{name}/{guarded}")).with_token(token).with_model(move |cells| {
        if token == "<batch>" && rotations.may_be_between(cells.get(BATCH_CREATED), cells.call_order().1) {
            require(cells.branch_both_ways(), 403)?;
        }
        require(!cells.has_value(DISABLED), 403)
    });
    let above = get(&guarded).with_token("<token>").with_model(|_| require(false, 403));
    RequestPlan { set_up, actions, probes: vec![access.clone(), access, above, derived], ..RequestPlan::default() }
}

/// An alias that moves between two entities, or between two external groups. The cells 1 and 2 are these owners.
pub(super) fn plan_alias(scene: &PlanParams) -> RequestPlan {
    /// Number of the alias's owner.
    const OWNER: usize = 0;
    /// Whether the alias still has its first id.
    const FIRST: usize = 3;
    const NOTES: [&str; 3] = ["", "one", "two"];
    let (name, is_group, owner) = (&scene.name, scene.variant == 1, 1 + scene.part % 2);
    let kind = if is_group { "group" } else { "entity" };
    let create = |owner: usize| {
        let mut body = json!({ "name": format!("{name}-{owner}") });
        if is_group {
            body["type"] = "external".into();
        }
        post(format!("identity/{kind}"), body).capture(NOTES[owner], "/data/id").sets_cell(owner, 1)
    };
    let body = |owner: usize| -> Value {
        json!({ "name": name, "mount_accessor": "<mount>", "canonical_id": format!("<{}>", NOTES[owner]) })
    };
    let (by_name, by_id) = (format!("identity/{kind}-alias"), format!("identity/{kind}-alias/id/<alias>"));
    let set_up = vec![
        get("sys/auth/token").capture("mount", "/data/accessor"),
        create(1),
        create(2),
        post(&by_name, body(1)).capture("alias", "/data/id").with_effect(|cells| {
            cells.set(OWNER, 1);
            cells.set(FIRST, 1);
        }),
    ];
    let move_by_id = post(&by_id, body(owner)).sets_cell_if([FIRST, owner], OWNER, owner as u64);
    let acts = vec![
        move_by_id.clone(),
        move_by_id,
        post(&by_name, body(owner)).with_model(move |cells| {
            require(cells.has_value(owner) && !(is_group && cells.has_value(OWNER)), 400)?;
            cells.set(OWNER, owner as u64);
            Ok(())
        }),
        delete(&by_id).with_effect(|cells| {
            if cells.has_value(FIRST) {
                [OWNER, FIRST].into_iter().for_each(|cell| cells.set(cell, 0));
            }
        }),
        delete(format!("identity/{kind}/name/{name}-{owner}")).with_effect(move |cells| {
            if cells.last_value(OWNER) == owner as u64 {
                [OWNER, FIRST].into_iter().for_each(|cell| cells.set(cell, 0));
            }
            cells.set(owner, 0);
        }),
    ];
    let look_up =
        post(format!("identity/lookup/{kind}"), json!({ "alias_name": name, "alias_mount_accessor": "<mount>" }));
    let probes = vec![
        look_up.check_number_at("/data/name").with_model(|cells| cells.expect_value(cells.last_value(OWNER))),
        get(&by_id).with_model(|cells| cells.require_cell(FIRST, 404)),
    ];
    RequestPlan { set_up, actions: acts, probes, ..RequestPlan::default() }
}

/// A record that cannot be deleted while another record refers to it.
const TARGET: usize = 0;
const REFERRER: usize = 1;

/// Returns the plan for a record at `target`, and for one at `referrer` whose `body` refers to it.
fn plan_reference(create: Request, target: &str, referrer: &str, body: Value) -> RequestPlan {
    let refer = post(referrer, body).sets_cell_if([TARGET], REFERRER, 1);
    let remove = delete(target).with_model(|cells| {
        require(!cells.has_value(REFERRER), 400)?;
        cells.set(TARGET, 0);
        Ok(())
    });
    let probe = |path, cell| get(path).with_model(move |cells| cells.require_cell(cell, 404));
    RequestPlan {
        set_up: vec![create.sets_cell(TARGET, 1)],
        actions: vec![refer, remove, delete(referrer).sets_cell(REFERRER, 0)],
        probes: vec![probe(target, TARGET), probe(referrer, REFERRER)],
        ..RequestPlan::default()
    }
}

/// A key for identity tokens, and a role or a client that uses it.
pub(super) fn plan_oidc_key(scene: &PlanParams) -> RequestPlan {
    let (name, user) = (&scene.name, ["role", "client"][scene.variant]);
    let key = format!("identity/oidc/key/{name}");
    // Keys of the other algorithms take long to make, or cannot get a seed.
    let create = post(&key, json!({ "algorithm": "EdDSA" }));
    let mut plan =
        plan_reference(create.clone(), &key, &format!("identity/oidc/{user}/{name}"), json!({ "key": name }));
    plan.actions.extend([
        create.sets_cell(TARGET, 1),
        post(format!("{key}/rotate"), json!({})).sets_cell_if([TARGET], TARGET, 1),
    ]);
    plan
}

/// A second factor, its enforcement, and the secret of an entity.
pub(super) fn plan_mfa(scene: &PlanParams) -> RequestPlan {
    const SECRET: usize = 2;
    let (name, methods) = (&scene.name, "identity/mfa/method/totp");
    let (method, settings) = (format!("{methods}/<method>"), json!({ "issuer": name, "qr_size": 0 }));
    let create = post(methods, settings.clone()).capture("method", "/data/method_id");
    let enforcement = json!({ "mfa_method_ids": ["<method>"], "identity_entity_ids": ["<entity>"] });
    let mut plan = plan_reference(create, &method, &format!("identity/mfa/login-enforcement/{name}"), enforcement);
    plan.set_up.push(post("identity/entity", json!({ "name": name })).capture("entity", "/data/id"));
    let ids = json!({ "method_id": "<method>", "entity_id": "<entity>" });
    plan.actions.extend([
        post(&method, settings).sets_cell_if([TARGET], TARGET, 1),
        post(format!("{methods}/admin-destroy"), ids.clone()).sets_cell(SECRET, 0),
        post(format!("{methods}/admin-generate"), ids).check_contains("/data/url", "otpauth").with_model(|cells| {
            cells.require_cell(TARGET, 400)?;
            let is_new = !cells.has_value(SECRET);
            cells.set(SECRET, 1);
            cells.expect_value(is_new)
        }),
    ]);
    plan
}
