//! Redis and Valkey, as single servers. A creation statement is a list of ACL rules.

use std::io;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::config::{Connection, Servers};
use super::sessions::{DatabaseError, DatabaseKind, Protocol, tls_files};
use super::shared_step::SharedStep;
use super::statements::decode_statements;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::{Clock, Runtime, Stream};
use holdfast_base::url::split_port;
use holdfast_outbound::tls;

/// The cluster version of these connections.
pub(super) const VERSION: u32 = 8;

/// Names and passwords are arguments of commands, so they need no escapes. Users do not expire.
pub(super) const fn kind(name: &'static str) -> DatabaseKind {
    DatabaseKind {
        name,
        protocol: Protocol::Redis,
        username: r#"{{printf "v_%s_%s_%s_%s" (.DisplayName | truncate 64) (.RoleName | truncate 64) (random 20) (unix_time) | replace " " "-" | uppercase}}"#,
        username_max: 1024,
        renew: "",
        set_password: "",
        quote: str::to_string,
        quote_name: str::to_string,
    }
}

const DEFAULT_RULES: [&str; 2] = ["~*", "+@read"];

const OPEN_DEADLINE: Duration = Duration::from_secs(10);
const COMMAND_DEADLINE: Duration = Duration::from_secs(20);
const REPLY_BYTES_MAX: u64 = 1 << 20;

/// Takes the address and the settings of TLS, which a read returns as they were sent.
pub(super) fn apply_fields(connection: &mut Connection, request: &Request) -> Result<()> {
    for field in ["host", "port", "tls", "insecure_tls", "ca_cert"] {
        connection.other.extend(request.field(field).map(|value| (field.to_string(), value.clone())));
    }
    // The general fields of TLS replace their counterparts of an earlier write.
    for (general, own) in [("tls_skip_verify", "insecure_tls"), ("tls_ca", "ca_cert")] {
        if let Some(value) = request.field(general).filter(|_| request.field(own).is_none()) {
            connection.other.insert(own.into(), value.clone());
        }
    }
    let stored = Request { data: connection.other.clone(), ..Request::internal("") };
    let (host, port) =
        (stored.required_text("host")?, stored.integer("port")?.filter(|port| (1..=65535).contains(port)));
    let port = port.ok_or_else(|| Error::field("port", "expected a number from 1 to 65535, such as 6379"))?;
    connection.url = if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    connection.tls_skip_verify = stored.flag("insecure_tls")?.unwrap_or_default();
    connection.tls_ca = stored.text("ca_cert")?.unwrap_or(std::mem::take(&mut connection.tls_ca));
    stored.flag("tls")?;
    if connection.username.is_empty() { Err(Error::invalid("missing username")) } else { Ok(()) }
}

fn tls_choice(connection: &Connection) -> Option<bool> {
    Request { data: connection.other.clone(), ..Request::internal("") }.flag("tls").ok().flatten()
}

pub(super) fn servers(connection: &Connection) -> Servers {
    Servers { addresses: vec![connection.url.clone()], names_tls: tls_choice(connection).is_some() }
}

/// Returns the ACL rules of creation statements: JSON lists, or words.
pub(super) fn parse_rules(statements: &[String]) -> Result<Vec<String>> {
    if statements.iter().all(|text| text.trim().is_empty()) {
        return Ok(DEFAULT_RULES.map(String::from).into());
    }
    let statements: Vec<String> = statements.iter().flat_map(|text| decode_statements(text)).collect();
    let rules: Vec<String> = statements.iter().flat_map(|text| text.split_whitespace()).map(String::from).collect();
    let sets_login = |rule: &&String| rule.starts_with(['>', '<', '#', '!']) || rule.eq_ignore_ascii_case("nopass");
    if rules.iter().any(|rule| sets_login(&rule)) {
        return Err(Error::field("creation_statements", "a rule must not add a password or remove the need for one"));
    }
    Ok(rules)
}

