//! `sys/storage/raft/snapshot-auto/*`: schedules of automatic snapshots, and their status.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};

use crate::Backups;
use crate::api::snapshot_load::{FORCE, begin_load};
use crate::loaded::LoadSource;
use crate::log_archive::folder::{BackupFolder, FILES_MAX};
use crate::log_archive::inventory::RestoreTarget;
use crate::log_archive::job::archive_status;
use crate::log_archive::point::RestorePoint;
use crate::log_archive::replay::Replay;
use crate::protection::new_tag;
use crate::records::{
    self, CONFIGS, LOCAL, SCHEDULES_MAX, SECRETS, STATUSES, Schedule, Status, load_schedules, schedule_names,
};
use crate::retention::Destination;
use crate::schedule::{check_directory, check_new_directory, space_in_use, temporary_directory_reason};
use crate::scratch::{LoadProgress, ScratchSnapshot};
use crate::self_check;
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::no_effect;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_core::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use holdfast_node::state::settings;

pub(crate) const FIELDS: &[Field] = &[
    Field::new("name", FieldKind::Text, "Name of the schedule."),
    Field::new("interval", FieldKind::Duration, "Time from one snapshot to the next.").main(),
    Field::new(
        "retain",
        FieldKind::Integer,
        "Number of snapshots to keep; the default is 1, or no limit (0) with `retain_days`.",
    )
    .main(),
    Field::new("retain_days", FieldKind::Integer, "Days after which a snapshot is deleted, unless it is the last one."),
    Field::new(
        "archive_interval",
        FieldKind::Duration,
        "Time between two uploads of the log, with which any second can be restored; 0, the default, turns them off.",
    )
    .main(),
    Field::new("path_prefix", FieldKind::Text, "Directory on the active node, or folder in the object store.").main(),
    Field::new("file_prefix", FieldKind::Text, "Prefix of the file names; `vault-snapshot` by default."),
    Field::new(
        "verify",
        FieldKind::Flag,
        "Whether each snapshot is tested by a trial restore before it counts as successful.",
    ),
    Field::new(
        "verify_interval",
        FieldKind::Duration,
        "Time between two self-checks, which restore the newest stored backup for a test; 0 turns them off.",
    )
    .defaults_to("24h"),
    Field::new(
        "latest",
        FieldKind::Flag,
        "Whether to store the newest snapshot also as `latest.snap`; only in object stores.",
    ),
    Field::new("storage_type", FieldKind::Text, "Type of the storage: `local`, `aws-s3`, `google-gcs` or `azure-blob`.")
        .one_of(&["local", "aws-s3", "google-gcs", "azure-blob"]).or_blank()
        .main(),
    Field::new("local_max_space", FieldKind::Integer, "Maximum size of all snapshots together, in bytes; 0 for no limit, which `archive_interval` needs.")
        .main(),
    Field::new("aws_s3_bucket", FieldKind::Text, "Name of the bucket."),
    Field::new("aws_s3_region", FieldKind::Text, "Region of the bucket."),
    Field::new(
        "aws_access_key_id",
        FieldKind::Text,
        "Access key id; by default the server searches for credentials like AWS's tools.",
    ),
    Field::new("aws_secret_access_key", FieldKind::Text, "Secret access key. It is never returned.").secret(),
    Field::new("aws_session_token", FieldKind::Text, "Session token of temporary credentials. It is never returned.")
        .secret(),
    Field::new("aws_s3_endpoint", FieldKind::Text, "Address to use instead of Amazon's host."),
    Field::new("aws_s3_disable_tls", FieldKind::Flag, "Whether to use HTTP if the endpoint has no scheme."),
    Field::new("aws_s3_force_path_style", FieldKind::Flag, "Whether the bucket is always in the URL's path, never in the host name."),
    Field::new("aws_s3_enable_kms", FieldKind::Flag, "Whether KMS encrypts the objects."),
    Field::new("aws_s3_kms_key", FieldKind::Text, "KMS key for the encryption; by default the account's own key for S3."),
    Field::new("aws_s3_server_side_encryption", FieldKind::Flag, "Whether S3 encrypts the objects with its own key."),
    Field::new("google_gcs_bucket", FieldKind::Text, "Name of the bucket."),
    Field::new(
        "google_service_account_key",
        FieldKind::Text,
        "Key of the service account (JSON); by default the credentials of the environment or the machine. It is never returned.",
    )
    .multiline()
    .secret(),
    Field::new("google_endpoint", FieldKind::Text, "Address to use instead of Google's host."),
    Field::new("google_disable_tls", FieldKind::Flag, "Whether to use HTTP if the endpoint has no scheme."),
    Field::new("azure_container_name", FieldKind::Text, "Name of the container."),
    Field::new("azure_account_name", FieldKind::Text, "Name of the storage account."),
    Field::new("azure_account_key", FieldKind::Text, "Key of the storage account. It is never returned.").secret(),
    Field::new(
        "azure_auth_mode",
        FieldKind::Text,
        "Source of the credentials: `shared` (the default if there is an account key), `managed` or `environment`.",
    )
    .one_of(&["shared", "managed", "environment"]).or_blank(),
    Field::new("azure_client_id", FieldKind::Text, "Managed identity for `managed`, if the machine has several."),
    Field::new("azure_blob_environment", FieldKind::Text, "Name of the Azure cloud; `AZUREPUBLICCLOUD` by default."),
    Field::new("azure_endpoint", FieldKind::Text, "Address to use instead of Azure's host."),
];

