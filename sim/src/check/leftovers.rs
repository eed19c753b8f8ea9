//! I12, I13: the records of a deleted thing are deleted too. The storage keys show which records belong together, so
//! this needs no key of the cluster: data belongs to a mount, and an index entry to its token or lease. Background jobs
//! delete such records page by page, so they may exist for a while.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backend::token;
use holdfast_base::archive::pairs::PairReader;
use holdfast_base::archive::{ArchivePart, Reader};
use holdfast_base::records::key_text;
use holdfast_base::records::namespace::{NamespaceId, is_registry_key, split_namespace};
use holdfast_base::records::schema::{Kind, REMOVALS};
use holdfast_node::identity::upper_members;
use holdfast_node::state::policies;
use holdfast_node::{lease, namespace, token_store};

/// Returns the records in a saved snapshot whose owner does not exist, and the marks of unfinished background work.
///
/// # Errors
/// If the snapshot cannot be read.
pub fn find_orphan_records(snapshot: &[u8]) -> Result<Vec<String>, String> {
    Ok(find_orphan_keys(&read_keys(snapshot)?))
}

/// Returns whether a disabled mount of a child namespace has an intent. Its rollback needs the mount's data.
#[cfg(not(madsim))]
pub(crate) fn awaits_rollback(snapshot: &[u8]) -> bool {
    read_keys(snapshot).is_ok_and(|keys| has_intent_of_disabled_mount(&keys))
}

/// Returns whether a disabled mount has yet to delete its keys in other services.
#[cfg(not(madsim))]
pub(crate) fn awaits_closing(snapshot: &[u8]) -> bool {
    read_keys(snapshot)
        .is_ok_and(|keys| keys.iter().any(|key| key.ends_with(holdfast_core::jobs::CLOSING_MARK.as_bytes())))
}

fn read_keys(snapshot: &[u8]) -> Result<BTreeSet<Vec<u8>>, String> {
    let (mut reader, mut pairs, mut keys) = (Reader::default(), PairReader::default(), BTreeSet::new());
    for part in reader.push(snapshot).map_err(|error| error.to_string())? {
        if let ArchivePart::State(bytes) = part {
            pairs.push(&bytes);
        }
    }
    while let Some((key, _)) = pairs.next_pair().map_err(|error| error.to_string())? {
        keys.insert(key_text::parse(&key).ok_or("a malformed key")?);
    }
    Ok(keys)
}

#[cfg(not(madsim))]
fn has_intent_of_disabled_mount(keys: &BTreeSet<Vec<u8>>) -> bool {
    let mut mounts = keys.iter().filter_map(|key| key.strip_prefix(&[Kind::Intent as u8])?.first_chunk::<16>());
    mounts.any(|mount| keys.contains(&namespace::keys::mount_change(mount)[..]))
}

/// The namespace of each mount, by its UUID.
type MountNamespaces = BTreeMap<Vec<u8>, NamespaceId>;

pub(crate) fn find_orphan_keys(keys: &BTreeSet<Vec<u8>>) -> Vec<String> {
    let local = keys.iter().map(|key| split_namespace(key));
    let mounts: MountNamespaces =
        local.filter_map(|(id, key)| Some((key.strip_prefix(&[Kind::Mount as u8])?.to_vec(), id))).collect();
    let is_lost = |key: &[u8]| stored_owner_keys(key, &mounts).iter().any(|owner| !keys.contains(owner));
    let lost = keys.iter().filter(|key| is_lost(key) || is_pending_job_key(key));
    let mut found: Vec<String> = lost.map(|key| format!("{:02x}:{}", key[0], key[1..].escape_ascii())).collect();
    // Two indexes of the registry name their namespace only in the encrypted value.
    let [records, names, ids] =
        ["record/", "name/", "id/"].map(|folder| keys.iter().filter_map(|key| in_registry(key, folder)).count());
    if names != records || ids != records {
        found.push(format!("{records} namespaces have {names} names and {ids} ids"));
    }
    found
}

/// Returns the stored keys of all records that a stored key needs, in whatever namespace they are.
fn stored_owner_keys(stored: &[u8], mounts: &MountNamespaces) -> Vec<Vec<u8>> {
    if is_registry_key(stored) {
        return registry_owner_key(stored, mounts).into_iter().collect();
    }
    let (id, key) = split_namespace(stored);
    let home = indexed_namespace(&key, mounts).unwrap_or(id);
    let local = owner_key(&key).into_iter().chain(second_owner_key(&key));
    let mut owners: Vec<Vec<u8>> = local.map(|owner| home.stored_key(&owner).into_owned()).collect();
    if !id.is_root() {
        owners.push(namespace::keys::record(id).to_vec());
        if let Some(uuid) = key.strip_prefix(&[Kind::Mount as u8]) {
            owners.push([&namespace::keys::mount_prefix()[..], uuid].concat());
        }
        if stored.starts_with(&token::keys::namespace_prefix(id)) {
            owners.extend(token::keys::parse_of_namespace(stored).map(|hash| token::keys::token(&hash).to_vec()));
        }
    }
    owners
}

