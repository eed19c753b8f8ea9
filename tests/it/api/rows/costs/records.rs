//! The costs of a tenant's stored records: for the jobs, for its neighbours, on cold caches, and at its quotas.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_allocator::counting::{counts, replace_peak};
use holdfast_backend::logical::Operation::{Delete, List, Read, Update};
use holdfast_backend::logical::{Error, Request};
use holdfast_base::records::schema::{Kind, SEALED_FROM};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::super::rights::ALL;
use super::super::{MountedEndpoint, NAME, Server, fixture};
use super::fillers::{Filling, Shape};
use super::gauge::{advance_wall_clock, measure, with_server};
use super::{Faults, Tenant, fill_rows};

type Rows = [(MountedEndpoint, Filling)];

/// Memory that the jobs may need beyond twice the peak with few records. Their bounded counts fit into it.
const JOB_BYTES_MAX: isize = 5 << 19;

/// Allocations that a tenant's records may add to a read elsewhere.
const NEIGHBOUR_BYTES_MAX: usize = 3 << 20;

/// Growth of the state by one request of a full tenant.
const FULL_TENANT_BYTES_MAX: usize = 4096;

#[test]
fn stored_records_cost_what_the_limits_allow() {
    let (rows, mut faults) = (fill_rows(Shape::ManyEntries), Faults::default());
    let few = with_server(async |mut server| {
        let (tenant, (_, staff)) = (Tenant::create(&mut server, "tenant").await, create_member(&server).await);
        store_records(&server, &tenant, &rows, &staff, 3).await;
        peak_of_jobs(&server).await
    });
    let many = with_server(async |mut server| {
        let (tenant, (member, staff)) = (Tenant::create(&mut server, "tenant").await, create_member(&server).await);
        Tenant::create(&mut server, "sibling").await;
        server.written("sibling/identity/group", json!({ "member_group_ids": [staff], "policies": "own" })).await;
        let mut earlier = Vec::new();
        for _ in 0..2 {
            earlier.push(read_neighbours(&server, &tenant, &rows, &member).await);
            sleep(Duration::from_secs(61)).await;
        }
        store_records(&server, &tenant, &rows, &staff, 30).await;
        let now = read_neighbours(&server, &tenant, &rows, &member).await;
        for ((first, second), now) in earlier[0].iter().zip(&earlier[1]).zip(now) {
            if now.allocated > first.allocated.max(second.allocated) + NEIGHBOUR_BYTES_MAX {
                let details = format!("{} allocates {} bytes, not {}", now.path, now.allocated, second.allocated);
                faults.add("neighbour", &now.row, details);
            }
            // Times and random values differ between the earlier answers too.
            if let Some(lost) = first.facts.intersection(&second.facts).find(|fact| !now.facts.contains(*fact)) {
                faults.add("neighbour", &now.row, format!("{} no longer says {lost}", now.path));
            }
        }
        peak_of_jobs(&server).await
    });
    eprintln!("the jobs needed {few} bytes with 3 records of each row, and {many} with 30");
    if many > 2 * few + JOB_BYTES_MAX {
        faults.add("jobs", "", format!("they need {many} bytes with 30 records of each row, and {few} with 3"));
    }
    with_server(async |mut server| {
        let tenant = Tenant::create(&mut server, "tenant").await;
        check_cold_caches(&server, &tenant, &mut faults).await;
        check_quotas(&server, &tenant, &rows, &mut faults).await;
    });
    faults.assert_accepted(&["neighbour"]);
}

/// Returns a token of the root that may do everything, and the id of its entity's group.
async fn create_member(server: &Server) -> (String, Value) {
    let policy = format!("path \"*\" {{ capabilities = {:?} }}", Vec::from_iter(ALL.split(' ')));
    server.written("sys/policies/acl/member", json!({ "policy": policy })).await;
    server.written("auth/token/roles/member", json!({ "allowed_entity_aliases": "ann" })).await;
    let made = server.write("auth/token/create/member", json!({ "entity_alias": "ann", "policies": ["member"] })).await;
    let auth = made.expect("a token").auth.expect("a token");
    let staff = server.written("identity/group", json!({ "member_entity_ids": [auth.entity_id] })).await;
    (auth.client_token, staff["id"].clone())
}