/// Types of object stores, and the prefixes of their settings' names.
const STORES: [(&str, &str); 3] = [("aws-s3", "aws_"), ("google-gcs", "google_"), ("azure-blob", "azure_")];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/snapshot-auto/config",
        about: "Schedules of automatic snapshots, which the active node takes.",
        fields: &[],
        verbs: &[list("Lists the names of the schedules.", serve!(list_schedules))
            .with_response_fields(&[Field::new("keys", FieldKind::List, "Names of the schedules.")])],
    },
    Endpoint {
        path: "storage/raft/snapshot-auto/config/{name}",
        about: "One schedule of automatic snapshots.",
        fields: joined![
            FIELDS,
            &[no_effect!("autoload_enabled", Flag, "load a snapshot when you need it, or use `recover -at`")]
        ],
        verbs: &[
            read("Returns the schedule.", serve!(read_schedule)).with_response_fields(FIELDS),
            update("Writes the schedule.", serve!(write_schedule)).journaled(),
            delete("Deletes the schedule and keeps its snapshots.", serve!(delete_schedule)).journaled(),
        ],
    },
    Endpoint {
        path: "storage/raft/snapshot-auto/status/{name}",
        about: "Status of a schedule's snapshots.",
        fields: &[Field::new("name", FieldKind::Text, "Name of the schedule.")],
        verbs: &[read("Returns the status of the last snapshot and the time of the next one.", serve!(read_status))
            .with_response_fields(&[
                Field::new("last_snapshot_start", FieldKind::Moment, "When the last snapshot started."),
                Field::new("last_snapshot_end", FieldKind::Moment, "When the last snapshot was stored and checked."),
                Field::new("last_success", FieldKind::Moment, "When the last successful snapshot ended."),
                Field::new(
                    "last_snapshot_error",
                    FieldKind::Text,
                    "Why the last snapshot failed; empty if it succeeded.",
                ),
                Field::new("last_snapshot_url", FieldKind::Text, "URL of the last successful snapshot."),
                Field::new("snapshot_start", FieldKind::Moment, "The same as `last_snapshot_start`."),
                Field::new("snapshot_url", FieldKind::Text, "The same as `last_snapshot_url`."),
                Field::new(
                    "last_snapshot_warning",
                    FieldKind::Text,
                    "What failed after the snapshot was stored; empty if nothing did.",
                ),
                Field::new("next_snapshot_start", FieldKind::Moment, "When the next snapshot is due."),
                Field::new(
                    "foreign_snapshots",
                    FieldKind::Integer,
                    "Number of snapshots that are kept because they are from another cluster or have lost writes.",
                ),
                Field::new("verify_status", FieldKind::Text, "`verified`, `failed`, `not verified` or `off`."),
                Field::new("verify_error", FieldKind::Text, "Why the backup is not verified; empty if it is."),
                Field::new("last_verified_time", FieldKind::Moment, "When the last self-check that passed began."),
                Field::new("next_verify_time", FieldKind::Moment, "When the next self-check is due."),
                Field::new("last_verify_failure", FieldKind::Text, "The last damage that a self-check has found."),
                Field::new("last_verify_failure_time", FieldKind::Moment, "When that self-check began."),
                Field::new("archive_url", FieldKind::Text, "URL of the folder with this cluster's log archive."),
                Field::new(
                    "archive_periods",
                    FieldKind::Any,
                    "Restorable times, each with `timeline`, `from` and `to`.",
                ),
                Field::new(
                    "archive_periods_without_key",
                    FieldKind::Any,
                    "Times whose key this cluster has lost. Only `server -restore` opens them.",
                ),
                Field::new(
                    "archive_periods_in_cold_storage",
                    FieldKind::Any,
                    "Times whose files must first be fetched from a storage class such as Glacier.",
                ),
                Field::new("archive_gaps", FieldKind::Any, "Times between the periods, each with `from` and `to`."),
                Field::new("archive_lag", FieldKind::Integer, "Seconds of the newest writes that the archive lacks."),
                Field::new("archive_error", FieldKind::Text, "Why the log archive fails; empty if it works."),
            ])],
    },
    Endpoint {
        path: "storage/raft/snapshot-auto/snapshot-load/{name}",
        about: "A past state in a schedule's directory or bucket.",
        fields: &[
            Field::new("name", FieldKind::Text, "Name of the schedule."),
            Field::new("url", FieldKind::Text, "URL of a snapshot, in the form of `last_snapshot_url`."),
            Field::new(
                "time",
                FieldKind::Text,
                "Instead of `url`: a time in the log archive, with its zone, or `latest`.",
            ),
            Field::new("timeline", FieldKind::Text, "Name of the timeline, if several have that time."),
            FORCE,
        ],
        verbs: &[update("Begins to load this state beside the live data.", serve!(load_snapshot))
            .journaled()
            .with_response_fields(super::snapshot_load::STATUS)],
    },
    Endpoint {
        path: "storage/raft/snapshot-auto/adopt/{name}",
        about: "Snapshots of another cluster or an earlier release in a schedule's directory or bucket.",
        fields: &[
            Field::new("name", FieldKind::Text, "Name of the schedule."),
            Field::new("dry_run", FieldKind::Flag, "Whether to return only the names of these snapshots."),
            Field::new("expire_now", FieldKind::Flag, "Whether the present backups may expire before seven days."),
        ],
        verbs: &[update("Lets the schedule treat these snapshots as its own.", serve!(adopt_snapshots))
            .journaled()
            .risky("The schedule replaces `latest.snap`. After seven days, it deletes the snapshots beyond its limits.")
            .with_response_fields(&[Field::new("snapshots", FieldKind::List, "Names of the snapshots.")])],
    },
];

