//! Renews and revokes the database user of a lease.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::sessions::{self, Command, DatabaseError, DatabaseKind, Protocol};
use super::{config, mongodb, mysql, postgres, statements};
use holdfast_backend::ExternalContext;
use holdfast_backend::logical::Result;
use holdfast_base::runtime::UnixTime;

/// Extra time that a user may log in after the lease ends, because the database's clock may differ.
pub(super) const GRACE: Duration = Duration::from_secs(5);

/// A leased user, with all that is needed to renew and to remove it, even if the role was changed or deleted.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LeasedUser {
    pub database: String,
    pub username: String,
    pub revocation: Vec<String>,
    pub renewal: Vec<String>,
    /// The hosts of MySQL that the creation statements name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Whether the creation statements let a user of MariaDB define objects. Only then is the slow search for them needed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_define_objects: bool,
    /// The databases of MongoDB in which the user may exist. Only an imported lease has several, or none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub auth_databases: BTreeSet<String>,
}

impl LeasedUser {
    /// Removes the user. Succeeds if the user does not exist. If the database refuses the removal, the user loses its
    /// access anyway, and the error keeps the lease for a later attempt.
    pub async fn revoke(&self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let connection = config::load(outside.data, &self.database).await?.connection;
        let (kind, template) = (sessions::find_kind(&connection.kind)?, &connection.username_template);
        // With such a template, the role's own statements may let several leases share one user.
        let may_be_shared = !template.is_empty()
            && statements::repeats_usernames(kind, template, &outside.runtime.entropy, outside.now) == Ok(true);
        let ignores_user = !statements::are_blank(&self.revocation)
            && !self
                .revocation
                .iter()
                .flat_map(|text| statements::decode_statements(text))
                .any(|text| text.contains("{{"));
        let may_stay = may_be_shared || ignores_user;
        Ok(match kind.protocol {
            Protocol::Postgres => self.revoke_at_postgres(outside, may_stay).await,
            Protocol::Mysql => self.revoke_at_mysql(outside, may_stay).await,
            Protocol::Mongodb => self.revoke_at_mongodb(outside).await,
        }?)
    }

    /// Returns whether a step that ends access has succeeded. Only logs a refusal, because a retry would not help.
    fn tolerate_refusal(&self, step: Result<(), DatabaseError>) -> Result<bool, DatabaseError> {
        match step {
            Err(DatabaseError::Missing(_)) => Ok(false),
            Err(failure) if failure.is_refusal() => {
                tracing::warn!(
                    database = self.database,
                    user = self.username,
                    ?failure,
                    "could not lock a revoked database user or end its sessions: they may keep rights until they close"
                );
                Ok(false)
            }
            step => step.map(|()| true),
        }
    }

    /// Returns false if the default statement must run: the role has no statements, or they report a missing object. That
    /// may be the user, which an earlier attempt has removed.
    async fn run_own_revocation(
        &self,
        outside: &mut ExternalContext<'_>,
        prelude: &str,
    ) -> Result<bool, DatabaseError> {
        if statements::are_blank(&self.revocation) {
            return Ok(false);
        }
        match self.run(outside, &[&[prelude.to_string()], &self.revocation[..]].concat()).await {
            Err(DatabaseError::Missing(_)) => Ok(false),
            done => done.map(|()| true),
        }
    }

    /// MongoDB itself refuses the further commands of the user's sessions.
    async fn revoke_at_mongodb(&self, outside: &mut ExternalContext<'_>) -> Result<(), DatabaseError> {
        let known = [self.auth_databases.clone(), mongodb::user_databases(&[&self.revocation])];
        let databases =
            known.into_iter().find(|names| !names.is_empty()).unwrap_or_else(|| [mongodb::ADMIN.into()].into());
        let mut outcome = Ok(());
        for database in &databases {
            let command = mongodb::UserCommand::Drop { user: &self.username, database };
            match sessions::run_command(outside, &self.database, Command::Mongodb(command)).await {
                Err(DatabaseError::Missing(_)) => {}
                Err(failure) if failure.is_refusal() => outcome = Err(failure),
                done => return done,
            }
        }
        outcome
    }

    async fn revoke_at_postgres(&self, outside: &mut ExternalContext<'_>, may_stay: bool) -> Result<(), DatabaseError> {
        // Sessions outlive `DROP ROLE`, and the connection's user cannot end them afterwards.
        let locks_first = !may_stay && !statements::are_blank(&self.revocation);
        let is_locked = locks_first && self.tolerate_refusal(self.lock_at_postgres(outside).await)?;
        let removed =
            match self.run_own_revocation(outside, if is_locked { postgres::LIMIT_LOCK_WAIT } else { "" }).await {
                Ok(false) => self.run(outside, &[postgres::DROP_USER.into()]).await,
                done => done.map(drop),
            };
        if !locks_first && removed.as_ref().is_err_and(DatabaseError::is_refusal) {
            self.tolerate_refusal(self.lock_at_postgres(outside).await)?;
        }
        removed
    }

