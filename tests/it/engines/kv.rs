//! KV mounts: upgrades from version 1 to 2, long folders, and unusual paths.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backend::logical::{Error, Operation, Request, Response, data_text};
use holdfast_base::limits::LIST_PAGE;
use holdfast_core::request::pipeline::{process_http_request, process_request};
use holdfast_http::response::success_reply;
use serde_json::{Value, json};

use crate::support::LocalNode;

const UPGRADING: &str = "Upgrading from non-versioned to versioned data. This backend will be unavailable for a brief \
                         period and will resume service shortly.";

async fn upgrade(node: &LocalNode, mount: &str) {
    let (path, options) = (format!("sys/mounts/{mount}/tune"), json!({ "options": { "version": "2" } }));
    let tuned = node.call(Operation::Update, &path, &node.root, options).await;
    assert!(tuned.expect("tuned").warnings[0].starts_with("Upgrading mount from version 1 to version 2."));
}

/// Reads repeatedly until the mount serves again.
async fn read(node: &LocalNode, path: &str) -> Response {
    loop {
        match node.call(Operation::Read, path, &node.root, json!({})).await {
            Err(error) if error == Error::invalid(UPGRADING) => tokio::time::sleep(Duration::from_millis(5)).await,
            answer => return answer.unwrap_or_else(|error| panic!("{path}: {error}")),
        }
    }
}

