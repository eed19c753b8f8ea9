//! A revocation ends the access of its account, and nothing else. The connection's user is no superuser, as at a cloud.

use serde_json::{Value, json};

use super::drivers::{MARIA_USER, Mount, POSTGRES_USER, maria_has, postgres_has};
use super::{Maria, Postgres, begin, until_out};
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

    /// Opens a session that commits the statements and then waits.
    fn begin_postgres_session(&self, server: &Postgres, statements: &str) -> std::process::Child {
        let statements = format!("BEGIN; {statements}; COMMIT; SELECT pg_sleep(600)");
        let session = begin(server.client(&self.user, &self.password, &statements));
        let waiting = "SELECT usename FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        poll_until("the session waits", 20, || server.sql("root", "first", waiting).ok().filter(|it| *it == self.user));
        session
    }
}

const POSTGRES_GRANTS: &str = r#"GRANT ALL ON SCHEMA shop TO "{{name}}"; GRANT SELECT ON kept TO "{{name}}""#;

fn start_with_postgres() -> (Postgres, Mount) {
    let (server, engine) = (Postgres::start(), Mount::start());
    let set_up = "CREATE ROLE keeper LOGIN CREATEROLE PASSWORD 'first'; CREATE ROLE app LOGIN PASSWORD 'first'; \
                  CREATE SCHEMA shop AUTHORIZATION keeper; GRANT USAGE ON SCHEMA shop TO app; \
                  GRANT SELECT ON kept TO keeper WITH GRANT OPTION";
    server.sql("root", "first", set_up).expect("two users");
    engine.connect_postgres(&server, "keeper:first", "", json!({})).ok();
    (server, engine)
}

#[test]
fn objects_of_a_revoked_postgresql_user_keep_working() {
    needs!("postgresql");
    let (server, engine) = start_with_postgres();
    for (migration, query) in [
        (
            "CREATE TABLE shop.a (id int PRIMARY KEY); CREATE TABLE shop.b (a int REFERENCES shop.a); \
             GRANT ALL ON shop.a, shop.b TO app",
            "INSERT INTO shop.a VALUES (1); INSERT INTO shop.b VALUES (1)",
        ),
        ("CREATE VIEW shop.v AS TABLE kept; GRANT SELECT ON shop.v TO app", "TABLE shop.v"),
        ("CREATE FUNCTION shop.f() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'TABLE kept'", "SELECT shop.f()"),
        ("SELECT lo_create(7); GRANT SELECT ON LARGE OBJECT 7 TO app", "SELECT lo_get(7)"),
    ] {
        let account = Account::create(&engine, &[POSTGRES_USER, POSTGRES_GRANTS], &[]);
        let mut session = account.begin_postgres_session(&server, migration);
        account.revoke(&engine).ok();
        until_out(&mut session);
        assert!(!postgres_has(&server, &account.user), "{migration}");
        server.sql("app", "first", query).expect(migration);
    }
    let logins = "SELECT count(*) FROM pg_authid WHERE rolname ~ '^v-' AND (rolcanlogin OR rolpassword IS NOT NULL)";
    assert_eq!(server.sql("root", "first", logins).as_deref(), Ok("0"));
}

#[test]
fn a_postgresql_user_without_lasting_objects_leaves_no_role() {
    needs!("postgresql");
    let (server, engine) = start_with_postgres();
    for statement in ["CREATE TEMP TABLE scratch (a serial)", "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app"] {
        let account = Account::create(&engine, &[POSTGRES_USER, POSTGRES_GRANTS], &[]);
        let mut session = account.begin_postgres_session(&server, statement);
        account.revoke(&engine).ok();
        until_out(&mut session);
        assert_eq!(server.made("first"), "0", "{statement}");
    }
}

#[test]
fn a_postgresql_user_loses_its_access_although_its_statements_fail() {
    needs!("postgresql");
    let (server, engine) = start_with_postgres();
    for inheritance in ["INHERIT", "NOINHERIT"] {
        server.sql("root", "first", &format!("ALTER ROLE keeper {inheritance}")).expect(inheritance);
        let account = Account::create(&engine, &[POSTGRES_USER, POSTGRES_GRANTS], &[r#"DROP ROLE "{{name}}""#]);
        let mut session = account.begin_postgres_session(&server, "SELECT 1");
        assert_eq!(account.revoke(&engine).status, 400);
        until_out(&mut session);
        assert!(server.sql(&account.user, &account.password, "SELECT 1").is_err());
    }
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
fn a_mysql_user_loses_its_access_whatever_it_has_defined() {
    needs!("mariadb");
    let Some(server) = Maria::start_mysql() else { return };
    let (engine, sql) = (Mount::start(), |statement: &str| server.sql(None, statement).expect(statement));
    sql("CREATE DATABASE shop; CREATE TABLE shop.t (a int); CREATE PROCEDURE shop.nap() SELECT sleep(600); \
         CREATE USER keeper IDENTIFIED BY 'first'; GRANT ALL ON shop.* TO keeper WITH GRANT OPTION; \
         GRANT CREATE USER, PROCESS, CONNECTION_ADMIN ON *.* TO keeper");
    let url = format!("keeper:first@tcp(127.0.0.1:{})/?tls=skip-verify", server.port);
    engine.connect("mysql", &url, json!({})).ok();
    let creation = [MARIA_USER, "GRANT ALL ON shop.* TO '{{name}}'@'%'"];
    for (migration, query, revocation, is_dropped) in [
        ("SELECT 1", "TABLE shop.t", "", true),
        ("CREATE VIEW shop.v AS TABLE shop.t", "TABLE shop.v", "", false),
        ("CREATE PROCEDURE shop.p() TABLE shop.t", "CALL shop.p()", "", false),
        ("CREATE VIEW shop.w AS TABLE shop.t", "TABLE shop.w", "DROP USER '{{name}}'", false),
    ] {
        let account = Account::create(&engine, &creation, &[revocation]);
        let login = Some((&*account.user, &*account.password));
        // The session waits within the routine of another definer.
        let mut session = begin(server.client(login, &format!("{migration}; CALL shop.nap()")));
        let waiting = "SELECT user FROM performance_schema.processlist WHERE state = 'User sleep'";
        poll_until("the session waits", 20, || (sql(waiting) == account.user).then_some(()));
        assert_eq!(account.revoke(&engine).status, if is_dropped { 204 } else { 400 }, "{migration}");
        assert!(server.sql(login, "SELECT 1").is_err(), "{migration}");
        until_out(&mut session);
        assert_eq!(maria_has(&server, &account.user), !is_dropped, "{migration}");
        sql(query);
    }

    // The server cannot see the sessions now, so it revokes the account's privileges.
    sql("REVOKE PROCESS ON *.* FROM keeper");
    engine.write("database/reset/main", &json!({})).ok();
    let account = Account::create(&engine, &creation, &[]);
    let login = Some((&*account.user, &*account.password));
    server.sql(login, "CREATE VIEW shop.x AS TABLE shop.t").expect("a view");
    assert_eq!(account.revoke(&engine).status, 400);
    assert!(server.sql(login, "SELECT 1").is_err());
    assert!(!sql(&format!("SHOW GRANTS FOR '{}'", account.user)).contains("shop"));
    sql("DROP VIEW shop.x");
    account.revoke(&engine).ok();
    assert!(!maria_has(&server, &account.user));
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