    async fn lock_at_postgres(&self, outside: &mut ExternalContext<'_>) -> Result<(), DatabaseError> {
        let [limit, lock, end_sessions] =
            [postgres::LIMIT_LOCK_WAIT, postgres::LOCK_USER, postgres::END_SESSIONS].map(String::from);
        match self.run(outside, &[limit.clone(), lock.clone()]).await {
            // The user holds the lock on its own role if it changes its password in an open transaction.
            Err(DatabaseError::LockTimeout(_)) => self.run(outside, &[limit, end_sessions.clone(), lock]).await?,
            done => done?,
        }
        self.run(outside, &[end_sessions]).await
    }

    async fn revoke_at_mysql(&self, outside: &mut ExternalContext<'_>, may_stay: bool) -> Result<(), DatabaseError> {
        let removed = match self.run_own_revocation(outside, "").await {
            Ok(true) if may_stay => return Ok(()),
            Ok(false) if !may_stay && self.lock_mariadb_definer(outside).await? => return Ok(()),
            Ok(false) => self.run_at_mysql_hosts(outside, mysql::DROP_USER).await,
            done => done.map(drop),
        };
        self.tolerate_refusal(match &removed {
            Ok(()) => self.end_mysql_sessions(outside).await,
            Err(failure) if failure.is_refusal() => self.lock_at_mysql(outside).await,
            Err(_) => return removed,
        })?;
        removed
    }

    /// Returns whether the user must stay for its objects, and has lost its access.
    async fn lock_mariadb_definer(&self, outside: &mut ExternalContext<'_>) -> Result<bool, DatabaseError> {
        if !self.may_define_objects {
            return Ok(false);
        }
        let search = Command::RequireNoMariadbObjects { user: &self.username };
        match sessions::run_command(outside, &self.database, search).await {
            Err(DatabaseError::Exists(reason)) => {
                tracing::warn!(
                    database = self.database,
                    user = self.username,
                    reason,
                    "locking a revoked database user instead of dropping it"
                );
                self.tolerate_refusal(self.lock_at_mysql(outside).await)
            }
            Err(failure) if !failure.is_refusal() => Err(failure),
            _ => Ok(false),
        }
    }

    async fn lock_at_mysql(&self, outside: &mut ExternalContext<'_>) -> Result<(), DatabaseError> {
        let locked = async {
            self.run_at_mysql_hosts(outside, mysql::LOCK_USER).await?;
            self.end_mysql_sessions(outside).await?;
            self.run(outside, &[mysql::REQUIRE_PROCESS_PRIVILEGE.into()]).await
        };
        match locked.await {
            // A last resort: it breaks the user's views, and a session keeps its rights to its current database.
            Err(failure) if failure.is_refusal() => {
                self.run_at_mysql_hosts(outside, mysql::REVOKE_RIGHTS).await.and(Err(failure))
            }
            done => done,
        }
    }

    async fn end_mysql_sessions(&self, outside: &mut ExternalContext<'_>) -> Result<(), DatabaseError> {
        sessions::run_command(outside, &self.database, Command::EndMysqlSessions { user: &self.username }).await
    }

    /// Runs a statement for each `{{host}}` at which the user may exist, and skips those at which it does not.
    async fn run_at_mysql_hosts(
        &self,
        outside: &mut ExternalContext<'_>,
        statement: &str,
    ) -> Result<(), DatabaseError> {
        let mut hosts = BTreeSet::from_iter(mysql::named_hosts(&self.revocation));
        hosts.extend(self.hosts.iter().cloned().chain(["%".to_string()]));
        for host in hosts {
            match self.run(outside, &[statement.replace("{{host}}", &mysql::quote(&host))]).await {
                // With `IF EXISTS`, this error has another cause.
                Err(DatabaseError::Missing(_)) if statement == mysql::REVOKE_RIGHTS => {}
                done => done?,
            }
        }
        Ok(())
    }

    async fn run(&self, outside: &mut ExternalContext<'_>, statements: &[String]) -> Result<(), DatabaseError> {
        self.run_statements(outside, statements, |_| "", "").await
    }

    /// Extends the time until which the user may log in.
    pub async fn renew(&self, outside: &mut ExternalContext<'_>, until: UnixTime) -> Result<()> {
        // As in Vault, MongoDB ignores the role's statements.
        if !self.renewal.is_empty()
            && config::load(outside.data, &self.database).await?.connection.kind == mongodb::KIND.name
        {
            return Ok(());
        }
        Ok(self.run_statements(outside, &self.renewal, |kind| kind.renew, &until.plus(GRACE).rfc3339()).await?)
    }

    /// Runs the role's own statements, or the default of this kind of database.
    async fn run_statements(
        &self,
        outside: &mut ExternalContext<'_>,
        own: &[String],
        usual: fn(&DatabaseKind) -> &'static str,
        until: &str,
    ) -> Result<(), DatabaseError> {
        let values = [("name", &*self.username), ("username", &*self.username), ("expiration", until)];
        sessions::run_statements(outside, &self.database, |kind| {
            statements::fill_statements_or_default(own, usual(kind), &values)
        })
        .await
    }
}
