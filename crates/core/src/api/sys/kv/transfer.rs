//! `sys/kv/move` and `sys/kv/copy`. A request is one commit: it has one secret, or the next secrets of a folder. So each
//! secret is in exactly one place after any failure, and a client can repeat a step whose answer it has lost.

use serde_json::{Value, json};

use super::{KvPath, TreeWalk, page_limit};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::Acl;
use holdfast_backend::policy::path::MAX_PATH_BYTES;
use holdfast_backend::token::Entry;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_kv::kv2::transfer::{CheckedSecret, Transfer};
use holdfast_raft::barrier::BarrierTxn;

/// Maximum number of a folder's secrets in one step.
const STEP_SECRETS_MAX: usize = 100;

/// Size of the secrets in one step, in bytes. A single larger secret is allowed. Other writes wait behind the step.
const STEP_BYTES: usize = 256 * 1024;

/// Bytes of a log entry for everything but the secrets: the mounts, the caller's token and its entity.
const ENTRY_RESERVE: usize = 2048;

/// The settings that apply to each secret of a request.
struct Options<'a> {
    acl: &'a Acl,
    caller: &'a Entry,
    removes_source: bool,
    overwrite: bool,
    cas: Option<u64>,
    now: UnixTime,
    bytes_max: usize,
}

/// The result of a request.
#[derive(Default)]
struct Report {
    done: Vec<Value>,
    refused: Vec<Value>,
    next: String,
}

pub(super) async fn run(core: &Core, context: &mut EndpointContext<'_>, removes_source: bool) -> Result<Response> {
    let (request, authorized) = (context.request, context.authorized);
    if request.requested_wrap_ttl().is_some() {
        return Err(Error::invalid("the answer cannot be wrapped, because the audit log needs the paths in it"));
    }
    let cas = request.integer("cas")?.map(u64::try_from).transpose();
    let options = Options {
        acl: &authorized.acl,
        caller: &authorized.caller()?.entry,
        removes_source,
        overwrite: request.flag("overwrite")?.unwrap_or(false),
        cas: cas.map_err(|_| Error::field("cas", "must not be negative"))?,
        now: context.now,
        bytes_max: core.raft.entry_bytes_max().saturating_sub(ENTRY_RESERVE),
    };
    let source = KvPath::from_field(core, context, "source").await?;
    let destination = KvPath::from_field(core, context, "destination").await?;
    if source.mount.is_versioned_kv() && !destination.mount.is_versioned_kv() {
        return Err(Error::field(
            "destination",
            "is in a KV mount of version 1, which cannot keep versions and metadata",
        ));
    }
    let report = match source.is_folder() {
        true => transfer_folder(core, context, &options, &source, &destination.into_folder()).await,
        false => transfer_secret(core, context, &options, &source, destination).await,
    };
    // Without a commit, nothing else notices that a write came between two reads.
    if (report.is_err() || context.txn.is_read_only()) && context.txn.raw_txn().is_outdated().await? {
        return Err(Error::Conflict);
    }
    let Report { done, refused, next } = report?;
    Ok(Response::data(json!({ "count": done.len(), "done": done, "refused": refused, "next": next })))
}

async fn transfer_secret(
    core: &Core,
    context: &mut EndpointContext<'_>,
    options: &Options<'_>,
    source: &KvPath,
    destination: KvPath,
) -> Result<Report> {
    let destination = match destination.is_folder() {
        true => destination.join(source.name.rsplit('/').next().unwrap_or_default()),
        false => destination,
    };
    if destination.mount == source.mount && destination.name == source.name {
        return Err(Error::field("destination", "is the same as the source"));
    }
    let secret = options.check(context.txn, source, &destination).await?;
    options.write(core, context, source, &destination, &secret).await?;
    Ok(Report { done: vec![paths_to_json(source, &destination)], ..Report::default() })
}

