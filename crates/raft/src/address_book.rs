//! Keeps the address of each incarnation, and the last log entry that it has acknowledged. The addresses in the
//! membership are only hints. The records here are signed by their incarnation and ordered by (start counter,
//! sequence), so the newest record wins, whichever node passes it on. Nodes exchange records in hellos and join
//! answers. So a cluster in which every address has changed forms again from its `retry_join` targets.
//!
//! The file `peers` also keeps the highest start counter that it has admitted of each incarnation. A start raises the
//! counter before the first hello, so each counter belongs to one process. A lower counter, or the same counter from
//! another process, means that the data directory was copied or rolled back (protocol.md, section 1). The file also
//! keeps the last entry that each incarnation has acknowledged to this node as leader: an incarnation that starts
//! with a shorter log has lost acknowledged entries, even if its files look undamaged.
//!
//! The file `listed-addresses` keeps the addresses of the last `peers.json`. They replace the hints of the membership.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::grant::{Grant, PublicKey, SignatureBytes};
use crate::identity::{Cluster, Identity};
use crate::node_file;
use crate::types::{Incarnation, LogEndDisplay, LogId};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Runtime, TaskLock};
use holdfast_base::sync::Mutex;

/// An address, signed by the incarnation that can be reached there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRecord {
    pub incarnation: Incarnation,
    /// Start counter of the incarnation when it signed the record.
    pub counter: u64,
    /// Number of the address, which rises each time the address changes within one start.
    pub sequence: u64,
    /// `host:port` of the incarnation's cluster listener.
    pub address: String,
    signature: SignatureBytes,
}

impl AddressRecord {
    pub fn sign(identity: &Identity, sequence: u64, address: &str) -> AddressRecord {
        let (incarnation, counter) = (identity.incarnation(), identity.start_count());
        let signature = identity.sign(&signed_bytes(incarnation, counter, sequence, address));
        AddressRecord { incarnation, counter, sequence, address: address.to_string(), signature }
    }

    pub fn verify(&self, key: &PublicKey) -> bool {
        self.signature.verify(key, &signed_bytes(self.incarnation, self.counter, self.sequence, &self.address))
    }

    fn record_order(&self) -> (u64, u64) {
        (self.counter, self.sequence)
    }
}

/// Identity and address of a member. Any node with the cluster's public keys can verify a card, so any node may pass
/// it on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedPeer {
    pub grant: Grant,
    pub record: AddressRecord,
}

impl SignedPeer {
    /// Returns whether grant and record have valid signatures for `cluster`.
    pub fn verify(&self, cluster: &Cluster) -> bool {
        self.grant.cluster_id == cluster.id
            && self.grant.incarnation == self.record.incarnation
            && self.record.address.len() <= MAX_ADDRESS
            && self.grant.verify(&cluster.keys)
            && self.record.verify(&self.grant.public_key)
    }
}

/// Start counter and vote of an incarnation, as its hello reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartInfo {
    pub counter: u64,
    /// Random number of the process.
    pub nonce: u64,
    /// Term of the vote that was on disk when the process started; 0 if there was none. This term never falls, so a
    /// lower one in a later start means a rolled-back disk.
    pub term: u64,
}

/// The reason why a data directory must not take part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataDirError {
    /// The directory is a copy, or older than the one that the members have seen.
    #[error("this directory is a copy, or older than what the cluster has seen")]
    Outdated,
    /// The log ends before an entry that the reporting node has acknowledged to this node.
    #[error(
        "the log is damaged: it ends at {}, but this node has acknowledged {acked}",
        LogEndDisplay(*.last)
    )]
    LogLost { last: Option<LogId>, acked: LogId },
}

/// The last entry that an incarnation has acknowledged to this node as its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AckedEntry {
    /// Start counter of the incarnation at that time.
    counter: u64,
    /// Term in which this node led. Only a leader of a higher term could have removed the entry.
    term: u64,
    /// The last durable entry.
    log: LogId,
}

/// The address book of one node. Cheap to clone.
#[derive(Clone)]
pub struct AddressBook(Arc<BookInner>);

struct BookInner {
    runtime: Runtime,
    path: PathBuf,
    entries: Mutex<BookEntries>,
    changed: tokio::sync::Notify,
    /// All saves use one temporary file, and the save at a shutdown must outlast one that is under way.
    saving: TaskLock,
}