/// Minimum interval, since each snapshot reads the whole state.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Maximum `archive_interval`. The log is kept only for a reader that has asked within ten minutes.
const ARCHIVE_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// Maximum number of archive intervals in the retained history. Heavy load needs several segments in an interval.
const ARCHIVE_INTERVALS_MAX: u32 = (FILES_MAX / 4) as u32;

async fn list_schedules(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    let names = schedule_names(core).await?;
    if names.is_empty() { Err(Error::Absent) } else { Ok(Response::data(json!({ "keys": names }))) }
}

async fn read_schedule(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_string();
    let schedule = records::read::<Schedule>(context.txn, CONFIGS, &name).await?.ok_or(Error::Absent)?;
    Ok(Response::data(schedule.to_json()))
}

async fn read_status(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_string();
    let schedule = records::read::<Schedule>(context.txn, CONFIGS, &name).await?.ok_or(Error::Absent)?;
    let status = records::read_status(context.txn, &name).await?;
    let mut data = self_check::status_to_json(&schedule, &status.clone().unwrap_or_default().check);
    data.extend(status_to_json(&schedule, status));
    for (alias, name) in [("snapshot_start", "last_snapshot_start"), ("snapshot_url", "last_snapshot_url")] {
        data.insert(alias.into(), data.get(name).cloned().unwrap_or_default());
    }
    if let Some(warning) = memory_disk_warning(core, &schedule)
        && data.get("last_snapshot_warning").is_some_and(|other| other == "")
    {
        data.insert("last_snapshot_warning".into(), warning.into());
    }
    if schedule.archives() {
        if !core.node.is_active() {
            return Err(Error::Standby);
        }
        data.extend(archive_status(core, &name).await);
    }
    Ok(Response { data: Some(data), ..Response::default() })
}

