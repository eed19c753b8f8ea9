//! Renews and revokes the database user of a lease.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::{self, Connection};
use super::mongodb::{self, UserCommand};
use super::sessions::{self, Command, DatabaseError, DatabaseKind, MysqlScan, Protocol};
use super::{mysql_users, plugin, postgres, redis, role, statements};
use crate::template::log_kept_user;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::plugin::UserChange;
use holdfast_backend::{ExternalContext, MountTxn, deleted_settings};
use holdfast_base::runtime::UnixTime;

/// Extra time that a user may log in after the lease ends, because the database's clock may differ.
pub(super) const GRACE: Duration = Duration::from_secs(5);

const UNKNOWN_HOST: &str = "the host of the user is unknown: grant the connection's user SELECT on mysql.user, or name the \
                            host in the role's revocation_statements";

/// A leased user, with all that is needed to renew and to remove it, even if the role was deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LeasedUser {
    pub database: String,
    pub username: String,
    /// The name of the role; empty for an imported lease, and for one from before 0.6.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub role: String,
    pub revocation: Vec<String>,
    pub renewal: Vec<String>,
    /// The hosts of MySQL that the creation statements name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Whether the user of MySQL may be at other hosts, as after a creation by a procedure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_hosts: bool,
    /// Whether the creation statements let a user of MySQL define objects. Only then is the slow search for them needed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_define_objects: bool,
    /// The databases of MongoDB in which the user may exist. Only an imported lease has several, or none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub auth_databases: BTreeSet<String>,
    /// The servers of the connection at the creation; empty for an imported lease, and for one from before 0.6.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub servers: String,
    /// [`Connection::moves`] at the creation.
    #[serde(default, skip_serializing_if = "config::is_zero")]
    pub moves: u32,
    /// Whether the name has no random part, so that the role's own statements may let several leases share the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_be_shared: Option<bool>,
    /// Whether such a name changes with the time. Leases then share it only by accident, so its revocation ends its access.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_time_in_name: bool,
}

impl LeasedUser {
    /// Takes the last statements that the role has had for this connection.
    pub async fn with_present_role(mut self, name: &str, txn: &mut dyn MountTxn) -> Result<LeasedUser> {
        if let Some(role) = role::load_latest(txn, &self.database, name).await? {
            self.has_unknown_hosts |= self.servers.is_empty() && !mysql_users::creates_user(&role.creation);
            self.may_define_objects |= mysql_users::grants_definitions(&role.creation);
            (self.revocation, self.renewal) = (role.revocation, role.renewal);
        }
        Ok(self)
    }

    /// Removes the user of a failed creation. Nobody has its password, so a doubt about its absence does not matter.
    pub async fn roll_back(self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let connection = config::load_for_revocation(outside.data, &self.database).await?.connection;
        if self.may_be_shared(&connection, outside)? {
            log_kept_user(outside.mount, &self.username);
            return Ok(());
        }
        LeasedUser { servers: connection.servers(), has_unknown_hosts: false, ..self }.revoke(outside).await
    }

