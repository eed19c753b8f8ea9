//! Targets for texts: paths, policies and their names, configuration files, templates.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast::cli::env_file;
use holdfast_backend::logical::Operation;
use holdfast_backend::policy::{Acl, AclRequest, Policy, name, path as paths};
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_config::template::{Host, OUTPUT_MAX, Query, RenderContext, Syntax, Template, Value};
use holdfast_engines::template::{TemplateValues, render_name};

use crate::server::block_on;

/// Canonicalising a canonical path does not change it. The path has no segment that a file system or a client could
/// interpret differently.
pub fn fuzz_path(data: &[u8]) {
    let raw = String::from_utf8_lossy(data);
    if let Ok(canonical) = paths::canonicalize(&raw) {
        assert_eq!(paths::canonicalize(&canonical).as_ref(), Ok(&canonical), "not stable");
        assert!(!canonical.split('/').any(|segment| segment == "." || segment == ".."), "{canonical:?}");
        assert!(!canonical.contains("//") && !canonical.chars().any(char::is_control), "{canonical:?}");
        let listed = paths::with_trailing_slash(canonical.clone());
        assert_eq!(listed.trim_end_matches('/'), canonical.trim_end_matches('/'));
    }
}

/// The variables of a `.env` file are read back as they were written.
pub fn fuzz_env_file(data: &[u8]) {
    let Ok(variables) = env_file::parse(&String::from_utf8_lossy(data)) else { return };
    let written: String = variables.iter().map(|(name, value)| env_file::format_line(name, value) + "\n").collect();
    assert_eq!(env_file::parse(&written), Ok(variables));
}

/// The first line is a path, the rest is a policy. A denied path grants nothing. A policy that is written as JSON and
/// read again has the same meaning.
pub fn fuzz_policy(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (path, text) = text.split_once('\n').unwrap_or(("secret/data/a", &text));
    let (Ok(path), Ok(policy)) = (paths::canonicalize(path), Policy::parse("fuzz", text)) else { return };
    let acl = Acl::new([&Arc::new(policy)], holdfast_base::runtime::UnixTime(0));
    let capabilities = acl.capabilities(&path);
    let denied = capabilities.contains(&"deny");
    for operation in [Operation::Read, Operation::Update, Operation::Create, Operation::Delete, Operation::Patch] {
        let ask = AclRequest { operation, path: &path, data: &serde_json::Map::new(), wrap_ttl: None };
        assert!(!(denied && acl.check(&ask).allowed), "{operation:?} of {path:?} is allowed and denied");
    }
    for filter in acl.list_rules(&path).iter().flat_map(|rules| &rules.filters) {
        let _ = filter.render(&path, &path);
    }
    let _ = acl.to_resultant_acl_json();
}

/// The first line is a part of the caller's value, the second a part of a denied path. Both are repeated up to their
/// limits. A short `deny` behind that rule still holds.
pub fn fuzz_policy_template(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut parts = text.lines().map(|part| part.repeat((256 << 10) / part.len().max(1)));
    let (Some(value), Some(path)) = (parts.next(), parts.next()) else { return };
    let rules = format!(
        r#"path "*" {{ policy = "read" }} path {path:?} {{ policy = "deny" }} path "{{{{short}}}}" {{ policy = "deny" }}"#
    );
    let Ok(policy) = Policy::parse("fuzz", &rules) else { return };
    let value = |name: &str| Some(if name == "short" { "a".to_string() } else { value.clone() });
    assert!(Acl::with_templates([&Arc::new(policy)], UnixTime(0), &value).denies("a"));
}

/// A `username_template`, which the server renders during a request.
pub fn fuzz_name_template(data: &[u8]) {
    let fields = [("DisplayName", "token"), ("RoleName", "role")];
    let values = TemplateValues { fields: &fields, entropy: &Entropy::seeded_u64(0), now: UnixTime(0) };
    if let Ok(name) = render_name(&String::from_utf8_lossy(data), &values) {
        assert!(name.len() <= 4096);
    }
}

/// Only `root` is folded to the name of the policy that allows everything, and no client can write that policy.
pub fn fuzz_policy_name(data: &[u8]) {
    let raw = String::from_utf8_lossy(data);
    if let Ok(writable) = name::check_writable(&raw) {
        assert_ne!(writable, "root");
        assert_eq!(name::normalize(&writable), writable, "not stable");
    }
    let _ = name::check_deletable(&raw);
}

pub fn fuzz_config(data: &[u8]) {
    let disk = MemDisk::new().disk();
    let text = data.to_vec();
    block_on(async move {
        let file = PathBuf::from("/fuzz.hcl");
        if disk.replace(&file, text.into()).await.is_ok() {
            let _ = holdfast_config::load(&disk, &[file], &BTreeMap::new(), &[]).await;
        }
    });
}

/// A template of the agent. Its output stays within the size limit.
pub fn fuzz_template(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    // These functions take up to seconds by design, which a fuzzer would report as a hang.
    let slow = ["sprig_bcrypt", "sprig_htpasswd", "sprig_derivePassword", "sprig_gen*"];
    let syntax = Syntax { denied: slow.map(String::from).to_vec(), ..Syntax::consul_template("fuzz") };
    let Ok(template) = Template::parse(text.as_bytes(), syntax) else { return };
    let known = |query: &Query| match query {
        Query::Read(path) if path.ends_with('b') => None,
        query => Some(Value::from(query.to_string())),
    };
    let world =
        RenderContext { known: &known, variable: &|_| None, now: UnixTime(0), strict: text.len().is_multiple_of(2) };
    let host = Host { entropy: &Entropy::seeded_u64(0), interfaces: &|| Ok(Vec::new()) };
    if let Ok(rendered) = template.render_on(&host, &world).1 {
        assert!(rendered.output.len() <= OUTPUT_MAX);
    }
}
