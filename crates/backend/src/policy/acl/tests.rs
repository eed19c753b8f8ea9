use proptest::prelude::*;
use serde_json::json;

use super::*;

fn acl(texts: &[&str]) -> Acl {
    let policies: Vec<Arc<Policy>> =
        texts.iter().enumerate().map(|(i, text)| Arc::new(Policy::parse(&format!("p{i}"), text).unwrap())).collect();
    Acl::new(&policies, UnixTime(0))
}

fn rule(path: &str, capabilities: &str) -> String {
    let words: Vec<String> = capabilities.split(' ').map(|word| format!("{word:?}")).collect();
    format!("path {path:?} {{ capabilities = [{}] }}\n", words.join(","))
}

fn is_allowed(acl: &Acl, operation: Operation, path: &str) -> bool {
    acl.check(&AclRequest { operation, path, data: &Map::new(), wrap_ttl: None }).allowed
}

/// Observed on OpenBao 2.7.2. Each line: rules (one policy each), path, answer of `sys/capabilities`.
#[test]
fn capabilities_match_the_peer() {
    type TestCase<'a> = (&'a [(&'a str, &'a str)], &'a str, &'a [&'a str]);
    let table: &[TestCase<'_>] = &[
        (
            &[("a/b", "create read update delete list sudo patch")],
            "a/b/",
            &["create", "delete", "list", "patch", "read", "sudo", "update"],
        ),
        (&[("a/b", "read")], "a", &["deny"]),
        (&[("a/b/", "list")], "a/b", &["deny"]),
        (&[("a/b/", "list")], "a/b/", &["list"]),
        (&[("a/b", "deny read")], "a/b", &["deny"]),
        (&[("a/*", "deny"), ("a/b", "read")], "a/b", &["read"]),
        (&[("a/*", "deny"), ("a/b", "read")], "a/c", &["deny"]),
        (&[("a/b*", "read"), ("a/*", "list")], "a/bc", &["read"]),
        (&[("a/b*", "read"), ("a/*", "list")], "a/", &["list"]),
        (&[("+/b", "read"), ("a/*", "list")], "a/b", &["list"]),
        (&[("+/b", "read"), ("a/*", "list")], "x/b", &["read"]),
        (&[("a/+/c", "read"), ("a/b/*", "list")], "a/b/c", &["list"]),
        (&[("a/+/*", "read"), ("a/b*", "list")], "a/b/c", &["list"]),
        (&[("+/+/c", "read"), ("+/b/+", "list")], "a/b/c", &["list"]),
        (&[("a/+/+", "read"), ("a/+/c", "list")], "a/b/c", &["list"]),
        (&[("a/+", "read"), ("a/b/", "list")], "a/b", &["read"]),
        (&[("a/+", "read"), ("a/b/", "list")], "a/b/", &["list"]),
        (&[("a/+", "list")], "a/b/", &["list"]),
        (&[("a/+", "list")], "a/", &["list"]),
        (&[("a/+/", "list")], "a/b", &["deny"]),
        (&[("+", "read")], "a/", &["read"]),
        (&[("+/*", "read")], "a", &["deny"]),
        (&[("/a/b", "read")], "a/b", &["read"]),
        (&[("+/b", "read"), ("+/b", "list")], "a/b", &["list", "read"]),
        (&[("+/b", "read"), ("+/b", "deny")], "a/b", &["deny"]),
        (&[("a/b", "deny"), ("a/b", "read")], "a/b", &["deny"]),
        (&[("a/{{identity.entity.id}}/b", "read")], "a//b", &["deny"]),
        // Here OpenBao differs from Vault, which prefers the path without its slash.
        (&[("*", "create list patch"), ("+", "sudo read patch")], "a/", &["patch", "read", "sudo"]),
        (&[("+/+/+", "read"), ("+/", "sudo")], "a//", &["sudo"]),
        (&[("a*", "patch"), ("a/b/+", "create")], "a/b//", &["create"]),
    ];
    for (rules, path, answer) in table {
        let texts: Vec<String> = rules.iter().map(|(path, capabilities)| rule(path, capabilities)).collect();
        let acl = acl(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(acl.capabilities(path), *answer, "{rules:?} {path}");
    }
    assert_eq!(Acl::root().capabilities("x"), ["root"]);
    assert_eq!(Acl::default().capabilities("x"), ["deny"]);
}

#[test]
fn only_a_list_falls_back_to_the_path_without_slash() {
    let acl = acl(&[&rule("a/b", "list read"), &rule("c/+", "list read")]);
    for path in ["a/b/", "c/d/"] {
        assert!(is_allowed(&acl, Operation::List, path));
        assert!(!is_allowed(&acl, Operation::Read, path));
    }
}

#[test]
fn a_rule_expires() {
    let text = r#"path "a/*" { capabilities = ["read"] expiration = "2030-01-01T00:00:00Z" } path "b" { capabilities = ["read"] }"#;
    let policy = Arc::new(Policy::parse("p", text).unwrap());
    let end = UnixTime::parse_rfc3339("2030-01-01T00:00:00Z").unwrap();
    let before = Acl::new([&policy], UnixTime(end.0 - 1));
    assert!(is_allowed(&before, Operation::Read, "a/x") && before.is_current(UnixTime(end.0 - 1)));
    assert!(!before.is_current(end), "the compiled rules are not used beyond the end");
    let after = Acl::new([&policy], end);
    assert!(!is_allowed(&after, Operation::Read, "a/x") && is_allowed(&after, Operation::Read, "b"));
    assert!(after.is_current(UnixTime(i64::MAX)));
}

#[test]
fn templates_are_filled_for_each_caller() {
    let text = r#"path "kv/{{id}}/*" { capabilities = ["read"] } path "kv/1/{{name}}" { capabilities = ["deny"] }"#;
    let policy = Arc::new(Policy::parse("p", text).unwrap());
    let acl = |id: &str, name: &str| {
        let value = |asked: &str| Some(if asked == "id" { id.to_string() } else { name.to_string() });
        Acl::with_templates([&policy], UnixTime(0), &value)
    };
    let reads = |acl: &Acl, path: &str| is_allowed(acl, Operation::Read, path);
    let one = acl("1", "x");
    assert!(reads(&one, "kv/1/a") && !reads(&one, "kv/2/a") && !reads(&one, "kv/1/x"));
    // A value with a wildcard grants nothing, but still denies.
    assert!(!reads(&acl("*", "x"), "kv/2/a") && !reads(&acl("+", "x"), "kv/2/a"));
    assert!(!reads(&acl("1", "*"), "kv/1/a"));
    assert!(!reads(&Acl::new([&policy], UnixTime(0)), "kv/1/a"));
}

#[test]
fn a_templated_deny_holds_for_values_that_look_like_wildcards() {
    let text = rule("kv/open/*", "read") + &rule("kv/open/{{team}}/*", "deny") + &rule("kv/open/x/{{team}}", "deny");
    let policy = Arc::new(Policy::parse("p", &text).unwrap());
    for team in ["a", "+", "a+*", "+*", "*", "+/+", "a/+"] {
        let acl = Acl::with_templates([&policy], UnixTime(0), &|_| Some(team.to_string()));
        for path in [format!("kv/open/{team}/secret"), format!("kv/open/x/{team}")] {
            assert!(!is_allowed(&acl, Operation::Read, &path), "{path}");
        }
        assert!(is_allowed(&acl, Operation::Read, "kv/open/other/secret"), "{team}");
    }
}

#[test]
fn a_templated_deny_holds_for_an_empty_value() {
    let text = rule("kv/*", "read") + &rule("kv/prod{{suffix}}/*", "deny");
    let policy = Arc::new(Policy::parse("p", &text).unwrap());
    let acl = Acl::with_templates([&policy], UnixTime(0), &|_| Some(String::new()));
    assert!(!is_allowed(&acl, Operation::Read, "kv/prod/db"));
    assert!(is_allowed(&acl, Operation::Read, "kv/test/db"));
}

#[test]
fn a_list_obeys_a_more_exact_deny_without_the_slash() {
    let lists = |allow: &str, deny: &str| {
        is_allowed(&acl(&[&rule(allow, "list"), &rule(deny, "deny")]), Operation::List, "role/web/ids/")
    };
    assert!(!lists("role/*", "role/+/ids"));
    // As in Vault, a pattern that needs the slash counts only if none matches without it.
    assert!(!lists("role/+/ids/", "role/+/ids"));
    assert!(lists("role/web/*", "role/+/ids") && lists("role/*", "role/+/other"));
}

#[test]
fn a_list_prefers_the_pattern_without_the_slash() {
    let may = |rules: [(&str, &str); 2]| {
        let acl = acl(&[&rules.map(|(path, words)| rule(path, words)).concat()]);
        [Operation::List, Operation::Scan].map(|operation| is_allowed(&acl, operation, "a/b/"))
    };
    assert_eq!(may([("a/*", "list"), ("a/+", "read")]), [false, false]);
    assert_eq!(may([("a/*", "read"), ("a/+", "list")]), [true, false]);
    assert_eq!(may([("a/*", "list"), ("a/b/*", "deny")]), [false, false]);
    assert_eq!(may([("a/*", "list scan"), ("a/+", "read")]), [false, true]);
    assert_eq!(may([("a/*", "list scan"), ("a/b/*", "read")]), [true, false]);
    assert_eq!(may([("a/*", "scan"), ("a/b/*", "list")]), [true, false]);
    assert_eq!(may([("a/*", "list scan"), ("a/b/*", "deny")]), [false, false]);
    let limited = acl(&[&rule("a/*", "list"), r#"path "a/b/*" { capabilities = ["list"] pagination_limit = 2 }"#]);
    assert_eq!(limited.list_rules("a/b/").unwrap().pagination_limit, Some(2));
}

#[test]
fn a_check_beyond_its_budget_denies() {
    let names = |form: &str| json!((0..5000).map(|number| form.replace('N', &number.to_string())).collect::<Vec<_>>());
    let passes = |form: &str| {
        permits(
            &format!("denied_parameters {{ a = {} }}", names(form)),
            Operation::Update,
            json!({"a": names("xN")}),
            None,
        )
    };
    assert!(passes("yN"), "exact values do not multiply");
    assert!(!passes("yN*"));
}

#[test]
fn rules_ignore_case_only_in_the_given_segments() {
    let rules = [
        ("users/*", "read update"),
        ("users/admin", "read"),
        ("users/Chief", "deny"),
        ("users/Ann", "read"),
        ("users/ANN", "delete"),
        ("+/Bob", "deny"),
        ("users/Team*", "read"),
        ("users/ΑΣ*", "deny"),
        ("users/eve/Keys", "deny"),
    ];
    let acl = acl(&[&rules.map(|(path, capabilities)| rule(path, capabilities)).concat()]);
    for (path, expected) in [
        ("users/Admin", &["read"][..]),
        ("users/chief", &["deny"]),
        ("users/aNn", &["delete", "read"]),
        ("others/BOB", &["deny"]),
        ("users/tEAM-1", &["read"]),
        ("users/ΑΣ", &["deny"]),
        ("users/ΑΣΑ", &["deny"]),
        ("users/EVE/Keys", &["deny"]),
        ("users/EVE/keys", &["read", "update"]),
        ("Users/ann", &["deny"]),
    ] {
        let (rules, lowered) = acl.ignoring_case(path, &[1]);
        assert_eq!(rules.capabilities(&lowered), expected, "{path}");
    }
    assert_eq!(acl.capabilities("users/chief"), ["read", "update"]);
}

#[test]
fn root_allows_all_and_no_policy_allows_nothing() {
    let data = Map::new();
    let ask = AclRequest { operation: Operation::Update, path: "sys/seal", data: &data, wrap_ttl: None };
    assert_eq!(Acl::root().check(&ask), Verdict { allowed: true, sudo: true, root: true });
    assert_eq!(Acl::default().check(&ask), Verdict::default());
    assert!(is_allowed(&Acl::default(), Operation::Help, "sys/seal"));
    let root = Arc::new(Policy::parse("root", "").unwrap());
    assert!(Acl::new([&root], UnixTime(0)).check(&ask).root);
}

#[test]
fn protected_paths_need_sudo() {
    let without = acl(&[&rule("*", "create read update patch delete list")]);
    let with = acl(&[&rule("*", "update sudo")]);
    let only = acl(&[&rule("*", "sudo")]);
    assert!(!is_allowed(&without, Operation::Update, "sys/seal"));
    assert!(is_allowed(&without, Operation::Update, "sys/mounts/x"));
    assert!(is_allowed(&with, Operation::Update, "sys/seal"));
    assert!(!is_allowed(&only, Operation::Update, "sys/seal"));
}

fn permits(body: &str, operation: Operation, data: Value, wrap_ttl: Option<u64>) -> bool {
    permits_all(&[body], operation, data, wrap_ttl)
}

fn permits_all(bodies: &[&str], operation: Operation, data: Value, wrap_ttl: Option<u64>) -> bool {
    let texts: Vec<String> = bodies
        .iter()
        .map(|body| format!("path \"a\" {{ capabilities = [\"read\", \"update\", \"list\", \"delete\"]\n{body}\n}}"))
        .collect();
    let acl = acl(&texts.iter().map(String::as_str).collect::<Vec<_>>());
    let Value::Object(data) = data else { panic!("an object") };
    acl.check(&AclRequest { operation, path: "a", data: &data, wrap_ttl: wrap_ttl.map(Duration::from_secs) }).allowed
}

/// Observed on the peer, except for the last line: here a denied number also matches as text.
#[test]
fn parameters_are_checked_like_on_the_peer() {
    let update = |body: &str, data: Value| permits(body, Operation::Update, data, None);
    for (body, data, expected) in [
        ("allowed_parameters = {\"a\" = []}", json!({"a": {"x": 1}}), true),
        ("allowed_parameters = {\"a\" = []}", json!({"A": "1"}), true),
        ("allowed_parameters = {\"a\" = []}", json!({"a": "1", "b": "2"}), false),
        ("allowed_parameters = {\"a\" = [\"1\"]}", json!({"a": "1"}), true),
        ("allowed_parameters = {\"a\" = [\"1\"]}", json!({"a": 1}), false),
        ("allowed_parameters = {\"a\" = [\"1\"]}", json!({"a": "2"}), false),
        ("allowed_parameters = {\"a\" = [\"1\"]}", json!({}), true),
        ("allowed_parameters = {\"a\" = [\"x*\"]}", json!({"a": "xyz"}), true),
        ("allowed_parameters = {\"a\" = [\"*z\"]}", json!({"a": "xyz"}), true),
        ("allowed_parameters = {\"a\" = [\"*y*\"]}", json!({"a": "xyz"}), true),
        ("allowed_parameters = {\"a\" = [\"*y*\"]}", json!({"a": "xz"}), false),
        ("allowed_parameters = {\"a\" = [1, true]}", json!({"a": true}), true),
        ("allowed_parameters = {\"a\" = [[\"1\", \"2\"]]}", json!({"a": ["1", "2"]}), true),
        ("allowed_parameters = {\"*\" = []}", json!({"b": "1"}), true),
        ("allowed_parameters = {\"a\" = [\"1\"], \"*\" = []}", json!({"b": "1", "a": "2"}), false),
        ("allowed_parameters = {}", json!({"b": "1"}), true),
        ("denied_parameters = {\"a\" = []}", json!({"a": null}), false),
        ("denied_parameters = {\"a\" = []}", json!({"b": "1"}), true),
        ("denied_parameters = {\"a\" = [\"1\"]}", json!({"A": "1"}), false),
        ("denied_parameters = {\"a\" = [\"1\"]}", json!({"a": "2"}), true),
        ("denied_parameters = {\"*\" = []}", json!({"b": "1"}), false),
        ("denied_parameters = {\"*\" = []}", json!({}), true),
        ("denied_parameters = {\"a\" = [\"1\"]}\nallowed_parameters = {\"a\" = []}", json!({"a": "1"}), false),
        ("required_parameters = [\"B\"]", json!({"b": "1"}), true),
        ("required_parameters = [\"b\"]", json!({"a": "1"}), false),
        ("required_parameters = [\"b\"]", json!({"B": "1"}), false),
        ("allowed_parameters = {\"a\" = [\"*\"]}", json!({"a": "anything"}), false),
        ("allowed_parameters = {\"a\" = [\"*\"]}", json!({"a": "*"}), true),
        ("allowed_parameters = {\"a\" = [\"**\"]}", json!({"a": "anything"}), true),
        // Holdfast is stricter here than OpenBao, for which `*` is only this character.
        ("denied_parameters = {\"a\" = [\"*\"]}", json!({"a": "anything"}), false),
        ("denied_parameters = {\"a\" = [\"*\"]}", json!({"a": ["anything"]}), false),
        ("denied_parameters = {\"a\" = [\"1\"]}", json!({"a": 1}), false),
    ] {
        assert_eq!(update(body, data.clone()), expected, "{body} {data}");
    }
    let body = "allowed_parameters = {\"a\" = [\"1\"]}\nrequired_parameters = [\"a\"]";
    assert!(!permits(body, Operation::Read, json!({"x": "1"}), None));
    assert!(permits(body, Operation::List, json!({"after": "x"}), None));
    assert!(permits(body, Operation::Delete, json!({}), None));
}

#[test]
fn parameters_of_several_policies_are_merged() {
    let update = |bodies: &[&str], data: Value| permits_all(bodies, Operation::Update, data, None);
    let one = "allowed_parameters = {\"a\" = [\"1\"]}";
    assert!(!update(&[one, ""], json!({"b": "1"})));
    assert!(!update(&["", one], json!({"b": "1"})));
    assert!(update(&[one, "allowed_parameters = {\"a\" = [\"2\"], \"b\" = []}"], json!({"a": "2", "b": "x"})));
    assert!(update(&[one, "allowed_parameters = {\"a\" = []}"], json!({"a": "7"})));
    assert!(!update(&["required_parameters = [\"a\"]", "required_parameters = [\"b\"]"], json!({"a": "1"})));
}

#[test]
fn wrapping_ttl_is_required_and_limited() {
    let read = |bodies: &[&str], ttl| permits_all(bodies, Operation::Read, json!({}), ttl);
    let (min, max) = ("min_wrapping_ttl = \"10s\"", "max_wrapping_ttl = \"20s\"");
    assert_eq!([None, Some(5), Some(15)].map(|ttl| read(&[min], ttl)), [false, false, true]);
    assert_eq!([None, Some(5), Some(25)].map(|ttl| read(&[max], ttl)), [false, true, false]);
    assert_eq!([Some(5), Some(15), Some(25)].map(|ttl| read(&[min, max], ttl)), [false, true, false]);
    assert!(read(&[min, "min_wrapping_ttl = \"20s\""], Some(15)));
    assert!(!read(&[max, "max_wrapping_ttl = \"30s\""], Some(25)));
}

/// The rules of the guide's administrator. Both lists, allowed and denied, were observed on the peer.
#[test]
fn vault_admin_has_the_same_rights_as_on_the_peer() {
    use Operation::{Create, Delete, List, Read, Update};
    let acl =
        acl(&[include_str!("../../../../../tests/it/fixtures/admin-policy.hcl"), super::super::builtin::DEFAULT_TEXT]);
    for (operation, path) in [
        (Update, "sys/audit/x"),
        (Delete, "sys/audit/x"),
        (Update, "sys/leases/revoke"),
        (Update, "sys/leases/renew"),
        (Update, "sys/leases/lookup"),
        (Read, "sys/storage/raft/autopilot/configuration"),
        (Read, "sys/storage/raft/autopilot/state"),
        (Read, "sys/storage/raft/configuration"),
        (Read, "sys/storage/raft/snapshot"),
        (Update, "sys/auth/up"),
        (Create, "sys/auth/up"),
        (Update, "sys/auth/up/tune"),
        (Read, "sys/auth/up/tune"),
        (Delete, "sys/auth/up"),
        (Read, "sys/auth"),
        (Update, "sys/mounts/kk"),
        (Read, "sys/mounts"),
        (Read, "sys/mounts/kk/tune"),
        (Delete, "sys/mounts/kk"),
        (Update, "sys/policies/acl/q"),
        (List, "sys/policies/acl/"),
        (Read, "sys/policies/acl/q"),
        (Delete, "sys/policies/acl/q"),
        (Read, "sys/metrics"),
        (Read, "auth/token/lookup-self"),
    ] {
        assert!(is_allowed(&acl, operation, path), "{operation:?} {path}");
    }
    for (operation, path) in [
        (Read, "sys/audit"),
        (Update, "sys/leases/revoke-prefix/x"),
        (Update, "sys/leases/revoke-force/x"),
        (List, "sys/leases/lookup/x/"),
        (Update, "sys/storage/raft/autopilot/configuration"),
        (Update, "sys/storage/raft/remove-peer"),
        (Update, "sys/storage/raft/snapshot"),
        (Update, "sys/step-down"),
        (Update, "sys/seal"),
        (Update, "sys/rotate"),
        (Update, "sys/rotate/keyring"),
        (Read, "sys/key-status"),
        (Update, "sys/remount"),
        (Read, "sys/policies/acl"),
        (Read, "sys/policy"),
        (Read, "secret/data/x"),
        (Update, "secret/data/x"),
        (Read, "database/creds/x"),
        (Read, "sys/ha-status"),
        (List, "auth/token/accessors/"),
        (Update, "auth/token/create"),
        (Read, "sys/host-info"),
    ] {
        assert!(!is_allowed(&acl, operation, path), "{operation:?} {path}");
    }
}

#[test]
fn lists_mounts_with_any_granted_path() {
    let acl = acl(&[
        &rule("secret/data/app/*", "read"),
        &rule("+/x", "list"),
        &rule("db/*", "deny"),
        &rule("kv", "list"),
        &rule("t/+/y*", "read"),
    ]);
    for (mount, shown) in
        [("secret/", true), ("any/", true), ("a/b/", false), ("kv/", true), ("t/u/", true), ("t/u/v/", false)]
    {
        assert_eq!(acl.allows_any_below(mount), shown, "{mount}");
    }
    let acl = acl_with_deny_rule();
    assert!(!acl.allows_any_below("db/"));
}

fn acl_with_deny_rule() -> Acl {
    acl(&[&rule("db/*", "deny"), &rule("other/*", "read")])
}

/// A simple implementation of the documented rules: it checks every candidate and splits the paths each time.
mod reference {
    fn is_exact(pattern: &str) -> bool {
        !pattern.ends_with('*') && !pattern.split('/').any(|segment| segment == "+")
    }

    fn matches(pattern: &str, path: &str) -> bool {
        let glob = pattern.ends_with('*');
        let wanted: Vec<&str> = pattern.strip_suffix('*').unwrap_or(pattern).split('/').collect();
        let given: Vec<&str> = path.split('/').collect();
        if !glob {
            return wanted.len() == given.len() && wanted.iter().zip(&given).all(|(w, g)| *w == "+" || w == g);
        }
        let last = wanted.len() - 1;
        wanted.len() <= given.len()
            && wanted[..last].iter().zip(&given).all(|(w, g)| *w == "+" || w == g)
            && given[last].starts_with(wanted[last])
    }

    fn priority_key(pattern: &str) -> (usize, bool, isize, usize, &str) {
        let mut first = if pattern.ends_with('*') { pattern.len() - 1 } else { usize::MAX };
        let mut offset = 0;
        let mut wildcards = 0;
        for segment in pattern.split('/') {
            if segment == "+" {
                wildcards += 1;
                first = first.min(offset);
            }
            offset += segment.len() + 1;
        }
        (first, !pattern.ends_with('*'), -wildcards, pattern.len(), pattern)
    }

    pub fn winning_pattern<'a>(patterns: &'a [String], path: &str, list: bool) -> Option<&'a String> {
        let bare = path.strip_suffix('/').filter(|_| list);
        let exact = |path: &str| patterns.iter().find(|pattern| is_exact(pattern) && *pattern == path);
        let best = |path: &str| {
            let matching = patterns.iter().filter(|pattern| !is_exact(pattern) && matches(pattern, path));
            matching.max_by(|a, b| priority_key(a).cmp(&priority_key(b)))
        };
        exact(path).or_else(|| exact(bare?)).or_else(|| best(bare?)).or_else(|| best(path))
    }
}

fn arbitrary_pattern() -> impl Strategy<Value = String> {
    let segment = prop_oneof![Just("a"), Just("b"), Just("ab"), Just("+"), Just("+"), Just("b+"), Just("")];
    (proptest::collection::vec(segment, 1..5), prop_oneof![Just(""), Just("*")])
        .prop_map(|(segments, glob)| segments.join("/") + glob)
        .prop_filter("'+*' is forbidden; a leading slash is cut", |text| !text.contains("+*") && !text.starts_with('/'))
}

fn arbitrary_path() -> impl Strategy<Value = String> {
    let segment = prop_oneof![Just("a"), Just("b"), Just("ab"), Just("abc"), Just("b+"), Just("")];
    proptest::collection::vec(segment, 1..6).prop_map(|segments| segments.join("/"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Each pattern grants `sudo`. An allowed parameter with the pattern's number identifies it.
    #[test]
    fn applies_the_same_rule_as_the_reference(
        patterns in proptest::collection::btree_set(arbitrary_pattern(), 1..8),
        path in arbitrary_path(),
        list in any::<bool>(),
    ) {
        let patterns: Vec<String> = patterns.into_iter().collect();
        let text: String = patterns
            .iter()
            .enumerate()
            .map(|(i, pattern)| format!("path {pattern:?} {{ capabilities = [\"sudo\"]\nrequired_parameters = [\"{i}\"] }}\n"))
            .collect();
        let acl = acl(&[&text]);
        let found = acl.find_rule(&path, if list { Operation::List } else { Operation::Read }).map(|rule| rule.parameters.clone().unwrap().required.into_iter().next().unwrap());
        let expected = reference::winning_pattern(&patterns, &path, list).map(|pattern| patterns.iter().position(|p| p == pattern).unwrap().to_string());
        prop_assert_eq!(found, expected, "{:?} {}", patterns, path);
    }

    /// Several policies with their own rules. A path gets the capabilities of all rules for the applied pattern
    /// together, or nothing if one of them denies.
    #[test]
    fn merges_the_capabilities_of_the_applied_rules(
        policies in proptest::collection::vec(proptest::collection::vec((arbitrary_pattern(), arbitrary_capabilities()), 1..5), 1..5),
        path in arbitrary_path(),
    ) {
        let texts: Vec<String> = policies
            .iter()
            .map(|rules| rules.iter().map(|(pattern, words)| rule(pattern, &words.join(" "))).collect())
            .collect();
        let acl = acl(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        let all: Vec<&(String, Vec<&str>)> = policies.iter().flatten().collect();
        let patterns: Vec<String> = all.iter().map(|(pattern, _)| pattern.clone()).collect();
        let obeyed = reference::winning_pattern(&patterns, &path, false);
        let mut granted: Vec<&str> = all
            .iter()
            .filter(|(pattern, _)| Some(pattern) == obeyed)
            .flat_map(|(_, words)| words.iter().copied())
            .collect();
        granted.sort_unstable();
        granted.dedup();
        if granted.is_empty() || granted.contains(&"deny") {
            granted = vec!["deny"];
        }
        for (operation, word) in [
            (Operation::Create, "create"),
            (Operation::Read, "read"),
            (Operation::Update, "update"),
            (Operation::Patch, "patch"),
            (Operation::Delete, "delete"),
        ] {
            prop_assert_eq!(is_allowed(&acl, operation, &path), granted.contains(&word), "{:?} {:?} {}", policies, operation, path);
        }
        if !path.ends_with('/') {
            prop_assert_eq!(acl.capabilities(&path), granted, "{:?} {}", policies, path);
        }
    }
}

/// Returns random capabilities, with `deny` in one case of four.
fn arbitrary_capabilities() -> impl Strategy<Value = Vec<&'static str>> {
    let word = prop_oneof![
        Just("create"),
        Just("read"),
        Just("update"),
        Just("patch"),
        Just("delete"),
        Just("list"),
        Just("sudo"),
        Just("deny"),
    ];
    proptest::collection::vec(word, 1..3)
}

#[test]
fn rules_of_an_ancestor_name_the_namespace_in_front() {
    for (path, reaches) in [("kv/*", false), ("a/kv/s", true), ("+/kv/*", true), ("a*", true), ("b/*", false)] {
        let below = acl(&[&rule(path, "read")]).below("a/");
        assert_eq!(is_allowed(&below, Operation::Read, "kv/s"), reaches, "{path}");
        assert_eq!(below.allows_any_below("kv/"), reaches, "{path}");
    }
    let all = acl(&[&rule("a/*", "read")]).below("a/");
    assert!(!is_allowed(&all, Operation::Read, "sys/auth/x"), "the path within the namespace needs sudo");
    assert!(all.rule_matches("kv/s", Operation::Read, "kv/t"));
    assert_eq!(all.to_resultant_acl_json()["glob_paths"], json!({ "": { "capabilities": ["read"] } }));
}

#[test]
fn capitals_avoid_no_deny_of_an_ancestor() {
    let rules = [rule("*", "read"), rule("+/sys/policies/acl/All", "deny"), rule("A/auth/up/users/Ann", "deny")];
    let below = acl(&[&rules.concat()]).below("A/");
    assert!(below.denies("sys/policies/acl/all"));
    let (caseless, path) = below.ignoring_case("auth/up/users/ANN", &[3]);
    assert!(caseless.denies(&path));
    assert_eq!(caseless.merged_rule(&path, Operation::Read).unwrap().path, "A/auth/up/users/ann");
}

#[test]
fn the_rules_of_a_lower_layer_stay_in_its_namespace() {
    let filtered =
        r#"path "kv/" { capabilities = ["list"] list_scan_response_keys_filter_path = "x/{{ .path }}{{ .key }}" }"#;
    let text = [rule("*", "read"), rule("+/s", "deny"), rule("kv/t", "read"), filtered.to_string()].concat();
    let own = [Arc::new(Policy::parse("p", &rule("a/kv/t", "deny")).unwrap())];
    let lower = [Arc::new(Policy::parse(name::ROOT, &text).unwrap())];
    let layers = [PolicyLayer { prefix: "", policies: &own }, PolicyLayer { prefix: "a/", policies: &lower }];
    let acl = Acl::from_layers(&layers, UnixTime(0), &|_, _| None);
    for (path, expected) in [("a/kv/u", true), ("a/kv/s", false), ("a/kv/t", false), ("kv/u", false), ("b/kv/u", false)]
    {
        assert_eq!(is_allowed(&acl, Operation::Read, path), expected, "{path}");
    }
    assert_eq!(acl.list_rules("a/kv/").unwrap().filters[0].render("a/kv/", "k").as_deref(), Some("a/x/kv/k"));
}

#[test]
fn a_rule_with_an_unusual_value_narrows_but_does_not_grant() {
    let text = rule("team/kv/*", "read update") + &rule("team/kv/prod{{suffix}}/*", "read delete");
    let policy = Arc::new(Policy::parse("p", &text).unwrap());
    for suffix in ["", "a/b"] {
        let acl = Acl::with_templates([&policy], UnixTime(0), &|_| Some(suffix.to_string())).below("team/");
        let path = format!("kv/prod{suffix}/db");
        let verdicts = [Operation::Read, Operation::Update, Operation::Delete].map(|one| is_allowed(&acl, one, &path));
        assert_eq!((verdicts, acl.capabilities(&path)), ([true, false, false], vec!["read"]), "{suffix}");
        assert!(is_allowed(&acl, Operation::Update, "kv/test/db"));
    }
}

#[test]
fn a_restriction_holds_if_its_filled_path_begins_with_a_slash() {
    for capability in ["deny", "list"] {
        let policy = Arc::new(Policy::parse("p", &(rule("*", "read") + &rule("{{site}}/kv/*", capability))).unwrap());
        let acl = Acl::with_templates([&policy], UnixTime(0), &|_| Some(String::new()));
        assert!(!is_allowed(&acl, Operation::Read, "kv/a") && !is_allowed(&acl, Operation::List, "kv/a/"));
    }
}
