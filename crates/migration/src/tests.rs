//! Records that a real server writes only after an accident, or in another edition.

use std::collections::BTreeMap;

use prost::Message;
use serde_json::{Value, json};

use super::identity::{Bucket, BucketItem, ItemContent, OldAlias, OldEntity, OldGroup};
use super::*;
use holdfast_base::records::codec;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::Runtime;
use holdfast_node::identity::Entity;
use holdfast_node::seal::{self, ShareParams};

/// Converts a cluster with only the built-in mounts and these records. Returns the report.
fn convert(more: &[(&str, Vec<u8>)]) -> ImportResult<Report> {
    convert_with_output(more).map(|(report, _)| report)
}

fn convert_with_output(more: &[(&str, Vec<u8>)]) -> ImportResult<(Report, output::Output)> {
    let mount = |number: u8, kind, path| json!({ "type": kind, "path": path, "uuid": hex::encode([number; 16]) });
    let mounts = [mount(1, "system", "sys/"), mount(2, "identity", "identity/"), mount(3, "cubbyhole", "cubbyhole/")];
    let mut source = BTreeMap::from([
        ("core/mounts".to_string(), text(json!({ "entries": mounts }))),
        ("core/auth".to_string(), text(json!({ "entries": [mount(4, "token", "token/")] }))),
    ]);
    source.extend(more.iter().map(|(key, value)| (key.to_string(), value.clone())));
    let workspace = Workspace::new(&Runtime::real(), std::env::temp_dir());
    let init = seal::init(ShareParams { shares: 1, threshold: 1 }, "", workspace.now, &workspace.entropy);
    let tree = NamespaceTree::read(&source, &|_| false, &workspace.entropy)?;
    let mut conversion = Conversion::new(&tree, &workspace, output::Output::new(&workspace, &init, false))?;
    conversion.check_version()?;
    let options = ConvertOptions {
        plugins: Default::default(),
        builtin_rows: BuiltinRows::new(&[]),
        catalog: Default::default(),
        max_lease_ttl: Duration::ZERO,
        user_lockout: Lockouts::new(),
        dry_run: false,
    };
    conversion.import_all(&options, &BTreeMap::new(), &Object::default())?;
    Ok((conversion.report, conversion.output))
}

fn text(value: Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn paths(report: &Report) -> Vec<&str> {
    report.findings.iter().map(|finding| finding.path.as_str()).collect()
}

#[test]
fn a_newer_major_version_is_refused() {
    let with = |version: &str| {
        convert(&[("core/versions/1.9.0", Vec::new()), (&format!("core/versions/{version}"), Vec::new())])
    };
    assert_eq!(paths(&with("1.21.4").unwrap()), [""; 0]);
    assert_eq!(paths(&with("2.1.0").unwrap()), ["sys/version-history"]);
    assert!(with("3.0.0").unwrap_err().to_string().contains("Vault 3.0.0 is newer than 2.0"));
}

#[test]
fn a_restriction_that_cannot_be_read_ends_the_import() {
    let identity = format!("logical/{}/packer/group/buckets/7", hex::encode([2; 16]));
    for (key, value) in [
        ("sys/policy/odd", text(json!({ "Raw": "path \"a\" {" }))),
        ("sys/policy/odd", b"not JSON".to_vec()),
        ("sys/login-mfa/enforcement/1", vec![0xff]),
        ("sys/policy-egp/office-hours", Vec::new()),
        ("sys/policy-rgp/office-hours", Vec::new()),
        (identity.as_str(), vec![0xff]),
    ] {
        assert!(matches!(convert(&[(key, value)]), Err(ImportError::Failed(_))), "{key}");
    }
}

#[test]
fn dead_tokens_and_tokens_with_unknown_rights_stay_behind() {
    let imported = |more: Value, has_lease: bool| {
        let mut token = json!({ "id": "s.a", "accessor": "acc", "path": "p", "policies": ["a"], "ttl": 1 });
        token.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap());
        let lease = ("sys/expire/id/p/h1", text(json!({ "expire_time": "2100-01-01T00:00:00Z" })));
        let report = convert(&[("sys/token/id/h1", text(token)), lease][..1 + usize::from(has_lease)]).unwrap();
        (report.imported.contains_key("auth/token/"), paths(&report) == ["auth/token/accessors/acc"])
    };
    assert_eq!(imported(json!({}), true), (true, false));
    assert_eq!(imported(json!({}), false), (false, false));
    assert_eq!(imported(json!({ "ttl": 0 }), false), (false, false));
    assert_eq!(imported(json!({ "policies": ["root"] }), false), (false, false));
    assert_eq!(imported(json!({ "policies": ["root"], "ttl": 0 }), false), (true, false));
    assert_eq!(imported(json!({ "num_uses": -1 }), true), (false, false));
    assert_eq!(imported(json!({ "no_identity_policies": true }), true), (false, true));
    assert_eq!(imported(json!({ "inline_policy": "path" }), true), (false, true));
    assert_eq!(imported(json!({ "bound_cidrs": ["/run/socket"] }), true), (false, true));
    assert_eq!(imported(json!({ "namespace_id": "VVRnsL" }), true), (false, true));
}

