//! The cache of KV secrets (`cache_static_secrets`). An answer is served only while two things are fresh: the subscription to
//! events, which removes changed secrets, and the server's word that the token may still read it. So the cache hides no outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use hyper::body::Body as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Proxy;
use super::body::{ProxyBody, buffer_body};
use super::request::{Digest, ProxyRequest, RevocationTarget, header_namespace, join_namespace};
use crate::agent::events::{self, Notice};
use crate::client::forward::{Passed, PassedBody, TransportError};
use holdfast_base::limits::agent as limits;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::secret::Secret;
use holdfast_base::sync::Mutex;

/// Answers are served for this time after a heartbeat, which is itself at most a second old.
const HEARTBEAT_LIFE: Duration = Duration::from_secs(2);

/// Time for which a secret is forwarded without a new question, after the server has said that it must not be cached.
const REFUSAL_LIFE: Duration = Duration::from_secs(60);

/// The secrets of a token that reads nothing for this time are dropped.
const READER_LIFE: Duration = Duration::from_secs(600);

/// Number of paths in one question, as the server allows.
const PATHS_IN_A_CHECK: usize = 1000;

/// Pause between two questions for one token, in which new secrets gather.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// Memory of an entry beside its answer.
const ENTRY_BYTES: usize = 1024;

/// The whole path of a secret, and its reader.
type Key = (String, Digest);

pub(super) struct StaticSecrets {
    state: Mutex<State>,
    /// Time for which the server's word about a token holds.
    access_life: Duration,
}

#[derive(Default)]
struct State {
    /// Time of the last heartbeat, while there is a subscription. All times are of the boot clock.
    heard: Option<Duration>,
    entries: BTreeMap<Key, Entry>,
    readers: BTreeMap<Digest, Reader>,
    bytes: usize,
    next_id: u64,
}

/// A token that reads in one namespace.
struct Reader {
    token: Secret,
    namespace: String,
    paths: BTreeSet<String>,
    last_read: Duration,
    is_being_checked: bool,
}

/// An entry exists from before its request is sent, so that an event during the request removes it.
struct Entry {
    id: u64,
    answer: Option<Answer>,
    /// The time at which the server was asked, and whether it has allowed the answer.
    verdict: Option<(Duration, bool)>,
}

struct Answer {
    headers: HeaderMap,
    body: Secret,
    received: Duration,
    /// Nothing is written at this time, so no event comes.
    deletion: Option<UnixTime>,
}

impl State {
    fn remove(&mut self, key: &Key) {
        let Some(entry) = self.entries.remove(key) else { return };
        self.bytes -= ENTRY_BYTES + entry.answer.map_or(0, |answer| answer.body.danger_expose().len());
        self.readers.get_mut(&key.1).map(|reader| reader.paths.remove(&key.0));
    }

    fn remove_secret(&mut self, path: &str) {
        let keys = self.entries.range((path.to_string(), [0; 32])..=(path.to_string(), [0xff; 32]));
        Vec::from_iter(keys.map(|(key, _)| key.clone())).iter().for_each(|key| self.remove(key));
    }

    fn remove_readers(&mut self, is_chosen: impl Fn(&Reader) -> bool) {
        for (id, reader) in Vec::from_iter(self.readers.extract_if(.., |_, reader| is_chosen(reader))) {
            reader.paths.into_iter().for_each(|path| self.remove(&(path, id)));
        }
    }
}

/// A read that the cache could not answer. Its entry is removed unless it gets an answer.
pub(super) struct Miss<'a> {
    cache: &'a StaticSecrets,
    key: Key,
    id: u64,
}

impl Drop for Miss<'_> {
    fn drop(&mut self) {
        let mut state = self.cache.state.lock();
        if state
            .entries
            .get(&self.key)
            .is_some_and(|entry| entry.id == self.id && entry.answer.is_none() && entry.verdict.is_none())
        {
            state.remove(&self.key);
        }
    }
}

#[expect(clippy::large_enum_variant, reason = "it is matched at once, and a box would cost each hit an allocation")]
pub(super) enum Lookup<'a> {
    Hit(Response<ProxyBody>),
    Miss(Miss<'a>),
    NotCached,
}

impl StaticSecrets {
    pub fn new(access_life: Duration) -> StaticSecrets {
        StaticSecrets { state: Mutex::default(), access_life }
    }
}

impl Proxy {
    pub(super) async fn follow_static_secrets(self: Arc<Self>) {
        let Some(cache) = &self.static_secrets else { return };
        let take = |notice| {
            let (now, mut state) = (self.shared.runtime.clock.boot(), cache.state.lock());
            plant!("proxy-ignores-event" if matches!(notice, Notice::Changed(_)), return true);
            match notice {
                Notice::Opened | Notice::Heartbeat => {
                    state.heard = Some(now);
                    state.remove_readers(|reader| reader.last_read + READER_LIFE < now);
                }
                Notice::Changed(secret) => state.remove_secret(&[secret.mount, secret.path].concat()),
                Notice::Closed => {
                    state.heard = None;
                    state.remove_readers(|_| true);
                }
            }
            true
        };
        events::follow(self.shared.clone(), take).await;
    }

