//! Requests that wait for approvals (control groups). Such a request is stored in the cubbyhole of a wrapping token, which is a
//! child of the requester's token. Unwrapping deletes both in a commit, and then the pipeline runs the request as a new one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::Core;
use crate::request::authorize::{AccessControl, AccessRequest, AuthorizedRequest, Caller};
use crate::request::source_entities::SourceEntities;
use holdfast_backend::logical::route::{ServingNode, WrappingUse};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::control_group::{CLUSTER_VERSION, Factor};
use holdfast_backend::token::{Entry, Hash};
use holdfast_backend::{MountTxn, json as record};
use holdfast_base::limits::approvals::{HEADER, OPEN_PER_ENTITY, REQUEST_BYTES};
use holdfast_base::records::codec::Record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::secret::Secret;
use holdfast_kv::cubbyhole;
use holdfast_node::identity::Group;
use holdfast_node::identity::alias::normalize_name;
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_node::token_store::{self, path_index};
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::barrier::cipher::Key;

/// The path of the wrapping tokens, before the requester's entity. So the index of tokens by path lists the requests.
const TOKEN_PATH: &str = "sys/control-group/request/";

/// Name of the record in the cubbyhole.
const RECORD: &str = "request";

const KEY_CONTEXT: &str = "holdfast token of a request that waits for approvals 1";

/// The part that approvals have in an authorized request.
pub(crate) enum Approval {
    /// The request must not run. It waits for these factors.
    Needed(Vec<Condition>, Duration),
    Given(Arc<ApprovedRequest>),
}

/// A factor with the namespace of its groups.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Condition {
    pub name: String,
    namespace: u32,
    group_names: Vec<String>,
    group_ids: Vec<String>,
    pub approvals: usize,
    allows_requester: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Person {
    namespace: u32,
    pub entity_id: String,
}

/// A person with the present groups, in the person's namespace and on the way down to that of a request.
pub(crate) struct Member {
    /// After a merge, this is the id of the remaining entity.
    pub id: String,
    pub name: String,
    groups: Vec<(NamespaceId, Arc<Group>)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WaitingRequest {
    pub operation: Operation,
    /// The path within the namespace of the wrapping token.
    pub path: String,
    pub data: Map<String, Value>,
    misplaced: Vec<String>,
    wrap_ttl: Option<Duration>,
    pub requester: Person,
    /// The requester's token, encrypted under a key that only the wrapping token gives.
    token: String,
    pub conditions: Vec<Condition>,
    pub approvers: Vec<Person>,
    /// The id of the cluster and the epoch of its state. A restore or a promotion could bring back a request that has run.
    origin: (String, u64),
}

/// A request whose wrapping token is spent.
pub(crate) struct ApprovedRequest {
    pub request: Request,
    pub accessor: String,
    pub approvers: Vec<Person>,
    epoch: u64,
}

/// The cluster's limit for the time that a request waits.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ApprovalSettings {
    /// Zero is no limit.
    pub max_ttl: Duration,
}

impl Record for ApprovalSettings {
    const NAME: &'static str = "configuration of control groups";

    fn required_version(&self) -> u32 {
        CLUSTER_VERSION
    }
}

impl ApprovalSettings {
    pub const NAME: &str = "control-group";
}

impl Person {
    pub fn of(caller: &Caller) -> Option<Person> {
        let entity_id = caller.identity.entity.as_ref()?.record.id.clone();
        Some(Person { namespace: caller.entry.namespace, entity_id })
    }
}

impl Condition {
    /// Returns whether the member's approval counts. `requester` is the present id of the requester's entity.
    pub fn accepts(&self, member: &Member, requester: &str) -> bool {
        let is_named = |(namespace, group): &(NamespaceId, Arc<Group>)| {
            let has_name = |name: &String| normalize_name(name) == normalize_name(&group.name);
            namespace.number() == self.namespace
                && (self.group_ids.contains(&group.id) || self.group_names.iter().any(has_name))
        };
        plant!("anyone-approves", return true);
        (self.allows_requester || member.id != requester) && member.groups.iter().any(is_named)
    }

    pub fn count(&self, approvers: &[Member], requester: &str) -> usize {
        approvers.iter().filter(|member| self.accepts(member, requester)).count()
    }
}

pub(crate) fn are_met(conditions: &[Condition], approvers: &[Member], requester: &str) -> bool {
    conditions.iter().all(|condition| condition.count(approvers, requester) >= condition.approvals)
}

