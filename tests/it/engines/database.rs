//! Credentials of real databases, which `ci/setup --tests` installs.

mod drivers;
mod revocation;
mod rotation;

use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use holdfast_backend::logical::Operation;
use serde_json::{Value, json};

use crate::support::local::LocalNode;
use crate::support::ports::Ports;
use crate::support::tls::TestCa;

pub const CREATE: &str = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT, INSERT ON kept TO "{{name}}""#;

/// A PostgreSQL server in its own folder, which ends with the test.
pub struct Postgres {
    pub port: u16,
    folder: PathBuf,
    _ports: Ports,
}

impl Postgres {
    /// Prepares the folder, with a certificate and without data.
    fn new() -> Postgres {
        let mut ports = Ports::reserve();
        let made = run(&["mktemp", "-d", "/tmp/holdfast-pg-XXXXXX"]);
        let folder = PathBuf::from(String::from_utf8_lossy(&made.stdout).trim());
        TestCa::new("databases").write_files(&folder.join("tls"), "database");
        // The server requires that only its user can read the key.
        run(&["sh", "-c", &format!("umask 077; cat {0}/tls/vault.key > {0}/server.key", folder.display())]);
        Postgres { port: ports.next(), folder, _ports: ports }
    }

    pub fn start() -> Postgres {
        let server = Postgres::new();
        let data = server.folder.display();
        run(&["sh", "-c", &format!("echo first > {data}/password")]);
        let password = format!("--pwfile={data}/password");
        let init = server.program("initdb");
        run(&[&init, "-D", &format!("{data}/data"), "-U", "root", "-A", "scram-sha-256", &password, "--no-sync"]);
        server.up();
        server.sql("root", "first", "CREATE TABLE kept (a int)").expect("the first user may do everything");
        server
    }

    /// Starts a standby that follows this server by streaming replication.
    fn standby(&self) -> Postgres {
        let standby = Postgres::new();
        let from = format!("postgresql://root:first@127.0.0.1:{}/", self.port);
        let data = format!("{}/data", standby.folder.display());
        run(&[&self.program("pg_basebackup"), "-d", &from, "-D", &data, "-R", "--checkpoint=fast", "--no-sync"]);
        standby.up();
        standby
    }

    fn promote(&self) {
        assert_eq!(self.sql("root", "first", "SELECT pg_promote()").as_deref(), Ok("t"));
    }

    /// Stops the server's processes for clients until the result is dropped. Like a machine that has failed, they
    /// neither answer nor close their connections.
    fn freeze(&self) -> Frozen {
        let others = "SELECT pid FROM pg_stat_activity WHERE application_name = 'holdfast'";
        let sessions = self.sql("root", "first", others).expect("the sessions");
        let file = std::fs::read_to_string(self.folder.join("data/postmaster.pid")).expect("a file");
        let frozen = Frozen(file.lines().take(1).chain(sessions.lines()).collect::<Vec<_>>().join(" "));
        run(&["sh", "-c", &format!("kill -STOP {}", frozen.0)]);
        frozen
    }

    /// Returns the CA certificate for the server.
    fn ca(&self) -> String {
        std::fs::read_to_string(self.folder.join("tls/ca.crt")).expect("a certificate")
    }

    fn up(&self) {
        let (folder, port) = (self.folder.display(), self.port);
        let tls = format!("-c ssl=on -c ssl_cert_file={folder}/tls/vault.crt -c ssl_key_file={folder}/server.key");
        let options = format!("-p {port} -k {folder} -c fsync=off -c listen_addresses=127.0.0.1 {tls}");
        let log = format!("{folder}/log");
        run(&[&self.program("pg_ctl"), "-D", &format!("{folder}/data"), "-w", "-l", &log, "-o", &options, "start"]);
    }

    fn down(&self) {
        let data = format!("{}/data", self.folder.display());
        run(&[&self.program("pg_ctl"), "-D", &data, "-w", "-m", "immediate", "stop"]);
    }

    /// Returns the path of a program that Debian installs outside the users' path.
    fn program(&self, name: &str) -> String {
        let versions = std::fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is installed");
        let newest = versions.filter_map(|entry| Some(entry.ok()?.path())).max().expect("a version");
        newest.join("bin").join(name).display().to_string()
    }

