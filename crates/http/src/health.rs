//! `sys/health` for load balancers and probes. Every node answers it without a token, sealed or not.

use holdfast_base::runtime::UnixTime;
use holdfast_node::node_info::HealthStatus;

use crate::error::Refusal;
use crate::reply::Reply;

/// Returns true if this module answers the path.
pub fn is_health_path(path: &str) -> bool {
    path == "sys/health" || find_probe(path).is_some()
}

/// Returns the check behind a path for probes of an orchestrator.
fn find_probe(path: &str) -> Option<fn(&HealthStatus) -> Option<String>> {
    match path {
        "sys/health/live" => Some(|facts| facts.fault.clone()),
        "sys/health/ready" => Some(HealthStatus::not_ready_reason),
        "sys/health/write" => Some(|facts| facts.not_ready_reason().or_else(|| facts.unwritable.clone())),
        _ => None,
    }
}

/// Answers a path that [`is_health_path`] accepts. `query` must be decoded.
pub fn reply_for_path(path: &str, facts: &HealthStatus, query: &[(String, String)], now: UnixTime) -> Reply {
    let Some(probe) = find_probe(path) else { return health_reply(facts, query, now) };
    let why = probe(facts);
    let status = if why.is_none() { 200 } else { 503 };
    let mut body = serde_json::json!({ "ok": why.is_none() });
    if let Some(why) = why {
        body["reason"] = why.into();
    }
    Reply::json(status, format!("{body}\n"))
}

/// Like [`reply_for_path`], for a node that stops soon. `sys/health` has the status of a sealed node, which load
/// balancers refuse and liveness probes accept.
pub(crate) fn draining_reply(path: &str, facts: HealthStatus, query: &[(String, String)], now: UnixTime) -> Reply {
    let facts = HealthStatus { reason: "this node is stopping".into(), ..facts };
    match find_probe(path) {
        Some(_) => reply_for_path(path, &facts, query, now),
        None => reply_with_status(&facts, parse_status_codes(query).map(|codes| codes.sealed), now),
    }
}

/// Answers `sys/health`. `query` must be decoded.
pub fn health_reply(facts: &HealthStatus, query: &[(String, String)], now: UnixTime) -> Reply {
    reply_with_status(facts, parse_status_codes(query).map(|codes| codes.status(facts)), now)
}

fn reply_with_status(facts: &HealthStatus, status: Result<u16, Refusal>, now: UnixTime) -> Reply {
    match status {
        Ok(status) => {
            let mut body = Vec::with_capacity(320);
            holdfast_backend::logical::envelope::write_json(&mut body, &build_body(facts, now));
            body.push(b'\n');
            Reply::json(status, body)
        }
        Err(refusal) => refusal.reply(""),
    }
}

/// The statuses that the query sets.
struct StatusCodes {
    standby_ok: bool,
    performance_standby_ok: bool,
    active: u16,
    standby: u16,
    sealed: u16,
    uninitialized: u16,
    removed: u16,
    ha_unhealthy: u16,
    dr_secondary: u16,
    performance_standby: u16,
}

impl StatusCodes {
    fn status(&self, facts: &HealthStatus) -> u16 {
        if !facts.initialized {
            self.uninitialized
        } else if facts.removed {
            self.removed
        } else if facts.sealed {
            self.sealed
        } else if facts.dr_secondary {
            self.dr_secondary
        } else if facts.standby && facts.ha_unhealthy {
            self.ha_unhealthy
        } else if facts.fails_requests {
            // Deployed liveness probes override this status. With any other one, they would restart every node.
            self.sealed
        } else if facts.performance_standby {
            if self.performance_standby_ok { self.active } else { self.performance_standby }
        } else if facts.standby {
            if self.standby_ok { self.active } else { self.standby }
        } else {
            self.active
        }
    }
}

fn parse_status_codes(query: &[(String, String)]) -> Result<StatusCodes, Refusal> {
    let mut codes = DEFAULT;
    for (name, value) in query {
        match name.as_str() {
            "standbyok" => codes.standby_ok = parse_flag(name, value)?,
            "perfstandbyok" => codes.performance_standby_ok = parse_flag(name, value)?,
            "activecode" => codes.active = parse_status(name, value)?,
            "standbycode" => codes.standby = parse_status(name, value)?,
            "sealedcode" => codes.sealed = parse_status(name, value)?,
            "uninitcode" => codes.uninitialized = parse_status(name, value)?,
            "removedcode" => codes.removed = parse_status(name, value)?,
            "haunhealthycode" => codes.ha_unhealthy = parse_status(name, value)?,
            "drsecondarycode" => codes.dr_secondary = parse_status(name, value)?,
            "performancestandbycode" => codes.performance_standby = parse_status(name, value)?,
            _ => {}
        }
    }
    Ok(codes)
}

