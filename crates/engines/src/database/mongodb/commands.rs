//! The commands for users, and the JSON in roles and connections that describes them.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::bson::DocumentBuilder;
use super::{ADMIN, PATIENCE_MILLISECONDS};
use crate::database::config::Connection;
use crate::database::statements::{decode_base64_or_keep, decode_statements};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::text::json::parse_field;

pub(in crate::database) const WRITE_CONCERN: &str = "write_concern";

#[derive(Clone, Copy)]
pub(in crate::database) enum UserCommand<'a> {
    Create {
        user: &'a str,
        password: &'a str,
        statement: &'a Statement,
    },
    /// Returns the databases in which the user exists.
    Find {
        user: &'a str,
    },
    Drop {
        user: &'a str,
        database: &'a str,
    },
    SetPassword {
        user: &'a str,
        password: &'a str,
    },
}

/// A creation or revocation statement.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::database) struct Statement {
    db: String,
    roles: Vec<GrantedRole>,
    #[serde(rename = "authenticationrestrictions")]
    restrictions: Vec<Value>,
    mechanisms: Vec<Value>,
}

#[derive(Debug, Deserialize)]
struct GrantedRole {
    role: String,
    /// Empty for the user's own database.
    #[serde(default)]
    db: String,
}

impl Statement {
    pub fn parse_creation(statements: &[String]) -> Result<Statement> {
        let invalid = |reason: &str| Error::field("creation_statements", reason);
        let statement = Statement::parse_first(statements).map_err(|reason| {
            invalid(&format!(
                r#"expected JSON such as {{"db": "admin", "roles": [{{"role": "read", "db": "app"}}]}}: {reason}"#
            ))
        })?;
        if statement.roles.is_empty() {
            return Err(invalid("roles array is required in creation statement"));
        }
        if !statement.restrictions.is_empty() || !statement.mechanisms.is_empty() {
            return Err(invalid(
                "authenticationRestrictions and mechanisms are not supported: restrict a role in MongoDB, and grant that role",
            ));
        }
        Ok(statement)
    }

    /// As in Vault, only the first statement counts.
    fn parse_first(statements: &[String]) -> Result<Statement, String> {
        parse_object(&statements.iter().flat_map(|text| decode_statements(text)).next().unwrap_or_default())
    }

    /// Returns the database in which the user exists.
    pub fn database(&self) -> &str {
        if self.db.is_empty() { ADMIN } else { &self.db }
    }

    pub(super) fn roles(&self) -> impl Iterator<Item = DocumentBuilder> {
        self.roles.iter().map(|GrantedRole { role, db }| {
            DocumentBuilder::default().text("role", role).text("db", if db.is_empty() { self.database() } else { db })
        })
    }
}

/// Returns the databases that these lists of statements name. SQL names none.
pub(in crate::database) fn user_databases(lists: &[&[String]]) -> BTreeSet<String> {
    lists.iter().filter_map(|list| Some(Statement::parse_first(list).ok()?.database().to_string())).collect()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WriteConcern {
    w: u16,
    wmode: String,
    /// In milliseconds.
    wtimeout: i32,
    fsync: bool,
    j: bool,
}

/// The default is `majority`: a failover can revert any other change, and so bring a revoked user back.
pub(in crate::database) fn write_concern(connection: &Connection) -> Result<DocumentBuilder> {
    let asked = match connection.other.get(WRITE_CONCERN).and_then(Value::as_str).unwrap_or_default() {
        "" => WriteConcern::default(),
        text => parse_object(&decode_base64_or_keep(text)).map_err(|reason| {
            Error::field(
                WRITE_CONCERN,
                &format!(r#"expected JSON such as {{"wmode": "majority", "wtimeout": 5000}}: {reason}"#),
            )
        })?,
    };
    let timeout = if asked.wtimeout > 0 { asked.wtimeout } else { PATIENCE_MILLISECONDS };
    let concern = DocumentBuilder::default().integer("wtimeout", timeout);
    let concern = match (asked.w, asked.wmode.as_str()) {
        (0, "") => concern.text("w", "majority"),
        (0, mode) => concern.text("w", mode),
        (members, _) => concern.integer("w", members.into()),
    };
    Ok(if asked.j || asked.fsync { concern.flag("j", true) } else { concern })
}

fn parse_object<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let object = Value::Object(parse_field(text).map_err(|error| error.to_string())?);
    T::deserialize(normalize(object)).map_err(|error| error.to_string())
}

/// Vault ignores the case of keys, and fields that are null.
fn normalize(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let present = fields.into_iter().filter(|(_, value)| !value.is_null());
            present.map(|(key, value)| (key.to_lowercase(), normalize(value))).collect()
        }
        Value::Array(items) => items.into_iter().map(normalize).collect(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_without_a_database_gets_that_of_the_user() {
        let text = r#"{"DB": "a;b", "roles": [{"Role": "read", "db": null}, {"role": "read", "db": "c"}]}"#;
        let statement = Statement::parse_creation(&[text.into(), "ignored".into()]).unwrap();
        let expected = ["a;b", "c"].map(|db| DocumentBuilder::default().text("role", "read").text("db", db));
        assert_eq!(Vec::from_iter(statement.roles()), expected);
    }

    #[test]
    fn unusable_statements_are_refused() {
        for (text, reason) in [
            ("CREATE USER a", "expected JSON"),
            (r#"{"roles": ["read"]}"#, "expected JSON"),
            (r#"{"db": "a"}"#, "roles array is required"),
            (r#"{"roles": [{"role": "read"}], "authenticationRestrictions": [{}]}"#, "not supported"),
        ] {
            let refusal = Statement::parse_creation(&[text.into()]).unwrap_err().to_string();
            assert!(refusal.contains(reason), "{text}: {refusal}");
        }
    }

    #[test]
    fn changes_wait_for_a_majority_by_default() {
        let concern = |text: &str| {
            let other = [(WRITE_CONCERN.to_string(), text.into())].into_iter().collect();
            write_concern(&Connection { other, ..Connection::default() })
        };
        let within = |milliseconds| DocumentBuilder::default().integer("wtimeout", milliseconds);
        for text in ["", "e30=", r#"{"w": 0}"#] {
            assert_eq!(concern(text), Ok(within(30_000).text("w", "majority")), "{text}");
        }
        assert_eq!(concern(r#"{"W": 2, "WTimeout": 5, "fsync": true}"#), Ok(within(5).integer("w", 2).flag("j", true)));
        assert!(concern("majority").is_err());
    }
}
