//! MariaDB and MySQL. `mysql_common` encodes the packets. The drivers cannot use a connection that this server opened,
//! so the few packets needed are exchanged here (client/server protocol: connection phase, text protocol).

use std::time::Duration;

use mysql_common::constants::{CapabilityFlags, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, ErrPacket, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::config::{Connection, Servers};
use super::mysql_users;
use super::sessions::{DatabaseError, DatabaseKind, Protocol, tls_files};
use super::split::{Dialect, take_statement};
use super::statements::{decode_url_part, fill_login};
use holdfast_base::runtime::{Runtime, Stream};
use holdfast_outbound::tls;

/// The highest `max_connections` of a server. No result has more rows than there are sessions.
const ROWS_MAX: usize = 100_000;

pub(super) const KIND: DatabaseKind = DatabaseKind {
    name: "mysql-database-plugin",
    protocol: Protocol::Mysql,
    username: r#"{{printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time) | truncate 32}}"#,
    username_max: 32,
    renew: "",
    set_password: "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'",
    quote,
    quote_name: quote,
};

pub(super) fn quote(text: &str) -> String {
    text.replace('\\', r"\\").replace('\'', "''")
}

/// The escapes for a session with the SQL mode `NO_BACKSLASH_ESCAPES`.
pub(super) static KIND_WITHOUT_ESCAPES: DatabaseKind =
    DatabaseKind { quote: |text| text.replace('\'', "''"), quote_name: |name| name.replace('\'', "''"), ..KIND };

/// The same defaults under Vault's plugin names for servers with short user names.
pub(super) const fn kind_with_short_usernames(name: &'static str) -> DatabaseKind {
    let username = r#"{{printf "v-%s-%s" (.RoleName | truncate 4) (random 20) | truncate 16}}"#;
    DatabaseKind { name, username, username_max: 16, ..KIND }
}

/// Makes the server give up a statement that waits longer for a lock, such as a backup's, so that it cannot take effect
/// after this server has stopped waiting.
const PATIENCE: &str = "SET SESSION lock_wait_timeout = 30";

/// Timeout for name resolution, connection and login.
const OPEN: Duration = Duration::from_secs(10);

/// Maximum size of a packet from the server; its answers are short.
const PACKET_MAX: usize = 1 << 20;

const QUERY: u8 = 3;
const PING: u8 = 14;

/// `utf8mb4`.
const COLLATION: u8 = 45;

/// A session with a server. Never reuse a session after an unfinished exchange: its late answer would count as the
/// answer to the next request.
pub(super) struct Session {
    stream: Stream,
    /// Number of the next packet in an exchange.
    next: u8,
    /// State of the session after the last result.
    status: StatusFlags,
    pub is_mariadb: bool,
    /// Whether this session is known to have the privilege `PROCESS`.
    pub sees_other_sessions: bool,
    /// A session keeps the global privileges of its login, so a grant needs a new one.
    pub lacks_privilege: bool,
}

/// Address and login of a server, from the connection string.
#[derive(Debug, PartialEq, Eq)]
struct ConnectTarget {
    /// `host:port`, or the path of a Unix socket.
    address: String,
    is_socket: bool,
    /// User and password; may contain `{{username}}` and `{{password}}`.
    user: String,
    password: String,
    database: String,
    /// The parameter `tls`: `true`, `skip-verify`, `preferred` or `false`.
    tls: String,
    /// System variables for the session, with values in SQL.
    settings: Vec<(String, String)>,
    /// Parameters that restrict the login in a way that is not supported.
    unsupported: Vec<&'static str>,
}

/// Parameters for clients (documentation of go-sql-driver, "Parameters"). All others are system variables. Apart from
/// `tls`, `serverPubKey` and `allowNativePasswords`, they may be ignored: they allow more than this server does, or they
/// concern times and the values of results.
const OF_CLIENTS: [&str; 25] = [
    "allowAllFiles",
    "allowCleartextPasswords",
    "allowFallbackToPlaintext",
    "allowNativePasswords",
    "allowOldPasswords",
    "charset",
    "checkConnLiveness",
    "clientFoundRows",
    "collation",
    "columnsWithAlias",
    "compress",
    "connectionAttributes",
    "interpolateParams",
    "loc",
    "maxAllowedPacket",
    "multiStatements",
    "parseTime",
    "readTimeout",
    "rejectReadOnly",
    "serverPubKey",
    "strict",
    "timeTruncate",
    "timeout",
    "tls",
    "writeTimeout",
];

impl Session {
    /// Connects and logs in.
    pub async fn open(runtime: &Runtime, connection: &Connection, password: &str) -> Result<Session, DatabaseError> {
        let opened = async {
            let place = parse_dsn(&connection.url).map_err(DatabaseError::Refused)?;
            let settings = place.settings.clone();
            let mut session = log_in(runtime, connection, place, password).await?;
            session.run(PATIENCE).await?;
            for (name, value) in settings.iter().filter(|_| connection.sends_settings) {
                session.run(&format!("SET {name} = {value}")).await?;
            }
            Ok(session)
        };
        tokio::time::timeout(OPEN, opened)
            .await
            .map_err(|_| DatabaseError::Unreachable("no answer within 10 seconds".into()))?
    }

    /// Returns whether the server still answers.
    pub async fn is_open(&mut self) -> bool {
        !self.lacks_privilege && self.send_command(&[PING]).await.is_ok_and(|answer| answer.first() == Some(&0))
    }

    /// Runs the statements one by one. If one fails, the earlier ones stay in effect, except within a transaction. No
    /// transaction stays open, because the next request would decide about its changes.
    pub async fn run(&mut self, statements: &str) -> Result<(), DatabaseError> {
        self.run_sparing(statements, None).await.map(drop)
    }

    /// Like [`Session::run`], but skips each `DROP USER` while `definer` may have objects, and returns the reason.
    pub async fn run_sparing(
        &mut self,
        statements: &str,
        definer: Option<&str>,
    ) -> Result<Option<String>, DatabaseError> {
        match self.run_each(statements, definer).await {
            Ok(reason) if self.status.contains(StatusFlags::SERVER_STATUS_IN_TRANS) => {
                self.query("COMMIT").await.map(|_| reason).map_err(DatabaseError::after_changes)
            }
            // An error has no status, and a procedure may have begun a transaction.
            Err(failure) if failure.is_refusal() => self.query("ROLLBACK").await.and(Err(failure)),
            done => done,
        }
    }

    pub fn has_escapes(&self) -> bool {
        !self.status.contains(StatusFlags::SERVER_STATUS_NO_BACKSLASH_ESCAPES)
    }

    async fn run_each(&mut self, mut statements: &str, definer: Option<&str>) -> Result<Option<String>, DatabaseError> {
        let (mut is_first, mut reason) = (true, None);
        while let Some(statement) = take_statement(&mut statements, Dialect::Mysql { has_escapes: self.has_escapes() })
        {
            if let Some(user) = definer.filter(|_| mysql_users::begins_with(statement, ["DROP", "USER"])) {
                reason = mysql_users::find_reason_to_keep(self.query(mysql_users::LIST_DEFINERS).await, user)?;
                if reason.is_some() {
                    continue;
                }
            }
            let done = self.query_rows(statement, |_| {}).await;
            done.map_err(|failure| if is_first { failure } else { failure.after_changes() })?;
            is_first = false;
        }
        Ok(reason)
    }

    /// Runs one statement, and returns the first value of each row.
    pub async fn query(&mut self, statement: &str) -> Result<Vec<String>, DatabaseError> {
        let mut values = Vec::new();
        self.query_rows(statement, |row| {
            let value = ParseBuf(row).checked_eat_lenenc_str().filter(|it| values.len() < ROWS_MAX && it.len() <= 512);
            values.extend(value.and_then(|value| str::from_utf8(value).ok()).map(String::from));
        })
        .await?;
        Ok(values)
    }

    /// Runs one statement. A procedure has one result for each `SELECT`, and a last one for itself.
    async fn query_rows(&mut self, statement: &str, mut on_row: impl FnMut(&[u8]) + Send) -> Result<(), DatabaseError> {
        let mut packet = self.send_command(&[&[QUERY], statement.as_bytes()].concat()).await?;
        loop {
            let status = match packet.split_first() {
                Some((0xff, _)) => return Err(parse_statement_error(&packet)),
                // The status follows the number of changed rows and the last id.
                Some((0, fields)) => {
                    let mut fields = ParseBuf(fields);
                    let numbers = fields.checked_eat_lenenc_int().and_then(|_| fields.checked_eat_lenenc_int());
                    numbers.and_then(|_| fields.checked_eat_u16_le())
                }
                // First the columns, then the rows.
                _ => {
                    self.read_to_end_packet(&mut |_| {}).await?;
                    Some(self.read_to_end_packet(&mut on_row).await?)
                }
            };
            let status =
                status.ok_or_else(|| DatabaseError::Unreachable("the server sent an unknown answer".into()))?;
            self.status = StatusFlags::from_bits_truncate(status);
            if !self.status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) {
                return Ok(());
            }
            packet = self.read_packet().await?;
        }
    }

    /// Returns the status in the next end packet.
    async fn read_to_end_packet(&mut self, on_packet: &mut (dyn FnMut(&[u8]) + Send)) -> Result<u16, DatabaseError> {
        loop {
            let packet = self.read_packet().await?;
            match packet[..] {
                [0xff, ..] => return Err(parse_statement_error(&packet)),
                [0xfe, _, _, low, high] => return Ok(u16::from_le_bytes([low, high])),
                _ => on_packet(&packet),
            }
        }
    }

    /// Sends a command and returns the first packet of the answer.
    async fn send_command(&mut self, command: &[u8]) -> Result<Vec<u8>, DatabaseError> {
        self.next = 0;
        self.write_packet(command).await?;
        self.read_packet().await
    }

    async fn write_packet(&mut self, payload: &[u8]) -> Result<(), DatabaseError> {
        let length = u32::try_from(payload.len()).ok().filter(|length| *length < 1 << 24);
        let length =
            length.ok_or_else(|| DatabaseError::Refused("a statement is longer than 16 MiB".into()))?.to_le_bytes();
        let packet = [&length[..3], &[self.next], payload].concat();
        self.next = self.next.wrapping_add(1);
        self.stream.write_all(&packet).await.map_err(unreachable_error)?;
        self.stream.flush().await.map_err(unreachable_error)
    }

    async fn read_packet(&mut self) -> Result<Vec<u8>, DatabaseError> {
        let mut head = [0; 4];
        self.stream.read_exact(&mut head).await.map_err(unreachable_error)?;
        let length = u32::from_le_bytes([head[0], head[1], head[2], 0]) as usize;
        if length > PACKET_MAX {
            return Err(DatabaseError::Unreachable("the server's answer is longer than 1 MiB".into()));
        }
        self.next = head[3].wrapping_add(1);
        let mut payload = vec![0; length];
        self.stream.read_exact(&mut payload).await.map_err(unreachable_error)?;
        Ok(payload)
    }
}