async fn load_snapshot(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (name, request) = (context.param().to_string(), context.request);
    let text = |name: &str| Ok::<_, Error>(request.text(name)?.filter(|text| !text.is_empty()));
    let (url, time, timeline) = (text("url")?, text("time")?, text("timeline")?);
    let schedule = records::read::<Schedule>(context.txn, CONFIGS, &name).await?;
    let schedule = schedule.ok_or_else(|| Error::invalid(format!("there is no schedule {name:?}")))?;
    let progress = LoadProgress::default();
    let fill: BoxFuture<'static, Result<ScratchSnapshot>> = match (&url, time, timeline) {
        (None, Some(time), timeline) => {
            let target = RestoreTarget::parse(&time)?;
            Replay::from_schedule(core, (&name, &schedule), target, timeline.as_deref()).await?.run(progress.clone())
        }
        (Some(url), None, None) => {
            let folder = BackupFolder::of_schedule(core, &schedule).await?;
            let base = folder.url("");
            let file = url.strip_prefix(&base).filter(|file| file.ends_with(".snap") && !file.contains(['/', '\\']));
            let file = file.ok_or_else(|| Error::field("url", &format!("must name a snapshot directly in {base}")))?;
            let (parts, core, progress) = (folder.get(file, None).await?, core.clone(), progress.clone());
            Box::pin(async move { ScratchSnapshot::read_archive(&core, parts, &progress).await })
        }
        _ => return Err(Error::invalid("give either `url`, or `time` with an optional `timeline`")),
    };
    begin_load(core, context, LoadSource { schedule: Some(name), url, ..LoadSource::default() }, progress, fill).await
}

/// A schedule's dates are compared with those of files and restores, which come from this node's own clock.
fn backup_time(core: &Core) -> Option<UnixTime> {
    Some(core.runtime.clock.now())
}

async fn adopt_snapshots(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_string();
    let dry_run = context.request.flag("dry_run")?.unwrap_or(false);
    let expires_now = context.request.flag("expire_now")?.unwrap_or(false);
    let schedule = records::read::<Schedule>(context.txn, CONFIGS, &name).await?;
    let schedule = schedule.ok_or_else(|| Error::invalid(format!("there is no schedule {name:?}")))?;
    let names = Destination::open(core, context.unsealed, &schedule).await?.adopt(context.txn, dry_run).await?;
    let (protection, now) = (schedule.protection(core, context.unsealed).await?, core.runtime.clock.now());
    let adopted = match expires_now {
        true => protection.exists().then_some(Schedule { adopted: Some(now), ..schedule }),
        false if names.is_empty() && !protection.keeps_lost_writes() => None,
        // These may be the only backups of a lost cluster, so a mistake must leave time to move them.
        false => {
            let earlier_space = space_in_use(core, &schedule).await.max(Some(schedule.held_space_limit(now)));
            let began = Some(now.plus(Duration::from_nanos(1)));
            Some(Schedule { adopted: Some(now), began, earlier_space, ..schedule })
        }
    };
    if let Some(adopted) = adopted.filter(|_| !dry_run) {
        records::put_schedule(context.txn, &name, &adopted).await?;
    }
    Ok(Response::data(json!({ "snapshots": names })))
}

