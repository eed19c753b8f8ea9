//! Mounts of KV at two paths, with their data. In one variant clients enable further mounts, in the other they upgrade
//! the only mount from version 1 to 2.

use serde_json::json;

use super::kinds::{PlanParams, RequestPlan};
use super::request::{Request, delete, get, list, post};
use crate::history::model::{Cells, ExpectedReply, require};

/// Number of cells for each path. The first has the engine's version, or 0 if there is no mount.
const CELLS: usize = 5;
const DESCRIPTION: usize = 1;
/// First of the cells with the values of the keys.
const VALUE: usize = 2;
const KEYS: usize = 3;
/// Whether the upgrade runs.
const UPGRADING: usize = 2 * CELLS;

/// Requires the refusals of a request in the form of this version, to the mount in the cells from `mount` on.
fn require_kv_mount(cells: &mut Cells<'_>, mount: usize, version: u64) -> ExpectedReply {
    require(cells.get(mount) == version, 404)?;
    require(!cells.has_value(UPGRADING), 400)
}

pub(super) fn plan_mount(scene: &PlanParams) -> RequestPlan {
    let (serial, upgrades) = (scene.serial, scene.variant == 1);
    let paths = [scene.name.clone(), format!("{}-moved", scene.name)];
    // Most acts go to the first path.
    let (place, key) = (usize::from(scene.part.is_multiple_of(4)), scene.part / 4 % KEYS);
    let (path, mount, other) = (&paths[place], place * CELLS, (1 - place) * CELLS);
    let enable = |place: usize| {
        post(format!("sys/mounts/{}", paths[place]), json!({ "type": "kv" })).with_model(move |cells| {
            require(!cells.has_value(place * CELLS), 400)?;
            cells.set(place * CELLS, 1);
            Ok(())
        })
    };
    let store = |request: Request, version: u64, mount: usize, key: usize, value: u64| {
        request.with_model(move |cells| {
            require_kv_mount(cells, mount, version)?;
            cells.set(mount + VALUE + key, value);
            Ok(())
        })
    };
    let write = |place: usize, key: usize| {
        store(post(format!("{}/k{key}", paths[place]), json!({ "serial": serial })), 1, place * CELLS, key, serial)
    };
    let tune = |body| post(format!("sys/mounts/{path}/tune"), body);
    let set_up = vec![enable(0), write(0, 0), write(0, 1)];
    let mut acts = vec![
        write(place, key),
        write(place, key),
        store(delete(format!("{path}/k{key}")), 1, mount, key, 0),
        tune(json!({ "description": serial.to_string() })).sets_cell_if([mount], mount + DESCRIPTION, serial),
        delete(format!("sys/mounts/{path}"))
            .with_effect(move |cells| (0..CELLS).for_each(|at| cells.set(mount + at, 0))),
        post("sys/remount", json!({ "from": path, "to": paths[1 - place] })).with_model(move |cells| {
            require(cells.has_value(mount) && !cells.has_value(other), 400)?;
            for at in 0..CELLS {
                cells.set(other + at, cells.last_value(mount + at));
                cells.set(mount + at, 0);
            }
            Ok(())
        }),
    ];
    let read = |place: usize, key: usize, version: u64| {
        let request = match version {
            1 => get(format!("{}/k{key}", paths[place])).check_number_at("/data/serial"),
            _ => get(format!("{}/data/k{key}", paths[place])).check_number_at("/data/data/serial"),
        };
        request.with_model(move |cells| {
            require_kv_mount(cells, place * CELLS, version)?;
            cells.expect_cell_or_refusal(place * CELLS + VALUE + key, 404)
        })
    };
    let described =
        get(format!("sys/mounts/{path}/tune")).check_number_at("/data/description").with_model(move |cells| {
            cells.require_cell(mount, 400)?;
            cells.expect_value(cells.last_value(mount + DESCRIPTION))
        });
    let mut probes = vec![read(0, key, 1), read(1, key, 1), described];
    if upgrades {
        let upgrade = tune(json!({ "options": { "version": "2" } })).capture("upgraded", "").with_model(move |cells| {
            cells.require_cell(mount, 400)?;
            if cells.last_value(mount) == 1 {
                cells.set(UPGRADING, 1);
                cells.schedule_removal(UPGRADING);
            }
            cells.set(mount, 2);
            Ok(())
        });
        // Version 1 would take this path as another key, so clients wait for the upgrade.
        let write = post(format!("{path}/data/k{key}<upgraded>"), json!({ "data": { "serial": serial } }));
        acts.extend([upgrade.clone(), upgrade.clone(), upgrade, store(write, 2, mount, key, serial)]);
        probes.extend([read(0, key, 2), read(0, (key + 1) % KEYS, 2), read(1, key, 2)]);
    } else {
        acts.extend([enable(place), enable(place)]);
        probes.push(
            list(path, &format!("k{key}"))
                .with_model(move |cells| cells.expect_value(cells.last_value(mount + VALUE + key) != 0)),
        );
    }
    RequestPlan { set_up, actions: acts, probes, ..RequestPlan::default() }
}
