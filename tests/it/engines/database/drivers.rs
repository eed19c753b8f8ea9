//! Statements and connection strings that work with the usual drivers, and so with Vault.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Maria, Postgres, run};
use crate::support::{Cluster, HttpResponse, poll_until};

const MARIA_USER: &str = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'";
pub(super) const POSTGRES_USER: &str = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;

/// A server with the engine at `database/`.
pub(super) struct Mount(pub Cluster);

impl Mount {
    pub(super) fn start() -> Mount {
        let engine = Mount(Cluster::start_ready(1));
        engine.write("sys/mounts/database", &json!({ "type": "database" })).ok();
        engine
    }

    pub(super) fn write(&self, path: &str, body: &Value) -> HttpResponse {
        self.0.nodes[0].http("POST", path, &self.0.root, body)
    }

    /// Replaces the connection `main`. It has one session, so that each request gets the session of the last one.
    pub(super) fn connect(&self, plugin: &str, url: &str, mut settings: Value) -> HttpResponse {
        self.0.nodes[0].http("DELETE", "database/config/main", &self.0.root, &Value::Null).ok();
        settings["plugin_name"] = json!(format!("{plugin}-database-plugin"));
        settings["connection_url"] = json!(url);
        settings["allowed_roles"] = json!("*");
        settings["max_open_connections"] = json!(1);
        self.write("database/config/main", &settings)
    }

    fn connect_maria(&self, server: &Maria, parameters: &str, settings: Value) {
        let url = format!("boss:first@tcp(127.0.0.1:{})/mysql?{parameters}", server.port);
        self.connect("mysql", &url, settings).ok();
    }

    pub(super) fn connect_postgres(
        &self,
        server: &Postgres,
        login: &str,
        parameters: &str,
        settings: Value,
    ) -> HttpResponse {
        let url = format!("postgresql://{login}@127.0.0.1:{}/postgres?{parameters}", server.port);
        self.connect("postgresql", &url, settings)
    }

    pub(super) fn create_user(&self, creation: &[&str], revocation: &[&str]) -> HttpResponse {
        let role = json!({ "db_name": "main", "creation_statements": creation, "revocation_statements": revocation });
        self.write("database/roles/app", &role).ok();
        self.0.nodes[0].get("database/creds/app", &self.0.root)
    }

    /// Returns an error unless the statements create a user and remove it again.
    fn try_statements(&self, creation: &[&str], revocation: &[&str], exists: impl Fn(&str) -> bool) -> Option<String> {
        let made = self.create_user(creation, revocation).json();
        let Some(user) = made["data"]["username"].as_str().filter(|user| exists(user)) else {
            return Some(format!("{creation:?} made no user: {}", made["errors"]));
        };
        let revoked = self.write("sys/leases/revoke", &json!({ "lease_id": made["lease_id"] }));
        (revoked.status != 204 || exists(user)).then(|| format!("{revocation:?} left the user: {}", revoked.text()))
    }
}

fn maria_has(server: &Maria, user: &str) -> bool {
    server.sql(None, &format!("SELECT count(*) FROM mysql.user WHERE user = '{user}'")).expect("a number") == "1"
}

fn postgres_has(server: &Postgres, user: &str) -> bool {
    let query = format!("SELECT count(*) FROM pg_roles WHERE rolname = '{user}'");
    server.sql("root", "first", &query).expect("a number") == "1"
}

/// Applies changed settings and files.
fn restart(server: &Postgres) {
    server.down();
    server.up();
}