#[derive(Clone, Copy)]
pub(super) enum UserCommand<'a> {
    Create {
        user: &'a str,
        password: &'a str,
        rules: &'a [String],
    },
    /// Returns the name if the user exists.
    Find {
        user: &'a str,
    },
    SetPassword {
        user: &'a str,
        password: &'a str,
    },
    /// Also closes the user's connections.
    Delete {
        user: &'a str,
    },
}

pub(super) struct Session {
    stream: BufReader<Stream>,
    /// False once the server has said that it has no file of users.
    saves_users: bool,
    clock: Clock,
    /// Boot time.
    opened: Duration,
}

impl Session {
    pub async fn open(runtime: &Runtime, connection: &Connection, password: &str) -> Result<Session, DatabaseError> {
        let connect = async {
            let stream = runtime.net.connect(&connection.url).await.map_err(|error| error.to_string())?;
            if tls_choice(connection) != Some(true) && !connection.requires_tls() && !connection.implies_tls() {
                return Ok(stream);
            }
            let host = split_port(&connection.url).0.trim_matches(['[', ']']);
            let name = if connection.tls_server_name.is_empty() { host } else { &connection.tls_server_name };
            tls::connect(tls::build_config(runtime, &tls_files(connection)).await?, name, stream).await
        };
        let stream =
            tokio::time::timeout(OPEN_DEADLINE, connect).await.unwrap_or_else(|_| Err("no answer in time".into()));
        let stream = stream.map_err(|reason| DatabaseError::Unreachable(format!("{}: {reason}", connection.url)))?;
        let (clock, opened) = (runtime.clock.clone(), runtime.clock.boot());
        let mut session = Session { stream: BufReader::new(stream), saves_users: true, clock, opened };
        match session.send(&["AUTH", &connection.username, password]).await {
            Ok(_) => Ok(session),
            Err(DatabaseError::Refused(reason)) if reason.starts_with("WRONGPASS") => Err(DatabaseError::Login(reason)),
            // A server without `AUTH` repeats the arguments.
            Err(DatabaseError::Refused(reason) | DatabaseError::ConnectionLost(reason)) => {
                Err(DatabaseError::Unreachable(super::statements::redact_password(password, &reason)))
            }
            Err(failure) => Err(failure),
        }
    }

    /// A refusal is an answer too.
    pub async fn is_open(&mut self) -> bool {
        matches!(self.send(&["PING"]).await, Ok(_) | Err(DatabaseError::Refused(_)))
    }

    /// A round of `saves` returns the time at which its session was opened.
    pub async fn run(
        &mut self,
        command: UserCommand<'_>,
        saves: &SharedStep<Duration>,
    ) -> Result<Vec<String>, DatabaseError> {
        let began = self.clock.boot();
        // As a hash, a password appears in no error.
        let hash = |password: &str| format!("#{}", hex::encode(Sha256::digest(password)));
        match command {
            UserCommand::Find { user } => return Ok(Vec::from_iter(self.has_user(user).await?.then(|| user.into()))),
            UserCommand::Create { user, password, rules } => {
                let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
                self.send(&[&["ACL", "SETUSER", user], &rules[..], &["on", &hash(password)]].concat()).await?
            }
            // The command would create a missing user.
            UserCommand::SetPassword { user, .. } if !self.has_user(user).await? => {
                return Err(DatabaseError::Missing(format!("the user {user:?} does not exist")));
            }
            UserCommand::SetPassword { user, password } => {
                self.send(&["ACL", "SETUSER", user, "resetpass", &hash(password)]).await?
            }
            UserCommand::Delete { user } => self.send(&["ACL", "DELUSER", user]).await?,
        };
        if self.saves_users {
            let (opened, session) = (self.opened, &mut *self);
            let shared = saves.run("", move |_| async move { session.save_users().await.map(|()| opened) }).await?;
            // The server of a newer session may have restarted since the change.
            if shared.is_none_or(|opened| opened > began) {
                self.save_users().await?;
            }
        }
        Ok(Vec::new())
    }

