//! Writes the audit entries of requests and responses.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use crate::Core;
use crate::request::approvals::Approval;
use crate::request::audit_devices::AuditTable;
use crate::request::authorize::{AuthorizedRequest, Caller};
use crate::request::related_paths;
use holdfast_backend::Backend;
use holdfast_backend::logical::route::{AuditMode, OperationSpec};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_kv::kv2::Kv2;
use holdfast_node::audit::entry::{ApprovalDetails, IssuedToken, ResponseDetails};
use holdfast_node::audit::{AuditError, Event, LoggedRequest, MountInfo, Outcome, RequestDetails};
use holdfast_node::lease;
use holdfast_node::lease::keys::DueTime;
use holdfast_node::mounts::table::{Mount, MountClass, TuneValue};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;

const SHARE_FULL: &str =
    "quota exceeded: too many audit entries of this tenant, or of this client without a token, wait to be written";

/// Proof that an audit device has the entry of a request, with the data for the entry of its response. The entry may be
/// deferred, so call [`Core::confirm_audit`] before the request changes anything.
pub(crate) struct AuditReceipt {
    logged: LoggedRequest,
    caller: Option<Arc<token::Entry>>,
    identity_policies: Vec<String>,
    mount: Option<Arc<Mount>>,
    operation: Operation,
    table: Option<Arc<AuditTable>>,
    names_refusal: bool,
    /// Whether the request is expected to change nothing.
    is_read: bool,
    /// The token in the response of the latest attempt.
    pub(super) issued: Option<Box<IssuedToken>>,
    has_wrong_credentials: AtomicBool,
}

impl AuditReceipt {
    /// Notes that an auth method has refused a password or a similar credential.
    pub(crate) fn note_wrong_credentials(&self) {
        self.has_wrong_credentials.store(true, Ordering::Relaxed);
    }

    /// Returns whether the entry says that the request was refused.
    pub(crate) fn names_refusal(&self) -> bool {
        self.names_refusal
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.logged.is_deferred()
    }

    fn event<'a>(&'a self, core: &Core, request: &'a Request, refusal: Option<&'a Error>) -> Event<'a> {
        Event {
            time: core.runtime.clock.now(),
            request,
            operation: self.operation,
            caller: self.caller.as_deref(),
            identity_policies: &self.identity_policies,
            mount: self.mount.as_deref().map(|mount| mount_info(mount, &request.path)),
            refusal,
            headers: self.table.as_deref().map_or(&[], |table| &table.headers),
        }
    }
}

/// Fields of a move or copy of KV secrets that are not hashed. They are paths, which the entries of other requests have
/// in plain text too.
static TRANSFER_PATHS: LazyLock<[String; 2]> = LazyLock::new(|| ["source", "destination"].map(String::from));

/// The folder of a search, which is not hashed for the same reason.
static SEARCH_PATH: LazyLock<[String; 1]> = LazyLock::new(|| ["path".into()]);

/// Returns whether the body of a request or its response may be a secret as a whole. That includes a secret that a client
/// sends to a mistyped mount, or to KV version 2 in the form of version 1.
fn has_user_data(mount: Option<&Mount>, request: &Request) -> bool {
    let Some(mount) = mount else { return !request.path.starts_with("sys/") };
    let is_declared = |name: &String| Kv2.endpoints().iter().flat_map(|row| row.fields).any(|field| field.name == name);
    match mount.kind.as_str() {
        "kv" => !mount.is_versioned_kv() || !request.data.keys().all(is_declared),
        "cubbyhole" => true,
        _ => matches!(
            request.path.trim_end_matches('/'),
            "sys/wrapping/wrap" | "sys/wrapping/unwrap" | "sys/control-group/request"
        ),
    }
}

/// Returns whether a mount's list of plain fields would put tokens of other namespaces into the log. Requests to a child's
/// token mount can contain them, so its administrators must not choose these fields.
pub(crate) fn reveals_foreign_tokens(mount: &Mount, plain_fields: &[String]) -> bool {
    mount.kind == "token"
        && !NamespaceId::new(mount.namespace).is_root()
        && plain_fields.iter().any(|name| ["id", "token"].contains(&name.as_str()))
}