async fn log_in(
    runtime: &Runtime,
    connection: &Connection,
    mut place: ConnectTarget,
    password: &str,
) -> Result<Session, DatabaseError> {
    for text in [&mut place.user, &mut place.password] {
        *text = fill_login(text, &connection.username, password)?;
    }
    let password = place.password.as_str();
    let stream = match place.is_socket {
        true => runtime.net.connect_unix(place.address.as_ref()).await,
        false => runtime.net.connect(&place.address).await,
    };
    let stream = stream.map_err(|error| DatabaseError::Unreachable(format!("{}: {error}", place.address)))?;
    let status = StatusFlags::empty();
    let mut wire =
        Session { stream, next: 0, status, is_mariadb: false, sees_other_sessions: false, lacks_privilege: false };
    let hello = wire.read_packet().await?;
    if hello.first() == Some(&0xff) {
        return Err(parse_error_packet(&hello));
    }
    let hello: HandshakePacket<'_> = ParseBuf(&hello).parse(()).map_err(unreachable_error)?;
    wire.is_mariadb = hello.server_version_str().contains("MariaDB");
    let mut flags = CapabilityFlags::CLIENT_PROTOCOL_41
        | CapabilityFlags::CLIENT_SECURE_CONNECTION
        | CapabilityFlags::CLIENT_PLUGIN_AUTH
        | CapabilityFlags::CLIENT_LONG_PASSWORD
        | CapabilityFlags::CLIENT_MULTI_RESULTS
        | CapabilityFlags::CLIENT_TRANSACTIONS;
    let can_tls = hello.capabilities().contains(CapabilityFlags::CLIENT_SSL);
    let wants_tls = !place.is_socket && wants_tls(connection, &place.tls, can_tls)?;
    if wants_tls {
        flags |= CapabilityFlags::CLIENT_SSL;
        wire.write_packet(&serialize_packet(&SslRequest::new(flags, PACKET_MAX as u32, COLLATION))).await?;
        let mut files = tls_files(connection);
        let trusts_all = matches!(place.tls.as_str(), "skip-verify" | "preferred") && connection.tls_ca.is_empty();
        files.skip_verify |= trusts_all;
        let config = tls::build_config(runtime, &files).await.map_err(DatabaseError::Refused)?;
        let host = place.address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
        let name = if connection.tls_server_name.is_empty() { host } else { &connection.tls_server_name };
        wire.stream = tls::connect(config, name, wire.stream).await.map_err(DatabaseError::Unreachable)?;
    }
    let (mut plugin, mut nonce) = (hello.auth_plugin().unwrap_or(AuthPlugin::MysqlNativePassword), hello.nonce());
    // The server's default may be another plugin than the user's, for which the server asks next.
    let proof = scramble_password(&plugin, password, &nonce).or_else(|_| {
        plugin = AuthPlugin::MysqlNativePassword;
        scramble_password(&plugin, password, &nonce)
    })?;
    let database = Some(place.database.as_bytes()).filter(|name| !name.is_empty());
    let user = Some(place.user.as_bytes());
    let answer = HandshakeResponse::new(
        Some(proof),
        (5, 7, 0),
        user,
        database,
        Some(plugin.clone()),
        flags,
        None,
        PACKET_MAX as u32,
    );
    wire.write_packet(&serialize_packet(&answer)).await?;
    loop {
        let packet = wire.read_packet().await?;
        match packet.first() {
            Some(0) => return Ok(wire),
            Some(0xff) => return Err(parse_error_packet(&packet)),
            Some(0xfe) => {
                (plugin, nonce) = parse_auth_switch(&packet)?;
                let proof = scramble_password(&plugin, password, &nonce)?;
                wire.write_packet(&proof).await?;
            }
            // `caching_sha2_password`: 3 means that the server has the password cached; 4 that it
            // asks for the password.
            Some(1) if packet.get(1) == Some(&3) => {}
            Some(1) if packet.get(1) == Some(&4) => {
                let shown = [password.as_bytes(), &[0]].concat();
                if wants_tls || place.is_socket {
                    wire.write_packet(&shown).await?;
                    continue;
                }
                wire.write_packet(&[2]).await?;
                let key = wire.read_packet().await?;
                let covered: Vec<u8> = shown.iter().zip(nonce.iter().cycle()).map(|(byte, with)| byte ^ with).collect();
                let key = key.get(1..).filter(|key| key.starts_with(b"-----BEGIN PUBLIC KEY-----"));
                let key = key.ok_or_else(|| DatabaseError::Unreachable("the server sent no public key".into()))?;
                wire.write_packet(&mysql_common::crypto::encrypt(&covered, key)).await?;
            }
            _ => return Err(DatabaseError::Unreachable("the server sent an unknown login message".into())),
        }
    }
}

