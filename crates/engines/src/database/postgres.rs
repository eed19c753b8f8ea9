//! PostgreSQL. `postgres-protocol`, on which the usual drivers are built, encodes the messages. The few messages needed
//! are exchanged here, over connections that this server opens itself (PostgreSQL's documentation, "Message Flow").

use std::time::Duration;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend;
use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::config::Connection;
use super::postgres_url::{ConnectTarget, SCRAM, SslMode, parse};
use super::sessions::{DatabaseError, DatabaseKind, Protocol, tls_files};
use super::split::{Dialect, take_statement};
use super::statements::fill_login;
use holdfast_base::runtime::{Pool, Runtime, Stream};
use holdfast_outbound::{TlsFiles, tls};

/// Removes a user with its rights and sessions. The search path is fixed, because the user may have overloaded a function.
/// The statement waits for the end of the sessions, which may still commit a table, and which delete their temporary ones.
///
/// A user that owns lasting objects becomes a role `v-owner-...` without a login instead. Views, foreign keys and functions
/// work with the rights of their owner: an owner with fewer would break them, and one with more would run the user's code.
/// That role keeps its rights, so the statement waits for logins that were under way, and fails if it cannot end a session.
///
/// `DROP OWNED` needs the rights of both the user and its grantor, so a connection's user with `NOINHERIT` inherits within
/// the transaction. Up to PostgreSQL 15 that is an attribute of a role, and later one of each membership.
///
/// The first transaction stops new sessions. It ends with `END`, because the statements after a `COMMIT` are sent singly.
pub(super) const DROP_USER: &str = "BEGIN;
SET LOCAL lock_timeout = '1s';
SET LOCAL search_path = pg_catalog, pg_temp;
DO $holdfast$ DECLARE who text := '{{name}}'; BEGIN \
  IF pg_is_in_recovery() THEN RAISE read_only_sql_transaction USING MESSAGE = 'this server is a replica'; END IF; \
  IF EXISTS (SELECT 1 FROM pg_roles WHERE rolname = who) THEN EXECUTE format('ALTER ROLE %I NOLOGIN', who); END IF; \
END $holdfast$;
END;
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL statement_timeout = '30s';
SET LOCAL lock_timeout = '1s';
DO $holdfast$ DECLARE who text := '{{name}}'; id oid; is_member bool := false; disinherit text := 'SELECT'; BEGIN \
  SELECT oid INTO id FROM pg_roles WHERE rolname = who; \
  IF id IS NULL THEN RETURN; END IF; \
  IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = CURRENT_USER) THEN \
    is_member := pg_has_role(id, CURRENT_USER, 'MEMBER'); \
    IF is_member THEN EXECUTE format('REVOKE %I FROM %I', CURRENT_USER, who); END IF; \
    EXECUTE format('GRANT %I TO CURRENT_USER', who); \
  END IF; \
  IF NOT pg_has_role(id, 'USAGE') THEN \
    IF current_setting('server_version_num')::int < 160000 THEN \
      ALTER ROLE CURRENT_USER INHERIT; \
      disinherit := 'ALTER ROLE CURRENT_USER NOINHERIT'; \
    ELSE \
      EXECUTE format('GRANT %I TO CURRENT_USER WITH INHERIT TRUE', who); \
      disinherit := format('GRANT %I TO CURRENT_USER WITH INHERIT FALSE', who); \
    END IF; \
  END IF; \
  BEGIN LOOP \
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE usesysid = id; \
    EXIT WHEN NOT FOUND; \
    PERFORM pg_sleep(0.02), pg_stat_clear_snapshot(); \
  END LOOP; EXCEPTION WHEN insufficient_privilege THEN NULL; END; \
  IF EXISTS (SELECT 1 FROM pg_shdepend WHERE refobjid = id AND deptype = 'o' \
    AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)) THEN \
    PERFORM pg_sleep(1), pg_stat_clear_snapshot(); \
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE usesysid = id; \
    EXECUTE disinherit; \
    IF is_member THEN \
      EXECUTE format('REVOKE %I FROM CURRENT_USER', who); \
      EXECUTE format('GRANT %I TO %I', CURRENT_USER, who); \
    END IF; \
    EXECUTE format('ALTER ROLE %I NOLOGIN PASSWORD NULL', who); \
    EXECUTE format('ALTER ROLE %I RENAME TO %I', who, format('v-owner-%s-%s', id, who)::name); \
    RETURN; \
  END IF; \
  IF EXISTS (SELECT 1 FROM pg_shdepend WHERE refobjid = id AND classid <> 'pg_auth_members'::regclass) THEN \
    EXECUTE format('DROP OWNED BY %I', who); \
  END IF; \
  EXECUTE disinherit; \
  EXECUTE format('DROP ROLE %I', who); \