#[test]
fn mariadb_runs_procedures_comments_and_transactions() {
    needs!("mariadbd");
    let (server, engine) = (Maria::start(), Mount::start());
    let procedures = "DELIMITER //\n\
        CREATE PROCEDURE mysql.act(verb TEXT, who TEXT) \
        BEGIN SELECT who; EXECUTE IMMEDIATE concat(verb, ' USER ', quote(who)); SELECT '', NULL; END//\n\
        CREATE PROCEDURE mysql.fail() BEGIN SELECT 1; SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'after rows'; END//\n\
        CREATE TABLE mysql.people (name TEXT) ENGINE InnoDB//";
    server.sql(None, procedures).expect("procedures");
    engine.connect_maria(&server, "", json!({}));
    let drop = "DROP USER '{{name}}'";
    let commented = |comment: &str, statement: &str| format!("{comment}\n{statement}; SELECT 1; {comment}");
    let mut cases = vec![
        ("CALL act('CREATE', '{{name}}')".to_string(), "CALL act('DROP', '{{name}}')".to_string()),
        (STANDARD.encode(MARIA_USER), json!([drop]).to_string()),
    ];
    for comment in ["-- the team's readers", "# the team's; readers", "/* the \"team; */"] {
        cases.push((commented(comment, MARIA_USER), commented(comment, drop)));
    }
    let exists = |user: &str| maria_has(&server, user);
    let mut failures: Vec<String> =
        cases.iter().filter_map(|(create, drop)| engine.try_statements(&[create], &[drop], exists)).collect();

    let is_listed = |user: &str| server.sql(None, "SELECT name FROM mysql.people").expect("names").contains(user);
    let list = ["START TRANSACTION; INSERT INTO people VALUES ('{{name}}')"];
    failures.extend(engine.try_statements(&list, &["START TRANSACTION; DELETE FROM people"], is_listed));

    engine.connect_maria(&server, "sql_mode=%27NO_BACKSLASH_ESCAPES%27", json!({}));
    failures.extend(engine.try_statements(&[r"SELECT 'C:\'", MARIA_USER], &[drop], exists));
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    // An error may follow rows. The changes of its transaction must not be committed by the next request.
    let refused = engine.create_user(&[list[0], "CALL fail()"], &[]).text();
    assert!(refused.contains("after rows"), "{refused}");
    assert_eq!(engine.try_statements(&[MARIA_USER], &[drop], exists), None);
    assert!(!is_listed("v-"));
}

