//! Sessions with databases. Each connection keeps a few open.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::config::{self, Connection, ConnectionLogin};
use super::shared_step::SharedStep;
use super::{mongodb, mysql, mysql_users, postgres, redis};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{ExternalContext, MountTxn};
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::delay::{DelayPoint, delay, hold_point};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_outbound::TlsFiles;

/// Time in which the server of an idle session must answer. A machine that has failed does not close its connections.
const PING: Duration = Duration::from_secs(2);

/// A kind of database, with its default statements.
pub(super) struct DatabaseKind {
    /// Vault's plugin name.
    pub name: &'static str,
    pub protocol: Protocol,
    /// Template for user names.
    pub username: &'static str,
    /// Maximum length of a user name.
    pub username_max: usize,
    /// Extends the time until which a user may log in.
    pub renew: &'static str,
    pub set_password: &'static str,
    /// Escapes a text for use within single quotes.
    pub quote: fn(&str) -> String,
    /// Escapes a user name for use in `set_password`.
    pub quote_name: fn(&str) -> String,
}

/// Wire protocol of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Postgres,
    Mysql,
    Mongodb,
    Redis,
    /// An external plugin speaks it, so there are no sessions.
    Plugin,
}

const KINDS: [DatabaseKind; 8] = [
    postgres::KIND,
    mysql::KIND,
    mysql::kind_with_short_usernames("mysql-aurora-database-plugin"),
    mysql::kind_with_short_usernames("mysql-rds-database-plugin"),
    mysql::kind_with_short_usernames("mysql-legacy-database-plugin"),
    mongodb::KIND,
    redis::kind("redis-database-plugin"),
    redis::kind("valkey-database-plugin"),
];

pub(super) static KIND_NAMES: [&str; KINDS.len()] = {
    let (mut names, mut at) = ([""; KINDS.len()], 0);
    while at < names.len() {
        names[at] = KINDS[at].name;
        at += 1;
    }
    names
};

/// Returns the built-in kind of database with this plugin name.
pub(super) fn find_kind(name: &str) -> Option<&'static DatabaseKind> {
    KINDS.iter().find(|kind| kind.name == name)
}

/// A session with a database of any kind. It runs one text of statements at a time.
enum Session {
    Postgres(postgres::Session),
    Mysql(mysql::Session),
    Mongodb(mongodb::Session),
    Redis(redis::Session),
}

impl Session {
    async fn open(runtime: &Runtime, connection: &Connection, password: &str) -> Result<Session, DatabaseError> {
        match connection.database_kind()?.protocol {
            Protocol::Postgres => postgres::Session::open(runtime, connection, password).await.map(Session::Postgres),
            Protocol::Mysql => mysql::Session::open(runtime, connection, password).await.map(Session::Mysql),
            Protocol::Mongodb => {
                Box::pin(mongodb::Session::open(runtime, connection, password)).await.map(Session::Mongodb)
            }
            Protocol::Redis => redis::Session::open(runtime, connection, password).await.map(Session::Redis),
            Protocol::Plugin => Err(DatabaseError::Refused("the connection now leads to a plugin".into())),
        }
    }

    async fn is_open(&mut self) -> bool {
        let answers = async {
            match self {
                Session::Postgres(session) => session.is_open().await,
                Session::Mysql(session) => session.is_open().await,
                Session::Mongodb(session) => session.is_open().await,
                Session::Redis(session) => session.is_open().await,
            }
        };
        tokio::time::timeout(PING, answers).await.unwrap_or(false)
    }