/// Returns whether to start TLS. `tls` is the parameter of the connection string.
fn wants_tls(connection: &Connection, tls: &str, can_tls: bool) -> Result<bool, DatabaseError> {
    let may_be_plain = !connection.requires_tls() && !connection.implies_tls();
    match tls {
        "false" | "0" if may_be_plain => Ok(false),
        "" if may_be_plain && !connection.tls_skip_verify => Ok(false),
        "preferred" if may_be_plain => Ok(can_tls),
        _ if can_tls => Ok(true),
        _ => Err(DatabaseError::Unreachable("the server does not support TLS".into())),
    }
}

pub(super) fn parse_servers(url: &str) -> Option<Servers> {
    parse_dsn(url).ok().map(|place| Servers { addresses: vec![place.address], names_tls: !place.tls.is_empty() })
}

/// Returns the parameters of a connection string that restrict the login in a way that is not supported.
pub(super) fn unsupported_parameters(url: &str) -> Vec<&'static str> {
    parse_dsn(url).map(|place| place.unsupported).unwrap_or_default()
}

/// Reads the server's request for another login plugin. Returns the plugin and its nonce.
fn parse_auth_switch(packet: &[u8]) -> Result<(AuthPlugin<'static>, Vec<u8>), DatabaseError> {
    let wanted: AuthSwitchRequest<'_> = ParseBuf(packet).parse(()).map_err(unreachable_error)?;
    let (plugin, mut nonce) = (wanted.auth_plugin().into_owned(), wanted.plugin_data().to_vec());
    if plugin == AuthPlugin::Ed25519 {
        // MariaDB sends 32 random bytes without a terminator. `plugin_data` takes a last zero for one and drops it.
        nonce.resize(32, 0);
    }
    Ok((plugin, nonce))
}