#[derive(Default)]
struct BookEntries {
    by_incarnation: BTreeMap<Incarnation, BookEntry>,
    /// Removed incarnations. Members that have not learnt of the removal still pass their cards on.
    removed: BTreeSet<Incarnation>,
    /// Addresses from an operator, without a signature.
    listed: BTreeMap<Incarnation, String>,
    /// Whether the file must be written soon.
    dirty: bool,
    /// Whether new acknowledgements are only in memory; they are written from time to time.
    acked: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct BookEntry {
    counter: u64,
    nonce: Option<u64>,
    term: u64,
    card: Option<SignedPeer>,
    acked: Option<AckedEntry>,
}

impl BookEntry {
    fn check_start(&self, start: StartInfo, last_log: Option<LogId>) -> Result<(), DataDirError> {
        let doubled = self.counter == start.counter && self.nonce.is_some_and(|nonce| nonce != start.nonce);
        let outdated = start.counter < self.counter || doubled || start.term < self.term;
        plant!("old-copies-admitted", let outdated = false);
        if outdated {
            return Err(DataDirError::Outdated);
        }
        // The hello does not report entries that were appended after the start. Entries that a later leader may have
        // removed do not count.
        if let Some(acked) = self.acked
            && start.counter > acked.counter
            && start.term <= acked.term
            && last_log < Some(acked.log)
        {
            return Err(DataDirError::LogLost { last: last_log, acked: acked.log });
        }
        Ok(())
    }
}

impl AddressBook {
    /// Opens the address book of a data directory. If the file is damaged, the book starts empty: the peers send
    /// everything again.
    pub async fn open(runtime: &Runtime, directory: &Path) -> io::Result<AddressBook> {
        let path = directory.join(PEERS_FILE);
        let by_incarnation = read_map(runtime, &path, MAGIC).await?;
        let listed = read_map(runtime, &directory.join(LISTED_FILE), LISTED_MAGIC).await?;
        let entries = Mutex::new(BookEntries { by_incarnation, listed, ..BookEntries::default() });
        let (changed, saving) = (tokio::sync::Notify::new(), TaskLock::default());
        Ok(AddressBook(Arc::new(BookInner { runtime: runtime.clone(), path, entries, changed, saving })))
    }

    pub fn address(&self, incarnation: Incarnation) -> Option<String> {
        self.signed_peer(incarnation).map(|card| card.record.address)
    }

    pub fn signed_peer(&self, incarnation: Incarnation) -> Option<SignedPeer> {
        self.entries().by_incarnation.get(&incarnation).and_then(|entry| entry.card.clone())
    }

    pub(crate) fn listed_address(&self, incarnation: Incarnation) -> Option<String> {
        self.entries().listed.get(&incarnation).cloned()
    }

    /// Durably replaces the addresses of an earlier `peers.json`, unless `listed` is empty.
    pub(crate) async fn store_listed_addresses(&self, listed: BTreeMap<Incarnation, String>) -> io::Result<()> {
        if !listed.is_empty() {
            let path = self.0.path.with_file_name(LISTED_FILE);
            self.0.runtime.disk.replace(&path, node_file::encode(LISTED_MAGIC, &listed)).await?;
            self.entries().listed = listed;
        }
        Ok(())
    }

    /// Returns (counter, sequence) of the newest record of `incarnation`, or zeros if there is none.
    pub fn record_order(&self, incarnation: Incarnation) -> (u64, u64) {
        let entries = self.entries();
        let card = entries.by_incarnation.get(&incarnation).and_then(|entry| entry.card.as_ref());
        card.map_or((0, 0), |card| card.record.record_order())
    }

    /// Returns the cards to pass on, at most [`MAX_CARDS`].
    pub fn signed_peers(&self) -> Vec<SignedPeer> {
        self.entries().by_incarnation.values().filter_map(|entry| entry.card.clone()).take(MAX_CARDS).collect()
    }

    /// Stores a card if it is valid and newer than the stored one. Returns whether the card was stored.
    pub fn store_peer(&self, card: &SignedPeer, cluster: &Cluster) -> bool {
        let newer = |entry: &BookEntry| {
            entry.card.as_ref().is_none_or(|old| old.record.record_order() < card.record.record_order())
        };
        if !self.entries().by_incarnation.get(&card.record.incarnation).is_none_or(newer) || !card.verify(cluster) {
            return false;
        }
        let mut entries = self.entries();
        let incarnation = &card.record.incarnation;
        let is_new = !entries.by_incarnation.contains_key(incarnation);
        if is_new && (entries.by_incarnation.len() >= MAX_ENTRIES || entries.removed.contains(incarnation)) {
            return false;
        }
        let entry = entries.by_incarnation.entry(card.record.incarnation).or_default();
        if !newer(entry) {
            return false;
        }
        entry.card = Some(card.clone());
        self.mark_dirty(entries);
        true
    }