END $holdfast$";

/// The queries of all other users queue behind a statement that waits for an exclusive lock, as `REASSIGN OWNED` does.
pub(super) const LIMIT_LOCK_WAIT: &str = "SET LOCAL lock_timeout = '1s'";

pub(super) const LOCK_USER: &str = r#"ALTER ROLE "{{name}}" NOLOGIN"#;

/// Ending a user's sessions may need its role. The exception takes back the memberships for that, but not the signals.
pub(super) const END_SESSIONS: &str = "SET LOCAL search_path = pg_catalog, pg_temp;
DO $holdfast$ DECLARE who name := '{{name}}'; BEGIN \
  IF NOT pg_has_role('pg_signal_backend', 'USAGE') THEN \
    IF pg_has_role(who, CURRENT_USER, 'MEMBER') THEN EXECUTE format('REVOKE %I FROM %I', CURRENT_USER, who); END IF; \
    EXECUTE format('GRANT %I TO CURRENT_USER', who); \
    EXECUTE format('SET LOCAL ROLE %I', who); \
  END IF; \
  PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = who; \
  RAISE raise_exception; \
EXCEPTION WHEN raise_exception THEN NULL; \
END $holdfast$";

/// Generated names have no quotes or backslashes.
pub(super) fn find_user_query(user: &str) -> String {
    format!("SELECT rolname FROM pg_catalog.pg_roles WHERE rolname = '{}'", (KIND.quote)(user))
}

/// Returns a query for what is left of a user's access. Every user may read these views.
pub(super) fn find_access_query(user: &str) -> String {
    let user = (KIND.quote)(user);
    format!(
        "SELECT 'a login' FROM pg_catalog.pg_roles WHERE rolname = '{user}' AND rolcanlogin AND (rolvaliduntil > now()) IS NOT FALSE \
         UNION SELECT 'a session' FROM pg_catalog.pg_stat_activity WHERE usename = '{user}'"
    )
}

pub(super) const KIND: DatabaseKind = DatabaseKind {
    name: "postgresql-database-plugin",
    protocol: Protocol::Postgres,
    username: r#"{{printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 63}}"#,
    // PostgreSQL truncates longer names, so the user's name would differ from the name in its lease.
    username_max: 63,
    renew: r#"ALTER ROLE "{{name}}" VALID UNTIL '{{expiration}}'"#,
    set_password: r#"ALTER ROLE "{{name}}" WITH PASSWORD '{{password}}'"#,
    quote: |text| text.replace('\'', "''"),
    quote_name: |name| name.replace('"', "\"\""),
};

/// Makes the server give up a statement after 30 seconds, so that it cannot take effect after this
/// server has stopped waiting.
const PATIENCE: &str = "SET LOCAL statement_timeout = '30s';\n";

/// Maximum tries of a transaction that conflicts with others. Needs no pause: each conflict means
/// that another transaction succeeded.
const ATTEMPTS: u32 = 20;

/// Maximum tries of a transaction that waits too long for a lock. The queries behind it run between two tries.
const LOCK_ATTEMPTS: u32 = 3;

/// Timeout for name resolution, connection and login.
const OPEN: Duration = Duration::from_secs(10);

/// Maximum size of an answer from the server; its answers are short.
const ANSWER_MAX: usize = 1 << 20;

