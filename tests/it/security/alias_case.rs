//! A login whose name differs from its alias only in case must not escape the restrictions of its entity and groups.

use serde_json::{Value, json};

use crate::logins::mock_services::Issuer;
use crate::migrate::servers::DevServer;
use crate::support::node::list_tree;
use crate::support::{Cluster, HttpResponse, call};

const MATCHING: &str = "identity/entity-alias/matching";

/// The mount `auth/staff` of any of the three products.
pub struct StaffMount<'a> {
    pub port: u16,
    pub root: &'a str,
    pub issuer: &'a Issuer,
}

impl StaffMount<'_> {
    /// Creates the mount with the aliases `Leaver` (disabled), `Chief` and `Member` (both under MFA), `Ann`, and
    /// `Contractors` (a group).
    pub fn create(&self) {
        self.write("sys/auth/staff", json!({ "type": "jwt" }));
        self.write("auth/staff/config", json!({ "jwt_validation_pubkeys": [self.issuer.public_key()] }));
        let role = json!({ "role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "a" });
        self.write("auth/staff/role/r", role);
        let create = |kind: &str, body: Value| {
            let id = self.write(&format!("identity/{kind}"), body.clone())["id"].take();
            let alias = json!({ "name": body["name"], "canonical_id": id, "mount_accessor": self.accessor() });
            self.write(&format!("identity/{kind}-alias"), alias);
            id
        };
        create("entity", json!({ "name": "Leaver", "disabled": true }));
        create("group", json!({ "name": "Contractors", "type": "external", "policies": ["outsider"] }));
        let [chief, member, _] = ["Chief", "Member", "Ann"].map(|name| create("entity", json!({ "name": name })));
        let board = self.write("identity/group", json!({ "name": "board", "member_entity_ids": [member] }));
        let method = self.write("identity/mfa/method/totp", json!({ "issuer": "staff" }));
        let enforcement = json!({ "mfa_method_ids": [method["method_id"]], "identity_entity_ids": [chief],
            "identity_group_ids": [board["id"]] });
        self.write("identity/mfa/login-enforcement/staff", enforcement);
    }

    pub fn assert_ignores_case(&self) {
        assert_eq!(self.log_in("leaver").status, 403);
        for name in ["chief", "member"] {
            assert!(self.log_in(name).ok()["auth"]["mfa_requirement"].is_object(), "{name}");
        }
        assert_eq!(self.log_in("Ann").ok()["auth"]["identity_policies"], json!(["outsider"]));
        assert_eq!(self.entity_of("Newcomer"), self.entity_of("NEWCOMER"));
        assert_eq!(self.entity_of("İpek"), self.entity_of("ipek"));
        assert_eq!(self.entity_of("ΟΔΟΣ"), self.entity_of("οδοσ"));
    }

    fn send(&self, method: &str, path: &str, body: &str) -> HttpResponse {
        call(self.port, method, path, &[("X-Vault-Token", self.root)], body.as_bytes()).expect("an answer")
    }

    #[track_caller]
    fn write(&self, path: &str, body: Value) -> Value {
        self.send("POST", path, &body.to_string()).ok()["data"].take()
    }

    fn accessor(&self) -> String {
        self.send("GET", "sys/auth/staff", "").ok()["data"]["accessor"].as_str().expect("an accessor").to_string()
    }

    fn log_in(&self, name: &str) -> HttpResponse {
        self.log_in_with_groups(name, &["contractors"])
    }

    fn log_in_with_groups(&self, name: &str, groups: &[&str]) -> HttpResponse {
        let claims = json!({ "sub": name, "aud": "a", "groups": groups, "iat": 1, "exp": 4_000_000_000_u64 });
        self.send("POST", "auth/staff/login", &json!({ "role": "r", "jwt": self.issuer.sign(&claims) }).to_string())
    }

    fn entity_of(&self, name: &str) -> String {
        self.log_in(name).ok()["auth"]["entity_id"].as_str().expect("an entity").to_string()
    }
}

#[test]
fn a_restricted_alias_gets_no_twin() {
    let server = DevServer::holdfast();
    let staff = StaffMount { port: server.port, root: "root", issuer: &Issuer::start() };
    staff.create();
    for (name, reason) in [("leaver", "disabled"), ("chief", "second factor"), ("member", "second factor")] {
        assert_eq!(staff.log_in(name).status, 403, "{name}");
        let alias = json!({ "name": name, "mount_accessor": staff.accessor() });
        assert!(staff.send("POST", "identity/entity-alias", &alias.to_string()).text().contains(reason), "{name}");
    }
    server.fill("DELETE identity/entity/name/Leaver", &mut Default::default());
    assert_eq!(staff.log_in("leaver").status, 403, "the bar outlasts the entity");
}

#[test]
fn a_new_mount_matches_groups_as_vault_does() {
    for server in [DevServer::vault(), Some(DevServer::holdfast())].into_iter().flatten() {
        let staff = StaffMount { port: server.port, root: "root", issuer: &Issuer::start() };
        staff.create();
        assert_eq!(staff.log_in("Ann").ok()["auth"]["identity_policies"], json!(["outsider"]));
        let group = server.get("identity/group/name/Contractors").ok()["data"]["id"].take();
        let methods = server.get("identity/mfa/login-enforcement/staff").ok()["data"]["mfa_method_ids"].take();
        let enforcement = json!({ "mfa_method_ids": methods, "identity_group_ids": [group] });
        staff.write("identity/mfa/login-enforcement/contractors", enforcement);
        assert!(staff.log_in("Ann").ok()["auth"]["mfa_requirement"].is_object());
    }
}

/// The mounts of earlier releases have this setting.
#[test]
fn an_exact_mount_refuses_a_group_that_has_only_a_twin() {
    let server = DevServer::holdfast();
    let staff = StaffMount { port: server.port, root: "root", issuer: &Issuer::start() };
    staff.create();
    staff.write(MATCHING, json!({ "mount_accessor": staff.accessor(), "ignore_case": false }));
    let refused = staff.log_in("Ann");
    assert!(refused.status == 403 && refused.text().contains("only in case"), "{}", refused.status_and_body());
    for groups in [&["Contractors", "unknown"], &["contractors", "Contractors"]] {
        assert_eq!(staff.log_in_with_groups("Ann", groups).ok()["auth"]["identity_policies"], json!(["outsider"]));
    }
    staff.write("identity/group-alias", json!({ "name": "contractors", "mount_accessor": staff.accessor() }));
    assert!(!staff.log_in("Ann").ok().to_string().contains("outsider"));
}

#[test]
fn twins_keep_their_owners_and_are_reported() {
    let server = DevServer::holdfast();
    let staff = StaffMount { port: server.port, root: "root", issuer: &Issuer::start() };
    staff.create();
    let (accessor, mut owners) = (staff.accessor(), ["Ann", "ann"].map(|name| staff.entity_of(name)));
    let set = |is_on: bool| staff.write(MATCHING, json!({ "mount_accessor": accessor, "ignore_case": is_on }));
    set(true);
    staff.assert_ignores_case();
    assert_eq!(["Ann", "ann"].map(|name| staff.entity_of(name)), owners);
    assert_eq!(staff.log_in("ANN").status, 403);
    owners.sort();
    let report = server.get(&format!("{MATCHING}?mount_accessor={accessor}")).ok();
    let expected =
        json!({ "ignore_case": true, "ignore_group_case": true, "entity_twins": [owners], "group_twins": [] });
    assert_eq!(report["data"], expected);

    set(false);
    staff.write("identity/group-alias", json!({ "name": "CONTRACTORS", "mount_accessor": accessor }));
    set(true);
    assert!(staff.log_in("Ann").text().contains("several group aliases"));
}

#[test]
fn aliases_copied_from_vault_match_as_before() {
    let Some(old) = DevServer::vault() else { return };
    let (new, staff) = (DevServer::holdfast(), StaffMount { port: old.port, root: "root", issuer: &Issuer::start() });
    staff.create();
    let output = new.client().run(&format!("migrate from-server {}", old.address()));
    assert_eq!(output.code, 0, "{output}");
    staff.assert_ignores_case();
    StaffMount { port: new.port, ..staff }.assert_ignores_case();
}

/// The name of an AppRole's alias is its role id, and the keys that a transaction has read are in the Raft log.
#[test]
fn the_search_for_an_alias_leaves_no_role_id_on_disk() {
    let (cluster, role_id) = (Cluster::start_ready(1), "marked-role-id");
    let post = |path: &str, body: Value| cluster.nodes[0].http("POST", path, &cluster.root, &body);
    post("sys/auth/approle", json!({ "type": "approle" })).ok();
    post("auth/approle/role/r", json!({ "role_id": role_id })).ok();
    let secret_id = post("auth/approle/role/r/secret-id", json!({})).ok()["data"]["secret_id"].take();
    assert_eq!(post("auth/approle/login", json!({ "role_id": role_id, "secret_id": "wrong" })).status, 400);
    post("auth/approle/login", json!({ "role_id": role_id, "secret_id": secret_id })).ok();
    let mut has_seen_keys = false;
    for file in list_tree(&cluster.nodes[0].data_dir()) {
        let bytes = std::fs::read(&file).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        assert!(!text.contains(role_id), "{}", file.display());
        has_seen_keys |= text.contains("entity_");
    }
    assert!(has_seen_keys);
}