    /// Returns whether this process is a new one of a known member, and passes [`AddressBook::check_start`].
    pub(crate) fn would_replace_process(
        &self,
        incarnation: Incarnation,
        start: StartInfo,
        last_log: Option<LogId>,
    ) -> bool {
        self.entries().by_incarnation.get(&incarnation).is_some_and(|entry| {
            let has_other_card = || entry.card.as_ref().is_some_and(|card| card.record.counter != start.counter);
            entry.nonce.map_or_else(has_other_card, |nonce| nonce != start.nonce)
                && entry.check_start(start, last_log).is_ok()
        })
    }

    /// Returns whether [`AddressBook::check_start`] would fail.
    pub(crate) fn would_refuse(&self, incarnation: Incarnation, start: StartInfo, last_log: Option<LogId>) -> bool {
        self.entries().by_incarnation.get(&incarnation).is_some_and(|entry| entry.check_start(start, last_log).is_err())
    }

    /// Checks and stores the start and the end of the log that a member reports in its authenticated hello.
    ///
    /// # Errors
    /// If the start is older than one seen before, if another process has reported the same start, or if the log
    /// lacks acknowledged entries.
    pub fn check_start(
        &self,
        incarnation: Incarnation,
        start: StartInfo,
        last_log: Option<LogId>,
    ) -> Result<(), DataDirError> {
        let mut entries = self.entries();
        let entry = entries.by_incarnation.entry(incarnation).or_default();
        entry.check_start(start, last_log)?;
        if (entry.counter, entry.nonce, entry.term) != (start.counter, Some(start.nonce), start.term) {
            (entry.counter, entry.nonce, entry.term) = (start.counter, Some(start.nonce), start.term);
            self.mark_dirty(entries);
        }
        Ok(())
    }

    /// Records that a follower has made all entries up to `log` durable and has acknowledged them to this node, the
    /// leader in `term`. This changes the memory at once, and the file later.
    pub fn record_ack(&self, incarnation: Incarnation, term: u64, log: LogId) {
        let mut entries = self.entries();
        // A follower sends its hello before it acknowledges entries.
        let Some(entry) = entries.by_incarnation.get_mut(&incarnation) else { return };
        if entry.acked.is_none_or(|acked| (acked.term, acked.log) < (term, log)) {
            entry.acked = Some(AckedEntry { counter: entry.counter, term, log });
            entries.acked = true;
        }
    }

    /// Makes the next save include acknowledgements that are only in memory.
    pub fn mark_acks_dirty(&self) {
        let entries = self.entries();
        if entries.acked {
            self.mark_dirty(entries);
        }
    }

    /// Removes the data of a removed incarnation.
    pub fn forget(&self, incarnation: Incarnation) {
        let mut entries = self.entries();
        entries.removed.insert(incarnation);
        if entries.by_incarnation.remove(&incarnation).is_some() {
            self.mark_dirty(entries);
        }
    }

    /// Writes the file if the address book has changed. It also waits for a save that is under way.
    ///
    /// # Errors
    /// I/O errors. The next call tries again.
    pub async fn save(&self) -> io::Result<()> {
        let _saving = self.0.saving.lock().await;
        let bytes = {
            let mut entries = self.entries();
            if !entries.dirty {
                return Ok(());
            }
            (entries.dirty, entries.acked) = (false, false);
            node_file::encode(MAGIC, &entries.by_incarnation)
        };
        let written = self.0.runtime.disk.replace(&self.0.path, bytes).await;
        if written.is_err() {
            self.entries().dirty = true;
        }
        written
    }

    /// Returns when the book has changed since the last call. Only one task may call this at a time.
    pub(crate) async fn wait_for_change(&self) {
        self.0.changed.notified().await;
    }

    fn mark_dirty(&self, mut entries: MutexGuard<'_, BookEntries>) {
        entries.dirty = true;
        drop(entries);
        self.0.changed.notify_one();
    }

    fn entries(&self) -> MutexGuard<'_, BookEntries> {
        self.0.entries.lock()
    }
}

async fn read_map<T: DeserializeOwned>(
    runtime: &Runtime,
    path: &Path,
    magic: &[u8; 4],
) -> io::Result<BTreeMap<Incarnation, T>> {
    let Some(bytes) = runtime.disk.read_if_exists(path).await? else { return Ok(BTreeMap::new()) };
    Ok(node_file::decode(magic, &bytes).unwrap_or_else(|error| {
        tracing::warn!(path = %path.display(), %error, "the address book is damaged: starting with an empty one");
        BTreeMap::new()
    }))
}