/// Sends each filled write `count` times, with other entries, as long as it adds records.
async fn store_records(server: &Server, tenant: &Tenant, rows: &Rows, staff: &Value, count: usize) {
    let loaded_whole = fixture("row-costs.toml")["loaded_whole"].take();
    let keys =
        async || server.node.raft().state().keys(&[SEALED_FROM], &[0xff; 8], usize::MAX).await.expect("keys").len();
    for (place, filling) in rows.iter().filter(|(place, _)| loaded_whole.get(place.pattern()).is_none()) {
        for serial in 0..if filling.is_empty() { usize::from(place.is_object()) } else { count } {
            let name = if serial > 0 && place.is_object() { format!("{NAME}-{serial}") } else { NAME.to_string() };
            let mut body = filling.body(server, place, filling.divisor_of_record(place), serial);
            if place.fields().any(|field| field.name == "member_group_ids") {
                body["member_group_ids"] = json!([staff]);
            }
            let before = if serial == 1 { keys().await } else { 0 };
            let outcome = tenant.send(server, Update, &server.path(place, &name), body).await;
            if outcome.is_err() || serial == 1 && keys().await <= before {
                break;
            }
        }
    }
}

/// Returns the most memory that the node needs through an activation and the expiry of all tokens and leases.
async fn peak_of_jobs(server: &Server) -> isize {
    server.written("sys/seal", json!({})).await;
    let before = counts().live;
    replace_peak(before);
    server.unseal().await;
    sleep(Duration::from_secs(60)).await;
    advance_wall_clock(Duration::from_secs(40 * 24 * 3600));
    // The jobs believe a jump of the clock after five minutes.
    sleep(Duration::from_secs(7 * 60)).await;
    assert!(count_leases(server).await <= 1, "the jobs have not deleted the expired tokens and leases");
    counts().peak - before
}

struct NeighbourRead {
    row: String,
    path: String,
    allocated: usize,
    /// The values in the answer, each with its place.
    facts: BTreeSet<String>,
}

async fn read_neighbours(server: &Server, tenant: &Tenant, rows: &Rows, member: &str) -> Vec<NeighbourRead> {
    fn add_facts(facts: &mut BTreeSet<String>, place: &str, value: &Value) {
        match value {
            Value::Object(fields) => {
                fields.iter().for_each(|(name, it)| add_facts(facts, &format!("{place}/{name}"), it))
            }
            Value::Array(values) => values.iter().for_each(|it| add_facts(facts, place, it)),
            _ => drop(facts.insert(format!("{place} = {value}"))),
        }
    }
    let mut reads = Vec::new();
    for (namespace, operation) in [("", Read), ("", List), ("sibling/", Read), ("sibling/", List)] {
        for (place, _) in rows.iter().filter(|(place, _)| place.has(operation)) {
            let path = format!("{namespace}{}", server.path(place, NAME));
            let (outcome, cost) =
                measure(server, tenant.id, &server.request(operation, &path, member, json!({}))).await;
            let mut facts = BTreeSet::new();
            add_facts(&mut facts, "", &json!(outcome.ok().map(|response| response.data)));
            reads.push(NeighbourRead { row: place.pattern(), path, allocated: cost.allocated, facts });
        }
    }
    reads
}

