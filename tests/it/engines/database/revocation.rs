//! A revocation ends the access of its account, and nothing else. The connection's user is no superuser, as at a cloud.

use serde_json::{Value, json};

use super::drivers::{Mount, POSTGRES_USER, postgres_has};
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
        // The ending session deletes its table at the same time, so the server may have to repeat the revocation.
        account.revoke(&engine);
        until_out(&mut session);
        poll_until("no role is left", 30, || (server.made("first") == "0").then_some(()));
    }
}
