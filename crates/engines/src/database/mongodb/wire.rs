//! Sends commands as `OP_MSG`, and classifies their errors (MongoDB's manual, "Wire Protocol" and "Error Codes").

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::bson::{Document, DocumentBuilder, encode_length, read_length};
use crate::database::sessions::DatabaseError;
use holdfast_base::runtime::Stream;

const OP_MSG: [u8; 4] = 2013_i32.to_le_bytes();

/// The length, two ids, the operation, its flags, and the kind of the only section.
const HEAD_BYTES: usize = 21;

/// Maximum size of an answer. The longest one lists the members of a replica set.
const ANSWER_MAX: usize = 64 << 10;

/// A connection to one server. Never reuse it after an unfinished exchange.
pub(super) struct Wire {
    stream: Stream,
    last_id: u32,
    answer: Vec<u8>,
}

impl Wire {
    pub fn new(stream: Stream) -> Wire {
        Wire { stream, last_id: 0, answer: Vec::new() }
    }

    /// Returns the answer of a command that has succeeded.
    pub async fn run(&mut self, database: &str, command: DocumentBuilder) -> Result<Document<'_>, DatabaseError> {
        let answer = self.exchange(&command.text("$db", database).encode()).await;
        check_answer(answer.map_err(|error| DatabaseError::Unreachable(error.to_string()))?)
    }

    async fn exchange(&mut self, body: &[u8]) -> std::io::Result<Document<'_>> {
        self.last_id = self.last_id.wrapping_add(1);
        let id = self.last_id.to_le_bytes();
        self.stream
            .write_all(&[&encode_length(HEAD_BYTES + body.len()), &id, &[0; 4], &OP_MSG, &[0; 5][..], body].concat())
            .await?;
        self.stream.flush().await?;
        let mut head = [0; HEAD_BYTES];
        self.stream.read_exact(&mut head).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::UnexpectedEof => std::io::Error::other("the server has closed the connection"),
            _ => error,
        })?;
        let malformed = || std::io::Error::other("the answer is no message of MongoDB, or longer than 64 KiB");
        // The only flag that an answer may require is the first, which appends a checksum.
        let is_expected = head[8..12] == id && head[12..16] == OP_MSG && matches!(head[16..], [0 | 1, 0, _, _, 0]);
        let length = read_length(&head).filter(|length| is_expected && (HEAD_BYTES + 5..=ANSWER_MAX).contains(length));
        self.answer.resize(length.ok_or_else(malformed)? - HEAD_BYTES, 0);
        self.stream.read_exact(&mut self.answer).await?;
        Document::parse(&self.answer[..self.answer.len() - 4 * usize::from(head[16])]).ok_or_else(malformed)
    }
}

/// Asks for the role of a server. All versions know this older name of `hello`.
pub(super) fn hello() -> DocumentBuilder {
    DocumentBuilder::default().integer("isMaster", 1)
}

pub(super) fn is_primary(hello: Document<'_>) -> bool {
    hello.is_true("ismaster")
}

fn check_answer(answer: Document<'_>) -> Result<Document<'_>, DatabaseError> {
    let describe = |error: Document<'_>| {
        format!("({}) {}", error.text("codeName").unwrap_or("Error"), error.text("errmsg").unwrap_or_default())
    };
    // This also overrides `UserNotFound`: the user's earlier removal may not have reached the other members.
    if answer.get("writeConcernError").is_some() {
        let reason = describe(answer.nested("writeConcernError").unwrap_or_default());
        return Err(DatabaseError::ConnectionLost(format!("too few members have confirmed the change: {reason}")));
    }
    if answer.is_true("ok") {
        return Ok(answer);
    }
    let kind = match answer.integer("code") {
        Some(11) => DatabaseError::Missing,
        Some(18) => DatabaseError::Login,
        Some(11000 | 51003) => DatabaseError::Exists,
        // The server is not the primary.
        Some(10058 | 10107 | 13435 | 13436) => DatabaseError::ReadOnly,
        // A timeout, an election, a shutdown or a router's network has interrupted the command.
        None | Some(6 | 7 | 50 | 64 | 89 | 91 | 133 | 189 | 262 | 9001 | 11600..=11602) => DatabaseError::Unreachable,
        Some(_) => DatabaseError::Refused,
    };
    Err(kind(describe(answer)))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn answer_with(message: &[u8]) -> Result<(), DatabaseError> {
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(message).await.unwrap();
        Wire::new(Box::new(client)).run("admin", hello()).await.map(drop)
    }

    fn frame(answer: &DocumentBuilder) -> Vec<u8> {
        let body = answer.encode();
        [&encode_length(HEAD_BYTES + body.len()), &[0; 4], &[1, 0, 0, 0], &OP_MSG, &[0; 5][..], &body].concat()
    }

    #[tokio::test]
    async fn an_unconfirmed_change_has_an_unknown_outcome() {
        let new = DocumentBuilder::default;
        for answer in [new().integer("ok", 1), new().integer("ok", 0).integer("code", 11)] {
            let done = answer_with(&frame(&answer.document("writeConcernError", &new()))).await;
            assert!(matches!(done, Err(DatabaseError::ConnectionLost(_))), "{done:?}");
        }
    }

    #[tokio::test]
    async fn a_long_or_foreign_answer_is_no_success() {
        let success = frame(&DocumentBuilder::default().integer("ok", 1));
        answer_with(&success).await.unwrap();
        for at in [0, 3, 8, 12, 16, 20, 21] {
            let mut changed = success.clone();
            changed[at] = 2;
            assert!(matches!(answer_with(&changed).await, Err(DatabaseError::Unreachable(_))), "{at}");
        }
    }
}