/// Returns the namespace of the policy or lease in an entry of an index that all namespaces share.
fn indexed_namespace(key: &[u8], mounts: &MountNamespaces) -> Option<NamespaceId> {
    let is = |kind: Kind| key.first() == Some(&(kind as u8));
    if is(Kind::PolicyExpiry) {
        Some(policies::parse_expiry_key(key)?.0)
    } else if is(Kind::LeaseDue) || is(Kind::LeaseRetry) {
        mounts.get(lease::keys::parse_schedule_key(key)?.0.as_slice()).copied()
    } else if is(Kind::LeaseOfToken) {
        mounts.get(lease::keys::parse_token_index_key(key)?.0.as_slice()).copied()
    } else {
        None
    }
}

/// Returns the stored key of the mount, the parent or the list of members to which an entry of the registry belongs.
fn registry_owner_key(key: &[u8], mounts: &MountNamespaces) -> Option<Vec<u8>> {
    if let Some(uuid) = in_registry(key, "mount/") {
        let mount = [&[Kind::Mount as u8], uuid].concat();
        return Some(mounts.get(uuid).copied().unwrap_or_default().stored_key(&mount).into_owned());
    }
    if let Some(rest) = in_registry(key, "name/") {
        let parent = NamespaceId::new(u32::from_be_bytes(*rest.first_chunk::<4>()?));
        return (!parent.is_root()).then(|| namespace::keys::record(parent).to_vec());
    }
    let (_member, rest) = std::str::from_utf8(in_registry(key, "member/")?).ok()?.split_once('/')?;
    let (number, group) = rest.split_once('/')?;
    Some(NamespaceId::new(number.parse().ok()?).into_stored_key(upper_members::record_key(group)).to_vec())
}

fn in_registry<'a>(key: &'a [u8], folder: &str) -> Option<&'a [u8]> {
    key.strip_prefix(&NamespaceId::ROOT.system_key(folder, b"")[..])
}

/// Returns the key of the record without which `key` has no use. Both are keys within one namespace.
fn owner_key(key: &[u8]) -> Option<Vec<u8>> {
    let is = |kind: Kind| key.first() == Some(&(kind as u8));
    if is(Kind::Data) && key != holdfast_backup::log_archive::point::KEY {
        // A token's cubbyhole is a folder with the name of its hash. In a lower namespace, a dot and the mount follow.
        let folder = key.get(21..85).filter(|_| matches!(key.get(85), Some(b'/' | b'.')));
        let hash = folder.and_then(|hex| hex::decode(hex).ok()).and_then(|hash| hash.try_into().ok());
        return match hash {
            Some(hash) => Some(token::keys::token(&hash).to_vec()),
            None => Some([&[Kind::Mount as u8], key.get(5..21)?].concat()),
        };
    }
    if is(Kind::TokenChild) {
        return token::keys::parse_child(key).map(|child| token::keys::token(&child).to_vec());
    }
    if is(Kind::TokenPath) {
        return token_store::path_index::parse_key(key).map(|hash| token::keys::token(&hash).to_vec());
    }
    if is(Kind::TokenExpiry) {
        return token_store::queues::parse_expiry(key).map(|(_, hash)| token::keys::token(&hash).to_vec());
    }
    if is(Kind::LeaseDue) || is(Kind::LeaseRetry) {
        return lease::keys::parse_schedule_key(key).map(|(_, _, id)| lease::keys::record_key(id).to_vec());
    }
    if is(Kind::LeaseOfToken) {
        return lease::keys::parse_token_index_key(key).map(|(_, id)| lease::keys::record_key(id).to_vec());
    }
    if is(Kind::PolicyExpiry) {
        return policies::parse_expiry_key(key).map(|(_, name)| policies::key(name).to_vec());
    }
    if is(Kind::GroupMember) {
        if let Some(group) = key.strip_prefix(&upper_members::record_key("")[..]) {
            return Some([&[Kind::Group as u8], group].concat());
        }
        return Some([&[Kind::Entity as u8], key.rsplit(|byte| *byte == b'/').next()?].concat());
    }
    None
}

/// Returns the key of the second record of an index entry that connects two: a parent token, or the token or mount of a
/// lease.
fn second_owner_key(key: &[u8]) -> Option<Vec<u8>> {
    let is = |kind: Kind| key.first() == Some(&(kind as u8));
    if is(Kind::TokenChild) || is(Kind::LeaseOfToken) {
        return Some(token::keys::token(key.get(1..33)?.try_into().ok()?).to_vec());
    }
    if is(Kind::LeaseDue) || is(Kind::LeaseRetry) {
        return lease::keys::parse_schedule_key(key).map(|(mount, ..)| [&[Kind::Mount as u8][..], &mount].concat());
    }
    None
}