async fn delete_schedule(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_string();
    // An unreadable schedule can be deleted too.
    if let Ok(Some(found)) = records::read::<Schedule>(context.txn, CONFIGS, &name).await {
        if found.archives() {
            RestorePoint::end_timeline(context.txn);
        }
        // A schedule without a tag counts the snapshots of this one from now on.
        for (other, twin, _) in load_schedules(core, context.unsealed).await.unwrap_or_default() {
            if other != name && twin.destination() == found.destination() {
                records::put_schedule(context.txn, &other, &Schedule { began: backup_time(core), ..twin }).await?;
            }
        }
    }
    settings::delete(context.txn, &format!("{CONFIGS}{name}"));
    settings::delete(context.txn, &format!("{STATUSES}{name}"));
    Ok(Response::empty())
}

async fn write_schedule(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_string();
    let before = records::read::<Schedule>(context.txn, CONFIGS, &name).await?;
    if before.is_none() && schedule_names(core).await?.len() >= SCHEDULES_MAX {
        return Err(Error::invalid(format!("there are already {SCHEDULES_MAX} schedules, which is the maximum")));
    }
    let has_archived = before.as_ref().is_some_and(Schedule::archives);
    let mut schedule = update_schedule(before.clone(), context.request)?;
    let mut response = Response::empty();
    match before.as_ref().filter(|before| before.destination() == schedule.destination()) {
        None => {
            // A deleted schedule may have left backups, for which it had more space.
            let space = space_in_use(core, &schedule).await;
            (schedule.began, schedule.earlier_space, schedule.tag) = (backup_time(core), space, None);
        }
        Some(before) if schedule.retains_less_than(before) => {
            let space = before.held_space_limit(core.runtime.clock.now());
            (schedule.began, schedule.earlier_space) = (backup_time(core), Some(space));
            response = response.warn(format!(
                "the schedule retains less than before, so its present backups stay for seven days. To let them expire at \
                 once, run `vault write sys/storage/raft/snapshot-auto/adopt/{name} expire_now=true`"
            ));
        }
        Some(_) => {}
    }
    if schedule.archives() {
        require_only_archive(context, &name).await?;
    }
    if schedule.archives() != has_archived {
        RestorePoint::end_timeline(context.txn);
    }
    if schedule.storage_kind() == LOCAL {
        if before.is_none_or(|before| before.destination()[..3] != schedule.destination()[..3]) {
            check_new_directory(core, &schedule).await?;
        }
        check_directory(core, &schedule.path_prefix).await?;
    }
    let others = load_schedules(core, context.unsealed).await?;
    let is_twin = |other: &str, found: &Schedule| other != name && found.destination() == schedule.destination();
    let has_twin = others.iter().any(|(other, found, _)| is_twin(other, found) && found.tag.is_none());
    response.warnings.extend(memory_disk_warning(core, &schedule));
    response.warnings.extend(temporary_directory_reason(core, &schedule).await);
    if has_twin && schedule.tag.is_none() {
        schedule.tag = Some(new_tag(&core.runtime.entropy));
    }
    records::put_schedule(context.txn, &name, &schedule).await?;
    let seals = core.node.seals.enabled();
    let mut key_ids = seals.iter().flat_map(|seal| &seal.kms).map(|kms| kms.key_id());
    let unseals = |key: &str| key_ids.any(|other| is_same_key(&other, key));
    if schedule.kms_key().is_some_and(unseals) {
        response = response.warn(
            "aws_s3_kms_key also unseals the cluster: if this key is lost, both the data and its snapshots are lost",
        );
    }
    Ok(response)
}

fn memory_disk_warning(core: &Core, schedule: &Schedule) -> Option<String> {
    (schedule.storage_kind() == LOCAL && Backups::of(core).has_memory_disk.load(Ordering::Relaxed)).then(|| {
        let directory = &schedule.path_prefix;
        format!("this server keeps its snapshots in memory, not in {directory}: they are lost when it stops")
    })
}

/// Reads all schedules in the transaction, so that two concurrent requests cannot both turn an archive on.
async fn require_only_archive(context: &mut EndpointContext<'_>, name: &str) -> Result<()> {
    let from = schema::key(Kind::Setting, CONFIGS.as_bytes());
    for key in context.txn.scan_keys(&from, &schema::prefix_end(&from), SCHEDULES_MAX as u32).await? {
        let other = String::from_utf8_lossy(&key[from.len()..]);
        let found = records::read::<Schedule>(context.txn, CONFIGS, &other).await?;
        if other != name && found.is_some_and(|found| found.archives()) {
            let text = format!("only one schedule can archive the log, and {other:?} does");
            return Err(Error::field("archive_interval", &text));
        }
    }
    Ok(())
}