fn signed_bytes(incarnation: Incarnation, counter: u64, sequence: u64, address: &str) -> Vec<u8> {
    postcard::to_extend(&(incarnation, counter, sequence, address), CONTEXT.to_vec())
        .expect("an address record always encodes")
}

pub const PEERS_FILE: &str = "peers";
/// Maximum number of cards in one message.
pub const MAX_CARDS: usize = 64;
/// Maximum number of incarnations in the book, more than any cluster has had. Only an incarnation with a grant gets
/// an entry.
const MAX_ENTRIES: usize = 1024;
/// Maximum length of a `host:port` in bytes (a DNS name has at most 253).
const MAX_ADDRESS: usize = 300;
const MAGIC: &[u8; 4] = b"HFPE";
const LISTED_FILE: &str = "listed-addresses";
const LISTED_MAGIC: &[u8; 4] = b"HFLA";
const CONTEXT: &[u8] = b"holdfast address\0";

#[cfg(test)]
mod tests {
    use ed25519_dalek::SigningKey;

    use super::*;

    async fn member(runtime: &Runtime, directory: &Path, label: &str) -> Identity {
        let identity = Identity::open(runtime, directory, None, label, crate::version::KNOWN).await.unwrap();
        let key = SigningKey::from_bytes(&[1; 32]);
        let grant = Grant::sign(&key, "c", identity.incarnation(), identity.public_key(), label);
        identity
            .join_cluster(Cluster { id: "c".into(), keys: vec![key.verifying_key().to_bytes()], grant })
            .await
            .unwrap();
        identity
    }

    fn signed_peer(identity: &Identity, sequence: u64, address: &str) -> SignedPeer {
        let grant = identity.cluster().unwrap().grant;
        SignedPeer { grant, record: AddressRecord::sign(identity, sequence, address) }
    }

    #[tokio::test]
    async fn the_newest_record_wins_and_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::real();
        let b = member(&runtime, &directory.path().join("b"), "b").await;
        let cluster = b.cluster().unwrap();
        let book = AddressBook::open(&runtime, directory.path()).await.unwrap();
        assert!(book.store_peer(&signed_peer(&b, 1, "b:1"), &cluster));
        assert!(!book.store_peer(&signed_peer(&b, 0, "b:0"), &cluster));
        let restarted =
            Identity::open(&runtime, &directory.path().join("b"), None, "b", crate::version::KNOWN).await.unwrap();
        assert!(book.store_peer(&signed_peer(&restarted, 0, "b:2"), &cluster));
        assert_eq!(book.entries().by_incarnation[&b.incarnation()].counter, 0, "the card may come from a copy");
        book.check_start(b.incarnation(), StartInfo { counter: 2, nonce: 2, term: 0 }, None).unwrap();

        let mut forged = signed_peer(&restarted, 5, "b:2");
        forged.record.address = "evil:1".into();
        assert!(!book.store_peer(&forged, &cluster));
        let other = Cluster { keys: vec![[7; 32]], ..cluster };
        assert!(!book.store_peer(&signed_peer(&restarted, 6, "b:3"), &other));

