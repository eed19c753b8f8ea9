//! Keeps the revocation lists current that were given by URL. The active node fetches them again before their CA's next
//! list is due, and warns of lists that have ended.
//!
//! A new list first waits in memory. The next periodic work stores it, unless the list was written or deleted in the
//! meantime. If that fails, the list is fetched again after a pause.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::crl::{self, ReceivedCrl};
use super::crl_store::{self, CrlSet, LISTS_MAX};
use holdfast_backend::logical::Result;
use holdfast_backend::{Call, ExternalContext, ExternalIntent, MountTxn, RecordWrite, json as record};
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;

/// Folder of the sources, by the names of their lists.
const SOURCES: &str = "crl-source/";

/// Folder in which earlier releases stored new lists until they took them over.
const LEFTOVERS: &str = "crl-fetched/";

/// Name of [`FetchedCrls`] in the mount's memory.
const FETCHED: &str = "crls-fetched";

/// The new lists by their names, each with the id of its source.
type FetchedCrls = Mutex<BTreeMap<String, (String, ReceivedCrl)>>;

/// Maximum time between two fetches. A CA may revoke certificates and issue a list long before the old list ends.
const FRESH: Duration = Duration::from_secs(24 * 3600);

/// Time until the next attempt, if there is no newer list yet.
const PAUSE: Duration = Duration::from_secs(15 * 60);

/// Name of the ended lists in the mount's memory.
const ENDED: &str = "crls-ended";

/// The place from which a list is fetched.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CrlSource {
    /// Changes each time the list is written.
    id: String,
    pub url: String,
    /// Time of the next fetch in nanoseconds since 1970.
    next: i64,
}

/// Remembers the URL of a list that was just fetched.
pub(super) fn put(call: &mut Call<'_>, name: &str, url: &str, ends: Option<i64>) {
    let source = CrlSource { id: call.entropy.uuid(), url: url.to_string(), next: next_fetch_time(ends, call.now) };
    record::put(call.txn, &format!("{SOURCES}{name}"), &source);
}

/// The source of a list; `None` if a client sent the list itself.
pub(super) async fn get(txn: &mut dyn MountTxn, name: &str) -> Result<Option<CrlSource>> {
    record::get(txn, &format!("{SOURCES}{name}")).await
}

pub(super) fn delete(txn: &mut dyn MountTxn, name: &str) {
    txn.delete(&format!("{SOURCES}{name}"));
}

/// The time of the next fetch, for a list that `ends` at this second since 1970.
fn next_fetch_time(ends: Option<i64>, now: UnixTime) -> i64 {
    let latest = now.plus(FRESH).0;
    let ends = ends.map_or(latest, |ends| ends.saturating_mul(1_000_000_000));
    // The CA has not replaced the list yet.
    let earliest = now.plus(PAUSE).0;
    if ends <= now.0 { earliest } else { ends.min(latest) }
}

/// The lists that must be fetched now.
pub(super) async fn due_fetches(call: Call<'_>) -> Result<Vec<ExternalIntent>> {
    let mut due = Vec::new();
    for name in call.txn.list(SOURCES, "", LISTS_MAX).await? {
        let Some(mut source) = get(call.txn, &name).await?.filter(|source| source.next <= call.now.0) else { continue };
        due.push(ExternalIntent(json!({ "list": name, "url": source.url, "id": source.id })));
        source.next = call.now.plus(PAUSE).0;
        record::put(call.txn, &format!("{SOURCES}{name}"), &source);
    }
    Ok(due)
}

/// The intent to fetch a list.
#[derive(Deserialize)]
pub(super) struct Fetch {
    list: String,
    url: String,
    id: String,
}

/// Fetches the list of an intent. A failure is only logged, since another intent follows: with an error, this one would be
/// repeated, and a mount with intents cannot be disabled.
pub(super) async fn fetch(intent: Fetch, mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
    let list = match crl::download(&intent.url, &mut outside).await {
        Ok(bytes) => ReceivedCrl::parse(bytes, &outside.runtime.offload).await,
        Err(error) => Err(error),
    };
    let name = format!("{FETCHED}/{}", intent.list);
    match list.and_then(|list| outside.kept.reserve(&name, list.memory_bytes()).map(|()| list)) {
        Ok(list) => {
            let fetched = outside.kept.get_or_default::<FetchedCrls>(FETCHED);
            let mut fetched = fetched.lock();
            fetched.insert(intent.list, (intent.id, list));
        }
        Err(error) => tracing::warn!(
            mount = outside.mount,
            list = intent.list,
            %error,
            "cannot fetch the revocation list again, will retry: certificates that the CA has revoked since the last \
             fetch can still log in"
        ),
    }
    Ok(Vec::new())
}

/// Replaces a list by a newer one that was fetched. Returns whether there are more. If there is none, it deletes unused
/// records, and warns once of each list that has ended.
pub(super) async fn store_fetched_crl(mut call: Call<'_>) -> Result<bool> {
    // All writes of a step are in one entry of the log, which has no space for several lists.
    let (first, has_more) = {
        let fetched = call.kept.get_or_default::<FetchedCrls>(FETCHED);
        let mut fetched = fetched.lock();
        (fetched.pop_first(), !fetched.is_empty())
    };
    if let Some((name, (id, list))) = first {
        call.kept.release(&format!("{FETCHED}/{name}"));
        if let Some(mut source) = get(call.txn, &name).await?.filter(|source| source.id == id) {
            source.next = next_fetch_time(crl::replace(&mut call, &name, &source.url, list).await?, call.now);
            record::put(call.txn, &format!("{SOURCES}{name}"), &source);
        }
        return Ok(has_more);
    }
    for id in call.txn.list(LEFTOVERS, "", LISTS_MAX).await? {
        call.txn.delete(&format!("{LEFTOVERS}{id}"));
    }
    let lists = crl_store::load_all(&mut call).await?;
    crl_store::delete_unused_parts(&mut call, &lists).await?;
    warn_of_expired_crls(&call, &lists);
    Ok(false)
}

pub(super) async fn is_idle(call: Call<'_>) -> Result<bool> {
    for folder in [SOURCES, LEFTOVERS, crl_store::LISTS, crl_store::PARTS] {
        if !call.txn.list(folder, "", 1).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn warn_of_expired_crls(call: &Call<'_>, lists: &CrlSet) {
    let now = call.now.seconds();
    let ended: BTreeMap<String, i64> = (lists.by_name.iter())
        .filter_map(|(name, crl)| Some((name.clone(), crl.ends.filter(|ends| *ends < now)?)))
        .collect();
    let known = call.kept.get_or_default::<Mutex<BTreeMap<String, i64>>>(ENDED);
    let mut known = known.lock();
    for (list, ends) in ended.iter().filter(|(list, ends)| known.get(*list) != Some(*ends)) {
        tracing::warn!(
            mount = call.mount,
            list,
            ended = UnixTime(ends.saturating_mul(1_000_000_000)).rfc3339(),
            "a revocation list has ended: seven days after that, no certificate of its CA can log in. Write the \
             CA's newer list, or the list's URL"
        );
    }
    *known = ended;
}