fn token_key(wrapping_token: &str) -> Key {
    let mut key = Key::zero();
    *key.danger_expose_mut() = blake3::derive_key(KEY_CONTEXT, wrapping_token.as_bytes());
    key
}

/// Returns the beginning of the index keys of a namespace's requests, or of those of one entity.
pub(crate) fn index_prefix(unsealed: &UnsealedKeys, namespace: NamespaceId, entity_id: Option<&str>) -> Vec<u8> {
    path_index::prefix(&unsealed.secrets.salt, namespace, TOKEN_PATH.split_terminator('/').chain(entity_id))
}

fn refusal(reason: &str) -> Error {
    Error::Denied(vec![format!("the request needs approval, {reason}")])
}

impl AccessControl {
    /// Decides about a request that the rules allow once these factors are met.
    pub(super) async fn require_approval(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        caller: &Caller,
        asked: &AccessRequest<'_>,
        factors: &[Factor],
    ) -> Result<Approval> {
        // Without an entity, the approver could be the requester.
        let requester = Person::of(caller).ok_or_else(|| refusal("so its token needs an entity"))?;
        let conditions = factors.iter().map(|factor| condition_of(factor, caller.namespace(), asked.namespace));
        let conditions = conditions.collect::<Option<Vec<Condition>>>().ok_or_else(Error::denied)?;
        if let Some(approved) = asked.approved {
            let approvers = self.load_members(unsealed, txn, asked.namespace, &approved.approvers).await?;
            return match txn.raw_txn().epoch() == approved.epoch
                && are_met(&conditions, &approvers, &requester.entity_id)
            {
                true => Ok(Approval::Given(Arc::clone(approved))),
                false => Err(refusal("and the present policies demand more than it has")),
            };
        }
        let is_storable =
            asked.operation_spec.is_none_or(|verb| !verb.has_streamed_body && verb.node != ServingNode::This);
        if !is_storable || !asked.source.is_live() || asked.wrapping != WrappingUse::None {
            return Err(refusal("but such a request cannot wait"));
        }
        if caller.entry.num_uses > 0 {
            return Err(refusal("so its token must not have a limited number of uses"));
        }
        if !asked.request.headers.get(HEADER).map_or(!asked.operation.changes(), |value| value == "ask") {
            let error = Box::new(refusal("and its client does not ask for one by the header X-Holdfast-Approval=ask"));
            return Err(Error::With { error, headers: vec![(HEADER, "needed".into())] });
        }
        Ok(Approval::Needed(conditions, factors.iter().map(|factor| factor.ttl).min().unwrap_or_default()))
    }

    /// Returns the enabled entities among these people, each once. Their records and groups join the read set.
    pub(crate) async fn load_members(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        namespace: &Namespace,
        people: &[Person],
    ) -> Result<Vec<Member>> {
        let mut members = BTreeMap::new();
        for person in people {
            let member = match self.load_member(unsealed, txn, namespace, person).await {
                // The entity is in too many groups.
                Err(Error::Forbidden(_)) => None,
                loaded => loaded?,
            };
            members.extend(member.map(|member| (member.id.clone(), member)));
        }
        Ok(members.into_values().collect())
    }

    async fn load_member(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        namespace: &Namespace,
        person: &Person,
    ) -> Result<Option<Member>> {
        let home = NamespaceId::new(person.namespace);
        let mut txn = txn.enter(home);
        let Some(identity) = self.entities.load_identity(unsealed, &mut txn, &person.entity_id).await? else {
            return Ok(None);
        };
        let lower = self.entities.load_lower_groups(unsealed, &mut txn, home, namespace, &identity).await?;
        let levels = [(home, &identity.groups)].into_iter().chain(lower.iter().map(|it| (it.namespace, &it.groups)));
        let groups = levels.flat_map(|(level, groups)| groups.iter().map(move |it| (level, Arc::clone(&it.record))));
        let groups = groups.collect();
        Ok(identity.entity.map(|found| Member { id: found.record.id.clone(), name: found.record.name.clone(), groups }))
    }
}