async fn names(node: &LocalNode, path: &str, data: Value) -> Vec<String> {
    let listed = node.call(Operation::List, path, &node.root, data).await.expect("a list");
    serde_json::from_value(listed.data.expect("data")["keys"].clone()).expect("names")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_object_of_version_1_is_the_first_version_of_a_key() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    for n in 0..450 {
        node.write(&format!("kv/d{}/k{n}", n % 7), json!({ "n": n })).await;
    }
    // The largest value that fits into an entry of the log.
    let large = "x".repeat(1024 * 1024 - 1000);
    node.write("kv/large", json!({ "x": large })).await;
    let folders = names(&node, "kv/", json!({})).await;
    upgrade(&node, "kv").await;
    // An upgrade continues after a seal.
    node.write("sys/seal", json!({})).await;
    node.unseal().await;
    let read_large = read(&node, "kv/data/large").await.data.expect("data");
    assert_eq!(read_large["data"]["x"], large);
    for n in 0..450 {
        let data = read(&node, &format!("kv/data/d{}/k{n}", n % 7)).await.data.expect("data");
        assert_eq!((&data["data"], &data["metadata"]["version"]), (&json!({ "n": n }), &json!(1)));
    }
    assert_eq!(names(&node, "kv/metadata/", json!({})).await, folders);
    assert_eq!(names(&node, "kv/metadata/d3/", json!({})).await.len(), 64);
    let metadata = read(&node, "kv/metadata/d0/k0").await.data.expect("data");
    assert_eq!((&metadata["oldest_version"], &metadata["current_version"]), (&json!(1), &json!(1)));
    let written = node.write("kv/data/d0/k0", json!({ "data": { "n": 1 }, "options": { "cas": 1 } })).await;
    assert_eq!(written["version"], 2);
    assert!(read(&node, "kv/d0/k0").await.absent, "paths of version 1 are gone");
    let down = json!({ "options": { "version": "1" } });
    let down = node.call(Operation::Update, "sys/mounts/kv/tune", &node.root, down).await;
    assert_eq!(down.unwrap_err(), Error::invalid("cannot downgrade mount from version 2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_lost_to_an_upgrade() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/kv", json!({ "type": "kv-v1" })).await;
    let writers = (0..8).map(|writer| {
        let node = Arc::clone(&node);
        tokio::spawn(async move {
            let path = format!("kv/w{writer}");
            for n in 0.. {
                match node.call(Operation::Update, &path, &node.root, json!({ "n": n })).await {
                    Ok(response) if !response.absent => {}
                    // The first write that was refused.
                    _ => return n,
                }
            }
            unreachable!()
        })
    });
    let writers: Vec<_> = writers.collect();
    for writer in 0..8 {
        while node.call(Operation::Read, &format!("kv/w{writer}"), &node.root, json!({})).await.is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    upgrade(&node, "kv").await;
    for (writer, done) in writers.into_iter().enumerate() {
        let refused = done.await.expect("no panic");
        let data = read(&node, &format!("kv/data/w{writer}")).await.data.expect("data");
        assert_eq!(data["data"]["n"], json!(refused - 1), "the last acknowledged write is there");
    }
}

/// Returns the names in an answer that is sent in parts.
pub(super) async fn sent(answer: Response) -> Vec<String> {
    let (mut rest, mut text) = (answer.rest.expect("more than a page"), Vec::new());
    while let Some(part) = rest.recv().await {
        text.extend_from_slice(&part);
    }
    let answer: Value = serde_json::from_slice(&text).expect("an envelope");
    serde_json::from_value(answer["data"]["keys"].clone()).expect("names")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_folder_is_listed_whole_and_in_pages() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/kv", json!({ "type": "kv-v2" })).await;
    for n in 0..=LIST_PAGE {
        node.write(&format!("kv/data/f/k{n:04}"), json!({ "data": {} })).await;
    }
    let listed = node.call(Operation::List, "kv/metadata/f/", &node.root, json!({})).await.expect("a list");
    let all = sent(listed).await;
    assert_eq!((all.len(), all.is_sorted()), (LIST_PAGE + 1, true));
    let some = json!({ "after": "k0000", "limit": LIST_PAGE + 7 });
    let listed = node.call(Operation::List, "kv/metadata/f/", &node.root, some).await.expect("a list");
    assert_eq!(sent(listed).await, all[1..]);
    let most = json!({ "limit": LIST_PAGE + 1 });
    assert_eq!(sent(node.call(Operation::List, "kv/metadata/f/", &node.root, most).await.expect("a list")).await, all);
    // A wrapped answer has all names.
    let token = node.call_wrapped(Operation::List, "kv/metadata/f/", &node.root, json!({})).await;
    let wrapped = node.call(Operation::Update, "sys/wrapping/unwrap", &token, json!({})).await.expect("an answer");
    let wrapped: Value = serde_json::from_slice(&wrapped.raw.expect("a body").body).expect("an envelope");
    assert_eq!(wrapped["data"]["keys"], json!(all));
    let mut paged = Vec::new();
    loop {
        let after = paged.last().cloned().unwrap_or_default();
        let listed = node.call(Operation::List, "kv/metadata/f/", &node.root, json!({ "after": after, "limit": 99 }));
        let Ok(page) = listed.await else { break };
        paged.extend(serde_json::from_value::<Vec<String>>(page.data.expect("data")["keys"].clone()).expect("names"));
    }
    assert_eq!(paged, all);
}

/// For any path and body, the answer must not be an internal error.
#[tokio::test(flavor = "multi_thread")]
async fn no_path_and_no_body_is_an_internal_error() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/one", json!({ "type": "kv" })).await;
    node.write("sys/mounts/two", json!({ "type": "kv-v2" })).await;
    let rests = [
        "",
        "a",
        "a/",
        "*",
        "+",
        "+/*",
        "{{x}}",
        "a b",
        "é",
        "\u{1F600}",
        "%2e%2e",
        "config",
        "data",
        "\\",
        "\"",
        "a{b}",
    ];
    let roots = [
        "one/",
        "two/",
        "two/data/",
        "two/metadata/",
        "two/delete/",
        "two/undelete/",
        "two/destroy/",
        "two/subkeys/",
        "two/detailed-metadata/",
        "two/config/",
        "cubbyhole/",
        "sys/policies/acl/",
        "sys/policy/",
        "sys/wrapping/",
        "sys/capabilities",
        "sys/capabilities-self/",
        "sys/policies/detailed/acl/",
    ];
    let values =
        [json!(null), json!(-1), json!(1e300), json!(""), json!("é*"), json!([[]]), json!({ "a": { "": null } })];
    let fields = [
        "data",
        "options",
        "versions",
        "version",
        "depth",
        "max_versions",
        "custom_metadata",
        "metadata_cas",
        "delete_version_after",
        "policy",
        "rules",
        "cas",
        "ttl",
        "expiration",
        "token",
        "path",
        "paths",
        "accessor",
        "after",
        "limit",
    ];
    use Operation::{Delete, List, Patch, Read, Update};
    for (root, rest) in roots.iter().flat_map(|root| rests.iter().map(move |rest| (root, rest))) {
        for (n, operation) in [Read, Update, Patch, Delete, List].into_iter().enumerate() {
            let mut bodies = vec![json!({})];
            if ["a", "é"].contains(rest) {
                bodies.extend(values.iter().map(|value| {
                    Value::Object(fields.iter().map(|field| (field.to_string(), value.clone())).collect())
                }));
                bodies.extend(fields.iter().map(|field| json!({ *field: values[n] })));
            }
            for body in bodies {
                let path = format!("{root}{rest}");
                let answer = node.call(operation, &path, &node.root, body.clone()).await;
                if let Err(error @ (Error::Internal(_) | Error::Unknown(_))) = answer {
                    panic!("{operation:?} {path} {body}: {error}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_text_gives_the_same_answer_as_parsed_data() {
    let node = LocalNode::start().await;
    let secret: Value =
        r#"{"z": [1.10, 1E400, -0, null, {}], "a\"": "\u00e9\n\\\/", "m": {"b": true}}"#.parse().expect("JSON");
    for (path, body) in [
        ("sys/mounts/one", json!({ "type": "kv" })),
        ("sys/mounts/two", json!({ "type": "kv-v2" })),
        ("one/app", secret.clone()),
        ("one/leased", json!({ "ttl": "1m" })),
        ("two/data/app", json!({ "data": secret })),
        ("two/data/app", json!({ "data": null })),
        ("two/data/app", json!({ "data": {} })),
        ("two/delete/app", json!({ "versions": [3] })),
        ("two/metadata/app", json!({ "custom_metadata": { "owner": "shop" } })),
    ] {
        node.write(path, body).await;
    }
    for (path, version, is_text) in [
        ("one/app", 0, true),
        ("one/leased", 0, false),
        ("two/data/app", 1, true),
        ("two/data/app", 2, true),
        ("two/data/app", 3, false),
    ] {
        let token = Some(node.root.as_str().into());
        let mut request = Request { operation: Operation::Read, token, ..Request::internal(path) };
        // Version 1 warns of this field.
        request.data.insert("version".into(), json!(version));
        let parsed = process_request(node.core(), &request).await.expect("an answer");
        let direct = process_http_request(node.core(), &request).await.expect("an answer");
        assert_eq!([&parsed, &direct].map(|answer| data_text::get(answer).is_some()), [false, is_text], "{path}");
        assert_eq!(success_reply(direct, "id"), success_reply(parsed, "id"), "{path}, version {version}");
    }

    let mut request = Request { token: Some(node.root.as_str().into()), ..Request::internal("two/data/app") };
    request.operation = Operation::Update;
    request.data.insert("data".into(), secret);
    let written = process_http_request(node.core(), &request).await.expect("a write");
    (request.operation, request.data) = (Operation::Read, Default::default());
    let read = process_request(node.core(), &request).await.expect("a read").data.expect("data");
    assert_eq!(data_text::get(&written), Some(read["metadata"].to_string().as_bytes()));
}
