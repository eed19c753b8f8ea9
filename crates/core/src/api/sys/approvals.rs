//! `sys/control-group/*`: shows, approves and denies the requests that wait for approvals.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use crate::request::approvals::{ApprovalSettings, Member, Person, Tally, WaitingRequest, are_met, index_prefix};
use holdfast_backend::fields;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::control_group::APPROVALS_MAX;
use holdfast_backend::token::{Entry, Hash};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::state::settings;
use holdfast_node::token_store::{self, path_index};
use holdfast_raft::barrier::BarrierTxn;

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "control-group/authorize",
        about: "The approval of a waiting request. This is a preview.",
        fields: &[ACCESSOR],
        verbs: &[update("Adds the approval of the caller's entity.", serve!(approve))
            .in_namespaces()
            .with_response_fields(&[APPROVED])],
    },
    Endpoint {
        path: "control-group/request",
        about: "A waiting request, for its requester and for those who can approve it. This is a preview.",
        fields: &[ACCESSOR],
        verbs: &[update("Returns the request and its approvals.", serve!(show))
            .in_namespaces()
            .checks_each_object()
            .read_only()
            .with_response_fields(&[
                APPROVED,
                Field::new("request_path", FieldKind::Text, "The path of the request."),
                Field::new("request_operation", FieldKind::Text, "Its operation, such as read or update."),
                Field::new("request_data", FieldKind::Any, "Its fields."),
                Field::new("request_entity", FieldKind::Any, "The `id` and the `name` of the requester."),
                Field::new("authorizations", FieldKind::Any, "The `entity_id` and `entity_name` of each approver."),
                Field::new(
                    "factors",
                    FieldKind::Any,
                    "The `name` of each factor, and its `approvals` of the `needed`.",
                ),
                Field::new("expire_time", FieldKind::Text, "When the request ends (RFC 3339)."),
                Field::new("is_own", FieldKind::Flag, "Whether the caller is the requester."),
                Field::new("can_approve", FieldKind::Flag, "Whether the caller's approval is missing and would count."),
            ])],
    },
    Endpoint {
        path: "control-group/requests",
        about: "The waiting requests that the caller has made or can approve. This is a preview.",
        fields: &[],
        verbs: &[list("Lists the accessors of the requests.", serve!(list_requests))
            .in_namespaces()
            .checks_each_object()
            .with_response_fields(&[
                fields::KEYS,
                Field::new("key_info", FieldKind::Any, "Each request without its fields, by its accessor."),
            ])],
    },
    Endpoint {
        path: "control-group/deny",
        about: "The end of a waiting request, by its requester or by one who can approve it. This is a preview.",
        fields: &[ACCESSOR],
        verbs: &[update("Ends the request, even if it is approved.", serve!(deny))
            .in_namespaces()
            .checks_each_object()],
    },
    Endpoint {
        path: "config/control-group",
        about: "The limit for the time that a request waits for approvals. This is a preview.",
        fields: &[MAX_TTL.required()],
        verbs: &[
            read("Returns the limit.", serve!(read_settings)).with_response_fields(&[MAX_TTL]),
            update("Sets the limit for later requests.", serve!(write_settings)),
            delete("Removes the limit.", serve!(delete_settings)),
        ],
    },
];

const ACCESSOR: Field =
    Field::new("accessor", FieldKind::Text, "The accessor of the request's wrapping token.").required().trimmed();
const APPROVED: Field = Field::new("approved", FieldKind::Flag, "Whether an unwrap would run the request now.");
const MAX_TTL: Field = Field::new("max_ttl", FieldKind::Duration, "The longest time; 0 leaves it to the policies.");

/// A waiting request as one caller sees it.
struct Case {
    hash: Hash,
    entry: Arc<Entry>,
    waiting: WaitingRequest,
    requester: Member,
    approvers: Vec<Member>,
    /// The caller, if its approval would count.
    judge: Option<Member>,
    is_own: bool,
}

impl Case {
    /// Returns `None` if the request has ended, or if the caller may not see it.
    async fn load(
        core: &Core,
        context: &EndpointContext<'_>,
        txn: &mut BarrierTxn,
        hash: Hash,
    ) -> Result<Option<Case>> {
        let EndpointContext { unsealed, authorized, .. } = *context;
        let Some((entry, waiting)) = core.find_waiting_request(unsealed, txn, &hash).await? else { return Ok(None) };
        let Tally { requester, approvers } = core.tally(unsealed, txn, &authorized.namespace, &waiting).await?;
        let Some(requester) = requester.filter(|_| entry.namespace == txn.namespace().number()) else {
            return Ok(None);
        };
        let person = Person::of(authorized.caller()?);
        let caller = core.access.load_members(unsealed, txn, &authorized.namespace, person.as_slice()).await?.pop();
        let is_own = caller.as_ref().is_some_and(|caller| caller.id == requester.id);
        let judge = caller.filter(|it| waiting.conditions.iter().any(|condition| condition.accepts(it, &requester.id)));
        let is_visible = is_own || judge.is_some() || authorized.caller()?.entry.is_root();
        Ok(is_visible.then_some(Case { hash, entry, waiting, requester, approvers, judge, is_own }))
    }

