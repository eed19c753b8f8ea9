//! MongoDB. Its driver cannot use a connection that this server opened, so the few commands are exchanged here.

pub mod bson;
mod commands;
mod discovery;
mod login;
pub mod url;
mod wire;

use std::collections::BTreeSet;

use super::config::Connection;
use super::sessions::{DatabaseError, DatabaseKind, Protocol};
use bson::{Document, DocumentBuilder};
use holdfast_base::runtime::Runtime;
use login::Credentials;
use url::MongoUrl;
use wire::Wire;

pub(super) use commands::{Statement, UserCommand, WRITE_CONCERN, user_databases, write_concern};

/// The database of users for which nothing names another one.
pub(super) const ADMIN: &str = "admin";

/// Names and passwords are fields of commands, so they need no escapes. Users do not expire, so a renewal sends nothing.
pub(super) const KIND: DatabaseKind = DatabaseKind {
    name: "mongodb-database-plugin",
    protocol: Protocol::Mongodb,
    username: r#"{{printf "v-%s-%s-%s-%s" (.DisplayName | truncate 15) (.RoleName | truncate 15) (random 20) (unix_time) | replace "." "-" | truncate 100}}"#,
    // MongoDB truncates no name, and templates may make longer ones than the default.
    username_max: 1024,
    renew: "",
    set_password: "",
    quote: str::to_string,
    quote_name: str::to_string,
};

/// Makes the server give up a command, so that it cannot take effect after this server has stopped waiting.
const PATIENCE_MILLISECONDS: i32 = 30_000;

/// A session with a primary, a single server or a router.
pub(super) struct Session {
    wire: Wire,
    own_user: String,
    own_database: String,
    /// The database of the users of static roles.
    static_database: String,
    write_concern: DocumentBuilder,
    /// A session loses its login if its user is dropped and created again, and then all commands are refused.
    was_refused: bool,
}

impl Session {
    pub async fn open(runtime: &Runtime, connection: &Connection, password: &str) -> Result<Session, DatabaseError> {
        let invalid = |reason| DatabaseError::Refused(format!("connection_url: {reason}"));
        let mut url = MongoUrl::parse(&connection.url).map_err(invalid)?;
        if let Some(reason) = connection.unsupported_options_message() {
            return Err(invalid(reason));
        }
        if url.is_srv {
            discovery::resolve_srv(runtime, &mut url).await.map_err(DatabaseError::Unreachable)?;
        }
        let credentials = Credentials::new(connection, &url, password)?;
        let mut wire = discovery::find_primary(runtime, connection, &url).await?;
        credentials.log_in(runtime, &mut wire).await?;
        Ok(Session {
            wire,
            own_user: credentials.user,
            own_database: credentials.database,
            static_database: url.database,
            write_concern: write_concern(connection)?,
            was_refused: false,
        })
    }

    /// Returns whether the server still answers, and still accepts changes.
    pub async fn is_open(&mut self) -> bool {
        !self.was_refused && self.wire.run(ADMIN, wire::hello()).await.is_ok_and(wire::is_primary)
    }

    pub async fn run(&mut self, command: UserCommand<'_>) -> Result<Vec<String>, DatabaseError> {
        let new = DocumentBuilder::default();
        let (database, fields) = match command {
            UserCommand::Create { user, password, statement } => (
                statement.database(),
                new.text("createUser", user).text("pwd", password).array("roles", statement.roles()),
            ),
            UserCommand::Find { user } => return self.find_user(user).await,
            UserCommand::Drop { user, database } => (database, new.text("dropUser", user)),
            UserCommand::SetPassword { user, password } => {
                let database = if user == self.own_user { &self.own_database } else { &self.static_database };
                (database.as_str(), new.text("updateUser", user).text("pwd", password))
            }
        };
        let fields = fields.document("writeConcern", &self.write_concern).integer("maxTimeMS", PATIENCE_MILLISECONDS);
        let done = self.wire.run(database, fields).await.map(|_| Vec::new());
        self.was_refused = matches!(done, Err(DatabaseError::Refused(_)));
        done
    }

    /// Without the right to view all users, this searches the databases in which the own user has a role.
    async fn find_user(&mut self, user: &str) -> Result<Vec<String>, DatabaseError> {
        let new = DocumentBuilder::default;
        let databases = |answer: Document<'_>, array| {
            Vec::from_iter(answer.text_of_each(array, "db").into_iter().map(String::from))
        };
        let everywhere = new().document("usersInfo", &new().flag("forAllDBs", true));
        match self.wire.run(ADMIN, everywhere.document("filter", &new().text("user", user))).await {
            Err(DatabaseError::Refused(_)) => {}
            answer => return answer.map(|answer| databases(answer, "users")),
        }
        let status = self.wire.run(ADMIN, new().integer("connectionStatus", 1)).await?;
        let own = databases(status.nested("authInfo").unwrap_or_default(), "authenticatedUserRoles");
        let mut found = Vec::new();
        for database in BTreeSet::from_iter(own) {
            match self.wire.run(&database, new().text("usersInfo", user)).await {
                Err(DatabaseError::Refused(_)) => {}
                answer => found.extend(databases(answer?, "users")),
            }
        }
        Ok(found)
    }
}

/// Returns the connection for a login as the user of a static role, which is in the database of the URL.
pub(super) fn for_static_user(mut connection: Connection) -> Connection {
    let database = MongoUrl::parse(&connection.url).map(|url| url.database).unwrap_or_default();
    let separator = if connection.url.rsplit('@').next().is_some_and(|rest| rest.contains('?')) { '&' } else { '?' };
    connection.url += &format!("{separator}authSource={}", holdfast_outbound::percent_encode(&database));
    // This field would replace the login by a password.
    if !connection.tls_certificate_key.is_empty() {
        connection.tls_certificate = std::mem::take(&mut connection.tls_certificate_key);
    }
    connection
}
