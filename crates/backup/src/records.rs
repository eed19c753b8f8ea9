//! Stored records of automated snapshots: the schedules, and the result of the last snapshot of each.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::file::SealDigest;
use crate::retention::parse_name_time;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::Record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_base::secret::Secret;
use holdfast_base::url::with_default_scheme;
use holdfast_core::Core;
use holdfast_node::object_store::{AzureAccess, AzureOptions, Options, S3Access, S3Encryption, S3Options};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::settings;
use holdfast_outbound::aws::{self, Keys};
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::state::SetHash;

/// Secret settings, which the API never returns.
pub(crate) const SECRETS: [&str; 4] =
    ["aws_secret_access_key", "aws_session_token", "google_service_account_key", "azure_account_key"];

pub(crate) const SCHEDULES_MAX: usize = 100;

/// Prefix of the settings that hold schedules.
pub(crate) const CONFIGS: &str = "snapshot-auto/config/";

/// Prefix of the settings that hold the results.
pub(crate) const STATUSES: &str = "snapshot-auto/status/";

/// Storage type of snapshots in a local directory.
pub(crate) const LOCAL: &str = "local";

/// JSON text, so that new fields can be added.
#[derive(Serialize, Deserialize)]
pub(crate) struct JsonRecord(String);

impl Record for JsonRecord {
    const NAME: &'static str = "setting";
}

/// Schedule of automated snapshots.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) interval: Duration,
    /// Number of snapshots to keep; 0 keeps all.
    pub(crate) retain: u64,
    #[serde(default)]
    pub(crate) retain_days: u64,
    pub(crate) path_prefix: String,
    pub(crate) file_prefix: String,
    pub(crate) local_max_space: u64,
    #[serde(default)]
    pub(crate) verify: bool,
    /// Whether the newest snapshot is also stored as `latest.snap`.
    #[serde(default)]
    pub(crate) latest: bool,
    /// Storage type; empty means `local`.
    #[serde(default)]
    pub(crate) storage_type: String,
    /// Settings of the object store, by their names in the API.
    #[serde(default)]
    pub(crate) settings: BTreeMap<String, String>,
    /// Time between two segments of the log archive; zero turns it off.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub(crate) archive_interval: Duration,
    /// Time between two self-checks; zero turns them off.
    #[serde(default = "default_verify_interval")]
    pub(crate) verify_interval: Duration,
    /// Time of the schedule's first use of its folder, or of a later adoption or reduction of its retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) began: Option<UnixTime>,
    /// The limit for the space before `began`, in bytes. It applies while the earlier backups stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) earlier_space: Option<u64>,
    /// When an operator has last ended the protection of earlier backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) adopted: Option<UnixTime>,
    /// The last digits in the names of its snapshots, if another schedule has the same folder and prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tag: Option<i64>,
}

pub(crate) fn default_verify_interval() -> Duration {
    Duration::from_secs(24 * 3600)
}

impl Schedule {
    pub(crate) fn archives(&self) -> bool {
        !self.archive_interval.is_zero()
    }

    /// Returns the lengths of the history that `retain` and `retain_days` allow; `None` for no limit.
    pub(crate) fn retention_spans(&self) -> [Option<Duration>; 2] {
        let by_count = self.interval.saturating_mul(u32::try_from(self.retain).unwrap_or(u32::MAX));
        let by_age = Duration::from_secs(self.retain_days.saturating_mul(24 * 3600));
        [by_count, by_age].map(|span| (!span.is_zero()).then_some(span))
    }

    /// Returns the time before which `retain_days` keeps nothing, given the times of the snapshots. A long gap between two
    /// of them counts only in part. It means an outage or a clock that is ahead, and neither may expire the whole history.
    pub(crate) fn age_cutoff(&self, times: impl Iterator<Item = UnixTime>, now: UnixTime) -> Option<UnixTime> {
        /// A gap of this length always counts in full, because a snapshot may take longer than a short interval.
        const ORDINARY_GAP: Duration = Duration::from_secs(3600);
        let [_, by_age] = self.retention_spans();
        let (mut remaining, mut reached) = (by_age?, now);
        let gap_max = self.interval.saturating_mul(2).max(ORDINARY_GAP);
        let mut times: Vec<UnixTime> = times.filter(|time| *time <= now).collect();
        times.sort();
        for time in times.into_iter().rev() {
            let Some(rest) = remaining.checked_sub(reached.since(time).min(gap_max)) else { break };
            (remaining, reached) = (rest, time);
        }
        Some(UnixTime(reached.0.saturating_sub(UnixTime(0).plus(remaining).0)))
    }