/// A session with a server. Never reuse a session after an unfinished exchange: its late answer would count as the
/// answer to the next request.
pub(super) struct Session {
    stream: Stream,
    /// Bytes received of the next message.
    read: BytesMut,
    /// Whether the last statements have left a transaction open.
    is_in_transaction: bool,
    /// Whether the server has asked for the password or accepted the user, so that `pg_hba.conf` allows the connection.
    is_admitted: bool,
}

impl Session {
    /// Connects and logs in to the first host that is up, and that accepts changes if the URL requires it.
    pub async fn open(runtime: &Runtime, connection: &Connection, password: &str) -> Result<Session, DatabaseError> {
        let mut target = parse(&connection.url).map_err(DatabaseError::Refused)?;
        for text in [&mut target.user, &mut target.password, &mut target.database] {
            *text = fill_login(text, &connection.username, password)?;
        }
        if connection.implies_tls() {
            target.mode = SslMode::VerifyAuthority;
        }
        if !connection.sends_settings {
            target.settings.clear();
        }
        target.settings.entry("application_name".into()).or_insert_with(|| "holdfast".into());
        // Every host has the same share of the time, so that a silent host leaves time for the next one.
        let share = OPEN / u32::try_from(target.hosts.len()).unwrap_or(1).max(1);
        let mut last = DatabaseError::Unreachable("connection_url has no host".into());
        for (host, port) in &target.hosts {
            let opened =
                tokio::time::timeout(share, Session::connect_to_host(runtime, connection, &target, host, *port)).await;
            let silent = |_| Err(DatabaseError::Unreachable(format!("no answer within {} seconds", share.as_secs())));
            match opened.unwrap_or_else(silent) {
                Err(failure @ (DatabaseError::Unreachable(_) | DatabaseError::ReadOnly(_))) => last = failure,
                done => return done,
            }
        }
        Err(last)
    }

    async fn connect_to_host(
        runtime: &Runtime,
        connection: &Connection,
        target: &ConnectTarget,
        host: &str,
        port: u16,
    ) -> Result<Session, DatabaseError> {
        let secured = start_tls(runtime, connection, target, connect(runtime, host, port).await?, host).await;
        let (failure, may_try_plain) = match secured {
            Ok((stream, certificate)) => {
                let mut session = Session::new(stream);
                match session.log_in(runtime, target, certificate.as_deref()).await {
                    Ok(()) => return session.check_writable(target, host, port).await,
                    // Only a refusal by `pg_hba.conf` counts. A wrong password is not sent again without TLS, and a server
                    // that is busy or starting must not leave a session without TLS in the pool.
                    Err(failure) => {
                        let is_refused = matches!(failure, DatabaseError::Login(_)) && !session.is_admitted;
                        (failure, certificate.is_some() && is_refused)
                    }
                }
            }
            // A certificate that the given CA has not signed is no reason to go on without TLS.
            Err(failure) => (failure, target.ca_cert.is_none()),
        };
        let is_of_server = matches!(failure, DatabaseError::Login(_) | DatabaseError::Unreachable(_));
        if !(may_try_plain && is_of_server && allows_plain_text(connection, target)) {
            return Err(failure);
        }
        let mut session = Session::new(connect(runtime, host, port).await?);
        match session.log_in(runtime, target, None).await {
            Ok(()) => session.check_writable(target, host, port).await,
            Err(plain) => Err(if session.is_admitted { plain } else { failure }),
        }
    }

    fn new(stream: Stream) -> Session {
        Session { stream, read: BytesMut::new(), is_in_transaction: false, is_admitted: false }
    }

    async fn check_writable(mut self, target: &ConnectTarget, host: &str, port: u16) -> Result<Session, DatabaseError> {
        if let Some((query, expected)) = target.writable
            && self.query_first_value(query).await? != expected
        {
            return Err(DatabaseError::ReadOnly(format!("{host}:{port} is a replica, or read-only")));
        }
        Ok(self)
    }

    /// Returns whether the server still answers.
    pub async fn is_open(&mut self) -> bool {
        self.query_first_value("").await.is_ok()
    }