#[test]
fn no_entity_keeps_a_name_that_another_has_too() {
    let entity = |id: &str, name: &str| {
        let mount_accessor = "auth_userpass_1".into();
        let alias = OldAlias { id: format!("of-{id}"), name: name.into(), mount_accessor, ..OldAlias::default() };
        let old = OldEntity { id: id.into(), name: name.into(), aliases: vec![alias], ..OldEntity::default() };
        BucketItem { id: id.into(), content: Some(ItemContent { bytes: old.encode_to_vec() }) }
    };
    let bucket = Bucket { items: vec![entity("1", "ann"), entity("2", "Ann"), entity("3", "bob")] };
    let key = format!("logical/{}/packer/buckets/0", hex::encode([2; 16]));
    let (report, output) = convert_with_output(&[(&key, bucket.encode_to_vec())]).unwrap();
    let expected = [
        "entity/id/1",
        "entity-alias/id/of-1",
        "entity/name/duplicate-alias-of-1",
        "entity/id/2",
        "entity-alias/id/of-2",
    ];
    assert_eq!(paths(&report), expected.map(|path| format!("identity/{path}")));
    assert_eq!(report.imported["identity/"]["entities"], 3);

    // No login gets a new entity in place of the two.
    let mut owners = Vec::new();
    for value in output.values(Kind::Entity) {
        let owner: Entity = codec::decode(b"entity", &value).unwrap();
        owners.extend(owner.aliases.iter().map(|alias| (alias.name.clone(), owner.disabled)));
    }
    owners.sort();
    assert_eq!(owners, [("ann".to_string(), true), ("bob".to_string(), false)]);
}

#[test]
fn aliases_that_differ_only_in_case_are_reported() {
    let items = [("1", "ann"), ("2", "Ann"), ("3", "bob")].map(|(id, name)| {
        let mount_accessor = "auth_jwt_1".into();
        let alias = OldAlias { id: format!("of-{id}"), name: name.into(), mount_accessor, ..OldAlias::default() };
        let old = OldEntity { id: id.into(), name: id.into(), aliases: vec![alias], ..OldEntity::default() };
        BucketItem { id: id.into(), content: Some(ItemContent { bytes: old.encode_to_vec() }) }
    });
    let key = format!("logical/{}/packer/buckets/0", hex::encode([2; 16]));
    let (report, _) = convert_with_output(&[(&key, Bucket { items: items.into() }.encode_to_vec())]).unwrap();
    assert_eq!(paths(&report), ["identity/entity/id/1", "identity/entity/id/2"]);
}