fn condition_of(factor: &Factor, home: NamespaceId, target: &Namespace) -> Option<Condition> {
    let home_path = target.path().strip_suffix(target.path_from(home)?)?;
    let of_policy = target.lineage().find(|level| level.path.strip_prefix(home_path) == Some(&factor.prefix));
    let namespace = if factor.prefix.is_empty() { home } else { of_policy?.id() };
    Some(Condition {
        name: factor.name.clone(),
        namespace: namespace.number(),
        group_names: factor.group_names.clone(),
        group_ids: factor.group_ids.clone(),
        approvals: factor.approvals,
        allows_requester: factor.allows_requester,
    })
}

impl Core {
    /// Stores a request instead of running it, and returns its wrapping token.
    pub(crate) async fn ask_for_approval(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        authorized: &AuthorizedRequest,
        (conditions, ttl): (&[Condition], Duration),
    ) -> Result<Response> {
        let caller = authorized.caller()?;
        let requester = Person::of(caller).ok_or_else(Error::denied)?;
        if record::encode(&request.data).len() > REQUEST_BYTES {
            return Err(Error::invalid(format!(
                "a request that needs approval may have {REQUEST_BYTES} bytes at most"
            )));
        }
        self.check_open_requests(unsealed, txn, &requester).await?;
        let limit = settings::get::<ApprovalSettings>(txn, ApprovalSettings::NAME).await?.unwrap_or_default().max_ttl;
        let ttl = ttl.min(self.settings.max_lease_ttl).min(if limit.is_zero() { ttl } else { limit });
        // A batch token cannot be a parent. So the request ends at its expiry, or with its parent.
        let end = caller.entry.expires.filter(|_| caller.entry.batch);
        let ttl = end.map_or(ttl, |end| ttl.min(end.since(self.access.time.for_access()).max(Duration::from_secs(1))));
        let mut entry = self.wrapping_entry(unsealed, txn.namespace(), &request.path, ttl).await?;
        entry.path = format!("{TOKEN_PATH}{}", requester.entity_id);
        entry.parent = if caller.entry.batch { caller.entry.parent } else { Some(caller.hash) };
        SourceEntities::of_new_token(caller, txn.namespace()).store_in(&mut entry);
        let (hash, info) = self.create_wrapping_token(unsealed, txn, &request.path, &entry).await?;
        let token = token_key(&info.token).encrypt(&self.runtime.entropy, &hash, caller.id.danger_expose());
        let waiting = WaitingRequest {
            operation: request.operation,
            path: request.path.clone(),
            data: request.data.clone(),
            misplaced: request.misplaced.clone(),
            wrap_ttl: request.wrap_ttl,
            requester,
            token: hex::encode(token),
            conditions: conditions.to_vec(),
            approvers: Vec::new(),
            origin: (unsealed.secrets.cluster.cluster_id.clone(), txn.raw_txn().epoch()),
        };
        self.store_waiting_request(unsealed, txn, &hash, &waiting).await?;
        let response =
            Response { wrap_info: Some(info), headers: vec![(HEADER, "needed".into())], ..Response::default() };
        Ok(response.warn("The request has not run: it needs approval. Afterwards, unwrapping this token runs it."))
    }

    async fn check_open_requests(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        requester: &Person,
    ) -> Result<()> {
        let prefix = index_prefix(unsealed, txn.namespace(), Some(&requester.entity_id));
        // The jobs may have yet to remove some that have ended.
        let most = 5 * OPEN_PER_ENTITY;
        let keys = txn.scan_keys(&prefix, &schema::prefix_end(&prefix), most as u32).await?;
        let mut open = 0;
        for hash in keys.iter().filter(|_| keys.len() >= OPEN_PER_ENTITY).filter_map(|key| path_index::parse_key(key)) {
            open += usize::from(self.find_waiting_request(unsealed, txn, &hash).await?.is_some());
        }
        if open < OPEN_PER_ENTITY && keys.len() < most {
            return Ok(());
        }
        let message = format!("{OPEN_PER_ENTITY} requests of this entity wait for approval already: run or deny some");
        Err(Error::TooMany { message, headers: Vec::new() })
    }

