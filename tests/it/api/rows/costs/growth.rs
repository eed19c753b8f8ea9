//! Among ten times the records of each kind, no request and no idle job may cost more, except for a longer answer. The measure
//! is the allocated bytes: each record that is read adds to them, and they are equal in each run.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_allocator::counting::counts;
use holdfast_backend::logical::Operation::{self, Delete, Read, Update};
use holdfast_base::runtime::shares::TenantId;
use serde_json::json;
use tokio::time::sleep;

use super::super::{NAME, Server, assert_none, fixture, list_mounted_endpoints, lists};
use super::gauge::{advance_wall_clock, measure, with_server};

/// The objects of each row beside the one that a request names. There are four times as many tokens, leases and entities.
const SIZES: [usize; 2] = [4, 40];

/// A deeper tree in the storage engine, or a longer number, may add this much. Decoding 36 small records adds more.
const NOISE_BYTES: usize = 6000;

/// Allocations for each byte that an answer grows.
const ANSWER_FACTOR: usize = 60;

const JOBS: &str = "idle jobs";

/// The allocated bytes and the length of the answer, by the operation and the row.
type Costs = BTreeMap<String, (usize, usize)>;

#[test]
fn other_records_make_no_request_and_no_idle_job_costlier() {
    let [few, many] = SIZES.map(|size| {
        with_server(async |server| {
            store_records(&server, size).await;
            measure_all(&server).await
        })
    });
    let (accepted, mut faults) = (fixture("row-growth.toml"), Vec::new());
    for (name, (allocated, answer)) in &many {
        let (before, shorter) = few[name];
        let noise = if name == JOBS { before / 10 } else { NOISE_BYTES };
        let grows = *allocated > before + noise + ANSWER_FACTOR * answer.saturating_sub(shorter);
        match (grows, accepted.get(name).is_some()) {
            (true, false) => {
                faults.push(format!("{name}: {allocated} bytes, not {before}; answer {answer}, not {shorter}"))
            }
            (false, true) => faults.push(format!("{name}: remove this line of row-growth.toml")),
            _ => {}
        }
    }
    assert_none(&faults);
    assert!(many.len() > 600, "only {} calls were measured", many.len());
}

#[test]
fn a_tidy_goes_on_at_once_after_its_first_page() {
    with_server(async |server| {
        server.written("pki/roles/app", json!({ "allow_any_name": true, "key_type": "ec" })).await;
        for _ in 0..12 {
            server.written("pki/issue/app", json!({ "common_name": "app", "ttl": "1m" })).await;
        }
        advance_wall_clock(Duration::from_secs(3600));
        for _ in 0..3 {
            server.written("pki/tidy", json!({ "tidy_cert_store": true, "safety_buffer": 1, "page_size": 5 })).await;
            // The test's time stands still until all tasks wait. This is one pause of the jobs.
            sleep(server.node.core().runtime.limits.job_pause + Duration::from_secs(1)).await;
            assert_eq!(server.read("pki/tidy-status").await.expect("the status")["state"], "Finished");
            for _ in 0..6 {
                server.written("pki/issue/app", json!({ "common_name": "app", "ttl": "1h" })).await;
            }
        }
    });
}

async fn store_records(server: &Server, size: usize) {
    let mut places = list_mounted_endpoints();
    // These objects are at another service.
    places.retain(|place| {
        !["aws/creds/", "aws/sts/", "aws/static-roles/"].iter().any(|row| place.pattern().starts_with(row))
    });
    let objects = server.create_objects(&places, NAME).await;
    for (place, number) in objects.iter().flat_map(|place| (0..size).map(move |number| (place, number))) {
        let _ = server.write(&server.path(place, &format!("other-{number}")), server.body(place)).await;
    }
    server.written("pki/roles/leaf", json!({ "allow_any_name": true, "key_type": "ec" })).await;
    server
        .written("ssh/roles/otp", json!({ "key_type": "otp", "default_user": "a", "cidr_list": "127.0.0.0/8" }))
        .await;
    server.written("auth/approle/role/machine", json!({ "secret_id_ttl": "24h" })).await;
    let mut members = Vec::new();
    for number in 0..4 * size {
        for (path, body) in [
            ("auth/token/create", json!({ "ttl": "24h", "policies": ["default"] })),
            ("ssh/creds/otp", json!({ "ip": "127.0.0.1" })),
            ("pki/issue/leaf", json!({ "common_name": "app", "ttl": "24h" })),
            ("auth/approle/role/machine/secret-id", json!({})),
        ] {
            server.written(path, body).await;
        }
        members
            .push(server.written("identity/entity", json!({ "name": format!("person-{number}") })).await["id"].take());
    }
    server.written("identity/group/name/staff", json!({ "member_entity_ids": members })).await;
}

async fn measure_all(server: &Server) -> Costs {
    // The jobs finish their work, and then have a hundred rounds without any.
    sleep(Duration::from_secs(300)).await;
    let before = counts().allocated;
    sleep(100 * server.node.core().runtime.limits.job_pause).await;
    let mut costs = Costs::from([(JOBS.to_string(), (counts().allocated - before, 0))]);
    let mut places = list_mounted_endpoints();
    places.retain(|place| !lists(&server.samples["not_called"], &place.pattern()));
    let exceptions = fixture("row-costs.toml");
    places.retain(|place| exceptions["skipped"].get(place.pattern()).is_none());
    let mut calls: Vec<_> =
        places.iter().flat_map(|place| place.row.verbs.iter().map(move |verb| (place, verb.operation))).collect();
    let stage =
        |operation: Operation| usize::from(operation != Read && !operation.lists()) + usize::from(operation == Delete);
    calls.sort_by_key(|(_, operation)| stage(*operation));
    for (place, operation) in calls {
        let mut cheapest = (usize::MAX, 0);
        // The first call fills caches, and one of the others may make a map grow.
        for _ in 0..if operation == Delete { 1 } else { 3 } {
            let _ = server.send(Update, "sys/capabilities-self", &server.root, json!({ "path": "kv/a" })).await;
            let request = server.request(operation, &server.path(place, NAME), &server.root, server.body(place));
            let (outcome, cost) = measure(server, TenantId(0), &request).await;
            let answer = outcome.map_or(0, |response| {
                json!(response.data).to_string().len() + response.raw.map_or(0, |raw| raw.body.len())
            });
            cheapest = cheapest.min((cost.allocated, answer));
        }
        costs.insert(format!("{operation:?} {}", place.pattern()), cheapest);
    }
    costs
}