fn mount_info<'a>(mount: &'a Mount, path: &str) -> MountInfo<'a> {
    let names = |key: &str| match mount.tune.get(key) {
        _ if related_paths::is_transfer(path) => TRANSFER_PATHS.as_slice(),
        // The tuning of a migrated mount was not checked.
        Some(TuneValue::List(names)) if !reveals_foreign_tokens(mount, names) => names.as_slice(),
        _ => &[],
    };
    MountInfo {
        path: &mount.path,
        kind: &mount.kind,
        accessor: &mount.accessor,
        class: if mount.class == MountClass::Auth { "auth" } else { "secret" },
        plugin: mount.plugin.as_ref().map(|plugin| (&*plugin.running.version, &*plugin.running.sha256)),
        plain_request_keys: match path.trim_end_matches('/') {
            "sys/kv/search" => SEARCH_PATH.as_slice(),
            _ => names("audit_non_hmac_request_keys"),
        },
        plain_response_keys: names("audit_non_hmac_response_keys"),
    }
}

fn approval_details(approval: &Approval) -> ApprovalDetails {
    match approval {
        Approval::Needed(..) => ApprovalDetails::Needed,
        Approval::Given(approved) => ApprovalDetails::Given {
            accessor: approved.accessor.clone(),
            approvers: approved.approvers.iter().map(|person| person.entity_id.clone()).collect(),
        },
    }
}

/// Returns the accessors of the tokens that a response contains, without a token that was only renewed.
fn issued_accessors(renews: bool, response: &Response) -> Vec<String> {
    let mut accessors = Vec::new();
    if !renews {
        accessors.extend(response.auth.as_ref().map(|auth| auth.accessor.clone()));
    }
    if let Some(info) = &response.wrap_info {
        accessors.push(info.accessor.clone());
        accessors.extend(info.wrapped_accessor.clone());
    }
    accessors.retain(|accessor| !accessor.is_empty());
    accessors
}

/// Returns the error for a request that has had no effect.
fn refusal_error(refused: &AuditError) -> Error {
    match refused.is_share_full() {
        true => Error::TooMany { message: SHARE_FULL.into(), headers: vec![("Retry-After", "1".into())] },
        false => Error::Unavailable(refused.to_string()),
    }
}

impl Core {
    /// Writes the audit entry of a request, before the request is carried out or refused. The entry of a read or a refusal
    /// is deferred.
    ///
    /// # Errors
    /// If no device accepts the entry.
    pub(crate) async fn audit_request(
        &self,
        unsealed: Option<&UnsealedKeys>,
        request: &Request,
        (audit, is_read): (AuditMode, bool),
        caller: Option<&Caller>,
        mount: Option<&Arc<Mount>>,
        authorized: &Result<AuthorizedRequest>,
    ) -> Result<AuditReceipt> {
        let table = self.sync_audit_devices(unsealed).await?;
        let audited = AuditReceipt {
            logged: LoggedRequest::default(),
            caller: caller.map(|caller| Arc::clone(&caller.entry)),
            identity_policies: caller.map(|caller| caller.identity.policies.clone()).unwrap_or_default(),
            mount: mount.cloned(),
            operation: authorized.as_ref().map_or(request.operation, |authorized| authorized.operation),
            table,
            names_refusal: authorized.is_err(),
            is_read: is_read || authorized.is_err(),
            issued: None,
            has_wrong_credentials: AtomicBool::new(false),
        };
        self.log_request(unsealed, request, audit, audited, caller, authorized.as_ref().map(Some)).await
    }

    /// Writes the audit entry of a request that needs no token, or that failed before its token was checked.
    pub(crate) async fn audit_before_auth(
        &self,
        request: &Request,
        audit: AuditMode,
        refusal: Option<&Error>,
    ) -> Result<AuditReceipt> {
        let unsealed = self.node.require_unsealed().await.ok();
        let mount = match &unsealed {
            Some(unsealed) => self.route_of(unsealed, request).await.map(|routed| routed.mount),
            None => None,
        };
        let table = self.sync_audit_devices(unsealed.as_ref()).await?;
        let operation = request.operation;
        let audited = AuditReceipt {
            logged: LoggedRequest::default(),
            caller: None,
            identity_policies: Vec::new(),
            mount,
            operation,
            table,
            names_refusal: refusal.is_some(),
            is_read: refusal.is_some(),
            issued: None,
            has_wrong_credentials: AtomicBool::new(false),
        };
        self.log_request(unsealed.as_ref(), request, audit, audited, None, refusal.map_or(Ok(None), Err)).await
    }

