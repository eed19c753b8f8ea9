//! Renews and revokes the database user of a lease.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::sessions::{self, DatabaseError, DatabaseKind, Protocol};
use super::{config, mysql, postgres, statements};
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
}

impl LeasedUser {
    /// Removes the user. Succeeds if the user does not exist. If the database refuses the removal, the user loses its
    /// access anyway, and the error keeps the lease for a later attempt.
    pub async fn revoke(&self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let connection = config::load(outside.data, &self.database).await?.connection;
        let protocol = sessions::find_kind(&connection.kind)?.protocol;
        let removed = self.remove(outside, protocol).await;
        if removed.as_ref().is_err_and(DatabaseError::is_refusal)
            && let Err(failure) = self.lock_out(outside, protocol).await
        {
            tracing::warn!(
                database = self.database,
                user = self.username,
                ?failure,
                "could not remove a database user, and could not lock it or end its sessions, will retry"
            );
        }
        Ok(removed?)
    }

    async fn remove(&self, outside: &mut ExternalContext<'_>, protocol: Protocol) -> Result<(), DatabaseError> {
        if !statements::are_blank(&self.revocation) {
            match self.run(outside, &self.revocation).await {
                // The role's statements report that the user does not exist. Perhaps an earlier attempt removed the
                // user. The default statement ensures it.
                Err(DatabaseError::Missing(_)) => {}
                done => return done,
            }
        }
        if protocol == Protocol::Postgres {
            return self.run(outside, &[postgres::DROP_USER.into()]).await;
        }
        self.run_at_mysql_hosts(outside, mysql::DROP_USER).await?;
        // The user is removed already, so a failure here needs no retry.
        if let Err(failure) = sessions::end_mysql_sessions(outside, &self.database, &self.username).await {
            tracing::warn!(
                database = self.database,
                user = self.username,
                ?failure,
                "could not end the sessions of a removed database user: they keep their rights until they close"
            );
        }
        Ok(())
    }

    async fn lock_out(&self, outside: &mut ExternalContext<'_>, protocol: Protocol) -> Result<(), DatabaseError> {
        if protocol == Protocol::Postgres {
            return self.run(outside, &[postgres::LOCK_USER.into()]).await;
        }
        let locked = async {
            self.run_at_mysql_hosts(outside, mysql::LOCK_USER).await?;
            sessions::end_mysql_sessions(outside, &self.database, &self.username).await?;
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