    pub(crate) fn storage_kind(&self) -> &str {
        if self.storage_type.is_empty() { LOCAL } else { &self.storage_type }
    }

    /// Returns the place and the name prefix of the snapshots. They identify the snapshots of a schedule.
    pub(crate) fn destination(&self) -> [&str; 4] {
        let buckets = ["aws_s3_bucket", "google_gcs_bucket", "azure_container_name"];
        let bucket = buckets.iter().find_map(|name| self.settings.get(*name)).map_or("", String::as_str);
        [self.storage_kind(), bucket, self.path_prefix.trim_matches('/'), self.file_prefix.as_str()]
    }

    /// Returns the KMS key that encrypts the snapshots, if one is set.
    pub(crate) fn kms_key(&self) -> Option<&str> {
        let is_on = self.settings.get("aws_s3_enable_kms").is_some_and(|text| text == "true");
        self.settings.get("aws_s3_kms_key").filter(|_| is_on).map(String::as_str)
    }

    /// Returns the options of the object store, or `None` for a local directory.
    ///
    /// # Errors
    /// 400 for a missing or invalid setting.
    pub(crate) fn object_store_options(&self) -> Result<Option<Options>> {
        let text = |name: &str| self.settings.get(name).cloned();
        let needed = |name: &'static str| text(name).ok_or_else(|| Error::field(name, "is needed"));
        let secret = |name: &str| self.settings.get(name).map(|text| Secret::from(text.as_str()));
        let flag = |name: &str| self.settings.get(name).is_some_and(|text| text == "true");
        // Scripts set either a host or a URL.
        let endpoint = |name: &str, without_tls: &str| {
            let scheme = if flag(without_tls) { "http" } else { "https" };
            text(name).map(|text| with_default_scheme(scheme, &text))
        };
        Ok(Some(match self.storage_kind() {
            "aws-s3" => {
                aws::check_supported().map_err(|error| Error::field("storage_type", &error.to_string()))?;
                let keys = match (secret("aws_access_key_id"), secret("aws_secret_access_key")) {
                    (Some(id), Some(key)) => Some(Keys { id, secret: key, session_token: secret("aws_session_token") }),
                    (None, None) => None,
                    (None, _) => return Err(Error::field("aws_access_key_id", "goes with aws_secret_access_key")),
                    (_, None) => return Err(Error::field("aws_secret_access_key", "goes with aws_access_key_id")),
                };
                let encryption = match (flag("aws_s3_enable_kms"), flag("aws_s3_server_side_encryption")) {
                    (true, true) => {
                        let text = "cannot be combined with aws_s3_enable_kms";
                        return Err(Error::field("aws_s3_server_side_encryption", text));
                    }
                    (true, false) => Some(S3Encryption::Kms(text("aws_s3_kms_key"))),
                    (false, true) => Some(S3Encryption::Aes256),
                    (false, false) => None,
                };
                Options::S3(S3Options {
                    bucket: needed("aws_s3_bucket")?,
                    endpoint: endpoint("aws_s3_endpoint", "aws_s3_disable_tls"),
                    path_style: flag("aws_s3_force_path_style"),
                    access: S3Access::Aws { region: needed("aws_s3_region")?, keys },
                    encryption,
                })
            }
            "google-gcs" => Options::S3(S3Options {
                bucket: needed("google_gcs_bucket")?,
                endpoint: endpoint("google_endpoint", "google_disable_tls"),
                path_style: true,
                access: S3Access::Google(secret("google_service_account_key")),
                encryption: None,
            }),
            "azure-blob" => {
                let mode = text("azure_auth_mode");
                let access = match (mode.as_deref(), secret("azure_account_key")) {
                    (None | Some("shared"), Some(key)) => AzureAccess::Shared(key),
                    (Some("shared"), None) => return Err(Error::field("azure_account_key", "is needed")),
                    (None | Some("managed" | "environment"), _) => {
                        // Without a mode, a client id names a managed identity.
                        let client_id = text("azure_client_id");
                        let takes_secret = mode.as_deref().map_or(client_id.is_none(), |mode| mode == "environment");
                        AzureAccess::Tokens { client_id, takes_secret }
                    }
                    (Some(other), _) => {
                        let text = format!("must be shared, managed or environment, not {other:?}");
                        return Err(Error::field("azure_auth_mode", &text));
                    }
                };
                Options::Azure(AzureOptions {
                    container: needed("azure_container_name")?,
                    account: needed("azure_account_name")?,
                    endpoint: endpoint("azure_endpoint", ""),
                    environment: text("azure_blob_environment"),
                    access,
                })
            }
            _ => return Ok(None),
        }))
    }