    /// Returns the request of a wrapping token, unless it has ended.
    pub(crate) async fn find_waiting_request(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        hash: &Hash,
    ) -> Result<Option<(Arc<Entry>, WaitingRequest)>> {
        let found = self.access.valid_token_by_hash(unsealed, txn, hash).await?;
        let Some(found) = found.filter(|found| is_for_approval(&found.entry)) else { return Ok(None) };
        let (mount, epoch) = (self.cubbyhole_mount(unsealed).await?, txn.raw_txn().epoch());
        let stored = MountView::new(txn, mount.namespace, &mount.uuid).get(&record_name(hash)).await?;
        let Some(mut stored) = stored.map(|bytes| cubbyhole::decode(&bytes)).transpose()? else { return Ok(None) };
        let waiting: WaitingRequest = serde_json::from_value(stored[RECORD].take())
            .map_err(|error| Error::Internal(format!("a request that waits for approval is unreadable: {error}")))?;
        let is_of_this_state = waiting.origin.0 == unsealed.secrets.cluster.cluster_id && waiting.origin.1 == epoch;
        plant!("approval-survives-restore", let is_of_this_state = true);
        Ok(is_of_this_state.then_some((found.entry, waiting)))
    }

    pub(crate) async fn store_waiting_request(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        hash: &Hash,
        waiting: &WaitingRequest,
    ) -> Result<()> {
        let mount = self.cubbyhole_mount(unsealed).await?;
        let object = cubbyhole::encode(json!({ RECORD: waiting }));
        MountView::new(txn, mount.namespace, &mount.uuid).put(&record_name(hash), &object);
        Ok(())
    }

    pub(crate) async fn end_waiting_request(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        hash: &Hash,
        entry: &Entry,
    ) -> Result<()> {
        let mount = self.cubbyhole_mount(unsealed).await?;
        MountView::new(txn, mount.namespace, &mount.uuid).delete(&record_name(hash));
        token_store::remove_record(txn, &unsealed.secrets.salt, hash, entry);
        Ok(())
    }

    /// Spends the wrapping token `id` of an approved request. `unwrap` is the request that presents it.
    pub(super) async fn take_approved_request(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        unwrap: &Request,
        (id, hash): (&str, &Hash),
    ) -> Result<ApprovedRequest> {
        let ended = || Error::invalid("the request has ended with its requester's token, or with a restore: ask again");
        let (entry, waiting) = self.find_waiting_request(unsealed, txn, hash).await?.ok_or_else(ended)?;
        let namespace = self.mounts.namespaces.require(unsealed, NamespaceId::new(entry.namespace)).await?;
        let Tally { requester, approvers } = self.tally(unsealed, txn, &namespace, &waiting).await?;
        let is_approved = are_met(&waiting.conditions, &approvers, &requester.ok_or_else(Error::denied)?.id);
        plant!("early-unwrap-spends", let is_approved = true);
        if !is_approved {
            return Err(Error::invalid("request needs further authorization"));
        }
        let sealed = hex::decode(&waiting.token).unwrap_or_default();
        let token = token_key(id).decrypt(hash, &sealed).ok_or_else(ended)?;
        self.end_waiting_request(unsealed, txn, hash, &entry).await?;
        plant!("approval-runs-twice", txn.raw_txn().forget_reads());
        // The unwrap's own headers could choose another source or namespace.
        let request = Request {
            id: self.runtime.entropy.uuid(),
            operation: waiting.operation,
            data: waiting.data,
            misplaced: waiting.misplaced,
            token: Some(Secret::new(token.to_vec())),
            wrap_ttl: waiting.wrap_ttl.or(unwrap.wrap_ttl),
            client: unwrap.client.clone(),
            ..Request::internal(&format!("{}{}", namespace.path(), waiting.path))
        };
        let (accessor, epoch) = (entry.accessor.clone(), txn.raw_txn().epoch());
        Ok(ApprovedRequest { request, accessor, approvers: waiting.approvers, epoch })
    }

    pub(crate) async fn tally(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        namespace: &Namespace,
        waiting: &WaitingRequest,
    ) -> Result<Tally> {
        let requester = std::slice::from_ref(&waiting.requester);
        Ok(Tally {
            requester: self.access.load_members(unsealed, txn, namespace, requester).await?.pop(),
            approvers: self.access.load_members(unsealed, txn, namespace, &waiting.approvers).await?,
        })
    }
}

/// The people of a request as they are now.
pub(crate) struct Tally {
    /// `None` if the entity is disabled or deleted.
    pub requester: Option<Member>,
    pub approvers: Vec<Member>,
}

pub(super) fn is_for_approval(entry: &Entry) -> bool {
    // Any other wrapping token has the path of its request in both fields.
    entry.wraps.as_ref().is_some_and(|wrapped| *wrapped != entry.path) && entry.path.starts_with(TOKEN_PATH)
}

fn record_name(hash: &Hash) -> String {
    format!("{}{RECORD}", cubbyhole::prefix(hash))
}