/// Returns the proof of the password for a login plugin.
fn scramble_password(plugin: &AuthPlugin<'_>, password: &str, nonce: &[u8]) -> Result<Vec<u8>, DatabaseError> {
    match plugin {
        AuthPlugin::MysqlNativePassword | AuthPlugin::CachingSha2Password | AuthPlugin::Ed25519 => {
            Ok(plugin.gen_data(Some(password), nonce).map(|data| data.to_vec()).unwrap_or_default())
        }
        other => {
            let name = String::from_utf8_lossy(other.as_bytes()).into_owned();
            Err(DatabaseError::Refused(format!("the server requires the login plugin {name}, which is not supported")))
        }
    }
}

/// Reads `user:password@tcp(host:port)/database?tls=true`. Kind and address may be missing.
fn parse_dsn(url: &str) -> Result<ConnectTarget, String> {
    let wrong = || "connection_url: expected {{username}}:{{password}}@tcp(HOST:PORT)/".to_string();
    // A password may contain any character, including '@', so the last '@' ends it.
    let (login, rest) = url.rsplit_once('@').ok_or_else(wrong)?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (kind, address, rest) = match rest.split_once('(').filter(|(kind, _)| !kind.contains('/')) {
        Some((kind, rest)) => {
            let (address, rest) = rest.split_once(')').ok_or_else(wrong)?;
            (kind, address, rest.strip_prefix('/').ok_or_else(wrong)?)
        }
        None => {
            let (kind, rest) = rest.split_once('/').ok_or_else(wrong)?;
            (kind, "", rest)
        }
    };
    let (database, settings) = rest.split_once('?').unwrap_or((rest, ""));
    let settings = settings.split('&').filter_map(|setting| setting.split_once('='));
    let last = |wanted: &str| settings.clone().rfind(|(name, _)| *name == wanted).map(|(_, value)| value);
    let tls = last("tls").unwrap_or_default();
    let mut unsupported = Vec::new();
    unsupported.extend(last("serverPubKey").map(|_| "serverPubKey"));
    if last("allowNativePasswords").and_then(holdfast_base::flag::parse) == Some(false) {
        unsupported.push("allowNativePasswords");
    }
    let settings = settings.filter(|(name, _)| !OF_CLIENTS.contains(name));
    let settings = settings.map(|(name, value)| Ok((name.to_string(), decode_url_part(&value.replace('+', " "))?)));
    let settings = settings.collect::<Result<_, String>>().map_err(|reason| format!("connection_url: {reason}"))?;
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let address = match (kind, address) {
        ("unix", "") => "/tmp/mysql.sock".to_string(),
        ("unix", _) => address.to_string(),
        ("tcp" | "", "") => "127.0.0.1:3306".to_string(),
        ("tcp" | "", _) if has_port => address.to_string(),
        ("tcp" | "", _) => format!("{address}:3306"),
        _ => return Err(wrong()),
    };
    let (user, password, database) = (user.to_string(), password.to_string(), database.to_string());
    Ok(ConnectTarget {
        address,
        is_socket: kind == "unix",
        user,
        password,
        database,
        tls: tls.to_lowercase(),
        settings,
        unsupported,
    })
}