/// Reads a boolean parameter. `standbyok` without a value means true, because probes use that form.
fn parse_flag(name: &str, value: &str) -> Result<bool, Refusal> {
    match value {
        "" => Ok(true),
        _ => holdfast_base::flag::parse(value)
            .ok_or_else(|| Refusal::invalid(format!("query parameter {name}: expected a boolean"))),
    }
}

/// Reads a status. It must be a final one: Vault also accepts 1xx, which cannot end an answer.
fn parse_status(name: &str, value: &str) -> Result<u16, Refusal> {
    match value.parse() {
        Ok(code @ 200..=999) => Ok(code),
        _ => Err(Refusal::invalid(format!("query parameter {name}: expected a status from 200 to 999"))),
    }
}

/// The fields in the order of Vault's answer.
#[derive(serde::Serialize)]
struct HealthBody<'a> {
    initialized: bool,
    sealed: bool,
    standby: bool,
    performance_standby: bool,
    replication_performance_mode: &'a str,
    replication_dr_mode: &'a str,
    server_time_utc: i64,
    version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cluster_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cluster_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_wal: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ha_connection_healthy: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    removed_from_cluster: Option<bool>,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    /// Always false.
    enterprise: bool,
    /// Always 0, like the next two: these are measured by servers that Vault Enterprise replicates to.
    echo_duration_ms: i64,
    clock_skew_ms: i64,
    replication_primary_canary_age_ms: i64,
}

fn build_body(facts: &HealthStatus, now: UnixTime) -> HealthBody<'_> {
    let mode = |mode| if facts.sealed || !facts.initialized { "unknown" } else { mode };
    HealthBody {
        initialized: facts.initialized,
        sealed: facts.sealed,
        // A sealed node counts as a standby.
        standby: facts.standby || facts.sealed || !facts.initialized,
        performance_standby: facts.performance_standby,
        replication_performance_mode: mode(&facts.replication_performance_mode),
        replication_dr_mode: mode(&facts.replication_dr_mode),
        server_time_utc: now.seconds(),
        version: &facts.version,
        cluster_name: &facts.cluster_name,
        cluster_id: &facts.cluster_id,
        last_wal: facts.last_wal.filter(|_| !facts.sealed),
        ha_connection_healthy: (facts.standby && facts.initialized && !facts.sealed).then_some(!facts.ha_unhealthy),
        removed_from_cluster: facts.removed.then_some(true),
        reason: facts.unwritable.as_ref().filter(|_| facts.not_ready_reason().is_none()).unwrap_or(&facts.reason),
        enterprise: false,
        echo_duration_ms: 0,
        clock_skew_ms: 0,
        replication_primary_canary_age_ms: 0,
    }
}

const DEFAULT: StatusCodes = StatusCodes {
    standby_ok: false,
    performance_standby_ok: false,
    active: 200,
    standby: 429,
    sealed: 503,
    uninitialized: 501,
    removed: 530,
    ha_unhealthy: 474,
    dr_secondary: 472,
    performance_standby: 473,
};

#[cfg(test)]
mod tests {
    use super::*;

    fn active_health() -> HealthStatus {
        HealthStatus {
            initialized: true,
            replication_performance_mode: "disabled".into(),
            replication_dr_mode: "disabled".into(),
            version: "1.19.0+hf.0.1.0".into(),
            cluster_name: "c".into(),
            cluster_id: "i".into(),
            ..HealthStatus::default()
        }
    }

    fn status_code(facts: &HealthStatus, query: &str) -> u16 {
        let query = crate::fields::decode_pairs(query).unwrap();
        health_reply(facts, &query, UnixTime(0)).status
    }

