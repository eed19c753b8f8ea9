use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use holdfast_backend::logical::{Error, Operation, Result};
use holdfast_backend::testing::TestMount;

/// A mount with the role `web` of these settings, and its id.
fn mount(settings: Value) -> (TestMount<AppRole>, String) {
    let mut mount = TestMount::new(AppRole);
    mount.update("role/Web", settings).unwrap();
    let id = mount.read("role/web/role-id", json!({})).unwrap().data.unwrap();
    (mount, id["role_id"].as_str().unwrap().to_string())
}

fn create_secret_id(mount: &mut TestMount<AppRole>, asked: Value) -> Value {
    mount.update("role/web/secret-id", asked).unwrap().data.unwrap().into()
}

fn log_in(mount: &mut TestMount<AppRole>, role: &str, secret: &Value) -> Result<holdfast_backend::Login> {
    mount.login("login", json!({ "role_id": role, "secret_id": secret }))
}

#[test]
fn a_secret_id_is_good_for_its_uses_and_its_time() {
    let (mut mount, role) = mount(json!({"secret_id_num_uses": 2, "secret_id_ttl": "10m", "token_policies": "web"}));
    let made = create_secret_id(&mut mount, json!({"metadata": "{\"tag\": \"a\", \"role_name\": \"admin\"}"}));
    assert_eq!((&made["secret_id_num_uses"], &made["secret_id_ttl"]), (&json!(2), &json!(600)));
    let login = log_in(&mut mount, &role, &made["secret_id"]).unwrap();
    assert_eq!((login.metadata["tag"].as_str(), login.metadata["role_name"].as_str()), ("a", "web"));
    assert_eq!(login.token.policies, ["web"]);
    assert_eq!(json!(login.alias.unwrap().metadata), json!({"role_name": "web"}), "other secret ids share the alias");
    log_in(&mut mount, &role, &made["secret_id"]).unwrap();
    let refused = log_in(&mut mount, &role, &made["secret_id"]).unwrap_err();
    assert_eq!(refused, log_in(&mut mount, "nobody", &made["secret_id"]).unwrap_err());

    let late = create_secret_id(&mut mount, json!({}));
    mount.now = mount.now.plus(Duration::from_secs(601));
    assert_eq!(log_in(&mut mount, &role, &late["secret_id"]).unwrap_err(), refused);
    while mount.tick().unwrap() {}
    let left = mount.keys().iter().filter(|key| !key.starts_with("role") && *key != "salt").count();
    assert_eq!(left, 0, "{:?}", mount.keys());
}

#[test]
fn a_removed_role_takes_its_secret_ids_with_it() {
    let (mut mount, role) = mount(json!({}));
    let old = create_secret_id(&mut mount, json!({}));
    mount.run(Operation::Delete, "role/web", json!({})).unwrap();
    mount.update("role/web", json!({ "role_id": role })).unwrap();
    assert!(log_in(&mut mount, &role, &old["secret_id"]).is_err());
    while mount.tick().unwrap() {}
    assert!(!mount.keys().iter().any(|key| key.starts_with("secret-id/") || key.starts_with("accessor/")));
}

#[test]
fn accessors_stand_for_secret_ids() {
    let (mut mount, role) = mount(json!({}));
    let made = create_secret_id(&mut mount, json!({"num_uses": 5}));
    let accessor = &made["secret_id_accessor"];
    assert_eq!(json!(mount.list("role/web/secret-id", json!({})).unwrap()), json!([accessor]));
    let lookup = json!({ "secret_id_accessor": accessor });
    let found = mount.update("role/web/secret-id-accessor/lookup", lookup.clone()).unwrap().data.unwrap();
    assert_eq!(found["secret_id_num_uses"], 5);
    mount.update("role/web/secret-id-accessor/destroy", lookup).unwrap();
    assert!(log_in(&mut mount, &role, &made["secret_id"]).is_err());
}

/// Terraform replaces a secret id if it reads other networks than it wrote.
#[test]
fn networks_are_shown_as_they_were_written() {
    let written = json!(["10.0.0.1/32", "10.0.0.2", "2001:DB8::/32"]);
    let (mut mount, _) = mount(json!({"secret_id_bound_cidrs": written, "token_bound_cidrs": "10.0.0.1/32"}));
    let role = mount.read("role/web", json!({})).unwrap().data.unwrap();
    assert_eq!((&role["secret_id_bound_cidrs"], &role["token_bound_cidrs"]), (&written, &json!(["10.0.0.1"])));
    let asked = json!({"cidr_list": "10.0.0.1/32", "token_bound_cidrs": "10.0.0.1/32", "metadata": "team=QA"});
    let response = mount.update("role/web/secret-id", asked).unwrap();
    let made = response.data.unwrap();
    assert_eq!(response.accessor.unwrap(), made["secret_id_accessor"], "for a wrapped answer");
    let found = json!({ "secret_id": made["secret_id"] });
    let found = mount.update("role/web/secret-id/lookup", found).unwrap().data.unwrap();
    let one = json!(["10.0.0.1/32"]);
    assert_eq!((&found["cidr_list"], &found["token_bound_cidrs"]), (&one, &one));
    assert_eq!(found["metadata"], json!({"team": "QA"}));
    // A record of an earlier release.
    let stored: networks::Networks = serde_json::from_str(r#"[{"address": "10.0.0.1", "bits": 32}]"#).unwrap();
    assert_eq!(
        (json!(stored.to_strings()), stored.allows_client("10.0.0.1"), stored.allows_client("10.0.0.2")),
        (one, true, false)
    );
}

#[test]
fn bounds_of_a_role_hold() {
    let (mut mount, _) =
        mount(json!({"secret_id_num_uses": 2, "secret_id_ttl": 60, "secret_id_bound_cidrs": "10.0.0.0/8"}));
    for (asked, field) in [
        (json!({"num_uses": 3}), "num_uses"),
        (json!({"ttl": 61}), "ttl"),
        (json!({"cidr_list": "10.0.0.0/7"}), "cidr_list"),
        (json!({"metadata": "{"}), "metadata"),
    ] {
        let error = mount.update("role/web/secret-id", asked).unwrap_err().to_string();
        assert!(error.contains(field), "{error}");
    }
    let unbound = mount.update("role/open", json!({"bind_secret_id": false})).unwrap_err();
    assert_eq!(unbound, Error::invalid("at least one constraint should be enabled on the role"));
}