    /// Returns the values that the command has asked for.
    async fn run(&mut self, command: Command<'_>, pool: &SessionPool) -> Result<Vec<String>, DatabaseError> {
        let nothing = |()| Vec::new();
        match (self, command) {
            (Session::Postgres(session), Command::Statements(text)) => session.run(text).await.map(nothing),
            (Session::Postgres(session), Command::Query(text)) => {
                Ok(Vec::from_iter(Some(session.query_first_value(text).await?).filter(|value| !value.is_empty())))
            }
            (Session::Mysql(session), Command::Statements(text)) => session.run(text).await.map(nothing),
            (Session::Mysql(session), Command::Query(text)) => session.query(text).await,
            (Session::Mysql(session), Command::EndMysqlSessions { users }) => {
                mysql_users::end_sessions(session, users).await.map(nothing)
            }
            (Session::Mysql(session), Command::RemoveMysqlUser { statements, definer }) => {
                session.run_sparing(statements, definer).await.map(Vec::from_iter)
            }
            (Session::Mysql(session), Command::RequireMysqlEscapes) => {
                session.has_escapes().then(Vec::new).ok_or_else(|| DatabaseError::Missing("backslash escapes".into()))
            }
            (Session::Mongodb(session), Command::Mongodb(command)) => session.run(command).await,
            (Session::Redis(session), Command::Redis(command)) => session.run(command, &pool.redis_saves).await,
            _ => Err(DatabaseError::Refused("the connection now leads to another kind of database".into())),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Command<'a> {
    Statements(&'a str),
    /// Returns the first value of each row; at PostgreSQL, of the first row.
    Query(&'a str),
    Mongodb(mongodb::UserCommand<'a>),
    Redis(redis::UserCommand<'a>),
    /// MySQL has no single statement for this.
    EndMysqlSessions {
        users: &'a [String],
    },
    /// See [`mysql::Session::run_sparing`].
    RemoveMysqlUser {
        statements: &'a str,
        definer: Option<&'a str>,
    },
    /// Fails with [`DatabaseError::Missing`] if a backslash is an ordinary character in the session's texts.
    RequireMysqlEscapes,
}

/// The steps of a revocation that read the whole server.
#[derive(Clone, Copy)]
pub(super) enum MysqlScan {
    ListDefiners,
    EndSessions,
}

/// A session that is not in use.
struct IdleSession {
    session: Session,
    /// Boot time.
    opened: Duration,
}

/// Sessions of a connection. A session in use is not in here, so that an aborted request also closes its session.
struct SessionPool {
    /// Settings that the sessions were opened with.
    connection: Connection,
    idle: Mutex<Vec<IdleSession>>,
    /// One permit per session that may be open.
    permits: Semaphore,
    /// One for each [`MysqlScan`].
    mysql_scans: [SharedStep<Vec<String>>; 2],
    redis_saves: SharedStep<Duration>,
}

impl SessionPool {
    fn new(connection: Connection) -> SessionPool {
        let room = Semaphore::new(connection.max_open_sessions());
        let (mysql_scans, redis_saves) = Default::default();
        SessionPool { connection, idle: Mutex::default(), permits: room, mysql_scans, redis_saves }
    }

    /// Returns an idle session that is still open, or a new one, with the time when it was opened.
    async fn acquire(
        &self,
        runtime: &Runtime,
        opening: &ConnectionLogin,
    ) -> Result<(Session, Duration), DatabaseError> {
        loop {
            let idle = self.idle.lock().pop();
            let now = runtime.clock.boot();
            let Some(IdleSession { mut session, opened }) = idle else {
                return Ok((open_session(runtime, opening).await?, now));
            };
            let is_old =
                self.connection.max_session_lifetime().is_some_and(|lifetime| now.saturating_sub(opened) >= lifetime);
            if is_old {
                continue;
            }
            // Statements for a server that is gone would wait for a minute, and their result would be unknown.
            if session.is_open().await {
                return Ok((session, opened));
            }
            // The other sessions are most likely with the same server, and each of them would take as long.
            self.idle.lock().clear();
        }
    }

    /// Sends the statements only if the reads of `fence` are current. That is checked last, because the wait for a session
    /// may outlast this node's leadership.
    async fn run(
        &self,
        runtime: &Runtime,
        opening: &ConnectionLogin,
        command: Command<'_>,
        mut fence: Option<&mut dyn MountTxn>,
    ) -> Result<Vec<String>, DatabaseError> {
        let closed = |_| DatabaseError::Unreachable("the sessions are closed".into());
        let _room = self.permits.acquire().await.map_err(closed)?;
        delay(DelayPoint::Lock).await;
        let mut is_retry = false;
        loop {
            let (mut session, opened) = self.acquire(runtime, opening).await?;
            if let Some(reads) = &mut fence {
                hold_point("password-prepared").await;
                let confirmed = reads.confirm_reads().await;
                plant!("password-not-fenced", let confirmed = Ok(()));
                confirmed?;
                hold_point("password-confirmed").await;
            }
            match session.run(command, self).await {
                // The statements were sent, so they may have run, or may still run.
                Err(
                    DatabaseError::Unreachable(reason)
                    | DatabaseError::Login(reason)
                    | DatabaseError::ConnectionLost(reason),
                ) => {
                    return Err(DatabaseError::ConnectionLost(reason));
                }
                // After a failover, the sessions are still with the former primary. A new session may find the new one.
                Err(failure @ DatabaseError::ReadOnly(_)) => {
                    self.idle.lock().clear();
                    if std::mem::replace(&mut is_retry, true) {
                        return Err(failure);
                    }
                }
                done => {
                    let mut idle = self.idle.lock();
                    if idle.len() < self.connection.max_idle_sessions() {
                        idle.push(IdleSession { session, opened });
                    }
                    return done;
                }
            }
        }
    }
}

/// Reason why a database did not run statements.
#[derive(Debug)]
pub(super) enum DatabaseError {
    /// The database refused the statements; a retry does not help.
    Refused(String),
    /// The database refused the statements because an object is missing, such as the user.
    Missing(String),
    /// The database refused the statements because an object exists already, such as the user.
    Exists(String),
    /// The server accepts no changes, such as a replica; nothing was done.
    ReadOnly(String),
    /// A concurrent change won and nothing was done; a retry helps.
    Conflict(String),
    /// Another session holds a lock for longer than the statements may wait.
    LockTimeout(String),
    /// The database rejected the user or the password.
    Login(String),
    /// The database is unreachable; nothing was done.
    Unreachable(String),
    /// The connection broke while the statements ran, so their result is unknown.
    ConnectionLost(String),
    /// The request failed before the database was contacted.
    NotSent(Error),
}

impl DatabaseError {
    /// Returns whether the server has refused statements, and the session can still be used.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Missing(_) | Self::Exists(_) | Self::Conflict(_) | Self::LockTimeout(_))
    }

    /// Returns the error for a statement that follows others whose changes stay. If the server has become a replica in
    /// between, they must not be repeated.
    pub fn after_changes(self) -> DatabaseError {
        match self {
            DatabaseError::ReadOnly(reason) => DatabaseError::ConnectionLost(reason),
            failure => failure,
        }
    }
}

impl From<Error> for DatabaseError {
    fn from(error: Error) -> DatabaseError {
        DatabaseError::NotSent(error)
    }
}

impl From<DatabaseError> for Error {
    fn from(failure: DatabaseError) -> Error {
        match failure {
            DatabaseError::Refused(reason)
            | DatabaseError::Missing(reason)
            | DatabaseError::Exists(reason)
            | DatabaseError::LockTimeout(reason)
            | DatabaseError::Conflict(reason) => {
                Error::invalid(format!("the database refused the statements: {reason}"))
            }
            DatabaseError::Login(reason) => Error::Unavailable(format!("the database rejected the login: {reason}")),
            DatabaseError::ReadOnly(reason) => Error::Unavailable(format!("the database accepts no changes: {reason}")),
            DatabaseError::Unreachable(reason) => Error::Unavailable(format!("the database is unreachable: {reason}")),
            DatabaseError::ConnectionLost(reason) => {
                Error::Unknown(format!("the connection to the database was lost: {reason}"))
            }
            DatabaseError::NotSent(error) => error,
        }
    }
}

/// Logs in to the database, to check a connection. `is_new_user` also checks that it can end the access of its users.
pub(super) async fn verify_connection(runtime: &Runtime, opening: &ConnectionLogin, is_new_user: bool) -> Result<()> {
    let verified = match Session::open(runtime, &opening.connection, &opening.root.password).await {
        Ok(Session::Mysql(mut session)) if is_new_user => mysql_users::require_process_privilege(&mut session).await,
        Ok(Session::Redis(mut session)) if is_new_user => session.save_users().await,
        opened => opened.map(drop),
    };
    verified.map_err(|failure| {
        let advice = match failure {
            DatabaseError::Unreachable(_) if opening.connection.implies_tls() => {
                "; a connection to another host verifies TLS unless its settings have sslmode or tls"
            }
            _ => "",
        };
        let reason = Error::from(failure);
        Error::invalid(format!("error creating database object: error verifying connection: {reason}{advice}"))
    })
}

/// Runs the statements that `statements` returns for this kind of database.
pub(super) async fn run_statements(
    outside: &mut ExternalContext<'_>,
    database: &str,
    statements: impl FnOnce(&DatabaseKind) -> Result<String, DatabaseError>,
) -> Result<(), DatabaseError> {
    let opening = config::load_for_revocation(outside.data, database).await?;
    let statements = statements(opening.connection.database_kind()?)?;
    if statements.is_empty() {
        return Ok(());
    }
    let sessions = find_pool(outside, &opening);
    sessions.run(outside.runtime, &opening, Command::Statements(&statements), None).await.map(drop)
}

pub(super) async fn run_command(
    outside: &mut ExternalContext<'_>,
    database: &str,
    command: Command<'_>,
) -> Result<Vec<String>, DatabaseError> {
    let opening = config::load_for_revocation(outside.data, database).await?;
    let sessions = find_pool(outside, &opening);
    sessions.run(outside.runtime, &opening, command, None).await
}

/// Shares the scan with the other revocations that are under way.
pub(super) async fn run_scan(
    outside: &mut ExternalContext<'_>,
    database: &str,
    scan: MysqlScan,
    user: &str,
) -> Result<Vec<String>, DatabaseError> {
    let opening = &config::load_for_revocation(outside.data, database).await?;
    let (runtime, sessions) = (outside.runtime, &find_pool(outside, opening));
    let run = move |users: Vec<String>| async move {
        let command = match scan {
            MysqlScan::ListDefiners => Command::Query(mysql_users::LIST_DEFINERS),
            MysqlScan::EndSessions => Command::EndMysqlSessions { users: &users },
        };
        sessions.run(runtime, opening, command, None).await
    };
    match sessions.mysql_scans[scan as usize].run(user, run).await? {
        Some(values) => Ok(values),
        None => run(vec![user.into()]).await,
    }
}

/// Returns whether the former servers of a connection still accept its login. After a failure, they are not tried for ten
/// times as long as that took, so that a silent host does not delay the mount's other leases.
pub(super) async fn is_in_service(outside: &mut ExternalContext<'_>, opening: &ConnectionLogin) -> bool {
    let (runtime, kept) = (outside.runtime, outside.kept);
    let (rest, began) =
        (kept.get_or_default::<Mutex<Duration>>(&format!("{}/rest", opening.name)), runtime.clock.boot());
    if began < *rest.lock() {
        return false;
    }
    let is_open = match opening.connection.plugin_version {
        Some(_) => super::plugin::find_process(outside, opening.clone()).await.is_ok(),
        None => open_session(runtime, opening).await.is_ok(),
    };
    if !is_open {
        *rest.lock() = began + 10 * runtime.clock.boot().saturating_sub(began);
    }
    is_open
}

/// Returns the kind whose escapes keep these texts unchanged. In MySQL, they depend on the SQL mode.
pub(super) async fn find_escapes(
    outside: &mut ExternalContext<'_>,
    database: &str,
    kind: &'static DatabaseKind,
    texts: &[&str],
) -> Result<&'static DatabaseKind, DatabaseError> {
    if kind.protocol != Protocol::Mysql || !texts.iter().any(|text| text.contains('\\')) {
        return Ok(kind);
    }
    match run_command(outside, database, Command::RequireMysqlEscapes).await {
        Err(DatabaseError::Missing(_)) => Ok(&mysql::KIND_WITHOUT_ESCAPES),
        done => done.map(|_| kind),
    }
}

/// Runs a command that sets a stored password, unless this node has lost its leadership or the password is outdated.
pub(super) async fn run_fenced(
    outside: &mut ExternalContext<'_>,
    database: &str,
    command: Command<'_>,
) -> Result<(), DatabaseError> {
    let opening = config::load(outside.data, database).await?;
    let sessions = find_pool(outside, &opening);
    let reads: &mut dyn MountTxn = &mut *outside.data;
    sessions.run(outside.runtime, &opening, command, Some(reads)).await.map(drop)
}

fn find_pool(outside: &ExternalContext<'_>, opening: &ConnectionLogin) -> Arc<SessionPool> {
    let database = opening.name.as_str();
    let kept = outside.kept.get::<SessionPool>(database).filter(|kept| kept.connection == opening.connection);
    kept.unwrap_or_else(|| {
        if let Some(reason) = opening.connection.unsupported_options_message() {
            tracing::warn!(
                mount = outside.mount,
                database,
                reason,
                "cannot keep a restriction in connection_url: connecting without it"
            );
        }
        let sessions = Arc::new(SessionPool::new(opening.connection.clone()));
        outside.kept.put(database, Arc::clone(&sessions));
        sessions
    })
}

/// Returns the certificates of a connection.
pub(super) fn tls_files(connection: &Connection) -> TlsFiles {
    let pem = |text: &str| Some(text.as_bytes().to_vec()).filter(|text| !text.is_empty());
    // The certificate and its key may be one text.
    let client = pem(&connection.tls_certificate).or_else(|| pem(&connection.tls_certificate_key));
    TlsFiles {
        ca_cert_bytes: pem(&connection.tls_ca),
        client_pem: client.map(|chain| (chain.clone(), pem(&connection.private_key).unwrap_or(chain))),
        skip_verify: connection.tls_skip_verify,
        ..TlsFiles::default()
    }
}

/// Returns whether the connection's user has this password, or an error if the database does not say.
pub(super) async fn accepts_password(runtime: &Runtime, connection: &Connection, password: &str) -> Result<bool> {
    match Session::open(runtime, connection, password).await {
        Ok(_) => Ok(true),
        Err(DatabaseError::Login(_)) => Ok(false),
        Err(failure) => Err(failure.into()),
    }
}

/// Opens a session. After a refused login, tries the other passwords too: during a rotation the database may have the
/// next one, and a late statement may have restored an earlier one.
async fn open_session(runtime: &Runtime, opening: &ConnectionLogin) -> Result<Session, DatabaseError> {
    let mut opened = Session::open(runtime, &opening.connection, &opening.root.password).await;
    for other in opening.root.alternatives() {
        if !matches!(opened, Err(DatabaseError::Login(_))) {
            break;
        }
        opened = match Session::open(runtime, &opening.connection, other).await {
            // Keep the error of the current password, which should be the right one.
            Err(DatabaseError::Login(_)) => opened,
            other => other,
        };
    }
    opened
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use holdfast_base::runtime::Stream;

    /// A server that speaks as much of PostgreSQL's protocol as a session needs. It counts its connections, and those
    /// below `replicas` are with a replica.
    #[derive(Clone, Default)]
    struct FakePostgres {
        connections: Arc<AtomicUsize>,
        replicas: Arc<AtomicUsize>,
        /// The last startup message.
        startup: Arc<Mutex<Vec<u8>>>,
    }

    impl FakePostgres {
        async fn start(&self, runtime: &Runtime) -> u16 {
            let listener = runtime.net.listen("127.0.0.1:0").await.unwrap();
            let (port, server) = (listener.local_addr().unwrap().port(), self.clone());
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let number = server.connections.fetch_add(1, SeqCst);
                    tokio::spawn(server.clone().serve(stream, number));
                }
            });
            port
        }

        async fn serve(self, mut stream: Stream, number: usize) -> std::io::Result<()> {
            let message = |kind: u8, body: &[u8]| {
                let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
                [&[kind][..], &length, body].concat()
            };
            let ready = message(b'Z', b"I");
            let mut length = stream.read_u32().await? as usize;
            // The request for TLS, which this server declines.
            if length == 8 {
                stream.read_u32().await?;
                stream.write_all(b"N").await?;
                length = stream.read_u32().await? as usize;
            }
            let mut startup = vec![0; length - 4];
            stream.read_exact(&mut startup).await?;
            *self.startup.lock() = startup;
            stream.write_all(&[message(b'R', &[0; 4]), ready.clone()].concat()).await?;
            while stream.read_u8().await? == b'Q' {
                let mut query = vec![0; stream.read_u32().await? as usize - 4];
                stream.read_exact(&mut query).await?;
                let is_replica = number < self.replicas.load(SeqCst);
                let answer = match query.as_slice() {
                    b"\0" => message(b'I', b""),
                    query if query.starts_with(b"SHOW") && is_replica => message(b'D', b"\0\x01\0\0\0\x02on"),
                    query if query.starts_with(b"SHOW") => message(b'D', b"\0\x01\0\0\0\x03off"),
                    _ if is_replica => message(b'E', b"C25006\0Mcannot execute in a read-only transaction\0\0"),
                    _ => message(b'C', b"SET\0"),
                };
                stream.write_all(&[answer, ready.clone()].concat()).await?;
            }
            Ok(())
        }

        fn connection_count(&self) -> usize {
            self.connections.load(SeqCst)
        }
    }

    fn connection_login(url: String, other: serde_json::Value) -> ConnectionLogin {
        let other = other.as_object().unwrap().clone();
        let connection = Connection { kind: postgres::KIND.name.into(), url, other, ..Connection::default() };
        ConnectionLogin { name: "main".into(), connection, root: config::RootPassword::default() }
    }

    #[tokio::test]
    async fn a_session_with_a_replica_is_replaced() {
        let (runtime, server) = (Runtime::real(), FakePostgres::default());
        let port = server.start(&runtime).await;
        let opening = connection_login(format!("postgresql://root@127.0.0.1:{port}/app?sslmode=disable"), json!({}));
        let sessions = SessionPool::new(opening.connection.clone());
        sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE a"), None).await.unwrap();
        sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE b"), None).await.unwrap();
        assert_eq!(server.connection_count(), 1);
        // The primary became a replica. The name already leads to the new primary.
        server.replicas.store(1, SeqCst);
        sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE c"), None).await.unwrap();
        assert_eq!(server.connection_count(), 2);
        // The name still leads to the replica.
        server.replicas.store(usize::MAX, SeqCst);
        let refused = sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE d"), None).await.unwrap_err();
        assert!(matches!(refused, DatabaseError::ReadOnly(_)), "{refused:?}");
        server.replicas.store(server.connection_count(), SeqCst);
        sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE d"), None).await.unwrap();
    }

    #[tokio::test]
    async fn a_session_ends_after_its_lifetime() {
        for (settings, opened) in [
            (json!({}), 1),
            (json!({ "max_connection_lifetime": "0s" }), 1),
            (json!({ "max_connection_lifetime": "1ns" }), 2),
            (json!({ "max_idle_connections": -1 }), 2),
        ] {
            let (runtime, server) = (Runtime::real(), FakePostgres::default());
            let port = server.start(&runtime).await;
            let opening =
                connection_login(format!("postgresql://root@127.0.0.1:{port}/app?sslmode=disable"), settings.clone());
            let sessions = SessionPool::new(opening.connection.clone());
            sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE a"), None).await.unwrap();
            sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE b"), None).await.unwrap();
            assert_eq!(server.connection_count(), opened, "{settings}");
        }
    }

    #[tokio::test]
    async fn settings_of_a_new_connection_reach_the_server() {
        for sends_settings in [true, false] {
            let (runtime, server) = (Runtime::real(), FakePostgres::default());
            let port = server.start(&runtime).await;
            let url = format!("postgresql://root@127.0.0.1:{port}/app?sslmode=disable&search_path=app");
            let mut opening = connection_login(url, json!({}));
            opening.connection.sends_settings = sends_settings;
            SessionPool::new(opening.connection.clone())
                .run(&runtime, &opening, Command::Statements("CREATE ROLE a"), None)
                .await
                .unwrap();
            let startup = String::from_utf8_lossy(&server.startup.lock()).into_owned();
            assert_eq!(startup.contains("search_path\0app\0"), sends_settings, "{startup}");
            assert!(startup.contains("application_name\0holdfast\0"), "{startup}");
        }
    }

    /// The server has no TLS, and asks for no password.
    #[tokio::test]
    async fn a_server_that_breaks_a_restriction_is_refused() {
        let (runtime, server) = (Runtime::real(), FakePostgres::default());
        let port = server.start(&runtime).await;
        for (parameters, tls_ca, reason) in [
            ("", "", ""),
            ("", "a certificate", "does not support TLS"),
            ("sslmode=disable", "a certificate", "does not support TLS"),
            ("requiressl=1", "", "does not support TLS"),
            ("channel_binding=require", "", "needs a connection with TLS"),
            ("require_auth=scram-sha-256", "", "login method \"none\""),
        ] {
            let mut opening =
                connection_login(format!("postgresql://root@127.0.0.1:{port}/app?{parameters}"), json!({}));
            opening.connection.tls_ca = tls_ca.into();
            let refusal = verify_connection(&runtime, &opening, true)
                .await
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(refusal.contains(reason) && refusal.is_empty() == reason.is_empty(), "{parameters}: {refusal}");
        }
    }

    #[tokio::test]
    async fn the_writable_one_of_several_hosts_is_chosen() {
        let (runtime, server) = (Runtime::real(), FakePostgres::default());
        let port = server.start(&runtime).await;
        server.replicas.store(1, SeqCst);
        let hosts = format!("127.0.0.1:{port},127.0.0.1:{port}");
        let url = format!("postgresql://root@{hosts}/app?sslmode=disable&target_session_attrs=read-write");
        let opening = connection_login(url, json!({}));
        let sessions = SessionPool::new(opening.connection.clone());
        sessions.run(&runtime, &opening, Command::Statements("CREATE ROLE a"), None).await.unwrap();
        assert_eq!(server.connection_count(), 2);
    }
}