#[test]
fn postgresql_runs_procedures_comments_and_transactions() {
    needs!("postgresql");
    let (server, engine) = (Postgres::start(), Mount::start());
    let procedure = "CREATE PROCEDURE act(verb text, INOUT who text) LANGUAGE plpgsql \
                     AS $$ BEGIN EXECUTE format('%s ROLE %I', verb, who); END $$";
    server.sql("root", "first", procedure).expect("a procedure");
    let drop = r#"DROP ROLE "{{name}}""#;
    let (commented_create, commented_drop) = (format!("{POSTGRES_USER} -- the team's"), format!("{drop} -- gone"));
    let cases: [(&[&str], &[&str]); 6] = [
        (&["CALL act('CREATE', '{{name}}')"], &["CALL act('DROP', '{{name}}')"]),
        (&[&commented_create, "SELECT 1"], &[drop]),
        (&[POSTGRES_USER], &[&commented_drop, "SELECT 1"]),
        (&[&STANDARD.encode(POSTGRES_USER)], &[&json!([drop]).to_string()]),
        (
            &[POSTGRES_USER, "DO $$ BEGIN PERFORM '; COMMIT;'; END $$; COMMIT", r#"CREATE DATABASE "{{name}}""#],
            &[r#"COMMIT; DROP DATABASE "{{name}}""#, drop],
        ),
        (&["BEGIN", POSTGRES_USER], &["BEGIN", drop]),
    ];
    engine.connect_postgres(&server, "root:first", "", json!({})).ok();
    let exists = |user: &str| postgres_has(&server, user);
    let failures: Vec<_> =
        cases.iter().filter_map(|(create, drop)| engine.try_statements(create, drop, exists)).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_postgresql_user_cannot_use_its_revocation() {
    needs!("postgresql");
    let (server, engine) = (Postgres::start(), Mount::start());
    let set_up = "CREATE ROLE keeper LOGIN CREATEROLE PASSWORD 'first'; \
                  GRANT ALL ON SCHEMA public TO keeper WITH GRANT OPTION";
    server.sql("root", "first", set_up).expect("a user that is no superuser");
    for admin in ["keeper", "root"] {
        engine.connect_postgres(&server, &format!("{admin}:first"), "", json!({})).ok();
        let made = engine.create_user(&[POSTGRES_USER, r#"GRANT ALL ON SCHEMA public TO "{{name}}""#], &[]).ok();
        let [user, password] = ["username", "password"].map(|field| made["data"][field].as_str().expect("a text"));
        let traps = "CREATE FUNCTION format(text, text) RETURNS text LANGUAGE sql AS $$ SELECT 'SELECT 1' $$; \
                     CREATE FUNCTION who() RETURNS text LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user'";
        server.sql(user, password, traps).expect("two functions");
        engine.write("sys/leases/revoke", &json!({ "lease_id": made["lease_id"] })).ok();
        assert!(!postgres_has(&server, user), "{admin}");
        assert!(server.sql(admin, "first", "SELECT who()").expect("a name").starts_with("v-owner-"), "{admin}");
        server.sql(admin, "first", "DROP FUNCTION who, public.format").expect("it manages what the user has left");
    }
}

#[test]
fn a_mariadb_user_is_removed_after_a_statement_finds_nothing() {
    needs!("mariadbd");
    let (server, engine) = (Maria::start(), Mount::start());
    engine.connect_maria(&server, "", json!({}));
    for revocation in ["DROP USER '{{name}}'", "DROP USER '{{name}}'@'gone'; DROP USER '{{name}}'@'10.%'"] {
        let exists = |user: &str| maria_has(&server, user);
        assert_eq!(engine.try_statements(&["CREATE USER '{{name}}'@'10.%'"], &[revocation], exists), None);
    }
}

#[test]
fn a_repeated_name_does_not_remove_the_user_of_another_lease() {
    needs!("mariadbd", "postgresql");
    let (maria, postgres, engine) = (Maria::start(), Postgres::start(), Mount::start());
    let template = json!({ "username_template": "{{.RoleName}}" });
    let create_twice = |statement: &str| {
        assert_eq!(engine.create_user(&[statement], &[]).ok()["data"]["username"], "app");
        let refused = engine.create_user(&[statement], &[]).text();
        assert!(refused.contains("exists already"), "{refused}");
    };
    engine.connect_maria(&maria, "", template.clone());
    create_twice(MARIA_USER);
    engine.connect_postgres(&postgres, "root:first", "", template).ok();
    create_twice(POSTGRES_USER);
    assert!(maria_has(&maria, "app") && postgres_has(&postgres, "app"));
}

#[test]
fn a_reload_closes_the_sessions_of_its_plugin() {
    needs!("postgresql");
    let (server, engine) = (Postgres::start(), Mount::start());
    engine.connect_postgres(&server, "root:first", "", json!({})).ok();
    engine.create_user(&[POSTGRES_USER], &[]).ok();
    let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'holdfast'";
    let has_sessions = || server.sql("root", "first", count).expect("a number") != "0";
    assert!(has_sessions());
    assert_eq!(engine.write("database/reload/postgresql-database-plugin", &json!({})).ok()["data"]["count"], 1);
    poll_until("the session is closed", 20, || (!has_sessions()).then_some(()));
}

#[test]
fn postgresql_is_reached_without_tls_only_where_that_is_allowed() {
    needs!("postgresql");
    let (server, engine) = (Postgres::start(), Mount::start());
    server.sql("root", "first", "CREATE ROLE plain LOGIN PASSWORD 'first'").expect("a user");
    let data = format!("{}/data", server.folder.display());
    run(&["sed", "-i", "1i hostssl all plain all reject", &format!("{data}/pg_hba.conf")]);
    restart(&server);
    let connects = |login: &str, parameters: &str, ca: &str| {
        engine.connect_postgres(&server, login, parameters, json!({ "tls_ca": ca })).status == 200
    };
    assert!(connects("plain:first", "", "") && connects("plain:first", "sslmode=allow", ""));
    for restriction in ["sslmode=require", "channel_binding=require", "ssl_min_protocol_version=TLSv1.3"] {
        assert!(!connects("plain:first", restriction, ""), "{restriction}");
    }
    assert!(!connects("plain:first", "", &server.ca()));

    assert!(!connects("root:wrong", "", ""));
    let log = std::fs::read_to_string(server.folder.join("log")).expect("a log");
    assert_eq!(log.matches("password authentication failed").count(), 1, "a wrong password is sent only once");

    // A server that has no cipher in common with this program.
    let old = "ssl_max_protocol_version = 'TLSv1.2'\nssl_ciphers = 'ECDHE-ECDSA-AES128-SHA'";
    run(&["sh", "-c", &format!("echo \"{old}\" >> {data}/postgresql.conf")]);
    restart(&server);
    assert!(connects("root:first", "", ""));
    let with_ca = format!("sslrootcert={}/tls/ca.crt", server.folder.display());
    assert!(!connects("root:first", "sslmode=require", "") && !connects("root:first", &with_ca, ""));
}

#[test]
fn a_postgresql_that_is_not_ready_is_not_tried_without_tls() {
    needs!("postgresql");
    let (server, engine) = (Postgres::start(), Mount::start());
    // Such a standby completes the handshake of TLS, and then refuses each client.
    let data = format!("{}/data", server.folder.display());
    let settings = "hot_standby = off\nlog_connections = on";
    run(&["sh", "-c", &format!("echo '{settings}' >> {data}/postgresql.conf && touch {data}/standby.signal")]);
    restart(&server);
    let refused = engine.connect_postgres(&server, "root:first", "", json!({})).text();
    assert!(refused.contains("the database system is"), "{refused}");
    let log = std::fs::read_to_string(server.folder.join("log")).expect("a log");
    assert_eq!(log.matches("connection received").count(), 1, "{log}");
}

#[test]
fn postgresql_may_have_a_certificate_of_version_1_for_another_name() {
    needs!("openssl", "postgresql");
    let (server, engine) = (Postgres::start(), Mount::start());
    let (stranger, folder) = (server.ca(), server.folder.display());
    let script = format!(
        "cd {folder} && umask 077 && openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt \
         && openssl req -newkey rsa:2048 -nodes -subj /CN=db -keyout server.key \
         | openssl x509 -req -CA ca.crt -CAkey ca.key -out old.crt"
    );
    run(&["sh", "-c", &script]);
    std::fs::copy(server.folder.join("old.crt"), server.folder.join("tls/vault.crt")).expect("a copy");
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    std::fs::set_permissions(server.folder.join("tls/vault.crt"), readable).expect("a mode");
    let ca = std::fs::read_to_string(server.folder.join("ca.crt")).expect("a certificate");
    for version in ["TLSv1.3", "TLSv1.2"] {
        run(&[
            "sh",
            "-c",
            &format!("echo \"ssl_max_protocol_version = '{version}'\" >> {folder}/data/postgresql.conf"),
        ]);
        restart(&server);
        for (parameters, ca, refusal) in [
            ("sslmode=verify-ca", &ca, ""),
            ("", &ca, ""),
            ("sslmode=require&channel_binding=require", &String::new(), ""),
            ("sslmode=verify-full", &ca, "no subject alternative name"),
            ("", &stranger, "unknown authority"),
        ] {
            let answer = engine.connect_postgres(&server, "root:first", parameters, json!({ "tls_ca": ca }));
            let is_right = (answer.status == 200) == refusal.is_empty() && answer.text().contains(refusal);
            assert!(is_right, "{version} {parameters}: {}", answer.text());
        }
    }
}
