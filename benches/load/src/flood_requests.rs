//! The worst records and requests that we know, of a tenant's administrator or of an ordinary token of the root.

use serde_json::{Value, json};

use crate::cluster::{Cluster, NODES, json_string};
use crate::http::{Connection, format_request};

/// A client that has stored its records.
pub struct Flooder {
    pub stored_bytes: u64,
    /// Each request with its name for the report.
    pub requests: Vec<(&'static str, Vec<u8>)>,
}

/// The most entries that a field may have.
const ENTRIES: usize = 10_000;

/// Namespaces below the tenant's own that get large mounts.
const CHILDREN: usize = 4;

/// Creates a token with a policy that allows everything on these paths of a namespace.
pub async fn create_token(
    cluster: &Cluster,
    namespace: &str,
    paths: &[&str],
    has_sudo: bool,
) -> Result<String, String> {
    let sudo = if has_sudo { r#", "sudo""# } else { "" };
    let rule =
        |path: &&str| format!(r#"path "{path}" {{ capabilities = ["create", "read", "update", "list"{sudo}] }}"#);
    let policy = json!({ "policy": Vec::from_iter(paths.iter().map(rule)).join("\n") });
    cluster.call_active("POST", &format!("{namespace}sys/policies/acl/own"), &policy).await?;
    let path = format!("{namespace}auth/token/create");
    json_string(&write(cluster, &cluster.token, &path, &json!({ "policies": ["own"] })).await?["auth"]["client_token"])
}

/// Fills the tenant `loud`, which has the default limits.
pub async fn prepare_tenant(cluster: &Cluster, bytes_max: u64) -> Result<Flooder, String> {
    cluster.call_active("POST", "sys/namespaces/loud", &json!({})).await?;
    let admin = create_token(cluster, "loud/", &["*"], true).await?;
    let post = async |path: &str, body: Value| write(cluster, &admin, &format!("loud/{path}"), &body).await;
    for child in 0..CHILDREN {
        post(&format!("sys/namespaces/{child}"), json!({})).await?;
    }
    post("sys/mounts/kv", json!({ "type": "kv" })).await?;
    post("kv/large", many_values()).await?;
    let patterns = (0..1000).map(|number| format!("{}*x{number}", "*a".repeat(45))).chain(["a*".into()]);
    post("auth/token/roles/globs", json!({ "allowed_policies_glob": Vec::from_iter(patterns) })).await?;
    post("auth/token/roles/member", json!({ "allowed_entity_aliases": "ann" })).await?;
    let member = post("auth/token/create/member", json!({ "entity_alias": "ann" })).await?["auth"].take();
    let token_with = async |body| json_string(&post("auth/token/create", body).await?["auth"]["client_token"]);
    let of_policies =
        token_with(json!({ "policies": Vec::from_iter((0..100).map(|number| format!("p{number}"))) })).await?;
    let of_metadata = token_with(json!({ "meta": { "a": "\u{1}".repeat(900_000) } })).await?;

    let records = |number: usize| {
        let (policies, rule) = (names(number), |rule: usize| format!("path \"{rule:x}\"{{policy=\"read\"}}\n"));
        let options = Value::from_iter(policies.iter().map(|name| (name.clone(), "x".repeat(20))));
        [
            ("auth/token/create".into(), json!({ "policies": policies, "meta": options })),
            (
                format!("identity/group/name/{number}"),
                json!({ "policies": policies, "member_entity_ids": [member["entity_id"]] }),
            ),
            (format!("identity/entity/name/{number}"), json!({ "policies": policies })),
            (format!("auth/token/roles/{number}"), json!({ "allowed_policies": policies })),
            (format!("sys/policies/acl/p{number}"), json!({ "policy": String::from_iter((0..9000).map(rule)) })),
            (format!("{}/sys/mounts/{number}", number % CHILDREN), json!({ "type": "kv", "options": options })),
            (format!("kv/{number}"), many_values()),
        ]
        .map(|(path, body): (String, Value)| (format!("loud/{path}"), body))
        .into()
    };
    let stored_bytes = store_records(cluster, &admin, bytes_max, records).await?;
    fill_caches(cluster, &admin, "loud/kv").await?;

    let request = |method, path: &str, token: &str, body: Value| encode(method, &format!("loud/{path}"), token, &body);
    let long_names = Vec::from_iter((0..1000).map(|number| format!("{}{number}", "a".repeat(90))));
    let (member, none) = (json_string(&member["client_token"])?, || Value::Null);
    let requests = vec![
        ("patterns times names", request("POST", "auth/token/create/globs", &admin, json!({ "policies": long_names }))),
        ("a token with many groups", request("GET", "auth/token/lookup-self", &member, none())),
        ("a token with many policies", request("GET", "kv/large", &of_policies, none())),
        ("a token with long metadata", request("GET", "auth/token/lookup-self", &of_metadata, none())),
        ("a long name, denied", request("POST", "kv/large", &of_policies, long_name())),
        ("large mounts, no token", request("GET", "0/0/a", "", none())),
        ("other large mounts", request("GET", "1/sys/mounts", &admin, none())),
        ("a list of groups", request("GET", "identity/group/id?list=true", &admin, none())),
        ("a list of tokens", request("GET", "auth/token/accessors?list=true", &admin, none())),
        ("a read of many values", request("GET", "kv/large", &admin, none())),
        ("a token with many names", request("POST", "auth/token/create", &admin, json!({ "policies": names(0) }))),
    ];
    Ok(Flooder { stored_bytes, requests })
}

/// Gives a token of the root a KV mount and child tokens, under a lease count quota and a rate limit for each mount.
pub async fn prepare_root(cluster: &Cluster, bytes_max: u64) -> Result<Flooder, String> {
    let token = create_token(cluster, "", &["secret/*", "auth/token/create"], false).await?;
    cluster.call_active("POST", "sys/quotas/lease-count/all", &json!({ "max_leases": 1000 })).await?;
    let of_metadata = json!({ "meta": { "a": "\u{1}".repeat(900_000) } });
    let of_metadata =
        json_string(&write(cluster, &token, "auth/token/create", &of_metadata).await?["auth"]["client_token"])?;
    let child = |number| json!({ "meta": Value::from_iter(names(number).into_iter().map(|name| (name, ""))) });
    let secret = json!({ "data": many_values() });
    let records =
        |number| vec![("auth/token/create".into(), child(number)), (format!("secret/data/{number}"), secret.clone())];
    let stored_bytes = store_records(cluster, &token, bytes_max, records).await?;
    fill_caches(cluster, &token, "secret/data").await?;
    for (name, path) in ["secret/", "auth/token/", "cubbyhole/", "sys/"].into_iter().enumerate() {
        let rule = json!({ "path": path, "rate": 100 });
        cluster.call_active("POST", &format!("sys/quotas/rate-limit/{name}"), &rule).await?;
    }
    let requests = vec![
        ("a token with long metadata", encode("GET", "auth/token/lookup-self", &of_metadata, &Value::Null)),
        ("a long name, denied", encode("POST", "secret/x", &of_metadata, &long_name())),
        ("a read of many values", encode("GET", "secret/data/0", &token, &Value::Null)),
        ("a write of many values", encode("POST", "secret/data/1", &token, &secret)),
        ("a cubbyhole of many values", encode("POST", "cubbyhole/a", &token, &many_values())),
        ("a token with many names", encode("POST", "auth/token/create", &token, &child(0))),
    ];
    Ok(Flooder { stored_bytes, requests })
}

/// Short texts take the most memory for each stored byte.
fn names(record: usize) -> Vec<String> {
    (0..ENTRIES).map(|number| format!("{record:x}-{number:x}")).collect()
}

fn many_values() -> Value {
    Value::from_iter((0..5 * ENTRIES).map(|number| (format!("{number:x}"), "x")))
}

fn long_name() -> Value {
    json!({ "n".repeat(16 << 20): "" })
}

fn encode(method: &str, path: &str, token: &str, body: &Value) -> Vec<u8> {
    format_request(method, path, token, &if body.is_null() { String::new() } else { body.to_string() })
}

/// Writes records of each kind in turn, until each kind has met a quota, or the bodies have `bytes_max`. Returns their size.
async fn store_records(
    cluster: &Cluster,
    token: &str,
    bytes_max: u64,
    records: impl Fn(usize) -> Vec<(String, Value)>,
) -> Result<u64, String> {
    let (mut bytes, mut full_kinds) = (0, Vec::new());
    for number in 0.. {
        let records = records(number);
        if bytes >= bytes_max || full_kinds.len() == records.len() {
            break;
        }
        for (kind, (path, body)) in records.iter().enumerate() {
            if full_kinds.contains(&kind) {
                continue;
            }
            let request = encode("POST", path, token, body);
            match send(cluster, &request).await? {
                (200 | 204, _) => bytes += request.len() as u64,
                // The requests of the flood need room for their writes, so the first refusal for storage ends the fill.
                (429, answer) if answer.to_string().contains("max_storage_bytes") => return Ok(bytes),
                (429, _) => full_kinds.push(kind),
                (status, answer) => return Err(format!("POST {path}: {status} {answer}")),
            }
        }
    }
    Ok(bytes)
}

/// Reads the numbered secrets of a folder at each node, so that its cache of blocks has its full size.
async fn fill_caches(cluster: &Cluster, token: &str, folder: &str) -> Result<(), String> {
    for node in 0..NODES {
        let mut connection = Connection::open(cluster.address(node)).await.map_err(|error| error.to_string())?;
        for number in 0.. {
            let request = format_request("GET", &format!("{folder}/{number}"), token, "");
            match connection.send(&request).await.map_err(|error| error.to_string())?.status {
                200 => {}
                404 => break,
                status => return Err(format!("GET {folder}/{number}: {status}")),
            }
        }
    }
    Ok(())
}

async fn write(cluster: &Cluster, token: &str, path: &str, body: &Value) -> Result<Value, String> {
    match send(cluster, &encode("POST", path, token, body)).await? {
        (200 | 204, answer) => Ok(answer),
        (status, answer) => Err(format!("POST {path}: {status} {answer}")),
    }
}

async fn send(cluster: &Cluster, request: &[u8]) -> Result<(u16, Value), String> {
    let address = cluster.address(cluster.active_node().await?);
    let mut connection = Connection::open(address).await.map_err(|error| error.to_string())?;
    let answer = connection.send(request).await.map_err(|error| error.to_string())?;
    Ok((answer.status, serde_json::from_slice(answer.body).unwrap_or_default()))
}
