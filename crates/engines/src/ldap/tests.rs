//! The rules that need no directory. `tests/accounts/` has the tests with OpenLDAP and Samba.

use serde_json::Value;

use super::*;
use holdfast_backend::logical::Operation;
use holdfast_backend::testing::TestMount;
use holdfast_backend::token::Entry;
use holdfast_base::runtime::{Entropy, Runtime};
use holdfast_ldap::change::Action;

fn mount() -> TestMount<LdapEngine> {
    let mut mount = TestMount::new(LdapEngine);
    mount.update("config", json!({ "url": "ldap://directory.test", "binddn": "cn=a", "bindpass": "sesame" })).unwrap();
    mount
}

fn begin(mount: &mut TestMount<LdapEngine>, operation: Operation, path: &str, data: Value) -> ExternalIntent {
    match mount.run_for_effect(operation, path, data) {
        Ok(Effect::Act(intent)) => intent,
        other => panic!("no intent: {other:?}"),
    }
}

fn deferred_role(username: &str) -> Value {
    json!({ "username": username, "rotation_period": "1h", "skip_import_rotation": true })
}

#[test]
fn a_display_name_adds_no_line_and_chooses_no_entry() {
    let mut mount = mount();
    let ldif = "dn: cn={{.Username}}\nsn: {{.DisplayName}}";
    mount.update("role/app", json!({ "creation_ldif": ldif, "deletion_ldif": ldif })).unwrap();
    mount.caller = Some(Entry { display_name: "é,ou=admins\nuid: 0".into(), ..Entry::default() });
    let intent = begin(&mut mount, Operation::Read, "creds/APP", json!({}));
    let username = intent.0["CreateAccount"]["values"]["Username"].as_str().unwrap();
    assert!(username.starts_with("v_é-ou-admins-uid: 0_app_"), "{username}");
}

#[test]
fn a_template_encodes_a_password_for_active_directory() {
    let values = dynamic_role::AccountValues::new(["ann", "é", "", ""], UnixTime(0), Duration::from_secs(60));
    let template = "dn: cn={{.ExpirationTime}}\nunicodePwd::{{printf \"%q\" .Password | utf16le | base64}}";
    let change = values.render("", template, &Entropy::seeded_u64(1), UnixTime(0)).unwrap().remove(0);
    assert_eq!(change.dn, "cn=1970-01-01T00:01:00Z");
    assert!(matches!(change.action, Action::Add(attributes) if attributes[0].values == [b"\"\0\xe9\0\"\0"]));
}

#[tokio::test]
async fn an_account_has_one_owner() {
    let mut mount = mount();
    let intent = begin(&mut mount, Operation::Update, "library/set", json!({ "service_account_names": "Ann Lee" }));
    assert!(mount.update("static-role/one", deferred_role("ann lee")).unwrap_err().to_string().contains("being added"));
    mount.undo(&intent, &Runtime::real()).await.unwrap();
    mount.update("static-role/one", deferred_role("ann lee")).unwrap();
    let refusal = mount.update("static-role/two", deferred_role("ANN  LEE")).unwrap_err();
    assert!(refusal.to_string().contains("belongs to static-role/one"), "{refusal}");
    mount.run(Operation::Delete, "static-role/ONE", json!({})).unwrap();
    assert_eq!(mount.keys(), ["config", "root/directory"]);
}

#[test]
fn no_check_in_sees_an_unfinished_check_out() {
    let mut mount = mount();
    let set = library::AccountSet { accounts: vec!["ann".into()], ..library::AccountSet::default() };
    mount.store(&names::storage_key(library::SETS, "set"), &holdfast_backend::json::encode(&set));
    begin(&mut mount, Operation::Update, "library/set/check-out", json!({}));
    let checked_in = mount.update("library/manage/set/check-in", json!({ "service_account_names": "ann" })).unwrap();
    assert_eq!(checked_in.data.unwrap()["check_ins"], json!([]));
}

#[test]
fn an_unfinished_role_is_not_rotated() {
    let mut mount = mount();
    begin(&mut mount, Operation::Update, "static-role/app", json!({ "username": "ann", "rotation_period": "1h" }));
    let refusal = mount.update("rotate-role/app", json!({})).unwrap_err();
    assert!(refusal.to_string().contains("still being created"), "{refusal}");
}

#[tokio::test]
async fn a_deferred_role_in_a_folder_outlives_a_refused_rotation() {
    let mut mount = mount();
    mount.update("static-role/team/app", deferred_role("ann")).unwrap();
    assert!(mount.due_intents().unwrap().is_empty());
    mount.now = mount.now.plus(Duration::from_secs(3600));
    let intent = mount.due_intents().unwrap().remove(0);
    mount.run(Operation::Delete, "config", json!({})).unwrap();
    mount.undo(&intent, &Runtime::real()).await.unwrap();
    assert_eq!(mount.read("static-cred/team/app", json!({})).unwrap().data.unwrap()["password"], "");
}

#[tokio::test]
async fn a_correction_outlives_its_role() {
    let (mut mount, wrong, right) =
        (mount(), "dn: cn={{.Username}}\nsn: a", "dn: cn={{.Username}}\nchangetype: delete");
    mount.update("role/team/App", json!({ "creation_ldif": wrong, "deletion_ldif": right })).unwrap();
    mount.run(Operation::Delete, "role/team/App", json!({})).unwrap();
    let values = dynamic_role::AccountValues::new(["ann", "", "", "team/app"], mount.now, Duration::ZERO);
    let account = dynamic_account::LeasedAccount::new(wrong.into(), values, mount.now, Duration::ZERO);
    let account = account.with_present_role(mount.txn()).await.unwrap();
    assert_eq!(json!(account)["deletion"], right);
    assert!(DirectoryAccounts.uses_deleted_role(&LeaseSecret::Account(account), "role/team/app"));
}