    /// Removes the user from each server that the connection has named since the creation, or makes sure that it does not
    /// exist. If a database refuses the removal, the user loses its access anyway, and the error keeps the lease for a later
    /// attempt.
    pub async fn revoke(self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let connection = config::load_for_revocation(outside.data, &self.database).await?.connection;
        let created_at = if self.servers.is_empty() { &connection.first_servers } else { &self.servers };
        let mut user = self.clone();
        let mut was_found = match user.is_missing(outside, &connection, !connection.reaches(created_at)).await {
            Ok(is_missing) => user.remove(outside, &connection, is_missing).await.map(|()| !is_missing),
            Err(failure) => Err(failure),
        };
        // A staging copy has left the former servers to spare the accounts of production.
        let first = if outside.is_inherited { connection.moves } else { self.moves };
        for number in first..connection.moves {
            let former = LeasedUser { database: config::former_name(&self.database, number), ..self.clone() };
            let was_origin = Box::pin(former.revoke_at_former(outside, created_at)).await;
            was_found = was_found.and_then(|was_found| Ok(was_origin? || was_found));
        }
        if was_found? {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the user {:?} was created at {}, and does not exist at {}: remove it there, and revoke the lease with -force",
            self.username,
            created_at,
            connection.servers()
        )))
    }

    /// Returns whether the user is now gone from the servers `created_at`.
    async fn revoke_at_former(
        mut self,
        outside: &mut ExternalContext<'_>,
        created_at: &str,
    ) -> Result<bool, DatabaseError> {
        let former = match config::load_for_revocation(outside.data, &self.database).await {
            Err(Error::Invalid(_)) => return Ok(false),
            found => found?,
        };
        let is_in_service = sessions::is_in_service(outside, &former).await;
        if former.connection.plugin_version.is_some() {
            // Both settings may lead to one server, and a plugin does not tell a missing user from a refusal.
            let is_removed = is_in_service && self.remove(outside, &former.connection, false).await.is_ok();
            outside.kept.forget(&former.name);
            if !is_removed {
                tracing::warn!(
                    database = self.database,
                    user = self.username,
                    "the former settings of a connection have not removed a user: if they name another server, remove it there"
                );
            }
            return Ok(is_removed);
        }
        if is_in_service {
            match self.is_missing(outside, &former.connection, true).await {
                // A replica gets the removal from its primary.
                Err(DatabaseError::ReadOnly(_)) => {}
                is_missing => {
                    let removed = async { self.remove(outside, &former.connection, is_missing?).await }.await;
                    removed.map_err(|failure| {
                        let (servers, error) = (former.connection.servers(), Error::from(failure));
                        Error::invalid(format!(
                            "repair or stop the former server {servers}, which keeps the user: {error}"
                        ))
                    })?;
                    return Ok(former.connection.reaches(created_at));
                }
            }
        }
        deleted_settings::log_unreached_former(&former.connection.servers());
        Ok(false)
    }

    /// Searches for the user only if that is needed. A user that is missing where it was created needs no other treatment.
    async fn is_missing(
        &mut self,
        outside: &mut ExternalContext<'_>,
        connection: &Connection,
        has_moved: bool,
    ) -> Result<bool, DatabaseError> {
        let protocol = connection.database_kind()?.protocol;
        let must_search = has_moved || protocol == Protocol::Mysql && self.has_unknown_hosts;
        if !must_search
            || protocol == Protocol::Plugin
            || self.may_stay(connection, outside)? && !statements::are_blank(&self.revocation)
        {
            return Ok(false);
        }
        Ok(!self.locate(outside, protocol).await? && has_moved)
    }

    /// Sessions of MySQL and the file of Redis may outlast a user that an earlier attempt has removed.
    async fn remove(
        &self,
        outside: &mut ExternalContext<'_>,
        connection: &Connection,
        is_missing: bool,
    ) -> Result<(), DatabaseError> {
        let (user, may_stay) = (self.username.as_str(), self.may_stay(connection, outside));
        match connection.database_kind()?.protocol {
            Protocol::Postgres | Protocol::Mongodb if is_missing => Ok(()),
            Protocol::Mysql if is_missing => self.end_mysql_sessions(outside).await,
            Protocol::Postgres => self.revoke_at_postgres(outside, may_stay?).await,
            Protocol::Mysql => self.revoke_at_mysql(outside, may_stay?).await,
            Protocol::Mongodb => self.revoke_at_mongodb(outside, may_stay?).await,
            Protocol::Redis => self.send(outside, Command::Redis(redis::UserCommand::Delete { user })).await.map(drop),
            Protocol::Plugin => {
                let change = UserChange::Delete { user, statements: &self.revocation };
                plugin::send(outside, &self.database, change).await.map(drop)
            }
        }
    }

    fn may_stay(&self, connection: &Connection, outside: &ExternalContext<'_>) -> Result<bool> {
        Ok(self.may_be_shared(connection, outside)? && !self.has_time_in_name)
    }

    fn may_be_shared(&self, connection: &Connection, outside: &ExternalContext<'_>) -> Result<bool> {
        let (kind, template) = (connection.database_kind()?, &connection.username_template);
        let repeats = || statements::repeats_usernames(kind, template, &outside.runtime.entropy, outside.now);
        Ok(self.may_be_shared.unwrap_or_else(|| repeats() == Ok(true)))
    }

    /// Returns whether the user exists, and learns its hosts at MySQL.
    async fn locate(&mut self, outside: &mut ExternalContext<'_>, protocol: Protocol) -> Result<bool, DatabaseError> {
        let user = self.username.as_str();
        let places = match protocol {
            Protocol::Postgres => self.send(outside, Command::Query(&postgres::find_user_query(user))).await?,
            Protocol::Mongodb => self.send(outside, Command::Mongodb(UserCommand::Find { user })).await?,
            Protocol::Redis | Protocol::Plugin => {
                self.send(outside, Command::Redis(redis::UserCommand::Find { user })).await?
            }
            Protocol::Mysql => match self.send(outside, Command::Query(&mysql_users::hosts_query(user))).await {
                Err(failure) if failure.is_refusal() => self.lock_at_mysql(outside).await?,
                hosts => {
                    self.has_unknown_hosts = false;
                    hosts?
                }
            },
        };
        let exists = !places.is_empty();
        self.has_unknown_hosts &= !exists;
        self.hosts.extend(places);
        Ok(exists)
    }

    /// MongoDB itself refuses the further commands of the user's sessions.
    async fn revoke_at_mongodb(&self, outside: &mut ExternalContext<'_>, may_stay: bool) -> Result<(), DatabaseError> {
        let user = self.username.as_str();
        let known = [self.auth_databases.clone(), mongodb::user_databases(&[&self.revocation])];
        let mut databases =
            known.into_iter().find(|names| !names.is_empty()).unwrap_or_else(|| [mongodb::ADMIN.into()].into());
        // The role of an imported lease may have changed since the creation. A fixed name may belong to a stranger elsewhere.
        if self.servers.is_empty() && !may_stay {
            databases.extend(self.send(outside, Command::Mongodb(UserCommand::Find { user })).await?);
        }
        let mut outcome = Ok(());
        for database in &databases {
            match self.send(outside, Command::Mongodb(UserCommand::Drop { user, database })).await {
                Err(DatabaseError::Missing(_)) => {}
                Err(failure) if failure.is_refusal() => outcome = Err(failure),
                done => return done.map(drop),
            }
        }
        outcome
    }

    async fn revoke_at_postgres(&self, outside: &mut ExternalContext<'_>, may_stay: bool) -> Result<(), DatabaseError> {
        // Sessions outlive `DROP ROLE`, and the connection's user cannot end them afterwards.
        let has_own = !statements::are_blank(&self.revocation);
        let locks_first = has_own && !may_stay;
        let is_locked = locks_first && self.tolerate_refusal(self.lock_at_postgres(outside).await)?;
        let prelude = [if is_locked { postgres::LIMIT_LOCK_WAIT } else { "" }.to_string()];
        let removed = match has_own {
            true => Some(self.run(outside, &[&prelude, &self.revocation[..]].concat()).await),
            false => None,
        };
        let removed = match removed {
            // The missing object may be the user, which an earlier attempt has removed.
            None | Some(Err(DatabaseError::Missing(_))) => self.run(outside, &[postgres::DROP_USER.into()]).await,
            Some(done) => done,
        };
        if !locks_first && removed.as_ref().is_err_and(DatabaseError::is_refusal) {
            self.tolerate_refusal(self.lock_at_postgres(outside).await)?;
        }
        if locks_first && !is_locked && removed.is_ok() {
            let access = self.send(outside, Command::Query(&postgres::find_access_query(&self.username))).await?;
            if let Some(access) = access.first() {
                return Err(DatabaseError::Refused(format!(
                    "the user still has {access}, and the connection's user may not end that: correct revocation_statements"
                )));
            }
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

    /// Returns whether a lock has succeeded. A connection's user that may only call procedures relies on the role's statements.
    fn tolerate_refusal(&self, step: Result<(), DatabaseError>) -> Result<bool, DatabaseError> {
        match step {
            Err(DatabaseError::Missing(_)) => Ok(false),
            Err(failure) if failure.is_refusal() => {
                tracing::warn!(
                    database = self.database,
                    user = self.username,
                    ?failure,
                    "could not lock a revoked database user, relying on the revocation statements"
                );
                Ok(false)
            }
            step => step.map(|()| true),
        }
    }

    async fn revoke_at_mysql(&self, outside: &mut ExternalContext<'_>, may_stay: bool) -> Result<(), DatabaseError> {
        let removed = match self.remove_at_mysql(outside, may_stay).await {
            Ok(MysqlRemoval::ByOwnStatements) if may_stay => return Ok(()),
            Err(failure) if !failure.is_refusal() => return Err(failure),
            removed => removed,
        };
        let locked = match removed {
            Ok(MysqlRemoval::Dropped) => Ok(()),
            _ => self.lock_at_mysql(outside).await.map(drop),
        };
        let locked = match (&removed, locked) {
            (Ok(MysqlRemoval::ByOwnStatements), locked) => self.tolerate_refusal(locked).map(drop),
            // A last resort, because it breaks the user's views.
            (_, Err(failure)) if failure.is_refusal() => {
                self.run_at_mysql_hosts(outside, mysql_users::REVOKE_RIGHTS).await.and(Err(failure))
            }
            (_, locked) => locked,
        };
        let ended = self.end_mysql_sessions(outside).await;
        removed.and(locked).and(ended)
    }

    async fn end_mysql_sessions(&self, outside: &mut ExternalContext<'_>) -> Result<(), DatabaseError> {
        sessions::run_scan(outside, &self.database, MysqlScan::EndSessions, &self.username).await.map(drop)
    }

    async fn remove_at_mysql(
        &self,
        outside: &mut ExternalContext<'_>,
        may_stay: bool,
    ) -> Result<MysqlRemoval, DatabaseError> {
        if !statements::are_blank(&self.revocation) {
            match self.run_removal(outside, &self.revocation, MysqlRemoval::ByOwnStatements).await {
                // That may be the user, which an earlier attempt has removed.
                Err(DatabaseError::Missing(_)) => {}
                Ok(_) if self.has_unknown_hosts && !may_stay => {
                    return Err(DatabaseError::Refused(UNKNOWN_HOST.into()));
                }
                done => return done,
            }
        }
        let drops: Vec<String> =
            self.mysql_hosts().map(|host| mysql_users::at_host(mysql_users::DROP_USER, &host)).collect();
        let removed = self.run_removal(outside, &drops, MysqlRemoval::Dropped).await?;
        match self.has_unknown_hosts {
            true => Err(DatabaseError::Refused(UNKNOWN_HOST.into())),
            false => Ok(removed),
        }
    }

    /// Returns `outcome`, unless the user must stay for its objects.
    async fn run_removal(
        &self,
        outside: &mut ExternalContext<'_>,
        statements: &[String],
        outcome: MysqlRemoval,
    ) -> Result<MysqlRemoval, DatabaseError> {
        let statements = &statements::fill_placeholders(statements, &self.placeholders(""))?;
        let (mut definer, mut reason) = (self.may_define_objects.then_some(self.username.as_str()), None);
        // The role's own statements may drop the objects first, so their search comes directly before `DROP USER`.
        if let Some(user) = definer.take_if(|_| matches!(outcome, MysqlRemoval::Dropped)) {
            let definers = sessions::run_scan(outside, &self.database, MysqlScan::ListDefiners, user).await;
            reason = mysql_users::find_reason_to_keep(definers, user)?;
        }
        if reason.is_none() {
            reason = self.send(outside, Command::RemoveMysqlUser { statements, definer }).await?.pop();
        }
        let Some(reason) = reason else { return Ok(outcome) };
        tracing::warn!(
            database = self.database,
            user = self.username,
            reason,
            "locking a revoked database user instead of dropping it"
        );
        Ok(MysqlRemoval::KeptAsDefiner)
    }

    /// Returns the hosts at which the user exists.
    async fn lock_at_mysql(&self, outside: &mut ExternalContext<'_>) -> Result<Vec<String>, DatabaseError> {
        self.run_at_mysql_hosts(outside, mysql_users::LOCK_USER).await
    }

    /// Runs a statement for each `{{host}}` at which the user may exist, and returns those at which it does.
    async fn run_at_mysql_hosts(
        &self,
        outside: &mut ExternalContext<'_>,
        statement: &str,
    ) -> Result<Vec<String>, DatabaseError> {
        let mut found = Vec::new();
        for host in self.mysql_hosts() {
            match self.run(outside, &[mysql_users::at_host(statement, &host)]).await {
                Ok(()) => found.push(host),
                Err(DatabaseError::Missing(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(found)
    }

    fn mysql_hosts(&self) -> std::collections::btree_set::IntoIter<String> {
        let mut hosts = BTreeSet::from_iter(mysql_users::named_hosts(&self.revocation));
        hosts.extend(self.hosts.iter().cloned().chain(["%".to_string()]));
        hosts.into_iter()
    }

    /// Extends the time until which the user may log in.
    pub async fn renew(&self, outside: &mut ExternalContext<'_>, until: UnixTime) -> Result<()> {
        let until = until.plus(GRACE);
        Ok(match config::load(outside.data, &self.database).await?.connection.database_kind()?.protocol {
            // As in Vault, these ignore the role's statements.
            Protocol::Mongodb | Protocol::Redis => Ok(()),
            Protocol::Plugin => {
                let change = UserChange::Renew { user: &self.username, until, statements: &self.renewal };
                plugin::send(outside, &self.database, change).await.map(drop)
            }
            Protocol::Postgres | Protocol::Mysql => {
                self.run_statements(outside, &self.renewal, |kind| kind.renew, &until.rfc3339()).await
            }
        }?)
    }

    async fn send(
        &self,
        outside: &mut ExternalContext<'_>,
        command: Command<'_>,
    ) -> Result<Vec<String>, DatabaseError> {
        sessions::run_command(outside, &self.database, command).await
    }

    async fn run(&self, outside: &mut ExternalContext<'_>, statements: &[String]) -> Result<(), DatabaseError> {
        self.run_statements(outside, statements, |_| "", "").await
    }

    /// Runs the role's own statements, or the default of this kind of database.
    async fn run_statements(
        &self,
        outside: &mut ExternalContext<'_>,
        own: &[String],
        usual: fn(&DatabaseKind) -> &'static str,
        until: &str,
    ) -> Result<(), DatabaseError> {
        sessions::run_statements(outside, &self.database, |kind| {
            statements::fill_statements_or_default(own, usual(kind), &self.placeholders(until))
        })
        .await
    }

    fn placeholders<'a>(&'a self, until: &'a str) -> [(&'static str, &'a str); 3] {
        [("name", &self.username), ("username", &self.username), ("expiration", until)]
    }
}

#[derive(Clone, Copy)]
enum MysqlRemoval {
    Dropped,
    /// The user may still exist.
    ByOwnStatements,
    KeptAsDefiner,
}