    async fn has_user(&mut self, user: &str) -> Result<bool, DatabaseError> {
        Ok(!self.send(&["ACL", "GETUSER", user]).await?.ends_with("-1"))
    }

    /// Without this, a restart of the server would bring back a revoked user or an old password. A server that denies the
    /// command does not say whether it has a file.
    pub async fn save_users(&mut self) -> Result<(), DatabaseError> {
        match self.send(&["ACL", "SAVE"]).await {
            Err(DatabaseError::Refused(reason)) if reason.contains("not configured to use an ACL file") => {
                self.saves_users = false;
                Ok(())
            }
            // The change itself has happened.
            Err(DatabaseError::Refused(reason)) => {
                Err(DatabaseError::ConnectionLost(format!("ACL SAVE failed: {reason}")))
            }
            saved => saved.map(drop),
        }
    }

    /// Returns the first line of the reply.
    async fn send(&mut self, words: &[&str]) -> Result<String, DatabaseError> {
        let request = words
            .iter()
            .fold(format!("*{}\r\n", words.len()), |text, word| format!("{text}${}\r\n{word}\r\n", word.len()));
        let exchange = async {
            self.stream.write_all(request.as_bytes()).await?;
            self.stream.flush().await?;
            read_reply(&mut self.stream).await
        };
        let reply = tokio::time::timeout(COMMAND_DEADLINE, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let reply = reply.map_err(|error| DatabaseError::ConnectionLost(error.to_string()))?;
        match reply.strip_prefix('-') {
            Some(reason) => Err(DatabaseError::Refused(reason.into())),
            None => Ok(reply),
        }
    }
}

/// Reads one reply of RESP 2 with all its elements. Returns its first line.
pub async fn read_reply(stream: impl AsyncBufRead + Unpin) -> io::Result<String> {
    let (mut stream, mut first, mut missing) = (stream.take(REPLY_BYTES_MAX), None, 1_u64);
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the reply is not one of Redis, or has ended early");
    while missing > 0 {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let line = line.strip_suffix("\r\n").ok_or_else(invalid)?;
        missing -= 1;
        match line.split_at_checked(1).ok_or_else(invalid)? {
            ("+" | "-" | ":", _) | ("$" | "*", "-1") => {}
            ("*", count) => missing += u64::from(count.parse::<u32>().map_err(|_| invalid())?),
            ("$", length) => {
                let length = u64::from(length.parse::<u32>().map_err(|_| invalid())?) + 2;
                if tokio::io::copy(&mut (&mut stream).take(length), &mut tokio::io::sink()).await? < length {
                    return Err(invalid());
                }
            }
            _ => return Err(invalid()),
        }
        first.get_or_insert_with(|| line.to_string());
    }
    Ok(first.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_is_read_to_its_end() {
        let mut two = &b"*2\r\n$4\r\na\r\nb\r\n*1\r\n$-1\r\n+OK\r\n"[..];
        assert_eq!([read_reply(&mut two).await.unwrap(), read_reply(&mut two).await.unwrap()], ["*2", "+OK"]);
        for damaged in ["", "+OK", "*2\r\n:1\r\n", "$9\r\nab\r\n", "HTTP/1.1 400\r\n", "*-2\r\n", "é\r\n"] {
            assert!(read_reply(damaged.as_bytes()).await.is_err(), "{damaged:?}");
        }
    }

    #[test]
    fn no_rule_gives_another_way_to_log_in() {
        let parse = |text: &str| parse_rules(&[text.into()]).map(|rules| rules.join(","));
        assert_eq!(
            [parse(r#"["~a:*", "+get"]"#), parse("~a:* +get"), parse("")],
            ["~a:*,+get", "~a:*,+get", "~*,+@read"].map(|it| Ok(it.into()))
        );
        assert_eq!(parse("[]"), Ok(String::new()));
        for rule in ["+get NoPass", r#"[">known"]"#, "#00"] {
            assert!(parse(rule).is_err(), "{rule}");
        }
    }
}