        book.save().await.unwrap();
        let again = AddressBook::open(&runtime, directory.path()).await.unwrap();
        assert_eq!(again.address(b.incarnation()).as_deref(), Some("b:2"));
        assert_eq!(
            again.check_start(b.incarnation(), StartInfo { counter: 1, nonce: 1, term: 0 }, None),
            Err(DataDirError::Outdated)
        );
    }

    #[tokio::test]
    async fn a_full_book_takes_only_cards_of_known_members() {
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::real();
        let known = member(&runtime, &directory.path().join("b"), "b").await;
        let new = member(&runtime, &directory.path().join("c"), "c").await;
        let cluster = known.cluster().unwrap();
        let book = AddressBook::open(&runtime, directory.path()).await.unwrap();
        assert!(book.store_peer(&signed_peer(&known, 0, "b:0"), &cluster));
        for other in 1..MAX_ENTRIES as u64 {
            book.check_start(other, StartInfo { counter: 1, nonce: 1, term: 0 }, None).unwrap();
        }
        assert!(!book.store_peer(&signed_peer(&new, 0, "c:0"), &cluster));
        assert!(book.store_peer(&signed_peer(&known, 1, "b:1"), &cluster));
        book.forget(1);
        assert!(book.store_peer(&signed_peer(&new, 0, "c:0"), &cluster));
    }

    #[tokio::test]
    async fn older_and_duplicate_starts_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let book = AddressBook::open(&Runtime::real(), directory.path()).await.unwrap();
        let observe = |id, counter, nonce, term| book.check_start(id, StartInfo { counter, nonce, term }, None);
        assert_eq!(observe(7, 3, 10, 5), Ok(()));
        assert_eq!(observe(7, 3, 10, 5), Ok(()));
        assert_eq!(observe(7, 3, 11, 5), Err(DataDirError::Outdated));
        assert_eq!(observe(7, 2, 10, 5), Err(DataDirError::Outdated));
        assert_eq!(observe(7, 4, 12, 4), Err(DataDirError::Outdated));
        assert_eq!(observe(7, 4, 12, 5), Ok(()));
        assert_eq!(observe(8, 1, 1, 0), Ok(()));
    }

    #[tokio::test]
    async fn a_log_without_its_acknowledged_entries_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::real();
        let book = AddressBook::open(&runtime, directory.path()).await.unwrap();
        let id = |term: u64, index| LogId { leader_id: term.into(), index };
        let start = |counter, term| StartInfo { counter, nonce: counter, term };
        book.record_ack(7, 5, id(5, 9));
        assert_eq!(
            book.check_start(7, start(1, 5), Some(id(4, 2))),
            Ok(()),
            "no start of this incarnation is known yet"
        );
        book.record_ack(7, 5, id(5, 20));
        book.record_ack(7, 5, id(5, 10));
        // The same process connects again: its hello reports the same start.
        assert_eq!(book.check_start(7, start(1, 5), Some(id(4, 2))), Ok(()));
        book.mark_acks_dirty();
        book.save().await.unwrap();
        let again = AddressBook::open(&runtime, directory.path()).await.unwrap();
        for book in [&book, &again] {
            for (last, term) in [(Some(id(5, 19)), 5), (Some(id(4, 30)), 5), (None, 5), (Some(id(5, 19)), 5)] {
                let lost = Err(DataDirError::LogLost { last, acked: id(5, 20) });
                assert_eq!(book.check_start(7, start(2, term), last), lost, "{last:?} {term}");
            }
        }
        // A later leader may have removed the entry.
        assert_eq!(again.check_start(7, start(2, 6), Some(id(5, 19))), Ok(()));
        assert_eq!(book.check_start(7, start(2, 5), Some(id(5, 20))), Ok(()));
        assert_eq!(book.check_start(7, start(3, 5), Some(id(6, 12))), Ok(()));
    }

    #[tokio::test]
    async fn a_save_waits_for_the_one_under_way() {
        let (directory, runtime) = (tempfile::tempdir().unwrap(), Runtime::real());
        let book = AddressBook::open(&runtime, directory.path()).await.unwrap();
        book.check_start(7, StartInfo { counter: 1, nonce: 1, term: 1 }, None).unwrap();
        let at_shutdown = async {
            book.save().await.unwrap();
            runtime.disk.read(&directory.path().join(PEERS_FILE)).await.is_ok()
        };
        let (under_way, is_stored) = futures_util::future::join(book.save(), at_shutdown).await;
        under_way.unwrap();
        assert!(is_stored);
    }

    #[tokio::test]
    async fn a_damaged_book_starts_empty() {
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::real();
        runtime.disk.replace(&directory.path().join(PEERS_FILE), b"rubbish".as_slice().into()).await.unwrap();
        assert!(AddressBook::open(&runtime, directory.path()).await.unwrap().signed_peers().is_empty());
    }

    #[test]
    fn the_file_format_stays_the_same() {
        let key = ed25519_dalek::SigningKey::from_bytes(&[1; 32]);
        let grant = Grant::sign(&key, "c", 300, [2; 32], "a");
        let signature = SignatureBytes::sign(&key, b"address");
        let record = AddressRecord { incarnation: 300, counter: 4, sequence: 1, address: "a:8201".into(), signature };
        let acked = Some(AckedEntry { counter: 4, term: 3, log: LogId { leader_id: 3u64.into(), index: 600 } });
        let entry =
            BookEntry { counter: 4, nonce: Some(400), term: 3, card: Some(SignedPeer { grant, record }), acked };
        let bytes = node_file::encode(MAGIC, &BTreeMap::from([(300u64, entry)])).to_vec();
        crate::golden::assert_golden(&[("file-peers", bytes)]);
    }
}