fn check_archive(schedule: &Schedule) -> Result<()> {
    if !(INTERVAL_MIN..=ARCHIVE_INTERVAL_MAX).contains(&schedule.archive_interval) {
        return Err(Error::field("archive_interval", "must be 0, or between a second and five minutes"));
    }
    if schedule.storage_kind() == LOCAL && schedule.local_max_space > 0 {
        return Err(Error::field("local_max_space", "must be 0 with archive_interval: only time limits the archive"));
    }
    let window = schedule.retention_spans().into_iter().flatten().min().unwrap_or(Duration::MAX);
    if window.saturating_add(schedule.interval) > schedule.archive_interval * ARCHIVE_INTERVALS_MAX {
        let text =
            format!("the archive would keep more than {ARCHIVE_INTERVALS_MAX} segments: raise it, or retain less");
        return Err(Error::field("archive_interval", &text));
    }
    Ok(())
}

/// Returns whether two names mean the same AWS key. A name is an id, an alias, or an ARN that ends with one of these.
fn is_same_key(one: &str, other: &str) -> bool {
    let short = |name: &str| {
        let end = name.rsplit(':').next().unwrap_or(name);
        end.strip_prefix("key/").unwrap_or(end).to_string()
    };
    short(one) == short(other)
}

fn update_schedule(before: Option<Schedule>, request: &Request) -> Result<Schedule> {
    let text = |name: &str| Ok::<_, Error>(request.text(name)?.filter(|text| !text.is_empty()));
    let count = |name: &str| match request.integer(name)? {
        Some(count) => u64::try_from(count).map(Some).map_err(|_| Error::field(name, "must not be negative")),
        None => Ok(None),
    };
    let needed = |name: &'static str| Error::field(name, "is required");
    let was = before.as_ref();
    let storage_type = text("storage_type")?.or_else(|| was.map(|was| was.storage_kind().to_string()));
    let storage_type = storage_type.ok_or_else(|| needed("storage_type"))?;
    let begin = STORES.iter().find(|(kind, _)| *kind == storage_type).map(|(_, begin)| *begin);
    // Settings for another type of store do not apply to this one.
    let same = was.filter(|was| was.storage_kind() == storage_type);
    let mut settings = same.map(|was| was.settings.clone()).unwrap_or_default();
    for field in FIELDS.iter().filter(|field| begin.is_some_and(|begin| field.name.starts_with(begin))) {
        let given = match field.kind {
            FieldKind::Flag => request.flag(field.name)?.map(|flag| flag.to_string()),
            _ => request.text(field.name)?,
        };
        match given {
            Some(text) if text.is_empty() => drop(settings.remove(field.name)),
            Some(text) => drop(settings.insert(field.name.to_string(), text)),
            None => {}
        }
    }
    let retain_days = count("retain_days")?.or(was.map(|was| was.retain_days)).unwrap_or(0);
    let schedule = Schedule {
        interval: request.duration("interval")?.or(was.map(|was| was.interval)).ok_or_else(|| needed("interval"))?,
        retain: count("retain")?.or(was.map(|was| was.retain)).unwrap_or(u64::from(retain_days == 0)),
        retain_days,
        path_prefix: text("path_prefix")?
            .or(same.map(|was| was.path_prefix.clone()))
            .or(begin.map(|_| String::new()))
            .ok_or_else(|| needed("path_prefix"))?,
        file_prefix: text("file_prefix")?
            .or(was.map(|was| was.file_prefix.clone()))
            .unwrap_or_else(|| "vault-snapshot".into()),
        local_max_space: count("local_max_space")?
            .or(same.map(|was| was.local_max_space))
            .or(begin.map(|_| 0))
            .ok_or_else(|| needed("local_max_space"))?,
        verify: request.flag("verify")?.or(was.map(|was| was.verify)).unwrap_or(false),
        latest: request.flag("latest")?.or(same.map(|was| was.latest)).unwrap_or(false),
        storage_type,
        settings,
        archive_interval: request
            .duration("archive_interval")?
            .or(was.map(|was| was.archive_interval))
            .unwrap_or_default(),
        verify_interval: request
            .duration("verify_interval")?
            .or(was.map(|was| was.verify_interval))
            .unwrap_or_else(records::default_verify_interval),
        began: was.and_then(|was| was.began),
        earlier_space: was.and_then(|was| was.earlier_space),
        adopted: was.and_then(|was| was.adopted),
        tag: was.and_then(|was| was.tag),
    };
    if !schedule.verify_interval.is_zero() && schedule.verify_interval < INTERVAL_MIN {
        return Err(Error::field("verify_interval", "must be 0, or at least a second"));
    }
    if schedule.interval < INTERVAL_MIN {
        return Err(Error::field("interval", "must be at least a second"));
    }
    if schedule.retain == 0 && schedule.retain_days == 0 {
        return Err(Error::field("retain", "must be at least 1"));
    }
    if begin.is_none() && !schedule.path_prefix.starts_with('/') {
        return Err(Error::field(
            "path_prefix",
            "must be an absolute path, since the server's working directory can change",
        ));
    }
    if begin.is_none() && schedule.latest {
        return Err(Error::field(
            "latest",
            "is only for object stores: in a directory, the last name is the newest snapshot",
        ));
    }
    if schedule.file_prefix.contains('/') {
        return Err(Error::field("file_prefix", "must not contain a slash"));
    }
    if schedule.archives() {
        check_archive(&schedule)?;
    }
    schedule.object_store_options()?;
    Ok(schedule)
}

