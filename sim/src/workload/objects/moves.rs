//! Two secrets of KV version 2 that move between two mounts, alone or with their folder, while they get new versions.
//! The model has one place for each secret, so it explains no answer that shows a secret in both places or in none.

use serde_json::json;

use super::kinds::{PlanParams, RequestPlan};
use super::request::{Request, get, patch, post};
use crate::history::model::{Cells, require};

const SECRETS: usize = 2;

// Each of these has one cell for each secret.
/// The secret's place: 0 or 1.
const PLACE: usize = 0;
/// Number of the latest version.
const VERSION: usize = SECRETS;
/// Value of the latest version.
const VALUE: usize = 2 * SECRETS;
/// Number of the latest version of the secret's copy; 0 if there is none.
const COPY: usize = 3 * SECRETS;

/// Value of the first version, which each move must take along.
const FIRST_VALUE: u64 = 7;

/// Returns the folder of a place. `endpoint` is empty, or ends with a slash.
fn folder(scene: &PlanParams, place: usize, endpoint: &str) -> String {
    match place {
        0 => format!("secret/{endpoint}{}/", scene.name),
        _ => format!("{}/{endpoint}folder/", scene.name),
    }
}

fn is_at(cells: &Cells<'_>, secret: usize, place: usize) -> bool {
    cells.last_value(PLACE + secret) == place as u64
}

fn create(scene: &PlanParams, secret: usize) -> Request {
    let body = json!({ "data": { "n": FIRST_VALUE }, "options": { "cas": 0 } });
    post(format!("{}s{secret}", folder(scene, 0, "data/")), body).with_effect(move |cells| {
        cells.set(VERSION + secret, 1);
        cells.set(VALUE + secret, FIRST_VALUE);
    })
}

pub(super) fn plan_moved_secrets(scene: &PlanParams) -> RequestPlan {
    let (name, serial, secret) = (&scene.name, scene.serial, scene.part % SECRETS);
    let path = |place: usize, endpoint: &str| format!("{}s{secret}", folder(scene, place, endpoint));
    let copy_path = |endpoint: &str| format!("{name}/{endpoint}copies/s{secret}");
    let mut plan = RequestPlan::default();
    plan.set_up.push(post(format!("sys/mounts/{name}"), json!({ "type": "kv-v2" })));
    for secret in 0..SECRETS {
        let settings = post(format!("{}s{secret}", folder(scene, 0, "metadata/")), json!({ "max_versions": 100 }));
        plan.set_up.extend([create(scene, secret), settings]);
    }
    for place in 0..2 {
        let one = json!({ "source": path(place, ""), "destination": path(1 - place, "") });
        let (source, destination) = (folder(scene, place, ""), folder(scene, 1 - place, ""));
        let step = json!({ "source": source, "destination": destination, "limit": 1 + scene.part / 2 % 2 });
        let copy = json!({ "source": path(place, ""), "destination": copy_path(""), "overwrite": true });
        plan.actions.extend([
            post("sys/kv/move", one).with_model(move |cells| {
                require(is_at(cells, secret, place), 404)?;
                cells.set(PLACE + secret, 1 - place as u64);
                Ok(())
            }),
            // A step lists its folder before its commit, so it may miss a secret that arrives meanwhile.
            post("sys/kv/move", step).check_number_at("/data/count").with_model(move |cells| {
                let mut count = 0u64;
                for secret in 0..SECRETS {
                    if is_at(cells, secret, place) && cells.branch_both_ways() {
                        cells.set(PLACE + secret, 1 - place as u64);
                        count += 1;
                    }
                }
                cells.expect_value(count)
            }),
            patch(path(place, "data/"), json!({ "data": { "n": serial } }))
                .check_number_at("/data/version")
                .with_model(move |cells| {
                    require(is_at(cells, secret, place), 404)?;
                    cells.set(VERSION + secret, cells.last_value(VERSION + secret) + 1);
                    cells.set(VALUE + secret, serial);
                    cells.expect_value(cells.last_value(VERSION + secret))
                }),
            post("sys/kv/copy", copy).with_model(move |cells| {
                require(is_at(cells, secret, place), 404)?;
                cells.set(COPY + secret, cells.last_value(VERSION + secret));
                Ok(())
            }),
        ]);
        let probe = |path: String, pointer: &str, value: fn(&Cells<'_>, usize) -> u64| {
            get(path).check_number_at(pointer).with_model(move |cells| {
                require(is_at(cells, secret, place), 404)?;
                let value = value(cells, secret);
                cells.expect_value(value)
            })
        };
        plan.probes.extend([
            probe(path(place, "data/"), "/data/data/n", |cells, secret| cells.last_value(VALUE + secret)),
            probe(path(place, "data/") + "?version=1", "/data/data/n", |_, _| FIRST_VALUE),
            probe(path(place, "metadata/"), "/data/current_version", |cells, secret| {
                cells.last_value(VERSION + secret)
            }),
        ]);
    }
    let copied = get(copy_path("data/")).check_number_at("/data/metadata/version");
    plan.probes.push(copied.with_model(move |cells| cells.expect_cell_or_refusal(COPY + secret, 404)));
    plan
}