fn serialize_packet(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}

/// After the login, "access denied" refuses a statement, such as a `REVOKE` beyond the user's own rights.
fn parse_statement_error(packet: &[u8]) -> DatabaseError {
    match parse_error_packet(packet) {
        DatabaseError::Login(said) => DatabaseError::Refused(said),
        failure => failure,
    }
}

fn parse_error_packet(packet: &[u8]) -> DatabaseError {
    let error: std::io::Result<ErrPacket<'_>> = ParseBuf(packet).parse(CapabilityFlags::CLIENT_PROTOCOL_41);
    match error {
        Ok(ErrPacket::Error(error)) => {
            let said = error.message_str().into_owned();
            match error.error_code() {
                // Access denied to the user or to the database.
                1045 | 1698 | 1044 => DatabaseError::Login(said),
                // The name of the operation is not translated.
                1396 if said.contains("CREATE USER") => DatabaseError::Exists(said),
                // The user does not exist, or lacks the right to revoke; the session has ended.
                1396 | 1141 | 1269 | 1094 => DatabaseError::Missing(said),
                // The server, its option --read-only or the transaction allows no changes.
                1290 | 1792 | 1836 => DatabaseError::ReadOnly(said),
                // The server is shutting down, or has too many connections.
                1053 | 1040 | 1203 => DatabaseError::Unreachable(said),
                _ => DatabaseError::Refused(said),
            }
        }
        _ => DatabaseError::Unreachable("the server sent an unknown answer".into()),
    }
}

