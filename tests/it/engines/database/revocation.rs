//! Revocations that need a special set-up. `tests/accounts/` has the contract that holds at all databases.

use holdfast_backend::logical::Operation;
use holdfast_base::records::namespace::NamespaceId;
use serde_json::{Value, json};

use super::drivers::{Mount, POSTGRES_USER};
use super::{Postgres, begin, until_out};
use crate::backup::copies::{move_data_aside, restore_at_start, save_snapshot};
use crate::support::{HttpResponse, poll_until};

struct Account {
    user: String,
    password: String,
    lease: Value,
}

impl Account {
    fn create(engine: &Mount, creation: &[&str], revocation: &[&str]) -> Account {
        let made = engine.create_user(creation, revocation).ok();
        let text = |field: &str| made["data"][field].as_str().expect("a text").to_string();
        Account { user: text("username"), password: text("password"), lease: made["lease_id"].clone() }
    }

    fn revoke(&self, engine: &Mount) -> HttpResponse {
        engine.write("sys/leases/revoke", &json!({ "lease_id": self.lease }))
    }
}

const POSTGRES_GRANTS: &str = r#"GRANT ALL ON SCHEMA shop TO "{{name}}"; GRANT SELECT ON kept TO "{{name}}""#;

fn start_with_postgres() -> (Postgres, Mount) {
    let (server, engine) = (Postgres::start(), Mount::start());
    let set_up = "CREATE ROLE keeper LOGIN CREATEROLE PASSWORD 'first'; \
                  CREATE SCHEMA shop AUTHORIZATION keeper; \
                  GRANT SELECT ON kept TO keeper WITH GRANT OPTION";
    server.sql("root", "first", set_up).expect("two users");
    engine.connect_postgres(&server, "keeper:first", "", json!({})).ok();
    (server, engine)
}

/// The commit waits for a standby that does not exist, and becomes visible when its session ends.
#[test]
fn a_revocation_keeps_a_table_that_is_being_committed() {
    needs!("postgresql");
    let (server, engine) = start_with_postgres();
    let sql = |statement: &str| server.sql("root", "first", statement).expect(statement);
    sql("ALTER SYSTEM SET synchronous_commit = local");
    sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'");
    server.down();
    server.up();
    for table in ["shop.a", "shop.b", "shop.c", "shop.d", "shop.e"] {
        let account = Account::create(&engine, &[POSTGRES_USER, POSTGRES_GRANTS], &[]);
        let migration = format!("SET synchronous_commit = on; CREATE TABLE {table} AS SELECT 1");
        let mut session = begin(server.client(&account.user, &account.password, &migration));
        let waiting = "SELECT usename FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        poll_until("the commit waits", 20, || (sql(waiting) == account.user).then_some(()));
        account.revoke(&engine).ok();
        until_out(&mut session);
        assert_eq!(sql(&format!("TABLE {table}")), "1");
    }
}

/// Earlier releases kept nothing of a deleted connection.
#[tokio::test(flavor = "multi_thread")]
async fn a_mount_stays_while_its_leases_lack_their_connection() {
    needs!("postgresql");
    let server = Postgres::start();
    let node = super::engine(&server).await;
    super::credentials(&node, &node.root, "app").await;
    node.write("sys/namespaces/team", json!({})).await;
    let keys = node.core().raft.state().keys(&[], &[0xff], usize::MAX).await.expect("the keys");
    let connection = keys.into_iter().find(|key| key.ends_with(b"config/main")).expect("the connection");
    node.change_records(NamespaceId::ROOT, async |txn| txn.delete(connection)).await;
    let disable = async || node.call(Operation::Delete, "sys/mounts/database", &node.root, json!({})).await;
    let transfer = json!({ "from": "database", "to": "team/database" });
    for refused in [node.call(Operation::Update, "sys/remount", &node.root, transfer).await, disable().await] {
        assert!(refused.expect_err("a refusal").to_string().contains("database/config/main was deleted"));
    }
    node.write("sys/leases/revoke-force/database", json!({})).await;
    disable().await.expect("the lease is gone");
}

#[test]
fn a_lease_stays_if_its_connection_leads_to_a_server_without_the_user() {
    needs!("postgresql");
    let ((first, engine), (second, _)) = (start_with_postgres(), start_with_postgres());
    let account = Account::create(&engine, &[POSTGRES_USER], &[]);
    engine.connect_postgres(&second, "keeper:first", "", json!({})).ok();
    first.down();
    assert!(account.revoke(&engine).text().contains("does not exist at"));
    first.up();
    poll_until("the user is gone", 30, || (first.made("first") == "0").then_some(()));
}

#[test]
fn a_moved_connection_revokes_at_both_servers() {
    needs!("postgresql");
    let (first, engine) = start_with_postgres();
    let second = Postgres::start();
    let accounts = [(); 2].map(|()| Account::create(&engine, &[POSTGRES_USER], &[]));
    for Account { user, .. } in &accounts {
        second.sql("root", "first", &format!(r#"CREATE ROLE "{user}" LOGIN"#)).expect("a copy of the user");
    }
    engine.connect_postgres(&second, "root:first", "", json!({})).ok();
    accounts[0].revoke(&engine).ok();
    assert_eq!([first.made("first"), second.made("first")], ["1", "1"]);
    // A retired server keeps no lease.
    first.down();
    accounts[1].revoke(&engine).ok();
    assert_eq!(second.made("first"), "0");
}

#[test]
fn a_restored_copy_that_is_pointed_elsewhere_spares_the_accounts_of_its_original() {
    needs!("postgresql");
    let (production, mut engine) = start_with_postgres();
    let (staging, account) = (Postgres::start(), Account::create(&engine, &[POSTGRES_USER], &[]));
    staging.sql("root", "first", &format!(r#"CREATE ROLE "{}" LOGIN"#, account.user)).expect("a copy of the user");
    let snapshot = save_snapshot(&engine.0);
    move_data_aside(&mut engine.0.nodes[0]);
    restore_at_start(&mut engine.0.nodes[0], &snapshot);
    engine.0.unseal_all();
    poll_until("the copy is active", 30, || (engine.0.nodes[0].health() == 200).then_some(()));
    engine.connect_postgres(&staging, "root:first", "", json!({})).ok();
    account.revoke(&engine).ok();
    assert_eq!([production.made("first"), staging.made("first")], ["1", "0"]);
}
