//! Imports the settings of the cluster, and reports the records for which this server has no place.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Conversion;
use holdfast_backend::import::{ImportError, ImportResult, Object};
use holdfast_backend::logical::namespace::parse_path;
use holdfast_core::api::sys::ui_headers::{UI_HEADERS, UiHeaders};
use holdfast_core::jobs::key_rotation::{self, Schedule};
use holdfast_core::request::cors::{self, Cors};
use holdfast_core::request::rate_limits::{self, QuotaConfig, RateLimit};
use holdfast_node::autopilot;
use holdfast_node::record_writer::RecordWriter;

const RATE_LIMITS: &str = "sys/quotas/rate-limit/";

/// The names below `sys/` that are imported, or that hold only statistics.
const KNOWN_BELOW_SYS: [&str; 13] = [
    "audited-headers-config",
    "billing",
    "config",
    "counters",
    "expire",
    "login-mfa",
    "mfa",
    "password_policy",
    "policy",
    "quotas",
    "token",
    "uiconfig",
    "uiconfig_plaintext",
];

/// Records that are left out: their prefix, their path in the API, and the reason.
const LEFT_OUT: [(&str, &str, &str); 1] =
    [("sys/quotas/lease-count/", "sys/quotas/lease-count/", "its stored format is not public: create it again")];

/// Imports one setting from its old record.
type SettingImport<'a> = fn(&mut Conversion<'a>, &Object) -> ImportResult<()>;

impl<'a> Conversion<'a> {
    /// `rotation` is the schedule in the old keyring.
    pub(super) fn import_settings(&mut self, rotation: &Object) -> ImportResult<()> {
        let settings: [(&str, &str, SettingImport<'a>); 4] = [
            ("sys/quotas/config", "sys/quotas/config", Self::import_quota_config),
            ("sys/config/cors", "sys/config/cors", Self::import_cors),
            ("sys/uiconfig", "sys/config/ui/headers", Self::import_ui_headers),
            ("core/raft/autopilot/configuration", "sys/storage/raft/autopilot/configuration", Self::import_autopilot),
        ];
        for (key, path, import) in settings {
            let imported = self.get_object(key).and_then(|old| old.map_or(Ok(()), |old| import(self, &old)));
            self.report.or_leave_out(path, imported)?;
        }
        let imported = self.import_rotation(rotation);
        self.report.or_leave_out("sys/rotate/config", imported)?;
        let namespaces: BTreeSet<&str> = self.tree.all.iter().map(|found| found.record.path.as_str()).collect();
        self.for_each(RATE_LIMITS, RATE_LIMITS, |this, name, stored| {
            let rule = parse_rate_limit(name, &Object::parse(stored)?, &namespaces)?;
            this.output.put_record(rate_limits::rule_key(name), &rule);
            this.report.count(RATE_LIMITS, "rate limits");
            Ok(())
        })
    }

    fn import_quota_config(&mut self, old: &Object) -> ImportResult<()> {
        let paths = |name, prefix: &'static str| {
            let paths = old.list(name)?.into_iter();
            Ok::<_, ImportError>(paths.map(move |path| format!("{prefix}{}", path.trim_start_matches('/'))))
        };
        let config = QuotaConfig {
            exempt_paths: paths("rate_limit_exempt_paths", "")?
                .chain(paths("absolute_rate_limit_exempt_paths", "/")?)
                .collect(),
            headers: old.flag("enable_rate_limit_response_headers")?,
            audited: old.flag("enable_rate_limit_audit_logging")?,
        };
        self.put_setting(rate_limits::COMMON, &config);
        Ok(())
    }

    fn import_cors(&mut self, old: &Object) -> ImportResult<()> {
        if !old.is_set("enabled") {
            return Ok(());
        }
        let (origins, mut more_headers) = (old.list("allowed_origins")?, old.list("allowed_headers")?);
        more_headers.retain(|name| !Cors::default().headers().contains(&name.as_str()));
        let credentials = old.flag("allow_credentials")?;
        if credentials && origins.iter().any(|origin| origin == "*") {
            return Err(ImportError::unusable(
                "with '*' and allow_credentials, every web site could use the credentials",
            ));
        }
        self.put_setting(cors::NAME, &Cors { origins, more_headers, credentials });
        Ok(())
    }