    /// Runs the statements in one transaction. If they contain `COMMIT`, the later ones run one by one, as in Vault:
    /// `CREATE DATABASE` works only so. No transaction stays open, because the next request would decide about its
    /// changes.
    pub async fn run(&mut self, statements: &str) -> Result<(), DatabaseError> {
        let mut later = statements;
        while take_statement(&mut later, Dialect::Postgres).is_some_and(|statement| !is_commit(statement)) {}
        self.run_with_retries(&format!("{PATIENCE}{}", &statements[..statements.len() - later.len()])).await?;
        while let Some(statement) = take_statement(&mut later, Dialect::Postgres) {
            self.run_with_retries(statement).await.map_err(DatabaseError::after_changes)?;
        }
        match self.is_in_transaction {
            true => self.query_first_value("COMMIT").await.map(drop),
            false => Ok(()),
        }
    }

    async fn run_with_retries(&mut self, statements: &str) -> Result<(), DatabaseError> {
        // A rollback also takes back the earlier statements of an open transaction.
        let mut attempts = if self.is_in_transaction { 1 } else { ATTEMPTS };
        let mut lock_attempts = LOCK_ATTEMPTS;
        loop {
            let done = self.query_first_value(statements).await.map(drop);
            if done.as_ref().is_err_and(DatabaseError::is_refusal) {
                // Statements with their own BEGIN leave a failed transaction open, which would
                // reject all later statements.
                self.query_first_value("ROLLBACK").await?;
            }
            attempts -= 1;
            match done {
                Err(DatabaseError::Conflict(_)) if attempts > 0 => {}
                Err(DatabaseError::LockTimeout(_)) if attempts > 0 && lock_attempts > 1 => lock_attempts -= 1,
                done => return done,
            }
        }
    }

    /// Runs statements, and returns the first value of their result; empty if there is none.
    pub async fn query_first_value(&mut self, statements: &str) -> Result<String, DatabaseError> {
        let mut message = BytesMut::new();
        frontend::query(statements, &mut message).map_err(unreachable_error)?;
        self.write_message(&message).await?;
        self.read_until_ready().await
    }

    /// Logs in. `certificate` is that of the server, if the connection has TLS.
    async fn log_in(
        &mut self,
        runtime: &Runtime,
        target: &ConnectTarget,
        certificate: Option<&[u8]>,
    ) -> Result<(), DatabaseError> {
        let binding = match (target.binds_channel, certificate) {
            (false, _) => ChannelBinding::unsupported(),
            (true, Some(certificate)) => ChannelBinding::tls_server_end_point(channel_binding_hash(certificate)),
            (true, None) => {
                return Err(DatabaseError::Refused("channel_binding=require needs a connection with TLS".into()));
            }
        };
        let mut message = BytesMut::new();
        let database = if target.database.is_empty() { &target.user } else { &target.database };
        let settings = [("user", target.user.as_str()), ("database", database), ("client_encoding", "UTF8")];
        let more = target.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        frontend::startup_message(settings.into_iter().chain(more), &mut message).map_err(unreachable_error)?;
        self.write_message(&message).await?;
        let mut scram = ScramSha256::new(target.password.as_bytes(), binding);
        let first = scram.message().to_vec();
        let mechanism = if target.binds_channel { SCRAM_SHA_256_PLUS } else { SCRAM_SHA_256 };
        // The method that is complete. SCRAM is complete only after the server's proof.
        let mut complete = "none";
        loop {
            let mut answer = BytesMut::new();
            let message = self.read_message().await?;
            let method = match &message {
                Message::AuthenticationOk => Some(complete),
                Message::AuthenticationCleartextPassword => Some("password"),
                Message::AuthenticationMd5Password(_) => Some("md5"),
                Message::AuthenticationSasl(_) | Message::AuthenticationSaslContinue(_) => Some(SCRAM),
                _ => None,
            };
            if let Some(method) = method.filter(|method| !target.allows_method(method)) {
                return Err(DatabaseError::Refused(format!(
                    "the server uses the login method {method:?}, which require_auth or channel_binding forbids"
                )));
            }
            self.is_admitted |= method.is_some();
            complete = method.filter(|method| *method != SCRAM).unwrap_or(complete);
            match message {
                Message::AuthenticationOk => return self.read_until_ready().await.map(drop),
                Message::AuthenticationCleartextPassword => {
                    frontend::password_message(target.password.as_bytes(), &mut answer)
                }
                Message::AuthenticationMd5Password(asked) => {
                    let hash = md5_hash(target.user.as_bytes(), target.password.as_bytes(), asked.salt());
                    frontend::password_message(hash.as_bytes(), &mut answer)
                }
                Message::AuthenticationSasl(_) => frontend::sasl_initial_response(mechanism, &first, &mut answer),
                Message::AuthenticationSaslContinue(said) => {
                    let challenge = said.data().to_vec();
                    let hash = move || scram.update(&challenge).map(|()| scram);
                    // The database chooses the number of rounds.
                    let hashed =
                        if runtime.is_sandboxed() { runtime.offload.run(Pool::Compute, hash).await } else { hash() };
                    scram = hashed.map_err(unreachable_error)?;
                    frontend::sasl_response(scram.message(), &mut answer)
                }
                // The server proves that it knows the password too.
                Message::AuthenticationSaslFinal(said) => {
                    scram.finish(said.data()).map_err(unreachable_error)?;
                    complete = SCRAM;
                    continue;
                }
                Message::ErrorResponse(error) => return Err(classify_error(error.fields())),
                _ => {
                    return Err(DatabaseError::Refused(
                        "the server requires a login method that is not supported".into(),
                    ));
                }
            }
            .map_err(unreachable_error)?;
            self.write_message(&answer).await?;
        }
    }

