//! A secret of KV version 2, and the keys that encrypt all values.

use std::time::Duration;

use serde_json::json;

use super::kinds::{PlanParams, RequestPlan};
use super::request::{Request, delete, get, patch, post};
use crate::history::model::{Cells, ExpectedReply, require};

/// Number of the latest version.
const VERSION: usize = 0;
/// Value of the latest version; 0 if it is destroyed.
const VALUE: usize = 1;
/// Whether the latest version is not deleted. A deletion is stored as a time, so it is an expiry: a node whose clock is
/// behind serves the version a little longer.
const KEPT: usize = 2;
/// The lowest number that the present encryption key can have. Other rounds and the server rotate it too.
const KEY: usize = 3;

fn add_version(cells: &mut Cells<'_>, serial: u64) -> ExpectedReply {
    cells.set(VERSION, cells.last_value(VERSION) + 1);
    cells.set(VALUE, serial);
    cells.set(KEPT, 1);
    cells.expect_value(cells.last_value(VERSION))
}

fn mark_deleted(cells: &mut Cells<'_>) {
    if cells.has_value(KEPT) {
        cells.expire_after(KEPT, Duration::ZERO);
    }
}

fn write(scene: &PlanParams, cas: Option<u64>) -> Request {
    let (serial, options) = (scene.serial, cas.map_or(json!({}), |cas| json!({ "cas": cas })));
    let request = post(format!("secret/data/{}", scene.name), json!({ "data": { "n": serial }, "options": options }));
    request.check_number_at("/data/version").with_model(move |cells| {
        require(cas.is_none_or(|cas| cas == cells.last_value(VERSION)), 400)?;
        add_version(cells, serial)
    })
}

fn read(scene: &PlanParams) -> Request {
    get(format!("secret/data/{}", scene.name)).check_number_at("/data/data/n").with_model(|cells| {
        cells.require_cell(KEPT, 404)?;
        cells.expect_cell_or_refusal(VALUE, 404)
    })
}

pub(super) fn plan_secret(scene: &PlanParams) -> RequestPlan {
    let (serial, version) = (scene.serial, 1 + scene.part as u64 % 3);
    let path = |verb: &str| format!("secret/{verb}/{}", scene.name);
    let change = |verb: &str, effect: fn(&mut Cells<'_>)| {
        post(path(verb), json!({ "versions": [version] })).with_effect(move |cells| {
            if cells.last_value(VERSION) == version {
                effect(cells);
            }
        })
    };
    let acts = vec![
        write(scene, None),
        write(scene, Some(version - 1)),
        patch(path("data"), json!({ "data": { "n": serial } })).check_number_at("/data/version").with_model(
            move |cells| {
                require(cells.has_value(VALUE) && cells.has_value(KEPT), 404)?;
                add_version(cells, serial)
            },
        ),
        delete(path("data")).with_effect(mark_deleted),
        change("delete", mark_deleted),
        change("undelete", |cells| cells.set(KEPT, 1)),
        change("destroy", |cells| cells.set(VALUE, 0)),
        post(path("metadata"), json!({ "max_versions": 1 })),
        delete(path("metadata")).with_effect(|cells| [VERSION, VALUE].into_iter().for_each(|cell| cells.set(cell, 0))),
    ];
    RequestPlan { set_up: vec![write(scene, None)], actions: acts, probes: vec![read(scene)], ..RequestPlan::default() }
}

/// Each rotation adds a key, and a secret that is written meanwhile stays readable.
pub(super) fn plan_keyring(scene: &PlanParams) -> RequestPlan {
    let status = get("sys/key-status").check_number_at("/data/term").with_model(|cells| {
        let least = cells.last_value(KEY);
        let key = cells.response_value().unwrap_or(least).max(least);
        cells.set(KEY, key);
        cells.expect_value(key)
    });
    let rotate = |path| post(path, json!({})).with_effect(|cells| cells.set(KEY, cells.last_value(KEY) + 1));
    let acts = vec![rotate("sys/rotate"), rotate("sys/rotate/keyring"), write(scene, None)];
    RequestPlan {
        set_up: vec![status.clone()],
        actions: acts,
        probes: vec![status, read(scene)],
        ..RequestPlan::default()
    }
}

/// A secret stays readable while the key of the seal is replaced. The steps of a scenario check that nodes unseal.
pub(super) fn plan_seal_key(scene: &PlanParams) -> RequestPlan {
    let has_kms = scene.has_kms;
    let rotate = post("sys/rotate/root", json!({}))
        .with_model(move |cells| require(has_kms.unwrap_or_else(|| cells.branch_both_ways()), 400));
    let acts = vec![rotate, post("sys/rotate", json!({})), write(scene, None)];
    RequestPlan { actions: acts, probes: vec![read(scene)], ..RequestPlan::default() }
}
