//! The target for MongoDB's answers and connection strings.

use holdfast_engines::database::mongodb::bson::{Document, DocumentBuilder, FieldValue};
use holdfast_engines::database::mongodb::url::MongoUrl;

/// The input is an answer, a connection string, and a password. No password can add a field to its command.
pub fn fuzz_mongodb(data: &[u8]) {
    let mut unread = vec![data];
    while let Some(bytes) = unread.pop() {
        for (_, value) in Document::parse(bytes).unwrap_or_default().fields() {
            if let FieldValue::Nested(inner) = value {
                assert!(inner.len() < bytes.len());
                unread.push(inner);
            }
        }
    }
    let text = String::from_utf8_lossy(data);
    let _ = MongoUrl::parse(&text);
    let command = DocumentBuilder::default().text("pwd", &text).encode();
    let fields = Vec::from_iter(Document::parse(&command).expect("a valid command").fields());
    assert_eq!(fields, [(&b"pwd"[..], FieldValue::Bytes(text.as_bytes()))]);
}
