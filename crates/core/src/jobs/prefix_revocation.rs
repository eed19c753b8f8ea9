//! Revokes the tokens and leases below a path, a page at a time. A stored mark names the prefix and the position.
//! `leases.rs` then ends the leases that this job has marked as due.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::Core;
use crate::request::revocations::{CHILD_MARKS, MARKS, PrefixRevocation, fold_user_name};
use holdfast_backend::logical::Result;
use holdfast_backend::token::{self, Entry};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_node::lease::keys::{self, DueTime};
use holdfast_node::lease::{self, Lease};
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::settings;
use holdfast_node::token_store::{self, path_index};
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::state::Pair;

/// Takes one step of each unfinished revocation by prefix in the root. Returns whether there was one.
pub(crate) async fn finish_prefix_revocations(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    page: usize,
) -> Result<bool> {
    let from = settings::key(MARKS);
    let marks = core.raft.state().scan(&from, &settings::key(CHILD_MARKS), core.runtime.limits.revoke_page).await?;
    for (key, _) in &marks {
        let name = String::from_utf8_lossy(&key[1..]).into_owned();
        revoke_prefix_page(core, unsealed, term, page, &name).await?;
    }
    Ok(!marks.is_empty())
}

/// Revokes the tokens below the prefix of a mark, a page at a time, and after them the leases. Returns whether more are
/// left.
pub(crate) async fn revoke_prefix_page(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    page: usize,
    name: &str,
) -> Result<bool> {
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    let Some(mark) = settings::get::<PrefixRevocation>(&mut txn, name).await? else { return Ok(false) };
    let mut txn = txn.in_namespace(NamespaceId::new(mark.namespace));
    let leases = lease::keys::record_key(&mark.prefix);
    let looked_at = match mark.behind.first() {
        Some(kind) if *kind == schema::Kind::Lease as u8 => {
            expire_leases_by_prefix(core, unsealed, &mut txn, &mark, &leases).await?
        }
        _ => Some(
            revoke_tokens_by_prefix(core, unsealed, &mut txn, &mark, page).await?.unwrap_or_else(|| leases.to_vec()),
        ),
    };
    let more = looked_at.is_some();
    match looked_at {
        Some(behind) => settings::put(&mut txn, name, &PrefixRevocation { behind, ..mark }),
        None => settings::delete(&mut txn, name),
    }
    core.state.commit(txn).await?;
    Ok(more)
}

/// Revokes a page of tokens. Returns the last key of the page, or `None` after the last page.
pub(crate) async fn revoke_tokens_by_prefix(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    mark: &PrefixRevocation,
    page: usize,
) -> Result<Option<Vec<u8>>> {
    let (mut own, mut last) = (Vec::new(), Some(mark.behind.clone()));
    let prefix = fold_user_name(&mark.prefix);
    // Without the index, the tokens of other paths cost a read. But they do not fill the page, which costs a commit.
    for _ in 0..core.runtime.limits.job_steps.max(1) {
        let Some(behind) = last.as_deref().filter(|_| own.len() < page) else { break };
        let (found, next) = read_token_page(core, unsealed, txn, &mark.prefix, behind, page).await?;
        for (key, stored) in &found {
            let entry = Entry::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
            if let Some(hash) = token::keys::parse_token(key)
                && entry.namespace == mark.namespace
                && !entry.orphaning
                && fold_user_name(&token_lease_id(&entry.path, &hash)).starts_with(&*prefix)
            {
                own.push((hash, entry));
            }
        }
        last = next;
    }
    for (hash, entry) in own {
        if !mark.covers(txn, entry.created, entry.login.as_ref().map(|login| &login.mount), &entry.path).await? {
            continue;
        }
        if let Some(entry) = token_store::get(txn, &hash).await? {
            token_store::revoke(txn, &unsealed.secrets.salt, &hash, &entry);
        }
    }
    mark_if("tokens-of-prefix-second-page", last.is_some());
    Ok(last)
}

/// Returns the records of a page of tokens that may be below `prefix`, after the key `behind`, and the last key if there
/// may be more. Until the index is complete, these are all tokens of the namespace, and in the root those of children too.
async fn read_token_page(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    prefix: &str,
    behind: &[u8],
    page: usize,
) -> Result<(Vec<Pair>, Option<Vec<u8>>)> {
    let (state, namespace) = (core.raft.state(), txn.namespace());
    let has_index = match behind.first() {
        Some(kind) => *kind == Kind::TokenPath as u8,
        None => path_index::is_complete(txn).await?,
    };
    let ranges = match (has_index, namespace.is_root()) {
        (true, _) => path_index::spellings(state, &unsealed.secrets.salt, namespace, prefix).await?,
        (false, true) => vec![vec![Kind::Token as u8]],
        (false, false) => vec![token::keys::namespace_prefix(namespace).to_vec()],
    };
    let mut index = Vec::new();
    for range in ranges {
        let (to, from) = (schema::prefix_end(&range), range.max(schema::key_after(behind)));
        if from < to && index.len() < page {
            index.extend(state.keys(&from, &to, page - index.len()).await?);
        }
    }
    Ok((read_tokens(core, &index).await?, index.get(page - 1).map(|key| key.to_vec())))
}

/// Returns the records of the tokens whose hashes end these keys, if they still exist.
async fn read_tokens(core: &Core, index: &[Bytes]) -> Result<Vec<Pair>> {
    let keys: Vec<_> = index.iter().filter_map(|key| Some(token::keys::token(key.last_chunk()?))).collect();
    let found = core.raft.state().get_all(keys.clone()).await?;
    Ok(keys.into_iter().zip(found).filter_map(|(key, stored)| Some((key, stored?))).collect())
}