    /// Runs a statement as a user and returns its output, or the server's error.
    pub fn sql(&self, user: &str, password: &str, statement: &str) -> Result<String, String> {
        let output = self.client(user, password, statement).output().expect("psql is installed");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn client(&self, user: &str, password: &str, statement: &str) -> Command {
        let url = format!("postgresql://{user}@127.0.0.1:{}/postgres", self.port);
        let mut command = Command::new("psql");
        command.env("PGPASSWORD", password).args(["-X", "-w", "-t", "-A", "-c", statement, &url]);
        command
    }

    /// Returns the users that the engine created.
    pub fn made(&self, root: &str) -> String {
        let found = self.sql("root", root, "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'");
        found.expect("the first user may look")
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if self.folder.join("data/postmaster.pid").exists() {
            self.down();
        }
        // Some of the files belong to this process, and the others to the server's user.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// The ids of stopped processes.
struct Frozen(String);

impl Drop for Frozen {
    fn drop(&mut self) {
        run(&["sh", "-c", &format!("kill -CONT {}", self.0)]);
    }
}

/// Starts a client with a statement that waits for a long time.
fn begin(mut client: Command) -> Child {
    client.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the client is installed")
}

/// Waits until the server has ended a client's session.
fn until_out(client: &mut Child) {
    let ended = crate::support::poll_until("the session of a removed user is closed", 20, || {
        client.try_wait().expect("a child")
    });
    assert!(!ended.success(), "the session was ended before the statement was complete");
}

/// Runs a program. PostgreSQL refuses to run as root, so root runs it as another user.
fn run(words: &[&str]) -> Output {
    let is_root = is_root();
    let mut command = Command::new(if is_root { "runuser" } else { words[0] });
    if is_root {
        command.args(["-u", "postgres", "--"]).args(words);
    } else {
        command.args(&words[1..]);
    }
    let output = command.current_dir("/").output().expect("the program is there");
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output().expect("id is there");
    id.stdout == b"0\n"
}

/// A MariaDB server in its own folder.
struct Maria {
    port: u16,
    folder: tempfile::TempDir,
    process: std::process::Child,
    _ports: Ports,
}

impl Maria {
    fn start() -> Maria {
        let (server, installer) = ("mariadbd", "mariadb-install-db");
        let install_option = "--auth-root-authentication-method=normal";
        let mut ports = Ports::reserve();
        let port = ports.next();
        let folder = tempfile::Builder::new().prefix("holdfast-maria-").tempdir().expect("a folder");
        let user = Command::new("id").arg("-un").output().expect("id is there").stdout;
        let common = [
            "--no-defaults".to_string(),
            format!("--datadir={}/data", folder.path().display()),
            // A server that starts deletes all temporary tables in this folder, also those of other servers.
            format!("--tmpdir={}", folder.path().display()),
            format!("--user={}", String::from_utf8_lossy(&user).trim()),
        ];
        let made = Command::new(installer).args(&common).arg(install_option).output().expect(installer);
        assert!(made.status.success(), "{made:?}");
        TestCa::new("databases").write_files(&folder.path().join("tls"), "database");
        let tls = |option: &str, file: &str| format!("--ssl-{option}={}/tls/{file}", folder.path().display());
        let tls = [tls("ca", "ca.crt"), tls("cert", "vault.crt"), tls("key", "vault.key")];
        let log = std::fs::File::create(folder.path().join("log")).expect("a file");
        let process = Command::new(server)
            .args(&common)
            .args([format!("--port={port}"), format!("--socket={}/socket", folder.path().display())])
            // With name resolution, a client here would be an anonymous user of `localhost`.
            .args(["--bind-address=127.0.0.1", "--skip-name-resolve", "--innodb-flush-log-at-trx-commit=0"])
            .args(tls)
            .stdout(log.try_clone().expect("a file"))
            .stderr(log)
            .spawn()
            .expect(server);
        let server = Maria { port, folder, process, _ports: ports };
        let boss = "CREATE USER 'boss'@'%' IDENTIFIED BY 'first'; GRANT ALL ON *.* TO 'boss'@'%' WITH GRANT OPTION";
        crate::support::poll_until("the database answers", 60, || server.sql(None, boss).ok());
        server
    }

    /// Runs a statement as a user, or as the administrator if there is no name.
    fn sql(&self, user: Option<(&str, &str)>, statement: &str) -> Result<String, String> {
        let output = self.client(user, statement).output().expect("mariadb is installed");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn client(&self, user: Option<(&str, &str)>, statement: &str) -> Command {
        let mut command = Command::new("mariadb");
        command.args(["--no-defaults", "-N", "-e", statement]);
        match user {
            None => command.args(["-uroot", &format!("--socket={}/socket", self.folder.path().display())]),
            Some((name, password)) => command.env("MYSQL_PWD", password).args([
                format!("-u{name}"),
                "-h127.0.0.1".into(),
                format!("-P{}", self.port),
            ]),
        };
        command
    }
}

impl Drop for Maria {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Starts a node with the engine at `database/` and a role `app`.
async fn engine(server: &Postgres) -> Arc<LocalNode> {
    let url = format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres", server.port);
    engine_with("postgresql-database-plugin", &url, "root", CREATE).await
}

async fn engine_with(kind: &str, url: &str, username: &str, create: &str) -> Arc<LocalNode> {
    let node = LocalNode::start().await;
    let config = json!({
        "plugin_name": kind,
        "connection_url": url,
        "username": username,
        "password": "first",
        "allowed_roles": "*",
    });
    let role = json!({ "db_name": "main", "creation_statements": create, "default_ttl": "1h", "max_ttl": "24h" });
    for (path, data) in [
        ("sys/mounts/database", json!({ "type": "database" })),
        ("database/config/main", config),
        ("database/roles/app", role),
    ] {
        node.call(Operation::Update, path, &node.root, data).await.expect(path);
    }
    node
}

/// Returns user, password and lease.
async fn credentials(node: &LocalNode, token: &str, role: &str) -> (String, String, String) {
    let made =
        node.call(Operation::Read, &format!("database/creds/{role}"), token, json!({})).await.expect("credentials");
    let data = made.data.expect("data");
    let text = |name: &str| data[name].as_str().expect("a text").to_string();
    (text("username"), text("password"), made.lease.expect("a lease").id)
}

async fn until(what: &str, done: impl Fn() -> bool) {
    for _ in 0..600 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("not within 30 s: {what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_postgresql_user_exists_as_long_as_its_lease() {
    needs!("postgresql");
    let server = Postgres::start();
    let node = engine(&server).await;
    let root = node.root.clone();
    let update = |path: &'static str, data: Value| node.call(Operation::Update, path, &root, data);

    let (user, password, lease) = credentials(&node, &root, "app").await;
    assert_eq!(
        server.sql(&user, &password, "INSERT INTO kept VALUES (7) RETURNING a").expect("may insert"),
        "7\nINSERT 0 1"
    );
    assert!(server.sql(&user, &password, "CREATE ROLE other").is_err());
    let renewed = update("sys/leases/renew", json!({ "lease_id": lease, "increment": "2h" })).await.expect("a renewal");
    assert_eq!(renewed.lease.expect("a lease").duration, Duration::from_secs(7200));
    let mut waiting = begin(server.client(&user, &password, "SELECT pg_sleep(600)"));
    let running = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'";
    until("the client is sending requests", || server.sql("root", "first", running).as_deref() == Ok("1")).await;
    update("sys/leases/revoke", json!({ "lease_id": lease })).await.expect("a revocation");
    until_out(&mut waiting);
    assert!(
        server.sql(&user, &password, "SELECT 1").is_err(),
        "the user was removed before the revocation was acknowledged"
    );
    let gone = update("sys/leases/lookup", json!({ "lease_id": lease })).await;
    assert!(gone.is_err(), "{gone:?}");

    // Users are also removed with the token that requested them, when their lease ends, and by prefix.
    let child = update("auth/token/create", json!({ "policies": ["root"] })).await.expect("a token");
    credentials(&node, &child.auth.as_ref().expect("a token").client_token, "app").await;
    update("auth/token/revoke", json!({ "token": child.auth.expect("a token").client_token })).await.expect("revoked");
    update("database/roles/short", json!({ "db_name": "main", "creation_statements": CREATE, "default_ttl": "1s" }))
        .await
        .expect("a role");
    credentials(&node, &root, "short").await;
    until("no user is left", || server.made("first") == "0").await;
    for _ in 0..5 {
        credentials(&node, &root, "app").await;
    }
    assert_eq!(server.made("first"), "5");
    // PostgreSQL refuses to change the rights on a table while another transaction does that.
    let mut granting = begin(server.client("root", "first", "GRANT SELECT ON kept TO PUBLIC; SELECT pg_sleep(1)"));
    let running = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'GRANT SELECT%'";
    until("the transaction changes the rights", || server.sql("root", "first", running).as_deref() == Ok("1")).await;
    update("sys/leases/revoke-prefix/database/creds", json!({})).await.expect("a revocation");
    assert_eq!(server.made("first"), "0");
    assert!(granting.wait().expect("a child").success());

    // Objects that such a user created stay after its removal.
    assert_eq!(server.sql("root", "first", "SELECT count(*) FROM kept").expect("rows"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_follow_a_role_whose_times_were_shortened() {
    needs!("postgresql");
    let server = Postgres::start();
    let node = engine(&server).await;
    let (user, password, lease) = credentials(&node, &node.root, "app").await;
    let renew = async |increment: &str| {
        let asked = json!({ "lease_id": lease, "increment": increment });
        let renewed = node.call(Operation::Update, "sys/leases/renew", &node.root, asked).await;
        renewed.map(|answer| answer.lease.expect("a lease").duration.as_secs()).map_err(|error| error.to_string())
    };

    node.write("database/roles/app", json!({ "default_ttl": "10m", "max_ttl": "20m" })).await;
    assert_eq!(renew("0").await, Ok(600));
    assert!((601..=1200).contains(&renew("2h").await.expect("a renewal")));

    // A lease that is older than the new maximum keeps its last end.
    node.write("database/roles/app", json!({ "default_ttl": "1s", "max_ttl": "1s" })).await;
    let issued_before = std::time::Instant::now();
    until("the lease is older than a second", || issued_before.elapsed() > Duration::from_secs(1)).await;
    assert!(renew("2h").await.is_err_and(|error| error.contains("past the max TTL")));
    assert_eq!(server.sql(&user, &password, "SELECT 1").as_deref(), Ok("1"));

    node.call(Operation::Delete, "database/roles/app", &node.root, json!({})).await.expect("a deletion");
    assert_eq!(renew("2h").await, Ok(7200));
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_end_and_passwords_change_although_the_database_was_down() {
    needs!("postgresql");
    let server = Postgres::start();
    let node = engine(&server).await;
    let root = node.root.clone();
    let update = |path: &'static str, data: Value| node.call(Operation::Update, path, &root, data);

    let (_, _, lease) = credentials(&node, &root, "app").await;
    server.down();
    let refused =
        update("sys/leases/revoke", json!({ "lease_id": lease })).await.expect_err("nobody can revoke it now");
    assert!(refused.to_string().contains("will retry"), "{refused}");
    let refused = node.call(Operation::Read, "database/creds/app", &root, json!({})).await;
    assert!(refused.is_err(), "{refused:?}");
    server.up();
    until("the user is gone", || server.made("first") == "0").await;

    update("database/rotate-root/main", json!({})).await.expect("a rotation");
    assert!(server.sql("root", "first", "SELECT 1").is_err(), "the old password is invalid");
    let (user, password, _) = credentials(&node, &root, "app").await;
    assert_eq!(server.sql(&user, &password, "SELECT 1").expect("the user may log in"), "1");
    // Leases do not move with a mount. When a mount is disabled, its leases are revoked before its data is deleted.
    update("sys/remount", json!({ "from": "database", "to": "moved" })).await.expect("moved");
    until("the user is gone with the old path", || server.sql(&user, &password, "SELECT 1").is_err()).await;
    let made = node.call(Operation::Read, "moved/creds/app", &root, json!({})).await.expect("credentials");
    let made = made.data.expect("data");
    let (user, password) = (made["username"].as_str().expect("a name"), made["password"].as_str().expect("a password"));
    assert_eq!(server.sql(user, password, "SELECT 1").expect("the user may log in"), "1");
    node.call(Operation::Delete, "sys/mounts/moved", &root, json!({})).await.expect("disabled");
    until("the user is gone with the mount", || server.sql(user, password, "SELECT 1").is_err()).await;
}

/// Starts a primary, its standby, and a node that knows both and has several sessions with the primary. Also returns a
/// lease whose user the standby has received.
async fn replicated() -> (Postgres, Postgres, Arc<LocalNode>, String) {
    let primary = Postgres::start();
    let standby = primary.standby();
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", primary.port, standby.port);
    let url =
        format!("postgresql://{{{{username}}}}:{{{{password}}}}@{hosts}/postgres?target_session_attrs=read-write");
    let node = engine_with("postgresql-database-plugin", &url, "root", CREATE).await;
    let (_, _, lease) = credentials(&node, &node.root, "app").await;
    futures_util::future::join_all([(); 4].map(|()| credentials(&node, &node.root, "app"))).await;
    until("the standby has the users", || standby.made("first") == "5").await;
    (primary, standby, node, lease)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_standby_gives_credentials_and_revokes_those_of_the_primary() {
    needs!("postgresql");
    let (primary, standby, node, lease) = replicated().await;
    credentials(&node, &node.root, "app").await;
    until("the standby has the last user", || standby.made("first") == "6").await;
    primary.down();
    let refused = node.call(Operation::Read, "database/creds/app", &node.root, json!({})).await;
    let refused = refused.expect_err("there is no primary").to_string();
    assert!(refused.contains("is a replica"), "{refused}");

    standby.promote();
    let (user, password, _) = credentials(&node, &node.root, "app").await;
    assert_eq!(standby.sql(&user, &password, "SELECT count(*) FROM kept").as_deref(), Ok("0"));
    let revoked = node.call(Operation::Update, "sys/leases/revoke", &node.root, json!({ "lease_id": lease })).await;
    revoked.expect("a revocation");
    assert_eq!(standby.made("first"), "6");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_primary_delays_credentials_only_for_seconds() {
    needs!("postgresql");
    let (primary, standby, node, _) = replicated().await;
    let _frozen = primary.freeze();
    standby.promote();
    // Two seconds for the open sessions, five for the silent host, and the rest for a busy machine.
    let asked = tokio::time::timeout(Duration::from_secs(14), credentials(&node, &node.root, "app"));
    let (user, password, _) = asked.await.expect("credentials within seconds");
    assert_eq!(standby.sql(&user, &password, "SELECT 1").as_deref(), Ok("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_rotates_static_roles_and_its_deletion_drops_its_users() {
    needs!("postgresql");
    let (server, node) = (Postgres::start(), LocalNode::start().await);
    server.sql("root", "first", "CREATE ROLE old LOGIN").expect("a user");
    let address = format!("127.0.0.1:{}", server.port);
    let url = format!("postgresql://root:first@{address}/postgres");
    let config = json!({ "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*" });
    for (path, data) in [
        ("sys/namespaces/team", json!({})),
        ("sys/config/host-access/team", json!({ "allowed_addresses": address })),
        ("team/sys/mounts/db", json!({ "type": "database" })),
        ("team/db/config/main", config),
        ("team/db/roles/app", json!({ "db_name": "main", "creation_statements": CREATE })),
        ("team/db/static-roles/old", json!({ "db_name": "main", "username": "old", "rotation_period": "5s" })),
    ] {
        node.write(path, data).await;
    }
    let read = async |path: &str| {
        let data = node.call(Operation::Read, path, &node.root, json!({})).await.ok()?.data?;
        Some((data["username"].as_str()?.to_string(), data["password"].as_str()?.to_string()))
    };
    let logs_in = |(user, password): &(String, String)| server.sql(user, password, "SELECT 7").is_ok();
    let first = read("team/db/static-creds/old").await.expect("a password");
    let is_rotated = async || read("team/db/static-creds/old").await.is_some_and(|new| new != first && logs_in(&new));
    crate::support::wait_until("the password is rotated", is_rotated).await;

    let leased = read("team/db/creds/app").await.expect("a user");
    assert!(logs_in(&leased));
    node.call(Operation::Delete, "sys/namespaces/team", &node.root, json!({})).await.expect("a deletion");
    until("the user is dropped", || !logs_in(&leased)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_a_static_role_is_no_sql_and_errors_have_no_password() {
    needs!("postgresql");
    let server = Postgres::start();
    let node = engine(&server).await;
    server.sql("root", "first", r#"CREATE ROLE app LOGIN; CREATE ROLE "we""ird" LOGIN"#).expect("two users");
    let write = async |username: &str, statement: &str| {
        let role = json!({
            "db_name": "main", "username": username, "rotation_period": "1h", "rotation_statements": statement,
            "credential_config": { "password_policy": "marked" },
        });
        node.call(Operation::Update, "database/static-roles/a", &node.root, role)
            .await
            .map_err(|error| error.to_string())
    };
    let policy = "length = 20\nrule \"charset\" { charset = \"qz\" }";
    node.write("sys/policies/password/marked", json!({ "policy": policy })).await;
    for statement in ["", r#"ALTER ROLE "{{name}}" PASSWORD '{{password}}'"#] {
        write(r#"app" SUPERUSER; ALTER ROLE "app"#, statement).await.expect_err("there is no such user");
    }
    assert_eq!(server.sql("root", "first", "SELECT rolsuper FROM pg_roles WHERE rolname = 'app'").as_deref(), Ok("f"));
    let refused = write("app", "ALTER ROLE app '{{password}}'").await.expect_err("the statement is wrong");
    assert!(refused.contains("near \"'********************'\""), "{refused}");
    write("we\"ird", "").await.expect("the user exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_are_reached_over_tls_and_users_are_made_by_policy_and_template() {
    needs!("mariadbd", "postgresql");
    let server = Postgres::start();
    let node = engine(&server).await;
    let url = |mode: &str| {
        format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres?sslmode={mode}", server.port)
    };
    let config = |url: String, ca: &str| json!({ "connection_url": url, "tls_ca": ca });
    let stranger = rcgen::generate_simple_self_signed(["other".to_string()]).expect("a certificate").cert.pem();
    for mode in ["verify-full", "require"] {
        let refused =
            node.call(Operation::Update, "database/config/main", &node.root, config(url(mode), &stranger)).await;
        assert!(refused.expect_err("another CA signed the certificate").to_string().contains("certificate"));
    }
    let only_md5 = config(url("require&require_auth=md5"), "");
    let refused = node.call(Operation::Update, "database/config/main", &node.root, only_md5).await;
    assert!(refused.expect_err("the server asks for SCRAM").to_string().contains("require_auth"));
    let strict = url("verify-full&channel_binding=require&require_auth=scram-sha-256&ssl_min_protocol_version=TLSv1.3");
    node.write("database/config/main", config(strict, &server.ca())).await;
    node.write("database/config/main", config(url("verify-full"), &server.ca())).await;
    let policy =
        "length = 30\nrule \"charset\" { charset = \"abc'\\\\\" }\nrule \"charset\" { charset = \"'\" min-chars = 2 }";
    node.write("sys/policies/password/odd", json!({ "policy": policy })).await;
    let names = json!({ "username_template": "{{.RoleName}}-{{random 10}}", "password_policy": "odd" });
    node.write("database/config/main", names).await;
    for authentication in ["password", "scram-sha-256"] {
        node.write("database/config/main", json!({ "password_authentication": authentication })).await;
        let (user, password, _) = credentials(&node, &node.root, "app").await;
        assert!(user.starts_with("app-") && password.len() == 30 && password.contains('\''), "{user} {password}");
        assert_eq!(server.sql(&user, &password, "SELECT 1").expect("the user may log in"), "1");
    }
    node.write("database/rotate-root/main", json!({})).await;
    credentials(&node, &node.root, "app").await;

    let server = Maria::start();
    let url = |tls: &str| format!("{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{})/?tls={tls}", server.port);
    let ca = std::fs::read_to_string(server.folder.path().join("tls/ca.crt")).expect("a certificate");
    let config = |url: String, ca: &str| {
        json!({ "plugin_name": "mysql-database-plugin", "connection_url": url, "tls_ca": ca, "username": "boss",
                "password": "first", "allowed_roles": "*", "password_policy": "odd" })
    };
    server.sql(None, "ALTER USER 'boss'@'%' REQUIRE SSL").expect("a rule");
    for refused in [config(url("false"), ""), config(url("true"), &stranger)] {
        let refused = node.call(Operation::Update, "database/config/other", &node.root, refused).await;
        assert!(refused.is_err(), "{refused:?}");
    }
    node.write("database/config/other", config(url("false"), &ca)).await;
    node.write("database/config/other", config(url("true"), &ca)).await;
    let create = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'";
    node.write("database/roles/theirs", json!({ "db_name": "other", "creation_statements": create })).await;
    let (user, password, _) = credentials(&node, &node.root, "theirs").await;
    assert_eq!(server.sql(Some((&user, &password)), "SELECT 7").expect("the user may log in"), "7");
}

#[test]
fn no_static_role_stays_for_the_own_user_or_an_unreachable_database() {
    let mut cluster = crate::support::Cluster::start_ready_quick(1);
    let url = format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/app", cluster.ports.next());
    let post = |path: &str, body: serde_json::Value| cluster.active().http("POST", path, &cluster.root, &body);
    let config = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": url, "username": "root", "password": "first",
        "allowed_roles": "*", "verify_connection": false,
    });
    post("sys/mounts/database", json!({ "type": "database" })).ok();
    post("database/config/main", config).ok();
    for (username, reason) in [("first", "rolled back"), ("second", "rolled back"), ("root", "use rotate-root")] {
        let role = json!({ "db_name": "main", "username": username, "rotation_period": "1h" });
        let refusal = post("database/static-roles/a", role).text();
        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(cluster.active().get("database/static-roles/a", &cluster.root).status, 404);
    }
    let failure = post("database/rotate-root/main", json!({})).text();
    assert!(failure.contains("goes on with the rotation") && !failure.contains("rolled back"), "{failure}");
}