#[test]
fn an_alias_of_two_groups_ends_the_import() {
    let convert_groups = |aliases: [&str; 2]| {
        let items = aliases.iter().zip(["1", "2"]).map(|(name, id)| {
            let mount_accessor = "auth_ldap_1".into();
            let alias =
                OldAlias { id: format!("of-{id}"), name: name.to_string(), mount_accessor, ..OldAlias::default() };
            let old = OldGroup { id: id.into(), name: id.into(), alias: Some(alias), ..OldGroup::default() };
            BucketItem { id: id.into(), content: Some(ItemContent { bytes: old.encode_to_vec() }) }
        });
        let key = format!("logical/{}/packer/group/buckets/0", hex::encode([2; 16]));
        convert(&[(&key, Bucket { items: items.collect() }.encode_to_vec())])
    };
    assert_eq!(convert_groups(["ops", "dev"]).unwrap().imported["identity/"]["groups"], 2);
    let error = convert_groups(["ops", "ops"]).unwrap_err().to_string();
    assert!(error.contains("the groups 1 and 2 both have the alias \"ops\""), "{error}");
}

#[test]
fn records_of_unknown_features_are_reported_once() {
    let keys = ["sys/sync/a", "sys/sync/b", "sys/counters/a", "sys/other"];
    let report = convert(&keys.map(|key| (key, Vec::new()))).unwrap();
    assert_eq!(paths(&report), ["sys/other", "sys/sync"]);
}

#[test]
fn rules_that_reach_further_than_at_vault_are_reported() {
    for (path, capability, reached) in [
        ("sys/policies/*", "list", Some("sys/policies/detailed/acl")),
        ("sys/+/keyring/c*", "read", Some("sys/rotate/keyring/config")),
        ("auth/token/revoke/{{identity.entity.name}}", "update", Some("auth/token/revoke/{token}")),
        ("sys/policies/*", "read", None),
        ("sys/policies/acl/*", "list", None),
        ("sys/rotate/+", "update", None),
        ("*", "deny", None),
    ] {
        let policy = json!({ "Raw": format!("path {path:?} {{ capabilities = [{capability:?}] }}") });
        let report = convert(&[("sys/policy/p", text(policy))]).unwrap();
        let named = report.findings.first().and_then(|finding| finding.reason.rsplit(": ").next());
        assert_eq!(named, reached, "{capability} on {path}");
    }
}

#[test]
fn a_namespace_that_cannot_be_served_stays_behind() {
    for (path, tainted) in [("a/", true), ("a{b}/", false), ("a/b/", false), ("sys/", false)] {
        let old = json!({ "id": "VVRnsL", "uuid": hex::encode([9; 16]), "path": path, "tainted": tainted });
        let report = convert(&[("core/root-key", Vec::new()), ("core/namespaces/9", text(old))]).unwrap();
        assert_eq!(paths(&report), [path]);
    }
    let of_vault = convert(&[("namespaces/VVRns/sys/policy/default", Vec::new())]).unwrap();
    assert_eq!(paths(&of_vault), ["sys/namespaces/"]);
}

#[test]
fn a_member_from_below_or_beside_is_refused() {
    let mut source = BTreeMap::from([("core/root-key".to_string(), Vec::new())]);
    for (number, name) in [(1_u8, "a"), (2, "b")] {
        let old = json!({ "id": name, "uuid": hex::encode([number; 16]), "path": format!("{name}/") });
        source.insert(format!("core/namespaces/{number}"), text(old));
    }
    let tree = NamespaceTree::read(&source, &|_| false, &Entropy::seeded_u64(1)).unwrap();
    let pairs = [("e", "g.a"), ("e.a", "g.a"), ("e.a", "g.gone"), ("e.a", "g"), ("e.b", "g.a")];
    let found = pairs.map(|(member, group)| tree.is_upper_member(member, group).ok());
    assert_eq!(found, [Some(true), Some(false), Some(false), None, None]);
}