    /// Reads messages until the server is ready for the next command. Returns the first error, or the first value of a
    /// result.
    async fn read_until_ready(&mut self) -> Result<String, DatabaseError> {
        let mut done = Ok(String::new());
        loop {
            match self.read_message().await? {
                Message::ReadyForQuery(ready) => {
                    self.is_in_transaction = ready.status() != b'I';
                    return done;
                }
                Message::ErrorResponse(error) if done.is_ok() => {
                    done = Err(classify_error(error.fields()));
                    // The server closes the connection after such an error, so no further message follows.
                    if matches!(done, Err(DatabaseError::Unreachable(_) | DatabaseError::Login(_))) {
                        return done;
                    }
                }
                Message::DataRow(row) => {
                    let value = row
                        .ranges()
                        .next()
                        .map_err(unreachable_error)?
                        .flatten()
                        .and_then(|range| row.buffer().get(range));
                    if let (Ok(first), Some(value)) = (&mut done, value)
                        && first.is_empty()
                    {
                        *first = String::from_utf8_lossy(value).into_owned();
                    }
                }
                _ => {}
            }
        }
    }

    async fn read_message(&mut self) -> Result<Message, DatabaseError> {
        loop {
            // The parser allocates the announced length at once, which can be 4 GiB.
            if let Some(&[_, a, b, c, d]) = self.read.first_chunk::<5>()
                && u32::from_be_bytes([a, b, c, d]) as usize > ANSWER_MAX
            {
                return Err(DatabaseError::Unreachable("the server's answer is longer than 1 MiB".into()));
            }
            if let Some(message) = Message::parse(&mut self.read).map_err(unreachable_error)? {
                return Ok(message);
            }
            if self.stream.read_buf(&mut self.read).await.map_err(unreachable_error)? == 0 {
                return Err(DatabaseError::Unreachable("the server has closed the connection".into()));
            }
        }
    }

    async fn write_message(&mut self, message: &[u8]) -> Result<(), DatabaseError> {
        self.stream.write_all(message).await.map_err(unreachable_error)?;
        self.stream.flush().await.map_err(unreachable_error)
    }
}

fn is_commit(statement: &str) -> bool {
    statement.split_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case("COMMIT"))
}