/// The removal of a member does not count: it may wait for nodes that a scenario leaves dead.
fn is_pending_job_key(key: &[u8]) -> bool {
    match key.split_first() {
        Some((&kind, rest)) if kind == Kind::Pending as u8 => !rest.starts_with(REMOVALS),
        Some((&kind, rest)) => kind == Kind::Setting as u8 && rest.starts_with(b"revoke-prefix/"),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_base::archive::{Meta, Writer, pairs};
    use holdfast_base::records::schema::{NAMESPACE_ROOT, mount_prefix};
    use holdfast_base::runtime::UnixTime;

    use super::*;

    #[test]
    fn data_without_its_mount_is_found() {
        let data = |mount: u8| mount_prefix(NAMESPACE_ROOT, &[mount; 16]);
        let mut state = Vec::new();
        for key in [vec![Kind::Mount as u8; 17], data(Kind::Mount as u8), data(9)] {
            let mut text = Vec::new();
            key_text::append_text(&mut text, &key);
            pairs::append_record(&mut state, &text, b"");
        }
        let mut writer = Writer::begin(&Meta { size: state.len() as u64, ..Meta::default() }, UnixTime(0));
        writer.write_state(&state);
        let mut archive = writer.take_output().to_vec();
        let sums = writer.end_state();
        archive.extend_from_slice(&writer.finish(&sums, b""));
        let found = find_orphan_records(&archive).unwrap();
        assert!(found.len() == 1 && found[0].contains("\\t\\t"), "{found:?}");
    }

    #[test]
    fn only_its_own_intent_delays_a_disabled_mount() {
        let intent = |mount: u8| [&[Kind::Intent as u8][..], &[mount; 32]].concat();
        let keys = |mount: u8| BTreeSet::from([namespace::keys::mount_change(&[7; 16]).to_vec(), intent(mount)]);
        assert!(has_intent_of_disabled_mount(&keys(7)) && !has_intent_of_disabled_mount(&keys(8)));
    }

    #[test]
    fn records_of_a_child_need_their_owners() {
        let (child, mount, hash) = (NamespaceId::new(7), [7; 16], [9; 32]);
        let own = |key: &[u8]| child.stored_key(key).into_owned();
        let owners = [
            namespace::keys::record(child).to_vec(),
            namespace::keys::child(NamespaceId::ROOT, "a").to_vec(),
            namespace::keys::public_id("id").to_vec(),
            namespace::keys::mount(&mount).to_vec(),
            token::keys::token(&hash).to_vec(),
            own(&[&[Kind::Mount as u8][..], &mount].concat()),
            own(&lease::keys::record_key("db/1.id")),
            own(&policies::key("p")),
            own(&[Kind::Group as u8, b'g']),
            own(&upper_members::record_key("g")),
        ];
        let others = [
            mount_prefix(7, &mount),
            token::keys::of_namespace(child, &hash).to_vec(),
            lease::keys::retry_key(&mount, UnixTime(5), "db/1.id").to_vec(),
            policies::expiry_key_in(child, UnixTime(5), "p").to_vec(),
            NamespaceId::ROOT.system_key("member/", b"ann/7/g").to_vec(),
            child.system_key("revocation-fence", b"").to_vec(),
        ];
        let all: BTreeSet<Vec<u8>> = owners.iter().chain(&others).cloned().collect();
        assert_eq!(find_orphan_keys(&all), Vec::<String>::new());
        for owner in owners {
            let mut rest = all.clone();
            rest.remove(&owner);
            assert!(!find_orphan_keys(&rest).is_empty(), "{}", owner.escape_ascii());
        }
    }

    #[test]
    fn records_belong_to_their_mount_token_or_lease() {
        let (mount, hash) = ([7; 16], [9; 32]);
        let data = |path: &str| [mount_prefix(NAMESPACE_ROOT, &mount), path.into()].concat();
        let token = token::keys::token(&hash).to_vec();
        assert_eq!(owner_key(&data("data/a")), Some([&[Kind::Mount as u8][..], &mount].concat()));
        assert_eq!(owner_key(&data(&format!("{}/a", hex::encode(hash)))), Some(token.clone()));
        assert_eq!(owner_key(&token::keys::child(&[1; 32], &hash)), Some(token.clone()));
        assert_eq!(owner_key(&token), None);
        let lease = lease::keys::record_key("db/creds/1").to_vec();
        assert_eq!(owner_key(&lease::keys::token_index_key(&hash, &mount, "db/creds/1")), Some(lease));
        assert_eq!(second_owner_key(&lease::keys::token_index_key(&hash, &mount, "db/creds/1")), Some(token.clone()));
        assert_eq!(second_owner_key(&token::keys::child(&hash, &[1; 32])), Some(token.clone()));
        assert!(is_pending_job_key(&token::keys::revocation_marker(&hash)) && !is_pending_job_key(&token));
    }
}
