//! `sys/reports/access` and `sys/policies/who` beside real requests, for random policies, groups and namespaces.

use std::collections::BTreeSet;

use holdfast_backend::logical::{Error, Operation};
use holdfast_base::runtime::Entropy;
use serde_json::{Value, json};

use crate::support::LocalNode;
use crate::support::people::Person;

const NAMESPACES: [&str; 2] = ["", "team/"];
const OPERATIONS: [(&str, Operation); 2] = [("read", Operation::Read), ("delete", Operation::Delete)];

/// Each pattern that the rules can form has a path of these segments that no narrower pattern has.
const SEGMENTS: [&str; 4] = ["a", "b", "ax", "x"];

/// The name of an entity, a path from the root namespace, and an operation.
type Grant = (String, String, &'static str);

fn pick<T: Copy>(random: &Entropy, from: &[T]) -> T {
    from[random.random_below(from.len() as u64) as usize]
}

fn some<T>(random: &Entropy, from: impl IntoIterator<Item = T>) -> Vec<T> {
    from.into_iter().filter(|_| random.random_below(5) < 2).collect()
}

fn random_policy(random: &Entropy, namespace: &str) -> String {
    let rule = |_| {
        let mount = if namespace.is_empty() { pick(random, &["kv/", "kv/", "team/kv/", "+/kv/"]) } else { "kv/" };
        let folder = pick(random, &["", "", "a/", "b/", "+/", "{{identity.entity.metadata.folder}}/"]);
        let capabilities = pick(random, &[&["read"][..], &["read", "delete"], &["delete"], &["list"], &["deny"]]);
        let last = pick(random, &["*", "*", "a", "b", "a*", "+"]);
        format!("path \"{mount}{folder}{last}\" {{ capabilities = {capabilities:?} }}\n")
    };
    (0..=random.random_below(4)).map(rule).collect()
}

fn matches(pattern: &str, path: &str) -> bool {
    let (pattern, is_open) = pattern.strip_suffix('*').map_or((pattern, false), |start| (start, true));
    let (parts, segments) = (Vec::from_iter(pattern.split('/')), Vec::from_iter(path.split('/')));
    let fits = |(at, part): (usize, &&str)| {
        part.strip_suffix('+').is_some_and(|start| segments[at].starts_with(start))
            || *part == segments[at]
            || is_open && at + 1 == parts.len() && segments[at].starts_with(part)
    };
    (segments.len() == parts.len() || is_open && segments.len() > parts.len()) && parts.iter().enumerate().all(fits)
}

fn all_paths() -> Vec<String> {
    let (mut all, mut level) = (Vec::new(), NAMESPACES.map(|namespace| format!("{namespace}kv")).to_vec());
    for _ in 0..3 {
        level = level.iter().flat_map(|folder| SEGMENTS.map(|name| format!("{folder}/{name}"))).collect();
        all.extend(level.clone());
    }
    all
}

/// Gives each namespace random policies, and two groups whose members may come from above, and for a while.
async fn shuffle(node: &LocalNode, random: &Entropy, people: &[(&str, &str, Person)]) {
    let mut groups = Vec::new();
    for namespace in NAMESPACES {
        let write = async |path: &str, body| node.write(&format!("{namespace}{path}"), body).await;
        let policies = || some(random, ["p0", "p1", "p2"]);
        for name in ["p0", "p1", "p2"] {
            write(&format!("sys/policies/acl/{name}"), json!({ "policy": random_policy(random, namespace) })).await;
        }
        for group in ["inner", "outer"] {
            let path = format!("{namespace}identity/group/name/{group}");
            node.call(Operation::Delete, &path, &node.root, json!({})).await.expect("a deletion");
            let members = people.iter().filter(|(home, ..)| namespace.starts_with(home)).map(|(.., it)| &it.entity);
            let (members, below) = (some(random, members), some(random, &groups));
            let body = json!({ "policies": policies(), "member_entity_ids": members, "member_group_ids": below });
            groups.push(node.write(&path, body).await["id"].take());
        }
        for (_, name, _) in people.iter().filter(|(home, ..)| *home == namespace) {
            let metadata = json!({ "folder": pick(random, &["a", "b"]) });
            let body =
                json!({ "policies": policies(), "metadata": metadata, "disabled": random.random_below(10) == 0 });
            write(&format!("identity/entity/name/{name}"), body).await;
            if random.random_below(4) == 0 {
                write("identity/membership/inner", json!({ "entity": name, "ttl": "1h", "reason": "test" })).await;
            }
        }
    }
}

async fn find_real_grants(node: &LocalNode, people: &[(&str, &str, Person)]) -> BTreeSet<Grant> {
    let mut grants = BTreeSet::new();
    for path in all_paths() {
        for ((_, name, person), (word, operation)) in people.iter().flat_map(|it| OPERATIONS.map(|op| (it, op))) {
            match node.call(operation, &path, &person.token, json!({})).await {
                Ok(_) | Err(Error::Absent) => drop(grants.insert((name.to_string(), path.clone(), word))),
                refusal => {
                    assert!(matches!(refusal, Err(Error::Denied(_) | Error::Forbidden(_))), "{path}: {refusal:?}")
                }
            }
        }
    }
    grants
}

/// Returns the grants of entities that the report shows, with patterns as paths. `sys/policies/who` must show the same.
async fn find_reported_grants(node: &LocalNode, path: &str) -> BTreeSet<Grant> {
    let (mut reported, mut named) = (BTreeSet::new(), BTreeSet::new());
    let report = node.report(&node.root, "sys/reports/access", json!({ "path": path })).await;
    let text = |value: &Value| value.as_str().expect("a text").to_string();
    for row in report["rows"].as_array().expect("rows").iter().filter(|row| row["kind"] == "entity") {
        let words = OPERATIONS.iter().filter(|(word, _)| text(&row["operations"]).contains(word));
        reported.extend(words.map(|(word, _)| (text(&row["name"]), text(&row["path"]), *word)));
    }
    reported.retain(|(_, path, _)| path.contains("kv/"));
    let answer = node.write("sys/policies/who", json!({ "path": path })).await;
    for holder in answer["holders"].as_array().expect("holders").iter().filter(|it| it["kind"] == "entity") {
        let words = OPERATIONS.iter().filter(|(word, _)| holder["operations"].to_string().contains(word));
        named.extend(words.map(|(word, _)| (text(&holder["name"]), *word)));
    }
    if path != "*" {
        assert_eq!(named, reported.iter().map(|(name, _, word)| (name.clone(), *word)).collect(), "{path}");
    }
    reported
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_is_missing_and_nobody_is_extra() {
    let (node, mut people, mut seen) = (LocalNode::start().await, Vec::new(), BTreeSet::new());
    node.write("sys/namespaces/team", json!({})).await;
    for (namespace, names) in NAMESPACES.into_iter().zip([["ann", "bob"], ["cyd", "dee"]]) {
        node.write(&format!("{namespace}sys/mounts/kv"), json!({ "type": "kv" })).await;
        for name in names {
            people.push((namespace, name, node.person(namespace, name, &[]).await));
        }
    }
    for seed in 0..40 {
        let random = &Entropy::seeded_u64(seed);
        shuffle(&node, random, &people).await;
        let (real, paths) = (find_real_grants(&node, &people).await, all_paths());
        let folders = NAMESPACES.iter().flat_map(|it| ["*", "a/*", "b/*", "a*"].map(|rest| format!("{it}kv/{rest}")));
        let single = (0..6).map(|_| paths[random.random_below(40) as usize].clone());
        for asked in folders.chain(single).chain(["*".into()]) {
            let reported = find_reported_grants(&node, &asked).await;
            let real = Vec::from_iter(real.iter().filter(|(_, path, _)| matches(&asked, path)));
            let covers = |row: &Grant, grant: &Grant| row.0 == grant.0 && row.2 == grant.2 && matches(&row.1, &grant.1);
            let missing = real.iter().find(|grant| !reported.iter().any(|row| covers(row, grant)));
            // A rule for `+/kv/` also matches paths that this test does not try.
            let is_tried =
                |path: &str| ["kv/", "team/kv/"].iter().any(|it| path.starts_with(it)) && !path.starts_with("kv/kv/");
            let mut rows = reported.iter().filter(|row| is_tried(&row.1));
            let extra = rows.find(|row| !real.iter().any(|grant| covers(row, grant)));
            assert_eq!((missing, extra), (None, None), "seed {seed}, {asked}: {reported:#?}");
        }
        seen.extend(real.into_iter().map(|(name, path, _)| (name, path.starts_with("team/"))));
    }
    assert_eq!(seen.len(), 6, "each person had access in each namespace that it can reach: {seen:?}");
}