/// Returns the hash of the server's certificate for channel binding: by the hash function of its signature, but at least
/// SHA-256 (RFC 5929, section 4.1).
fn channel_binding_hash(certificate: &[u8]) -> Vec<u8> {
    let hash = X509Certificate::from_der(certificate).ok().map(|(_, read)| {
        match SignatureAlgorithm::try_from(&read.signature_algorithm) {
            Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => parameters.hash_algorithm_oid().to_id_string(),
            _ => read.signature_algorithm.algorithm.to_id_string(),
        }
    });
    // With RSA, with ECDSA, and the hash function itself.
    match hash.as_deref() {
        Some("1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" | "2.16.840.1.101.3.4.2.2") => {
            Sha384::digest(certificate).to_vec()
        }
        Some("1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" | "2.16.840.1.101.3.4.2.3") => {
            Sha512::digest(certificate).to_vec()
        }
        _ => Sha256::digest(certificate).to_vec(),
    }
}

async fn connect(runtime: &Runtime, host: &str, port: u16) -> Result<Stream, DatabaseError> {
    let failed = |address: &str, error: std::io::Error| DatabaseError::Unreachable(format!("{address}: {error}"));
    if host.starts_with('/') {
        let path = format!("{host}/.s.PGSQL.{port}");
        return runtime.net.connect_unix(path.as_ref()).await.map_err(|error| failed(&path, error));
    }
    let is_bare = host.contains(':') && !host.starts_with('[');
    let address = if is_bare { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    runtime.net.connect(&address).await.map_err(|error| failed(&address, error))
}

/// Returns whether the connection may try plain text after TLS has failed, as `libpq` does for `prefer` and `allow`.
fn allows_plain_text(connection: &Connection, target: &ConnectTarget) -> bool {
    target.mode == SslMode::Prefer && !connection.requires_tls() && !target.binds_channel && !target.needs_tls13
}

/// Returns the connection, and the server's certificate if the connection has TLS.
async fn start_tls(
    runtime: &Runtime,
    connection: &Connection,
    target: &ConnectTarget,
    mut stream: Stream,
    host: &str,
) -> Result<(Stream, Option<Vec<u8>>), DatabaseError> {
    if host.starts_with('/') || target.mode == SslMode::Never && !connection.requires_tls() {
        return Ok((stream, None));
    }
    let mut asked = BytesMut::new();
    frontend::ssl_request(&mut asked);
    stream.write_all(&asked).await.map_err(unreachable_error)?;
    stream.flush().await.map_err(unreachable_error)?;
    match stream.read_u8().await.map_err(unreachable_error)? {
        b'S' => {}
        b'N' if target.mode == SslMode::Prefer && !connection.requires_tls() => return Ok((stream, None)),
        _ => return Err(DatabaseError::Unreachable("the server does not support TLS".into())),
    }
    let config =
        tls::build_config(runtime, &tls_files_for(connection, target)).await.map_err(DatabaseError::Refused)?;
    let name = if connection.tls_server_name.is_empty() { host } else { &connection.tls_server_name };
    let secured =
        tls::handshake(config, name.trim_matches(['[', ']']), stream).await.map_err(DatabaseError::Unreachable)?;
    if target.needs_tls13 && !secured.is_tls13 {
        return Err(DatabaseError::Unreachable(
            "the server does not support TLS 1.3, which ssl_min_protocol_version requires".into(),
        ));
    }
    Ok((secured.stream, Some(secured.certificate)))
}

/// Returns the certificates of a connection, and how to verify the server's.
fn tls_files_for(connection: &Connection, target: &ConnectTarget) -> TlsFiles {
    let knows_whom_to_trust = target.ca_cert.is_some() || !connection.tls_ca.is_empty();
    let is_lax = matches!(target.mode, SslMode::Prefer | SslMode::Require) && !knows_whom_to_trust;
    let ignores_name = matches!(target.mode, SslMode::Prefer | SslMode::Require | SslMode::VerifyAuthority);
    TlsFiles {
        ca_cert: target.ca_cert.clone(),
        client_cert: target.client_cert.clone(),
        client_key: target.client_key.clone(),
        skip_verify: connection.tls_skip_verify || is_lax,
        // As in libpq. An operator who gives the name wants it checked. Without a CA of the operator, the system's are
        // trusted, from which anybody can get a certificate, so the name must be right.
        any_name: knows_whom_to_trust && ignores_name && connection.tls_server_name.is_empty(),
        ..tls_files(connection)
    }
}

/// Classifies an error by the class of its code (PostgreSQL's documentation, "Error Codes").
fn classify_error(mut fields: ErrorFields<'_>) -> DatabaseError {
    let (mut code, mut said) = (String::new(), String::new());
    while let Ok(Some(field)) = fields.next() {
        let text = || String::from_utf8_lossy(field.value_bytes()).into_owned();
        match field.type_() {
            b'C' => code = text(),
            b'M' => said = text(),
            _ => {}
        }
    }
    match code.get(..2) {
        Some("28") => DatabaseError::Login(said),
        // PgBouncer has one code for all its errors, and does not translate their texts.
        _ if code == "08P01" && said.contains("authentication failed") => DatabaseError::Login(said),
        // The server is a replica, or read-only.
        _ if code == "25006" => DatabaseError::ReadOnly(said),
        // The object does not exist: the user, or an object that the user had rights to.
        _ if code == "42704" => DatabaseError::Missing(said),
        // The object exists, or another transaction has just created a user with this name.
        _ if code == "42710" || code == "23505" && said.contains("pg_authid_rolname_index") => {
            DatabaseError::Exists(said)
        }
        // Another transaction changed the same rows; the rights to a table are a row too. "tuple concurrently ..." has
        // no code of its own, so its text is compared.
        Some("40") => DatabaseError::Conflict(said),
        _ if said.starts_with("tuple concurrently ") => DatabaseError::Conflict(said),
        _ if code == "55P03" => DatabaseError::LockTimeout(said),
        // The server is starting, stopping or out of resources: temporary.
        Some("08" | "53" | "57") => DatabaseError::Unreachable(said),
        _ => DatabaseError::Refused(said),
    }
}

fn unreachable_error(error: std::io::Error) -> DatabaseError {
    DatabaseError::Unreachable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections of earlier releases rely on this, and their leases could not be revoked otherwise.
    #[test]
    fn a_server_name_alone_demands_no_verification() {
        let named = Connection { tls_server_name: "db".into(), ..Connection::default() };
        assert!(!named.requires_tls());
        assert!(tls_files_for(&named, &parse("host=db sslmode=require").unwrap()).skip_verify);
        assert!(!tls_files_for(&named, &parse("host=db sslmode=verify-full").unwrap()).skip_verify);
    }

    #[test]
    fn any_name_is_accepted_only_from_a_given_authority() {
        let own = Connection { tls_ca: "a certificate".into(), ..Connection::default() };
        for (connection, url, any_name) in [
            (Connection::default(), "host=db sslmode=verify-ca", false),
            (Connection::default(), "host=db sslmode=verify-ca sslrootcert=/ca.pem", true),
            (Connection { tls_server_name: "db".into(), ..own.clone() }, "host=db sslmode=require", false),
            (own.clone(), "host=db", true),
            (Connection::default(), "host=db sslrootcert=/ca.pem", true),
            (own, "host=db sslmode=verify-ca", true),
            (Connection::default(), "host=db sslmode=verify-full sslrootcert=/ca.pem", false),
        ] {
            let files = tls_files_for(&connection, &parse(url).unwrap());
            assert_eq!((files.any_name, files.skip_verify), (any_name, false), "{url}");
        }
    }

    #[tokio::test]
    async fn a_long_message_is_refused_before_its_memory_is_allocated() {
        let mut session = Session::new(Box::new(std::io::Cursor::new(vec![b'R', 1, 0, 0, 0])));
        let read = session.read_message().await;
        assert!(matches!(read, Err(DatabaseError::Unreachable(reason)) if reason.contains("1 MiB")));
        assert!(session.read.capacity() < ANSWER_MAX);
    }
}