fn unreachable_error(error: std::io::Error) -> DatabaseError {
    DatabaseError::Unreachable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ed25519_proves_the_password_of_a_mariadb_user() {
        use ed25519_dalek::{Signer, SigningKey};
        // A password of 32 bytes is the seed of a usual key.
        let (password, nonce) = ("0123456789abcdef0123456789abcdef", [7; 32]);
        let expected = SigningKey::from_bytes(password.as_bytes().try_into().unwrap()).sign(&nonce);
        assert_eq!(scramble_password(&AuthPlugin::Ed25519, password, &nonce).unwrap(), expected.to_bytes());
    }

    #[test]
    fn the_nonce_of_ed25519_may_end_in_zero() {
        for last in [0, 9] {
            let mut nonce = [7; 32];
            nonce[31] = last;
            let packet = [b"\xfeclient_ed25519\0", &nonce[..]].concat();
            assert_eq!(parse_auth_switch(&packet).unwrap(), (AuthPlugin::Ed25519, nonce.to_vec()));
        }
        // The other plugins' nonces have a terminator.
        let packet = [b"\xfemysql_native_password\0", &[7; 20][..], &[0]].concat();
        assert_eq!(parse_auth_switch(&packet).unwrap(), (AuthPlugin::MysqlNativePassword, vec![7; 20]));
    }

    #[test]
    fn a_certificate_demands_tls() {
        let with_key = Connection { tls_certificate_key: "a key".into(), ..Connection::default() };
        let with_ca = Connection { tls_ca: "a certificate".into(), ..Connection::default() };
        for tls in ["", "false", "0", "preferred"] {
            assert!(matches!(wants_tls(&Connection::default(), tls, false), Ok(false)), "{tls}");
            for connection in [&with_key, &with_ca] {
                assert!(matches!(wants_tls(connection, tls, true), Ok(true)), "{tls}");
                assert!(wants_tls(connection, tls, false).is_err(), "{tls}");
            }
        }
        assert_eq!(parse_dsn("a:b@tcp(db)/?tls=false&tls=true").unwrap().tls, "true");
    }

    #[test]
    fn connection_strings_and_statements_are_parsed() {
        let place = parse_dsn("{{username}}:{{password}}@tcp(db:3307)/app?parseTime=true&tls=skip-verify").unwrap();
        assert_eq!(
            (place.address.as_str(), place.database.as_str(), place.tls.as_str()),
            ("db:3307", "app", "skip-verify")
        );
        assert_eq!(parse_dsn("{{username}}:{{password}}@tcp(db)/").unwrap().address, "db:3306");
        assert!(parse_dsn("{{username}}:{{password}}@unix(/run/mysqld/mysqld.sock)/").unwrap().is_socket);
        assert_eq!(parse_dsn("a:b@(db:3307)/").unwrap().address, "db:3307");
        assert_eq!(parse_dsn("a:b@/app?x=(1)").unwrap().address, "127.0.0.1:3306");
        let settings = parse_dsn("a:b@tcp(db)/?timeout=5s&sql_mode=%27ANSI%27").unwrap().settings;
        assert_eq!(settings, [("sql_mode".to_string(), "'ANSI'".to_string())]);
        for wrong in ["", "tcp(db)/", "a:b@db:3306/", "a:b@tcp(db/"] {
            assert!(parse_dsn(wrong).is_err(), "{wrong}");
        }
        let packet = [&[0xff][..], &1290_u16.to_le_bytes(), b"#HY000running with the --read-only option"].concat();
        assert!(matches!(parse_error_packet(&packet), DatabaseError::ReadOnly(_)));
    }
}