/// Eight requests that miss a cache together must share the decoding of a large token, and of a large table of mounts.
async fn check_cold_caches(server: &Server, tenant: &Tenant, faults: &mut Faults) {
    let long = json!({ "a": "x".repeat(500_000) });
    let made = tenant.send(server, Update, "auth/token/create", json!({ "meta": long })).await;
    let token = made.expect("a token").auth.expect("a token").client_token;
    let mount = json!({ "type": "kv", "options": long });
    tenant.send(server, Update, "sys/mounts/large", mount).await.expect("a mount");
    let renewal = server.request(Update, "tenant/auth/token/renew-self", &token, json!({}));
    for (record, token) in [("a token", token.as_str()), ("the mounts", tenant.admin.as_str())] {
        let read = server.request(Read, "tenant/kv/absent", token, json!({}));
        let allocated = async |requests: usize, is_cold: bool| {
            if is_cold && record == "a token" {
                measure(server, tenant.id, &renewal).await.0.expect("a renewal");
            } else if is_cold {
                server.node.core().mounts.clear_tables();
            }
            let all = join_all((0..requests).map(|_| measure(server, tenant.id, &read))).await;
            all.iter().map(|(_, cost)| cost.allocated).sum::<usize>()
        };
        let (cold, warm, eight) = (allocated(1, true).await, allocated(1, false).await, allocated(8, true).await);
        assert!(cold > warm + 500_000, "{record}: the cache was not cold");
        if eight >= 8 * warm + 4 * (cold - warm) {
            faults.add(
                "decoding",
                "",
                format!("{record}: 8 requests allocate {eight} bytes, 1 {cold}, and 1 later {warm}"),
            );
        }
    }
    tenant.send(server, Delete, "sys/mounts/large", json!({})).await.expect("no mount");
}

/// A tenant at its lease count quota adds no lease, and one at its storage limit stores next to nothing.
async fn check_quotas(server: &Server, tenant: &Tenant, rows: &Rows, faults: &mut Faults) {
    for (place, _) in rows.iter().filter(|(place, _)| place.is_object()) {
        let _ = tenant.send(server, Update, &server.path(place, NAME), server.body(place)).await;
    }
    let role = json!({ "allow_any_name": true, "key_type": "ec", "generate_lease": true });
    tenant.send(server, Update, &format!("pki/roles/{NAME}"), role).await.expect("a role with leases");
    let requests = |is_filled: bool| {
        let of_row = move |(place, filling): &(MountedEndpoint, Filling)| {
            let body = filling.body(server, place, if is_filled { 10 } else { 1000 }, 0);
            let operations = [Update, Read, List, Delete].into_iter().filter(|operation| place.has(*operation));
            // The objects must stay until all other rows have used them.
            let operations = operations.filter(|operation| is_filled || *operation != Delete);
            let plain =
                operations.map(|operation| tenant.request(server, operation, &server.path(place, NAME), body.clone()));
            let both =
                plain.flat_map(|plain| [Request { wrap_ttl: Some(Duration::from_secs(3600)), ..plain.clone() }, plain]);
            Vec::from_iter(both.map(|request| (place.pattern(), request)))
        };
        rows.iter().flat_map(of_row)
    };
    server
        .written("sys/quotas/lease-count/all", json!({ "path": "tenant/", "inheritable": true, "max_leases": 1 }))
        .await;
    for (row, request) in requests(false) {
        let before = count_leases(server).await;
        let _ = measure(server, tenant.id, &request).await;
        if count_leases(server).await > before {
            faults.add("quota", &row, format!("{:?} with {:?} adds a lease", request.operation, request.wrap_ttl));
        }
    }
    server.send(Delete, "sys/quotas/lease-count/all", &server.root, json!({})).await.expect("no quota");
    server.written("sys/quotas/namespace/tenant", json!({ "max_storage_bytes": 1 })).await;
    while !matches!(tenant.send(server, Update, "kv/a", json!({ "a": "b" })).await, Err(Error::TooMany { .. })) {}
    let stored = async || {
        let records = server.node.raft().state().scan(&[SEALED_FROM], &[0xff; 8], usize::MAX).await.expect("the state");
        records.iter().map(|(key, stored)| key.len() + stored.value.len()).sum::<usize>()
    };
    let mut before = stored().await;
    for (row, request) in requests(true) {
        let applied = server.node.raft().state().applied();
        let _ = measure(server, tenant.id, &request).await;
        if server.node.raft().state().applied() != applied {
            let after = stored().await;
            if after > std::mem::replace(&mut before, after) + FULL_TENANT_BYTES_MAX {
                faults.add("quota", &row, format!("{:?} with {:?} stores data", request.operation, request.wrap_ttl));
            }
        }
    }
}

/// Counts the tokens and leases of all namespaces.
async fn count_leases(server: &Server) -> usize {
    let mut count = 0;
    for kind in [Kind::Accessor as u8, Kind::Lease as u8] {
        count += server.node.raft().state().keys(&[kind], &[kind + 1], usize::MAX).await.expect("keys").len();
    }
    count
}