    async fn log_request(
        &self,
        unsealed: Option<&UnsealedKeys>,
        request: &Request,
        audit: AuditMode,
        mut audited: AuditReceipt,
        caller: Option<&Caller>,
        verdict: std::result::Result<Option<&AuthorizedRequest>, &Error>,
    ) -> Result<AuditReceipt> {
        let lower_groups = caller.map(|caller| caller.lower_groups.as_slice()).unwrap_or_default();
        let mut details = RequestDetails::default();
        details.is_deferred = audited.is_read && !matches!(audit, AuditMode::Later | AuditMode::AnswerLater);
        details.has_user_data = has_user_data(audited.mount.as_deref(), request);
        details.secret_fields = Some(Arc::clone(self.mounts.catalog.secret_fields()));
        for level in lower_groups.iter().filter(|level| !level.policies.is_empty()) {
            details.namespace_policies.insert(level.path.clone(), level.policies.clone());
        }
        if let (Some(unsealed), Some(caller)) = (unsealed, &audited.caller) {
            let found = self.mounts.namespaces.get(unsealed, NamespaceId::new(caller.namespace)).await?;
            let child = found.filter(|found| !found.is_root());
            details.tenant = child.as_ref().and_then(|child| Some(child.tenant()?.id));
            details.caller_namespace = child.map(|child| (child.public_id().to_string(), child.path().to_string()));
        } else {
            details.is_anonymous = true;
        }
        if let (Some(unsealed), Ok(Some(authorized))) = (unsealed, verdict)
            && caller.is_some()
            && self.auditing.broker.is_on()
        {
            details.acl = Some(Arc::clone(&authorized.acl));
            details.caseless.clone_from(&authorized.caseless);
            details.approval = authorized.approval.as_deref().map(approval_details);
            for level in lower_groups {
                let found = Box::pin(self.mounts.namespaces.get(unsealed, level.namespace)).await?;
                let id = found.map(|found| found.public_id().to_string()).unwrap_or_default();
                details.lower_namespaces.push((id, level.path.clone()));
            }
        }
        let refusal = verdict.err();
        details.related = match unsealed {
            Some(unsealed) => related_paths::find(&self.mounts, unsealed, request).await?,
            None => Vec::new(),
        };
        match self.auditing.broker.log_request(&audited.event(self, request, refusal), details).await {
            Ok(logged) => audited.logged = logged,
            Err(refused) if audit == AuditMode::Later => {
                let (path, from) = (&request.path, &request.client.address);
                let by = audited.caller.as_ref().map(|caller| caller.display_name.as_str()).unwrap_or_default();
                tracing::error!(
                    request_id = request.id,
                    %from,
                    by,
                    "{path}: audit entry of the request not written yet: {refused}"
                );
            }
            Err(refused) => return Err(refusal_error(&refused)),
        }
        Ok(audited)
    }

    /// Waits for the deferred entry of a request that changes something after all.
    ///
    /// # Errors
    /// If no device accepts the entry.
    pub(crate) async fn confirm_audit(&self, audited: &AuditReceipt) -> Result<()> {
        self.auditing.broker.confirm_request(&audited.logged).await.map_err(|refused| refusal_error(&refused))
    }