/// Transfers the next secrets of a folder. A secret that is refused stays where it is, and the others continue.
async fn transfer_folder(
    core: &Core,
    context: &mut EndpointContext<'_>,
    options: &Options<'_>,
    source: &KvPath,
    destination: &KvPath,
) -> Result<Report> {
    let is_in_source = |path: &KvPath| path.mount == source.mount && path.name.starts_with(&source.name);
    if is_in_source(destination) {
        return Err(Error::field("destination", "is inside the source"));
    }
    if options.cas.is_some() {
        return Err(Error::field("cas", "applies to one secret, not to a folder"));
    }
    // Rate limits and the uses of a token count a step as one request, so a step with many secrets would avoid them.
    let is_counted = context.authorized.caller()?.entry.num_uses > 0
        || core.limits.limits_related_paths(context.unsealed, context.request).await?;
    let most = if is_counted { 1 } else { STEP_SECRETS_MAX };
    let (mut walk, limit) = (TreeWalk::new(context, source)?, page_limit(context, source, most)?);
    let mut names = Vec::new();
    while names.is_empty() && !walk.is_at_end {
        names = walk.next_page(core, context.unsealed, STEP_SECRETS_MAX).await?;
    }
    let (mut report, mut bytes, step_bytes) = (Report::default(), 0, STEP_BYTES.min(options.bytes_max));
    for (index, name) in names.iter().enumerate() {
        if index == limit || bytes >= step_bytes || !walk.limits.admit(name).await {
            return Ok(report);
        }
        let (from, to) = (source.join(name), destination.join(name));
        // A trial keeps the reads of a secret that is left out of this step out of the log entry.
        let mut trial = core.state.begin_in(context.unsealed, context.namespace());
        let checked = match is_in_source(&to) {
            true => Err(Error::invalid("the destination is inside the source")),
            false => options.check(&mut trial, &from, &to).await,
        };
        match checked {
            Ok(secret) if bytes > 0 && bytes + secret.entry_bytes() > step_bytes => return Ok(report),
            Ok(_) => {
                let secret = options.check(context.txn, &from, &to).await.map_err(|_| Error::Conflict)?;
                bytes += secret.entry_bytes();
                options.write(core, context, &from, &to, &secret).await?;
                report.done.push(paths_to_json(&from, &to));
            }
            Err(_) if trial.raw_txn().is_outdated().await? => return Err(Error::Conflict),
            Err(Error::Absent) => {}
            Err(Error::Denied(reasons) | Error::Invalid(reasons)) => {
                let mut refusal = paths_to_json(&from, &to);
                refusal["error"] = reasons.join("; ").into();
                report.refused.push(refusal);
            }
            Err(error) => return Err(error),
        }
        report.next.clone_from(name);
        tokio::task::yield_now().await;
    }
    if walk.is_at_end {
        report.next.clear();
    }
    Ok(report)
}

/// The audit log has these two fields in plain text.
fn paths_to_json(source: &KvPath, destination: &KvPath) -> Value {
    json!({ "source": source.location().to_string(), "destination": destination.location().to_string() })
}

impl Options<'_> {
    /// Reads a secret, and checks that it may be transferred.
    async fn check(&self, txn: &mut BarrierTxn, source: &KvPath, destination: &KvPath) -> Result<CheckedSecret> {
        if destination.location().api_path("metadata").len() > MAX_PATH_BYTES {
            return Err(Error::invalid(format!("the destination is longer than {MAX_PATH_BYTES} bytes")));
        }
        let transfer = self.transfer(source, destination);
        let mut secret = transfer.read_source(&mut source.view(txn)).await?;
        transfer.set_author(&mut secret, self.caller)?;
        transfer.check_destination(&mut destination.view(txn), secret).await
    }

    async fn write(
        &self,
        core: &Core,
        context: &mut EndpointContext<'_>,
        source: &KvPath,
        destination: &KvPath,
        secret: &CheckedSecret,
    ) -> Result<()> {
        let transfer = self.transfer(source, destination);
        transfer.write_destination(&mut destination.view(context.txn), secret);
        for secret in [source, destination] {
            core.access.uses.note_secret(&secret.mount, &secret.name);
        }
        plant!("move-in-two-commits", {
            core.state
                .commit(std::mem::replace(context.txn, core.state.begin_in(context.unsealed, context.namespace())))
                .await?;
        });
        if self.removes_source {
            transfer.remove_source(&mut source.view(context.txn), secret);
        }
        Ok(())
    }

    fn transfer<'a>(&'a self, source: &'a KvPath, destination: &'a KvPath) -> Transfer<'a> {
        let Options { acl, removes_source, overwrite, cas, now, bytes_max, .. } = *self;
        let (source, destination) = (source.location(), destination.location());
        Transfer { acl, source, destination, removes_source, overwrite, cas, now, bytes_max }
    }
}
