//! A secret of KV version 2, and the keys that encrypt all values.

use std::time::Duration;

use serde_json::json;

use super::kinds::{Plan, Scene};
use super::request::{Request, delete, get, patch, post};
use crate::workload::model::{Cells, Expected, need};

/// Number of the latest version.
const VERSION: usize = 0;
/// Value of the latest version; 0 if it is destroyed.
const VALUE: usize = 1;
/// Whether the latest version is not deleted. A deletion is stored as a time, so it is an expiry: a node whose clock is
/// behind serves the version a little longer.
const KEPT: usize = 2;
/// The lowest number that the present encryption key can have. Other rounds and the server rotate it too.
const KEY: usize = 3;

fn add_version(cells: &mut Cells<'_>, serial: u64) -> Expected {
    cells.set(VERSION, cells.last(VERSION) + 1);
    cells.set(VALUE, serial);
    cells.set(KEPT, 1);
    cells.show(cells.last(VERSION))
}

fn mark_deleted(cells: &mut Cells<'_>) {
    if cells.has(KEPT) {
        cells.expire(KEPT, Duration::ZERO);
    }
}

fn write(scene: &Scene, cas: Option<u64>) -> Request {
    let (serial, options) = (scene.serial, cas.map_or(json!({}), |cas| json!({ "cas": cas })));
    let request = post(format!("secret/data/{}", scene.name), json!({ "data": { "n": serial }, "options": options }));
    request.showing("/data/version").model(move |cells| {
        need(cas.is_none_or(|cas| cas == cells.last(VERSION)), 400)?;
        add_version(cells, serial)
    })
}

fn read(scene: &Scene) -> Request {
    get(format!("secret/data/{}", scene.name)).showing("/data/data/n").model(|cells| {
        cells.need(KEPT, 404)?;
        cells.show_or(VALUE, 404)
    })
}

pub(super) fn secret(scene: &Scene) -> Plan {
    let (serial, version) = (scene.serial, 1 + scene.part as u64 % 3);
    let path = |verb: &str| format!("secret/{verb}/{}", scene.name);
    let change = |verb: &str, effect: fn(&mut Cells<'_>)| {
        post(path(verb), json!({ "versions": [version] })).effect(move |cells| {
            if cells.last(VERSION) == version {
                effect(cells);
            }
        })
    };
    let acts = vec![
        write(scene, None),
        write(scene, Some(version - 1)),
        patch(path("data"), json!({ "data": { "n": serial } })).showing("/data/version").model(move |cells| {
            need(cells.has(VALUE) && cells.has(KEPT), 404)?;
            add_version(cells, serial)
        }),
        delete(path("data")).effect(mark_deleted),
        change("delete", mark_deleted),
        change("undelete", |cells| cells.set(KEPT, 1)),
        change("destroy", |cells| cells.set(VALUE, 0)),
        post(path("metadata"), json!({ "max_versions": 1 })),
        delete(path("metadata")).effect(|cells| [VERSION, VALUE].into_iter().for_each(|cell| cells.set(cell, 0))),
    ];
    Plan { set_up: vec![write(scene, None)], acts, probes: vec![read(scene)], ..Plan::default() }
}

/// Each rotation adds a key, and a secret that is written meanwhile stays readable.
pub(super) fn keyring(scene: &Scene) -> Plan {
    let status = get("sys/key-status").showing("/data/term").model(|cells| {
        let least = cells.last(KEY);
        let key = cells.shown().unwrap_or(least).max(least);
        cells.set(KEY, key);
        cells.show(key)
    });
    let rotate = |path| post(path, json!({})).effect(|cells| cells.set(KEY, cells.last(KEY) + 1));
    let acts = vec![rotate("sys/rotate"), rotate("sys/rotate/keyring"), write(scene, None)];
    Plan { set_up: vec![status.clone()], acts, probes: vec![status, read(scene)], ..Plan::default() }
}

/// A secret stays readable while the key of the seal is replaced. The steps of a scenario check that nodes unseal.
pub(super) fn seal_key(scene: &Scene) -> Plan {
    let has_kms = scene.has_kms;
    let rotate =
        post("sys/rotate/root", json!({})).model(move |cells| need(has_kms.unwrap_or_else(|| cells.either()), 400));
    let acts = vec![rotate, post("sys/rotate", json!({})), write(scene, None)];
    Plan { acts, probes: vec![read(scene)], ..Plan::default() }
}