    /// Writes the audit entry of a response. Returns the response to send, which is an error if no device accepts the
    /// entry.
    pub(crate) async fn audit_outcome(
        &self,
        request: &Request,
        verb: Option<&OperationSpec>,
        audited: Option<&AuditReceipt>,
        outcome: Result<Response>,
    ) -> Result<Response> {
        let audit = verb.map_or(AuditMode::Strict, |verb| verb.audit);
        // Without devices there is nothing to write, unless this request has enabled the first one.
        if !self.auditing.broker.is_on() && audit != AuditMode::Devices {
            return outcome;
        }
        let early;
        let audited = match (audited, &outcome) {
            (Some(audited), _) => audited,
            // The active node serves the request and writes the entries.
            (None, Err(Error::Standby)) => return outcome,
            (None, outcome) => {
                early = Box::pin(self.audit_before_auth(request, audit, outcome.as_ref().err())).await?;
                &early
            }
        };
        if audit == AuditMode::Devices
            && let Ok(unsealed) = self.node.require_unsealed().await
        {
            // A new device logs the response to the request that enabled it.
            let _ = self.sync_audit_devices(Some(&unsealed)).await;
        }
        let event = audited.event(self, request, None);
        let shown: Outcome<'_> = outcome.as_ref();
        let has_wrong_credentials = audited.has_wrong_credentials.load(Ordering::Relaxed);
        let facts = ResponseDetails { issued: audited.issued.as_deref(), has_wrong_credentials };
        let has_no_effect = audited.is_deferred();
        let written = self.auditing.broker.log_response(&event, &audited.logged, shown, facts).await;
        match written {
            // The active node answers the request and writes its own entries.
            Err(_) if matches!(outcome, Err(Error::Standby)) => outcome,
            Err(refused) if outcome.is_ok() && audit == AuditMode::AnswerLater => {
                let path = &request.path;
                tracing::error!(
                    request_id = request.id,
                    "{path}: audit entry of the response not written yet: {refused}"
                );
                outcome
            }
            Err(refused) if has_no_effect => Err(refusal_error(&refused)),
            Err(refused) if audit != AuditMode::Later => {
                Err(Box::pin(self.withhold_response(request, verb, outcome, refused.to_string())).await)
            }
            _ => outcome,
        }
    }

    /// Revokes tokens and a lease that were just created.
    async fn revoke_issued_credentials(
        &self,
        request: &Request,
        accessors: &[String],
        lease: Option<&str>,
    ) -> Result<()> {
        for _ in 0..self.runtime.limits.conflict_retries {
            let unsealed = self.node.require_unsealed().await?;
            let namespace = self.mounts.namespaces.of_request(&unsealed, request).await?;
            let (mut txn, salt) = (self.state.begin_in(&unsealed, namespace.id()), &unsealed.secrets.salt);
            for accessor in accessors {
                if let Some((hash, entry)) = token_store::find_by_accessor(&mut txn, salt, accessor).await? {
                    token_store::revoke(&mut txn, salt, &hash, &entry);
                }
            }
            if let Some(id) = lease
                && let Some(lease) = lease::store::get(&mut txn, id).await?
            {
                lease::store::request_revocation(&mut txn, &lease.mount, id, DueTime::Now);
            }
            match self.state.commit(txn).await {
                Err(Error::Conflict) => {}
                done => return done,
            }
        }
        Err(Error::Conflict)
    }

    /// Replaces a response that no audit device has logged by an error, and revokes the tokens and the lease in it.
    async fn withhold_response(
        &self,
        request: &Request,
        verb: Option<&OperationSpec>,
        outcome: Result<Response>,
        reason: String,
    ) -> Error {
        let renews = verb.is_some_and(|verb| verb.renews);
        let reads = matches!(request.operation, Operation::Read | Operation::List | Operation::Scan | Operation::Help);
        match outcome {
            Err(error @ (Error::Unknown(_) | Error::Internal(_))) => error,
            // The reason of a refusal is information too, so it is not sent.
            Err(_) => Error::Unavailable(reason),
            Ok(response) => {
                let accessors = issued_accessors(renews, &response);
                // A renewed lease stays valid: its client had it before.
                let lease = response.lease.as_ref().filter(|_| !renews);
                if (!accessors.is_empty() || lease.is_some())
                    && let Err(error) =
                        self.revoke_issued_credentials(request, &accessors, lease.map(|lease| lease.id.as_str())).await
                {
                    tracing::error!(
                        request_id = request.id,
                        %error,
                        "could not revoke the tokens or lease of a withheld response; they are valid until they expire"
                    );
                }
                match reads && response.auth.is_none() && response.wrap_info.is_none() && response.lease.is_none() {
                    true => Error::Unavailable(reason),
                    false => Error::Unknown(reason),
                }
            }
        }
    }
}
