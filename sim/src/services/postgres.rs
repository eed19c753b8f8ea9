//! A host that speaks the part of PostgreSQL's protocol that the database engine uses (PostgreSQL's documentation,
//! "Message Formats"). It accepts the statements that create and remove users and change passwords.

use std::io;

use holdfast_base::runtime::{Runtime, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::accounts::{Accounts, CallOutcome, ROOT};

pub const ADDRESS: [u8; 4] = [10, 0, 0, 203];

/// Template for the connection URL of the database engine.
pub const URL: &str = "postgresql://{{username}}:{{password}}@10.0.0.203:5432/app?sslmode=disable";

/// Statement that creates a user.
pub const CREATE: &str = "CREATE ROLE \"{{name}}\" PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'";

/// Longest message that the host reads, in bytes.
const MESSAGE_MAX: usize = 1 << 20;

/// Code of a request for TLS.
const TLS: u32 = 80_877_103;

/// Serves until the simulation ends. Fails if the port is in use.
pub async fn serve(accounts: Accounts, runtime: Runtime) -> io::Result<()> {
    let listener = runtime.net.listen("0.0.0.0:5432").await?;
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let accounts = accounts.clone();
        tokio::spawn(async move {
            // Errors of a connection are reported to the client only.
            let _ = serve_connection(&accounts, stream).await;
        });
    }
}

async fn serve_connection(accounts: &Accounts, mut stream: Stream) -> io::Result<()> {
    let user = loop {
        let hello = read_message(&mut stream).await?;
        match hello.get(..4) {
            Some(code) if code == TLS.to_be_bytes() => stream.write_all(b"N").await?,
            Some(_) => break find_parameter("user", &hello[4..]),
            None => return Err(io::ErrorKind::InvalidData.into()),
        }
    };
    write_message(&mut stream, b'R', &3_u32.to_be_bytes()).await?;
    let _kind = stream.read_u8().await?;
    let password = read_message(&mut stream).await?;
    let password = String::from_utf8_lossy(&password).trim_end_matches('\0').to_string();
    if !accounts.accepts_login(&user, &password) || accounts.draw_login_refusal(&user) {
        return write_error(&mut stream, "28P01", "password authentication failed").await;
    }
    write_message(&mut stream, b'R', &0_u32.to_be_bytes()).await?;
    write_message(&mut stream, b'Z', b"I").await?;
    while stream.read_u8().await? == b'Q' {
        let text = read_message(&mut stream).await?;
        let text = String::from_utf8_lossy(&text).trim_end_matches('\0').to_string();
        let fate = accounts.draw_outcome().await;
        // A PostgreSQL server cancels slow statements itself, so no change is made late here.
        if matches!(fate, CallOutcome::Lost | CallOutcome::Late(_)) {
            return Ok(());
        }
        let is_allowed =
            user == ROOT && text.split(";\n").all(|statement| execute_statement(accounts, statement.trim()));
        if fate == CallOutcome::Unanswered {
            return Ok(());
        }
        match is_allowed {
            true => write_message(&mut stream, b'C', b"DONE\0").await?,
            false => write_error(&mut stream, "42501", "permission denied").await?,
        }
        write_message(&mut stream, b'Z', b"I").await?;
    }
    Ok(())
}

/// Returns whether the database allows the statement.
fn execute_statement(accounts: &Accounts, statement: &str) -> bool {
    let within = |text: &str, quote: char| text.split(quote).nth(1).unwrap_or_default().to_string();
    let password = || statement.split_once("PASSWORD ").map(|(_, rest)| within(rest, '\''));
    if statement.starts_with("CREATE ROLE") {
        accounts.create(&within(statement, '"'), &password().unwrap_or_default());
    } else if statement.starts_with("DO ") {
        accounts.remove(&within(statement, '\''));
    } else if let (true, Some(password)) = (statement.starts_with("ALTER ROLE"), password()) {
        let name = within(statement, '"');
        if accounts.refuses_password(&name, &password) {
            return false;
        }
        accounts.set_password(&name, &password);
    }
    true
}

/// Returns the value of a name from a list of names and values, which all end with a zero byte.
fn find_parameter(name: &str, pairs: &[u8]) -> String {
    let mut texts = pairs.split(|byte| *byte == 0).map(|text| String::from_utf8_lossy(text).into_owned());
    while let (Some(key), Some(value)) = (texts.next(), texts.next()) {
        if key == name {
            return value;
        }
    }
    String::new()
}

/// Reads the body of a message, which follows its kind.
async fn read_message(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let length = (stream.read_u32().await? as usize).saturating_sub(4);
    if length > MESSAGE_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

async fn write_message(stream: &mut Stream, kind: u8, body: &[u8]) -> io::Result<()> {
    let length = (body.len() as u32 + 4).to_be_bytes();
    stream.write_all(&[&[kind], length.as_slice(), body].concat()).await
}

async fn write_error(stream: &mut Stream, code: &str, why: &str) -> io::Result<()> {
    write_message(stream, b'E', format!("SERROR\0C{code}\0M{why}\0\0").as_bytes()).await
}