    pub(super) fn find_static_secret(self: &Arc<Self>, asked: &ProxyRequest) -> Lookup<'_> {
        let (Some(cache), Some(token)) = (&self.static_secrets, &asked.token) else { return Lookup::NotCached };
        let is_plain = asked.method == Method::GET
            && asked.body.is_empty()
            && !asked.target.contains('?')
            && !asked.target.ends_with('/');
        let has_option = asked.headers.keys().any(|name| {
            let known = ["token", "namespace", "request", "index", "forward", "inconsistent"];
            name.as_str().strip_prefix("x-vault-").is_some_and(|rest| !known.contains(&rest))
        });
        if !is_plain || has_option || !asked.is_cacheable() {
            return Lookup::NotCached;
        }
        let namespace = header_namespace(&asked.headers);
        let reader_id = Sha256::new().chain_update(&namespace).chain_update([0]).chain_update(token.danger_expose());
        let key: Key = (asked.whole_path(), reader_id.finalize().into());
        let (clock, mut state) = (&self.shared.runtime.clock, cache.state.lock());
        let (now, state) = (clock.boot(), &mut *state);
        let is_heard = state.heard.is_some_and(|heard| now < heard + HEARTBEAT_LIFE);
        if !is_heard {
            return Lookup::NotCached;
        }
        if let Some((entry, reader)) = state.entries.get(&key).zip(state.readers.get_mut(&key.1)) {
            reader.last_read = now;
            match (&entry.answer, entry.verdict) {
                (_, Some((time, false))) if now < time + REFUSAL_LIFE => return Lookup::NotCached,
                (_, Some((_, false))) => state.remove(&key),
                (Some(Answer { deletion: Some(time), .. }), _) if *time <= clock.now() => state.remove(&key),
                (Some(answer), verdict) => {
                    let age = verdict.map_or(Duration::MAX, |(time, _)| now - time);
                    if age > cache.access_life / 2 {
                        self.begin_check(key.1, reader);
                    }
                    return if age < cache.access_life {
                        Lookup::Hit(answer.to_response(now))
                    } else {
                        Lookup::NotCached
                    };
                }
                // Another request is fetching it.
                (None, _) => return Lookup::NotCached,
            }
        }
        if state.entries.len() >= limits::CACHE_ENTRIES || state.bytes >= limits::CACHE_BYTES {
            return Lookup::NotCached;
        }
        let new = || Reader {
            token: token.clone(),
            namespace,
            paths: BTreeSet::new(),
            last_read: now,
            is_being_checked: false,
        };
        state.readers.entry(key.1).or_insert_with(new).paths.insert(key.0.clone());
        (state.next_id, state.bytes) = (state.next_id + 1, state.bytes + ENTRY_BYTES);
        state.entries.insert(key.clone(), Entry { id: state.next_id, answer: None, verdict: None });
        Lookup::Miss(Miss { cache, key, id: state.next_id })
    }

    /// Keeps the answer to a read if it is a KV secret, and returns it.
    pub(super) async fn keep_static_secret(
        self: &Arc<Self>,
        miss: Miss<'_>,
        response: Response<ProxyBody>,
    ) -> Result<Response<ProxyBody>, TransportError> {
        let is_short = response.body().size_hint().upper().is_some_and(|bytes| bytes <= limits::BODY_HELD as u64);
        if response.status() != StatusCode::OK || !is_short {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let (body, _) = buffer_body(body).await.map_err(|error| TransportError::unanswered(error.to_string()))?;
        let parsed: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut state = miss.cache.state.lock();
        let State { entries, readers, bytes, .. } = &mut *state;
        let entry = entries.get_mut(&miss.key).filter(|entry| entry.id == miss.id && parsed["mount_type"] == "kv");
        if let Some((entry, reader)) = entry.zip(readers.get_mut(&miss.key.1)) {
            let deletion = parsed["data"]["metadata"]["deletion_time"].as_str().and_then(UnixTime::parse_rfc3339);
            let received = self.shared.runtime.clock.boot();
            entry.answer =
                Some(Answer { headers: head.headers.clone(), body: Secret::new(body.to_vec()), received, deletion });
            *bytes += body.len();
            self.begin_check(miss.key.1, reader);
        }
        drop(state);
        Ok(Response::from_parts(head, body.into()))
    }

    pub(super) fn clear_static_secrets(&self) {
        self.static_secrets.iter().for_each(|cache| cache.state.lock().remove_readers(|_| true));
    }

    /// Removes what a request through the proxy may have changed, so that its client reads its own write.
    pub(super) fn forget_written(&self, asked: &ProxyRequest) {
        let Some(cache) = self.static_secrets.as_ref().filter(|_| asked.method != Method::GET) else { return };
        let (path, ended, mut state) = (&asked.whole_path(), asked.revoked_target(), cache.state.lock());
        if ended.is_some_and(|ended| !matches!(ended, RevocationTarget::Lease(_))) || path.contains("sys/kv/") {
            return state.remove_readers(|_| true);
        }
        state.remove_secret(path);
        for part in ["/delete/", "/undelete/", "/destroy/", "/metadata/"] {
            for (at, _) in path.match_indices(part) {
                state.remove_secret(&format!("{}/data/{}", &path[..at], &path[at + part.len()..]));
            }
        }
    }

    fn begin_check(self: &Arc<Self>, id: Digest, reader: &mut Reader) {
        if !std::mem::replace(&mut reader.is_being_checked, true) {
            tokio::spawn(Arc::clone(self).check_reader(id, reader.token.clone(), reader.namespace.clone()));
        }
    }

    /// Asks the server about each of a reader's answers that has no fresh verdict.
    async fn check_reader(self: Arc<Self>, id: Digest, token: Secret, namespace: String) {
        let Some(cache) = &self.static_secrets else { return };
        let now = self.shared.runtime.clock.boot();
        let due: Vec<(Key, u64)> = {
            let state = cache.state.lock();
            let keys =
                state.readers.get(&id).into_iter().flat_map(|reader| &reader.paths).map(|path| (path.clone(), id));
            let is_due = |entry: &&Entry| {
                entry.answer.is_some()
                    && entry.verdict.is_none_or(|(time, is_allowed)| is_allowed && now - time > cache.access_life / 4)
            };
            keys.filter_map(|key| state.entries.get(&key).filter(is_due).map(|entry| (key, entry.id))).collect()
        };
        let own_namespace = self.shared.client.config().namespace.as_deref().unwrap_or_default().trim_matches('/');
        for page in due.chunks(PATHS_IN_A_CHECK) {
            let Some(login) = self.current_login() else { break };
            let Some(mut answer) = self.ask_about(page, &token, &namespace).await else { break };
            let is_own_token = token.constant_time_eq(login.token.danger_expose());
            if !is_own_token || namespace != own_namespace {
                let Some(mut own) = self.ask_about(page, &login.token, own_namespace).await else { break };
                answer["subscribed"] = own["subscribed"].take();
            }
            let paths = |field: &str| {
                BTreeSet::from_iter(answer[field].as_array().into_iter().flatten().filter_map(Value::as_str))
            };
            let (readable, subscribed, mut state) = (paths("readable"), paths("subscribed"), cache.state.lock());
            for (key, id) in page {
                if let Some(entry) = state.entries.get_mut(key).filter(|entry| entry.id == *id) {
                    entry.verdict = Some((now, readable.contains(&*key.0) && subscribed.contains(&*key.0)));
                }
            }
        }
        tokio::time::sleep(CHECK_PAUSE).await;
        if let Some(reader) = cache.state.lock().readers.get_mut(&id) {
            reader.is_being_checked = false;
        }
    }

    /// Returns the data of `sys/events/check`: null after a refusal, and `None` without a verdict.
    async fn ask_about(&self, page: &[(Key, u64)], token: &Secret, namespace: &str) -> Option<Value> {
        let prefix = join_namespace(namespace, "");
        let paths = Vec::from_iter(page.iter().filter_map(|((path, _), _)| path.strip_prefix(&prefix)));
        let mut headers = HeaderMap::new();
        headers.insert("x-vault-token", HeaderValue::from_bytes(token.danger_expose()).ok()?);
        headers.insert("x-vault-namespace", HeaderValue::from_bytes(namespace.as_bytes()).ok()?);
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        let body = PassedBody::Whole(json!({ "paths": paths }).to_string().into());
        let request = Passed { method: Method::POST, path: "/v1/sys/events/check".into(), headers, body };
        let answer = self.shared.client.pass(request).await.ok()?;
        if answer.status.is_server_error() || answer.status == StatusCode::TOO_MANY_REQUESTS {
            return None;
        }
        let body = http_body_util::BodyExt::collect(answer.body);
        let body = tokio::time::timeout(limits::BODY_PART_TIME, body).await.ok()?.ok()?.to_bytes();
        Some(serde_json::from_slice::<Value>(&body).ok()?.get_mut("data").map(Value::take).unwrap_or_default())
    }
}

impl Answer {
    fn to_response(&self, now: Duration) -> Response<ProxyBody> {
        let mut response = Response::new(ProxyBody::from(Bytes::copy_from_slice(self.body.danger_expose())));
        let headers = response.headers_mut();
        headers.clone_from(&self.headers);
        headers.insert(header::AGE, HeaderValue::from((now - self.received).as_secs()));
        headers.insert("x-cache", HeaderValue::from_static("HIT"));
        response
    }
}
