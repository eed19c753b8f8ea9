//! Revocations that need a special set-up. `tests/accounts/` has the contract that holds at all databases.

use serde_json::{Value, json};

use super::drivers::{Mount, POSTGRES_USER};
use super::{Postgres, begin, until_out};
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

#[test]
fn a_mount_stays_while_its_leases_lack_their_connection() {
    needs!("postgresql");
    let (server, engine) = start_with_postgres();
    let delete = |path: &str| engine.0.nodes[0].http("DELETE", path, &engine.0.root, &Value::Null);
    let account = Account::create(&engine, &[POSTGRES_USER], &[]);
    engine.write("sys/namespaces/team", &json!({})).ok();
    delete("database/config/main").ok();
    let moved = engine.write("sys/remount", &json!({ "from": "database", "to": "team/database" }));
    let disabled = delete("sys/mounts/database");
    assert_eq!(account.revoke(&engine).status, 400);
    for refused in [moved, disabled, delete("sys/mounts/database")] {
        let names_connection = refused.text().contains("database/config/main was deleted");
        assert!(refused.status == 400 && names_connection, "{}", refused.status_and_body());
    }
    engine.connect_postgres(&server, "keeper:first", "", json!({})).ok();
    delete("sys/mounts/database").ok();
    poll_until("the user is gone", 30, || (server.made("first") == "0").then_some(()));
}

#[test]
fn a_forced_revocation_frees_a_mount_without_its_connection() {
    needs!("postgresql");
    let (_server, engine) = start_with_postgres();
    let delete = |path: &str| engine.0.nodes[0].http("DELETE", path, &engine.0.root, &Value::Null);
    Account::create(&engine, &[POSTGRES_USER], &[]);
    delete("database/config/main").ok();
    engine.write("sys/leases/revoke-force/database", &json!({})).ok();
    assert_eq!(delete("sys/mounts/database").status, 204);
}