    /// Returns a schedule with a local directory.
    #[cfg(test)]
    pub(crate) fn sample() -> Schedule {
        Schedule {
            interval: Duration::from_secs(3600),
            retain: 1,
            retain_days: 0,
            path_prefix: "/backup".into(),
            file_prefix: "vault-snapshot".into(),
            local_max_space: 0,
            verify: false,
            latest: false,
            storage_type: String::new(),
            settings: BTreeMap::new(),
            archive_interval: Duration::ZERO,
            verify_interval: default_verify_interval(),
            began: None,
            earlier_space: None,
            adopted: None,
            tag: None,
        }
    }
}

/// Result of the last snapshot of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) start: UnixTime,
    pub(crate) end: Option<UnixTime>,
    pub(crate) error: String,
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) warning: String,
    /// Time of the last successful snapshot, if this one failed.
    #[serde(default)]
    pub(crate) good_before: Option<UnixTime>,
    /// Number of failures since the last success, or since the schedule was written.
    #[serde(default)]
    pub(crate) failures: u32,
    /// Whether the next snapshot is due at once: the schedule was written after this one had failed, or a self-check
    /// has missed or refused this one.
    #[serde(default)]
    pub(crate) rewritten: bool,
    /// Number of foreign snapshots at the last success; `None` if an earlier release took that snapshot.
    #[serde(default)]
    pub(crate) foreign: Option<u64>,
    /// Whether the last successful snapshot should have replaced `latest.snap`, and did not.
    #[serde(default)]
    pub(crate) is_latest_stale: bool,
    /// Uploads whose record could not be committed. The next upload records them.
    #[serde(default)]
    pub(crate) unrecorded: Vec<UnrecordedUpload>,
    #[serde(default)]
    pub(crate) snapshot: SnapshotFacts,
    #[serde(default)]
    pub(crate) check: CheckStatus,
    /// Why the directory will lose its files. The schedule still stores snapshots there, but counts as failing.
    #[serde(default)]
    pub(crate) temporary: Option<String>,
}

/// The last successful snapshot. All fields are empty if an earlier release took it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SnapshotFacts {
    /// `node_id` of the node that stored it.
    pub(crate) node: String,
    /// Id of its directory, by which another node knows whether it sees the same one.
    pub(crate) directory_id: Option<String>,
    /// Whether `latest.snap` is its copy.
    pub(crate) has_latest: bool,
    /// Hash of its shared records.
    pub(crate) content: Option<SetHash>,
    pub(crate) seal: Option<SealDigest>,
    /// Id of the last entry of its history.
    pub(crate) history: Option<String>,
    /// Whether the ledger has taken over the local files of earlier releases, which did not record them.
    pub(crate) has_ledger: bool,
}

/// The results of a schedule's self-checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CheckStatus {
    /// Start of the last check; `None` makes the next one due at once.
    pub(crate) start: Option<UnixTime>,
    /// Number of checks since the last one that passed.
    pub(crate) attempts: u32,
    /// Start of the last check that passed.
    pub(crate) verified: Option<UnixTime>,
    /// URL of the last snapshot that a check has restored. Retention keeps it, since all later ones may be damaged.
    pub(crate) verified_url: String,
    /// Time and description of the last damage. They stay after a later check has passed.
    pub(crate) damage: Option<(UnixTime, String)>,
    /// Whether no check has passed since that damage.
    pub(crate) is_damaged: bool,
    /// Why the last check had no result; empty if it had one.
    pub(crate) obstacle: String,
    /// Whether that obstacle is a refusal of the bucket.
    pub(crate) is_refused: bool,
    /// The epoch of the state to which these results belong.
    pub(crate) epoch: Option<u64>,
    /// Whether a restore has rewound these results, and may so have erased a damage. The next result ends that.
    pub(crate) is_rewound: bool,
}