/// Adds a page of old tokens to the index of paths. Returns whether there was any work.
pub(super) async fn index_token_paths(core: &Core, unsealed: &UnsealedKeys, term: u64, page: usize) -> Result<bool> {
    if core.raft.cluster_version() < path_index::CLUSTER_VERSION {
        return Ok(false);
    }
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    let is_busy = path_index::add_old_tokens(&mut txn, &unsealed.secrets.salt, page).await?;
    core.state.commit(txn).await.map(|()| is_busy)
}

/// Returns the names directly below `prefix` in the lease ids of a namespace's tokens. A folder costs one token.
pub(crate) async fn list_token_leases(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: &Namespace,
    prefix: &str,
) -> Result<BTreeSet<String>> {
    let (mut names, page) = (BTreeSet::new(), core.runtime.limits.revoke_page);
    let mut add = |(key, stored): &Pair| -> Result<bool> {
        let entry = Entry::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
        let id = namespace.with_suffix(token_lease_id(&entry.path, &key[1..]));
        let rest = id.strip_prefix(prefix).filter(|_| !entry.orphaning && entry.namespace == namespace.id().number());
        names.extend(rest.and_then(|rest| rest.split_inclusive('/').next()).map(String::from));
        Ok(rest.is_some())
    };
    if !path_index::is_complete(&mut core.state.begin_in(unsealed, namespace.id())).await? {
        let mut pages = core.state.reader(namespace.id()).token_pages(b"");
        while let Some(page) = pages.records().await? {
            page.iter().try_for_each(|token| add(token).map(drop))?;
        }
        return Ok(names);
    }
    let all = path_index::prefix(&unsealed.secrets.salt, namespace.id(), prefix.split_terminator('/'));
    let (mut from, to) = (all.clone(), schema::prefix_end(&all));
    loop {
        let mut index = core.raft.state().keys(&from, &to, page).await?;
        let folder_of = |key: &Bytes| path_index::folder_of(key, &all).map(<[u8]>::to_vec);
        index.dedup_by(|later, first| folder_of(first).is_some_and(|folder| later.starts_with(&folder)));
        let Some(last) = index.last() else { return Ok(names) };
        from = folder_of(last).map_or_else(|| schema::key_after(last), |folder| schema::prefix_end(&folder));
        let tokens = read_tokens(core, &index).await?;
        let mut tokens = tokens.iter().peekable();
        for key in &index {
            let token = tokens.next_if(|(own, _)| key.ends_with(&own[1..]));
            // The first token of a folder is gone, so the search goes on with its neighbour.
            if !token.map_or(Ok(false), &mut add)? && folder_of(key).is_some() {
                from = schema::key_after(key);
                break;
            }
        }
    }
}

/// Marks a page of leases as due. Returns the last key of the page, or `None` after the last page.
pub(crate) async fn expire_leases_by_prefix(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    mark: &PrefixRevocation,
    all: &[u8],
) -> Result<Option<Vec<u8>>> {
    let (from, to) = (schema::key_after(&mark.behind), schema::prefix_end(all));
    let page = match core.traffic.in_flight.is_busy() {
        true => core.runtime.limits.leases_marked_busy,
        false => core.runtime.limits.leases_marked_idle,
    };
    let found = core.state.reader(txn.namespace()).scan(&from, &to, page).await?;
    let due = if mark.force { DueTime::Forced } else { DueTime::Now };
    for (key, stored) in &found {
        let lease: Lease = codec::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
        if let Some(id) = lease::keys::parse_id(key)
            && mark.covers(txn, lease.issued, Some(&lease.mount), id).await?
        {
            lease::store::request_revocation(txn, &lease.mount, id, due);
        }
    }
    Ok(found
        .last()
        .filter(|_| mark_if("leases-of-prefix-second-page", found.len() == page))
        .map(|(last, _)| last.to_vec()))
}

/// Returns a time that no token or lease below `prefix` was created after. This reads all of them, because their dates
/// may come from a clock that was ahead.
pub(crate) async fn prefix_cutoff(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    prefix: &str,
) -> Result<UnixTime> {
    let mut latest = revocation_cutoff(core);
    let (mut reads, mut last) = (core.state.begin_in(unsealed, namespace), Some(Vec::new()));
    while let Some(behind) = last {
        let page;
        (page, last) =
            read_token_page(core, unsealed, &mut reads, prefix, &behind, core.runtime.limits.revoke_page).await?;
        for (key, stored) in &page {
            let entry = Entry::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
            let is_own = entry.namespace == namespace.number();
            if is_own
                && entry.created > latest
                && fold_user_name(&format!("{}/", entry.path)).starts_with(&*fold_user_name(prefix))
            {
                latest = entry.created;
            }
        }
        tokio::task::yield_now().await;
    }
    let mut leases = core.state.reader(namespace).pages(&keys::record_key(prefix))?;
    while let Some(page) = leases.records().await? {
        for (key, stored) in &page {
            latest = latest.max(codec::decode::<Lease>(key, &unsealed.keyring.open(key, &stored.value)?)?.issued);
        }
        tokio::task::yield_now().await;
    }
    Ok(latest.max(revocation_cutoff(core)))
}

/// Returns the present time for a revocation.
pub(crate) fn revocation_cutoff(core: &Core) -> UnixTime {
    core.access.time.for_revocation()
}

/// Returns the lease id of a token, without the suffix of its namespace.
pub(crate) fn token_lease_id(path: &str, hash: &[u8]) -> String {
    format!("{path}/h{}", hex::encode(hash))
}
