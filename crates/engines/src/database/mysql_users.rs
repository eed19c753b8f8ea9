//! The users of MySQL and MariaDB: their hosts, their sessions and the objects that they have defined.

use std::collections::BTreeSet;
use std::time::Duration;

use super::mysql::{Session, quote};
use super::sessions::DatabaseError;
use super::split::{Dialect, take_statement};
use super::statements::decode_statements;

pub(super) const DROP_USER: &str = "DROP USER IF EXISTS '{{name}}'@'{{host}}'";
pub(super) const LOCK_USER: &str = "ALTER USER '{{name}}'@'{{host}}' ACCOUNT LOCK";
pub(super) const REVOKE_RIGHTS: &str = "REVOKE ALL PRIVILEGES, GRANT OPTION FROM '{{name}}'@'{{host}}'";

/// Returns `NAME@HOST` of the session's account. The same name may exist at other hosts.
pub(super) const OWN_ACCOUNT: &str = "SELECT CURRENT_USER()";

/// Fails without the privilege `PROCESS`. The list of sessions then omits those of other users, and reports no error.
const REQUIRE_PROCESS_PRIVILEGE: &str = "SELECT count(*) FROM information_schema.innodb_trx";

/// Amazon RDS and Azure grant no privilege for `KILL`, and offer procedures instead.
const KILL_STATEMENTS: [&str; 3] = ["KILL", "CALL mysql.rds_kill", "CALL mysql.az_kill"];

/// While a session runs a routine or a trigger, the list shows the account of the definer. A real client has no pattern as its
/// host, and `localhost` only without a port. MySQL's performance schema shows the real user.
const HIDDEN_SESSIONS: &str = "SELECT id FROM information_schema.processlist WHERE command IN ('Query', 'Execute') \
    AND id <> CONNECTION_ID() AND (INSTR(host, '%') OR host LIKE 'localhost:%') /*!80022 AND NOT @@performance_schema */";

/// Returns `NAME@HOST` of each definer. MariaDB opens the file of each table for this search, so it has a time limit there.
pub(super) const LIST_DEFINERS: &str = "/*M! SET STATEMENT max_statement_time = 4 FOR */ \
    SELECT CAST(definer AS BINARY) FROM information_schema.routines \
      WHERE routine_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys') \
    UNION SELECT CAST(definer AS BINARY) FROM information_schema.events \
      WHERE event_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys') \
    UNION SELECT CAST(definer AS BINARY) FROM information_schema.views \
      WHERE table_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys') \
    UNION SELECT CAST(definer AS BINARY) FROM information_schema.triggers \
      WHERE event_object_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')";

/// How often and how long one attempt waits for hidden sessions.
const HIDDEN_POLLS: u32 = 50;
const HIDDEN_POLL: Duration = Duration::from_millis(20);

pub(super) fn at_host(statement: &str, host: &str) -> String {
    statement.replace("{{host}}", &quote(host))
}

/// Needs the privilege `SELECT` on that table.
pub(super) fn hosts_query(user: &str) -> String {
    format!("SELECT host FROM mysql.user WHERE {}", is_user(&[user.into()]))
}

fn is_user(users: &[String]) -> String {
    let names: Vec<String> = users.iter().map(|user| format!("x'{}'", hex::encode(user))).collect();
    format!("CAST(user AS BINARY) IN ({})", names.join(", "))
}

pub(super) async fn require_process_privilege(session: &mut Session) -> Result<(), DatabaseError> {
    if !session.sees_other_sessions {
        let done = session.query(REQUIRE_PROCESS_PRIVILEGE).await;
        done.map_err(|failure| missing_privilege(session, failure, "PROCESS"))?;
        session.sees_other_sessions = true;
    }
    Ok(())
}

fn missing_privilege(session: &mut Session, failure: DatabaseError, privilege: &str) -> DatabaseError {
    let DatabaseError::Refused(reason) = failure else { return failure };
    session.lacks_privilege = true;
    DatabaseError::Refused(format!(
        "{reason}; grant {privilege} to the connection's user, so that it can end the sessions of revoked users"
    ))
}