    fn import_ui_headers(&mut self, old: &Object) -> ImportResult<()> {
        let (old, mut headers) = (old.object("headers")?, UiHeaders::default());
        for name in old.0.keys() {
            headers.0.insert(name.to_ascii_lowercase(), (name.clone(), old.list(name)?));
        }
        self.put_setting(UI_HEADERS, &headers);
        Ok(())
    }

    /// Zero means the default.
    fn import_autopilot(&mut self, old: &Object) -> ImportResult<()> {
        let mut config = autopilot::Config {
            cleanup_dead_servers: old.integer("cleanup_dead_servers_value")? == 1,
            min_quorum: old.unsigned("min_quorum")?,
            ..autopilot::Config::default()
        };
        for (name, own) in [
            ("dead_server_last_contact_threshold", &mut config.dead_server_last_contact_threshold),
            ("last_contact_threshold", &mut config.last_contact_threshold),
            ("server_stabilization_time", &mut config.server_stabilization_time),
        ] {
            *own = Some(old.duration(name)?).filter(|given| !given.is_zero()).unwrap_or(*own);
        }
        if old.is_set("max_trailing_logs") {
            config.max_trailing_logs = old.unsigned("max_trailing_logs")?;
        }
        holdfast_core::api::sys::autopilot::check_config(&config)?;
        self.put_setting(autopilot::NAME, &config);
        Ok(())
    }

    fn import_rotation(&mut self, old: &Object) -> ImportResult<()> {
        let operations = Some(old.unsigned("MaxOperations")?).filter(|most| key_rotation::OPERATIONS.contains(most));
        let schedule = Schedule {
            enabled: !old.flag("Disabled")?,
            interval: old.duration("Interval")?,
            max_operations: operations.unwrap_or(Schedule::default().max_operations),
        };
        self.put_setting(key_rotation::SETTING, &schedule);
        Ok(())
    }

    pub(super) fn report_other_records(&mut self) -> ImportResult<()> {
        for (prefix, path, reason) in LEFT_OUT {
            self.for_each(prefix, path, |_, _, _| Err(ImportError::unusable(reason)))?;
        }
        let mut after = String::new();
        while let Some(key) = self.source.keys("sys/", &after, 1)?.pop() {
            let name = key.split('/').nth(1).unwrap_or_default();
            if matches!(name, "policy-egp" | "policy-rgp") {
                return Err(ImportError::Failed(format!(
                    "the Sentinel policy {key} cannot be imported, and callers would gain what it refuses: narrow the \
                     ACL policies, delete the Sentinel policies, and save a new snapshot"
                )));
            }
            if !KNOWN_BELOW_SYS.contains(&name) {
                self.report.leave_out(format!("sys/{name}"), "this server does not have the feature of these records");
            }
            // Skips the rest of a folder.
            after = if key.matches('/').count() > 1 { format!("sys/{name}/{}", char::MAX).max(key) } else { key };
        }
        Ok(())
    }
}

/// `namespaces` has the paths of the imported namespaces.
fn parse_rate_limit(name: &str, old: &Object, namespaces: &BTreeSet<&str>) -> ImportResult<RateLimit> {
    let namespace = parse_path(&old.text("namespace_path")?)?;
    if !namespaces.contains(namespace.as_str()) {
        return Err(ImportError::unusable("its namespace is left out"));
    }
    if !["", "ip"].contains(&old.text("group_by")?.as_str()) {
        return Err(ImportError::unusable("this server counts requests only by address (group_by)"));
    }
    let rate = old.value("rate").and_then(serde_json::Value::as_f64).filter(|rate| *rate > 0.0);
    Ok(RateLimit {
        name: name.to_string(),
        path: namespace + &old.text("mount_path")? + &old.text("path_suffix")?,
        role: old.text("role")?,
        rate: rate.ok_or_else(|| ImportError::unusable("its rate is not a positive number"))?,
        interval: Some(old.duration("interval")?).filter(|given| !given.is_zero()).unwrap_or(Duration::from_secs(1)),
        block_interval: old.duration("block_interval")?,
        inheritable: old.flag("inheritable")?,
    })
}