fn status_to_json(schedule: &Schedule, status: Option<Status>) -> Map<String, Value> {
    let shown = match status {
        None => {
            json!({ "last_snapshot_start": null, "last_snapshot_end": null, "last_snapshot_error": "", "last_snapshot_url": "" })
        }
        Some(status) => json!({
            "last_snapshot_start": status.start.rfc3339(),
            "last_snapshot_end": status.end.map(UnixTime::rfc3339),
            "last_success": status.last_success().map(UnixTime::rfc3339),
            "last_snapshot_error": status.failure().unwrap_or_default(),
            "last_snapshot_url": status.url,
            "last_snapshot_warning": status.warning,
            "foreign_snapshots": status.foreign.unwrap_or(0),
            "next_snapshot_start": status.start.plus(status.delay_until_next(schedule.interval)).rfc3339(),
        }),
    };
    shown.as_object().cloned().unwrap_or_default()
}

impl Schedule {
    pub(crate) fn to_json(&self) -> Value {
        let mut shown = json!({
            "interval": self.interval.as_secs(),
            "retain": self.retain,
            "retain_days": self.retain_days,
            "path_prefix": self.path_prefix,
            "file_prefix": self.file_prefix,
            "verify": self.verify,
            "verify_interval": self.verify_interval.as_secs(),
            "storage_type": self.storage_kind(),
        });
        if self.archives() {
            shown["archive_interval"] = json!(self.archive_interval.as_secs());
        }
        match self.storage_kind() {
            LOCAL => shown["local_max_space"] = json!(self.local_max_space),
            _ => shown["latest"] = json!(self.latest),
        }
        for (name, text) in self.settings.iter().filter(|(name, _)| !SECRETS.contains(&name.as_str())) {
            let is_flag = FIELDS.iter().any(|field| field.name == name && field.kind == FieldKind::Flag);
            shown[name] = if is_flag { json!(text == "true") } else { json!(text) };
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_names_of_a_key_are_recognized() {
        let is_same = super::is_same_key;
        assert!(is_same("ab-12", "arn:aws:kms:eu-west-1:123456789012:key/ab-12"));
        assert!(is_same("alias/a", "arn:aws:kms:eu-west-1:123456789012:alias/a"));
        assert!(!is_same("ab-12", "arn:aws:kms:eu-west-1:123456789012:key/ab-13"));
    }
}