    /// Returns the request that the field `accessor` names.
    async fn requested(core: &Core, context: &mut EndpointContext<'_>) -> Result<Case> {
        let accessor = context.request.required_text(ACCESSOR.name)?;
        let mut reads = core.state.begin_in(context.unsealed, context.namespace());
        let found = token_store::find_by_accessor(&mut reads, &context.unsealed.secrets.salt, &accessor).await?;
        let case = match found {
            Some((hash, _)) => Case::load(core, context, &mut reads, hash).await?,
            None => None,
        };
        context.txn.raw_txn().expect_reads_of(reads.raw_txn());
        case.ok_or_else(|| Error::field(ACCESSOR.name, "no request with this accessor waits for you in this namespace"))
    }

    fn is_approved(&self) -> bool {
        are_met(&self.waiting.conditions, &self.approvers, &self.requester.id)
    }

    fn can_approve(&self) -> bool {
        self.judge.as_ref().is_some_and(|judge| self.approvers.iter().all(|known| known.id != judge.id))
    }

    fn to_json(&self) -> Value {
        let Case { waiting, requester, approvers, .. } = self;
        let counts = |member: &&Member| waiting.conditions.iter().any(|it| it.accepts(member, &requester.id));
        let authorizations =
            approvers.iter().filter(counts).map(|it| json!({ "entity_id": it.id, "entity_name": it.name }));
        let factors = waiting.conditions.iter().map(
            |it| json!({ "name": it.name, "needed": it.approvals, "approvals": it.count(approvers, &requester.id) }),
        );
        json!({
            "approved": self.is_approved(),
            "request_path": waiting.path,
            "request_operation": waiting.operation,
            "request_entity": { "id": requester.id, "name": requester.name },
            "authorizations": Vec::from_iter(authorizations),
            "factors": Vec::from_iter(factors),
            "expire_time": self.entry.expires.map(UnixTime::rfc3339),
            "is_own": self.is_own,
            "can_approve": self.can_approve(),
        })
    }
}

async fn approve(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut case = Case::requested(core, context).await?;
    let (is_missing, person) = (case.can_approve(), Person::of(context.authorized.caller()?));
    let Some((judge, person)) = case.judge.take().zip(person) else {
        let reason =
            if case.is_own { "you cannot approve your own request" } else { "no factor names a group of yours" };
        return Err(Error::Denied(vec![reason.into()]));
    };
    if is_missing {
        if case.waiting.approvers.len() >= 2 * APPROVALS_MAX {
            return Err(Error::invalid(format!("a request takes {} approvals at most", 2 * APPROVALS_MAX)));
        }
        case.waiting.approvers.push(person);
        case.approvers.push(judge);
        core.store_waiting_request(context.unsealed, context.txn, &case.hash, &case.waiting).await?;
    }
    Ok(Response::data(json!({ "approved": case.is_approved() })))
}

async fn show(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let case = Case::requested(core, context).await?;
    let mut shown = case.to_json();
    shown["request_data"] = case.waiting.data.into();
    Ok(Response::data(shown))
}

async fn deny(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let case = Case::requested(core, context).await?;
    plant!("denial-ignored", return Ok(Response::empty()));
    core.end_waiting_request(context.unsealed, context.txn, &case.hash, &case.entry).await?;
    Ok(Response::empty())
}

async fn list_requests(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (prefix, mut page) = (index_prefix(context.unsealed, context.namespace(), None), ListPage::default());
    let after = hex::decode(context.list_position).unwrap_or_default();
    let mut pages = core.state.reader(context.namespace()).token_path_pages(&prefix).after(&after);
    while let Some(keys) = pages.keys().await? {
        for (key, hash) in keys.iter().filter_map(|key| Some((key, path_index::parse_key(key)?))) {
            // The request's transaction would keep the records of all requests.
            let mut reads = core.state.begin_in(context.unsealed, context.namespace());
            if let Some(case) = Case::load(core, context, &mut reads, hash).await? {
                page.push(&case.entry.accessor, case.to_json());
            }
            if page.is_full() {
                return page.continue_at(&hex::encode(&key[prefix.len()..]));
            }
            tokio::task::yield_now().await;
        }
    }
    page.finish(false)
}

async fn read_settings(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let stored: Option<ApprovalSettings> = settings::get(context.txn, ApprovalSettings::NAME).await?;
    Ok(Response::data(json!({ "max_ttl": stored.unwrap_or_default().max_ttl.as_secs() })))
}

async fn write_settings(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let max_ttl = context.request.duration(MAX_TTL.name)?.unwrap_or_default();
    settings::put(context.txn, ApprovalSettings::NAME, &ApprovalSettings { max_ttl });
    Ok(Response::empty())
}

async fn delete_settings(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    settings::delete(context.txn, ApprovalSettings::NAME);
    Ok(Response::empty())
}