/// Ends the sessions of users, which outlive a removal and a lock. Fails if one may be left.
pub(super) async fn end_sessions(session: &mut Session, users: &[String]) -> Result<(), DatabaseError> {
    require_process_privilege(session).await?;
    let is_user = is_user(users);
    let own = format!(
        "SELECT id FROM information_schema.processlist WHERE {is_user} /*!80022 AND NOT @@performance_schema \
         UNION SELECT id FROM performance_schema.processlist WHERE {is_user} */"
    );
    // One statement, so that no session hides between two.
    let both = format!("SELECT -CAST(id AS SIGNED) FROM ({HIDDEN_SESSIONS}) hidden UNION {own}");
    let mut doubtful: Option<BTreeSet<i64>> = None;
    for _ in 0..HIDDEN_POLLS {
        let ids = session.query(&both).await?;
        let (hidden, own): (BTreeSet<_>, BTreeSet<_>) =
            ids.iter().filter_map(|id| id.parse::<i64>().ok()).partition(|id| *id < 0);
        for id in own {
            kill(session, id).await?;
        }
        // A session that has shown its user once is no longer in doubt.
        let left = doubtful.map_or_else(|| hidden.clone(), |before| &before & &hidden);
        if left.is_empty() {
            return Ok(());
        }
        doubtful = Some(left);
        tokio::time::sleep(HIDDEN_POLL).await;
    }
    Err(DatabaseError::Refused("a session that runs a routine of another definer may belong to the user".into()))
}

async fn kill(session: &mut Session, id: i64) -> Result<(), DatabaseError> {
    let mut first_refusal = None;
    for statement in KILL_STATEMENTS {
        match session.query(&format!("{statement} ({id})")).await {
            Ok(_) | Err(DatabaseError::Missing(_)) => return Ok(()),
            Err(failure) if failure.is_refusal() => first_refusal = first_refusal.or(Some(failure)),
            Err(failure) => return Err(failure),
        }
    }
    let privilege = if session.is_mariadb { "CONNECTION ADMIN" } else { "CONNECTION_ADMIN" };
    first_refusal.map_or(Ok(()), |refusal| Err(missing_privilege(session, refusal, privilege)))
}

/// The objects of a dropped definer fail for all users. `definers` is the result of [`LIST_DEFINERS`].
pub(super) fn find_reason_to_keep(
    definers: Result<Vec<String>, DatabaseError>,
    user: &str,
) -> Result<Option<String>, DatabaseError> {
    if let Err(DatabaseError::Refused(reason)) = &definers {
        return Ok(Some(format!("the search for its objects failed: {reason}")));
    }
    let is_user = |definer: &String| definer.strip_prefix(user).is_some_and(|host| host.starts_with('@'));
    Ok(definers?.iter().any(is_user).then(|| "the user has defined a view, a trigger, a routine or an event".into()))
}

pub(super) fn begins_with<const N: usize>(statement: &str, words: [&str; N]) -> bool {
    let mut present = statement.split_whitespace();
    words.iter().all(|word| present.next().is_some_and(|present| present.eq_ignore_ascii_case(word)))
}

fn any_statement(statements: &[String], matches: impl Fn(&str) -> bool) -> bool {
    statements.iter().flat_map(|text| decode_statements(text)).any(|text| {
        let mut rest = text.as_str();
        std::iter::from_fn(|| take_statement(&mut rest, Dialect::Mysql { has_escapes: true })).any(&matches)
    })
}

/// Returns whether the statements create the user themselves, and so name its hosts.
pub(super) fn creates_user(statements: &[String]) -> bool {
    let creates = |text: &str| begins_with(text, ["CREATE"]) || begins_with(text, ["GRANT"]);
    any_statement(statements, |text| creates(text) && text.to_uppercase().contains("IDENTIFIED"))
}

/// Returns whether the user of these statements may become the definer of an object: by a privilege that they name, by a
/// role, or by a procedure's grant.
pub(super) fn grants_definitions(statements: &[String]) -> bool {
    any_statement(statements, |text| {
        let text = text.to_uppercase();
        let words: Vec<&str> = text.split(|c: char| c.is_whitespace() || c == ',').collect();
        let grants_role = words.contains(&"GRANT") && !words.contains(&"ON");
        grants_role
            || ["ALL", "VIEW", "ROUTINE", "TRIGGER", "EVENT", "ROLE", "CALL"].iter().any(|it| words.contains(it))
    })
}

/// Returns whether the statements create users for hosts other than `%`. The default statement does
/// not remove these users.
pub(super) fn has_specific_hosts(statements: &[String]) -> bool {
    named_hosts(statements).iter().any(|host| host != "%")
}

/// Returns the hosts that follow a placeholder in the statements.
pub(super) fn named_hosts(statements: &[String]) -> Vec<String> {
    let quotes = ['\'', '"', '`'];
    let ends = |c: char| quotes.contains(&c) || c.is_whitespace() || c == ';';
    let statements: Vec<String> = statements.iter().flat_map(|text| decode_statements(text)).collect();
    let behind_names = statements.iter().flat_map(|text| text.split("}}").skip(1));
    let hosts = behind_names.filter_map(|rest| rest.trim_start_matches(quotes).trim_start().strip_prefix('@'));
    let hosts: BTreeSet<&str> =
        hosts.filter_map(|host| host.trim_start().trim_start_matches(quotes).split(ends).next()).collect();
    hosts.into_iter().map(String::from).collect()
}