    #[test]
    fn every_state_has_its_code_and_its_parameter() {
        let standby = HealthStatus { standby: true, ..active_health() };
        let table: [(HealthStatus, u16, &str); 8] = [
            (active_health(), 200, "activecode"),
            (standby.clone(), 429, "standbycode"),
            (HealthStatus { performance_standby: true, ..standby.clone() }, 473, "performancestandbycode"),
            (HealthStatus { ha_unhealthy: true, ..standby.clone() }, 474, "haunhealthycode"),
            (HealthStatus { dr_secondary: true, ..active_health() }, 472, "drsecondarycode"),
            (HealthStatus { sealed: true, ..standby.clone() }, 503, "sealedcode"),
            (HealthStatus { removed: true, sealed: true, ..active_health() }, 530, "removedcode"),
            (HealthStatus { initialized: false, sealed: true, ..active_health() }, 501, "uninitcode"),
        ];
        for (facts, default, parameter) in &table {
            assert_eq!(status_code(facts, ""), *default, "{parameter}");
            for (other, code, _) in &table {
                let expected = if status_parameter(other, &table) == *parameter { 299 } else { *code };
                assert_eq!(status_code(other, &format!("{parameter}=299")), expected);
            }
        }
        assert_eq!(status_code(&standby, "standbyok=true"), 200);
        assert_eq!(status_code(&standby, "standbyok"), 200);
        assert_eq!(status_code(&standby, "standbyok=false"), 429);
        assert_eq!(status_code(&standby, "standbyok=true&activecode=201"), 201);
        assert_eq!(status_code(&table[2].0, "standbyok=true"), 473);
        assert_eq!(status_code(&table[2].0, "perfstandbyok=true"), 200);
        assert_eq!(status_code(&table[3].0, "standbyok=true"), 474);
        for bad in ["activecode=abc", "sealedcode=99", "standbyok=maybe", "activecode=100000"] {
            assert_eq!(status_code(&active_health(), bad), 400, "{bad}");
        }
    }

    #[test]
    fn a_node_that_fails_requests_leaves_the_balancer_and_stays_alive() {
        for standby in [false, true] {
            let facts = HealthStatus { standby, fails_requests: true, ..active_health() };
            let queries = [
                "",
                "standbyok=true",
                "standbyok=true&drsecondarycode=200",
                "standbyok=true&sealedcode=204&uninitcode=204",
            ];
            assert_eq!(queries.map(|query| status_code(&facts, query)), [503, 503, 503, 204]);
        }
    }

    #[test]
    fn probes_distinguish_live_ready_and_writable_nodes() {
        let asked = |facts: &HealthStatus| {
            ["live", "ready", "write"]
                .map(|what| reply_for_path(&format!("sys/health/{what}"), facts, &[], UnixTime(0)).status)
        };
        assert_eq!(asked(&active_health()), [200; 3]);
        let standby = HealthStatus { standby: true, ..active_health() };
        assert_eq!(asked(&standby), [200; 3]);
        assert_eq!(asked(&HealthStatus { ha_unhealthy: true, ..standby }), [200, 503, 503]);
        assert_eq!(asked(&HealthStatus { sealed: true, ..active_health() }), [200, 503, 503]);
        assert_eq!(asked(&HealthStatus { unwritable: Some("full".into()), ..active_health() }), [200, 200, 503]);
        let fault = Some("EIO".to_string());
        assert_eq!(asked(&HealthStatus { fault, sealed: true, reason: "EIO".into(), ..active_health() }), [503; 3]);
    }

    fn status_parameter<'a>(facts: &HealthStatus, table: &[(HealthStatus, u16, &'a str)]) -> &'a str {
        table.iter().find(|(known, _, _)| known == facts).map_or("", |(_, _, parameter)| parameter)
    }

    #[test]
    fn the_body_is_one_line() {
        let text = |facts: &HealthStatus| {
            String::from_utf8(health_reply(facts, &[], UnixTime(1_795_560_966_000_000_000)).body.to_vec()).unwrap()
        };
        insta::assert_snapshot!(text(&active_health()).trim_end(), @r#"{"initialized":true,"sealed":false,"standby":false,"performance_standby":false,"replication_performance_mode":"disabled","replication_dr_mode":"disabled","server_time_utc":1795560966,"version":"1.19.0+hf.0.1.0","cluster_name":"c","cluster_id":"i","enterprise":false,"echo_duration_ms":0,"clock_skew_ms":0,"replication_primary_canary_age_ms":0}"#);
        let sealed =
            HealthStatus { sealed: true, cluster_name: String::new(), cluster_id: String::new(), ..active_health() };
        insta::assert_snapshot!(text(&sealed).trim_end(), @r#"{"initialized":true,"sealed":true,"standby":true,"performance_standby":false,"replication_performance_mode":"unknown","replication_dr_mode":"unknown","server_time_utc":1795560966,"version":"1.19.0+hf.0.1.0","enterprise":false,"echo_duration_ms":0,"clock_skew_ms":0,"replication_primary_canary_age_ms":0}"#);
        assert_eq!(text(&active_health()).matches('\n').count(), 1);
    }
}