impl CheckStatus {
    /// Returns the time between the start of the last check and the next one.
    pub(crate) fn delay_until_next(&self, interval: Duration) -> Duration {
        if self.is_refused { interval } else { retry_delay(self.attempts, interval) }
    }

    pub(crate) fn is_next_due(&self, interval: Duration, now: UnixTime) -> bool {
        !interval.is_zero() && self.start.is_none_or(|start| now.abs_diff(start) >= self.delay_until_next(interval))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnrecordedUpload {
    /// A status also reaches other clusters, by a restore or by replication.
    pub(crate) cluster_id: String,
    pub(crate) taken_at: UnixTime,
}

/// Time after which a failed snapshot or check is tried again. It doubles with each further failure, up to the interval.
const FIRST_RETRY: Duration = Duration::from_secs(60);

fn retry_delay(failures: u32, interval: Duration) -> Duration {
    match failures {
        0 => interval,
        failures => FIRST_RETRY.saturating_mul(1 << (failures - 1).min(16)).min(interval),
    }
}

impl Status {
    pub(crate) fn failure(&self) -> Option<&str> {
        if self.error.is_empty() { self.temporary.as_deref() } else { Some(&self.error) }
    }

    /// Returns the time of the last successful snapshot.
    pub(crate) fn last_success(&self) -> Option<UnixTime> {
        self.end.or(self.good_before)
    }

    /// Returns the status after the schedule was written again. The operator has probably removed the cause of a failed
    /// snapshot, so that one is repeated at once. So is the check, because the folder may be another one.
    fn with_retries_due(mut self) -> Status {
        if !self.error.is_empty() {
            (self.failures, self.rewritten) = (0, true);
        }
        self.check.start = None;
        self
    }

    /// Returns the status as it holds in the state of this epoch.
    fn in_epoch(mut self, epoch: u64) -> Status {
        if self.check.epoch.replace(epoch).is_some_and(|stored| stored != epoch) {
            (self.check.start, self.check.is_rewound, self.snapshot.has_latest) = (None, true, false);
        }
        self
    }

    /// Returns whether old backups must stay, because they may be the only good ones.
    pub(crate) fn holds_retention(&self, schedule: &Schedule) -> bool {
        (self.check.is_damaged || self.check.is_rewound) && !schedule.verify_interval.is_zero()
    }

    /// Returns whether the last snapshot succeeded, but needs keys that the cluster has replaced since.
    pub(crate) fn has_retired_keys(&self, seal: &SealDigest) -> bool {
        self.error.is_empty() && self.snapshot.seal.as_ref().is_some_and(|own| own != seal)
    }

    /// Returns whether the last snapshot succeeded, but is from before a restore, a recovery or a promotion.
    pub(crate) fn is_from_earlier_history(&self, present: &str) -> bool {
        self.error.is_empty() && self.snapshot.history.as_ref().is_some_and(|own| own != present)
    }

    /// Returns the time in the name of the last snapshot, if an earlier release has stored it.
    pub(crate) fn inherited_time(&self) -> Option<UnixTime> {
        parse_name_time(&self.url).filter(|_| !self.snapshot.has_ledger)
    }

    pub(crate) fn is_next_due(&self, interval: Duration, now: UnixTime) -> bool {
        now.abs_diff(self.start) >= self.delay_until_next(interval)
    }

    /// Returns the time between the start of this snapshot and the next one.
    pub(crate) fn delay_until_next(&self, interval: Duration) -> Duration {
        if self.rewritten { Duration::ZERO } else { retry_delay(self.failures, interval) }
    }
}

pub(crate) async fn read<T: serde::de::DeserializeOwned>(
    txn: &mut BarrierTxn,
    prefix: &str,
    name: &str,
) -> Result<Option<T>> {
    let name = format!("{prefix}{name}");
    let text: Option<JsonRecord> = settings::get(txn, &name).await?;
    let malformed = |error| Error::Internal(format!("the setting {name:?} cannot be read: {error}"));
    text.map(|JsonRecord(text)| serde_json::from_str(&text).map_err(malformed)).transpose()
}

pub(crate) async fn read_status(txn: &mut BarrierTxn, name: &str) -> Result<Option<Status>> {
    let status = read::<Status>(txn, STATUSES, name).await?;
    Ok(status.map(|status| status.in_epoch(txn.raw_txn().epoch())))
}

fn write(txn: &mut BarrierTxn, prefix: &str, name: &str, value: &impl Serialize) {
    let text = serde_json::to_string(value).expect("plain fields always encode");
    settings::put(txn, &format!("{prefix}{name}"), &JsonRecord(text));
}

pub(crate) async fn put_schedule(txn: &mut BarrierTxn, name: &str, schedule: &Schedule) -> Result<()> {
    write(txn, CONFIGS, name, schedule);
    if let Some(status) = read_status(txn, name).await? {
        let due = status.clone().with_retries_due();
        if due != status {
            write(txn, STATUSES, name, &due);
        }
    }
    Ok(())
}

/// Returns the status of a schedule; the default before its first snapshot.
pub(super) async fn load_status(core: &Core, name: &str) -> Result<Status> {
    let mut txn = core.state.begin_in(&core.node.require_unsealed().await?, NamespaceId::ROOT);
    Ok(read_status(&mut txn, name).await?.unwrap_or_default())
}

pub(crate) async fn schedule_names(core: &Core) -> Result<Vec<String>> {
    let from = schema::key(schema::Kind::Setting, CONFIGS.as_bytes());
    let keys = core.raft.state().keys(&from, &schema::prefix_end(&from), SCHEDULES_MAX).await?;
    Ok(keys.iter().map(|key| String::from_utf8_lossy(&key[from.len()..]).into_owned()).collect())
}

/// Returns the schedules, each with the result of its last snapshot.
pub(crate) async fn load_schedules(
    core: &Core,
    unsealed: &UnsealedKeys,
) -> Result<Vec<(String, Schedule, Option<Status>)>> {
    let mut txn = core.state.begin_in(unsealed, NamespaceId::ROOT);
    let mut found = Vec::new();
    for name in schedule_names(core).await? {
        if let Some(schedule) = read(&mut txn, CONFIGS, &name).await? {
            let status = read_status(&mut txn, &name).await?;
            found.push((name, schedule, status));
        }
    }
    Ok(found)
}

/// Stores the result of a snapshot or a check by the schedule `tried`, unless the schedule was deleted.
pub(crate) async fn store_status(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    (name, tried): (&str, &Schedule),
    status: &Status,
) -> Result<()> {
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    if let Some(schedule) = read::<Schedule>(&mut txn, CONFIGS, name).await? {
        // The name may belong to a new schedule by now, which must not inherit a success.
        if schedule != *tried && status.error.is_empty() && read_status(&mut txn, name).await?.is_none() {
            return Ok(());
        }
        // The operator may have corrected the schedule during a slow attempt.
        let status = if schedule == *tried { status.clone() } else { status.clone().with_retries_due() };
        let status = status.in_epoch(txn.raw_txn().epoch());
        write(&mut txn, STATUSES, name, &status);
        core.state.commit(txn).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_managed_identity_of_azure_ignores_the_secret_of_the_environment() {
        for (mode, client_id, expected) in
            [("environment", "c", true), ("managed", "", false), ("", "", true), ("", "c", false)]
        {
            let names = ["azure_container_name", "azure_account_name", "azure_auth_mode", "azure_client_id"];
            let settings = names.into_iter().zip(["c", "a", mode, client_id]).filter(|(_, text)| !text.is_empty());
            let settings = settings.map(|(name, text)| (name.to_string(), text.to_string())).collect();
            let store = Schedule { storage_type: "azure-blob".into(), settings, ..Schedule::sample() }
                .object_store_options()
                .unwrap();
            let Some(Options::Azure(AzureOptions { access: AzureAccess::Tokens { takes_secret, .. }, .. })) = store
            else {
                panic!("{store:?}")
            };
            assert_eq!(takes_secret, expected, "{mode:?} {client_id:?}");
        }
    }

    #[test]
    fn failed_snapshots_are_tried_again_before_the_next_interval() {
        let pause = |failures, hours: u64| {
            Status { failures, ..Status::default() }.delay_until_next(Duration::from_secs(hours * 3600)).as_secs() / 60
        };
        assert_eq!([0, 1, 2, 3, 4, 9, 40].map(|failures| pause(failures, 4)), [240, 1, 2, 4, 8, 240, 240]);
        // Results that older releases have stored lack the field.
        let old: Status = serde_json::from_str(r#"{"start":1,"end":null,"error":"down","url":""}"#).unwrap();
        assert_eq!(old.delay_until_next(Duration::from_secs(7)), Duration::from_secs(7));
    }
}
