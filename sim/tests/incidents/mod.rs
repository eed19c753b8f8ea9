//! Tests of `reproduce` with the journals of a simulated cluster, and of `new --from-logs`. `ci/incidents` uses real nodes.

use std::sync::LazyLock;

use holdfast_core::journal::bundle::Bundle;
use holdfast_core::journal::event::{Event, HandshakeFailure, Record, RefusalReason, Role, Slot};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::run_sim_in;

/// The leader n1 loses both followers for five seconds.
static QUORUM_LOSS: LazyLock<Bundle> = LazyLock::new(|| {
    record(
        r#"{ do = "choose", who = "n1", as = "survivor" }, { do = "start-probe" }, { do = "wait", for = "4s" },
        { do = "crash", who = "others:survivor" }, { do = "wait", for = "5s" },
        { do = "start", who = "others:survivor" }, { do = "wait", for = "5s" }"#,
    )
});

/// Returns the journals of a run with these steps.
fn record(steps: &str) -> Bundle {
    let folder = tempfile::tempdir().unwrap();
    let scenario = format!("name = 'x'\nabout = 'x'\nstalls = false\nload = {{ clients = 0 }}\nstep = [{steps}]");
    std::fs::write(folder.path().join("x.toml"), scenario).unwrap();
    let (code, out, err) = run_sim_in(folder.path(), &["run", "x.toml", "--seed=7", "--bundle=bundle"]);
    assert_eq!(code, 0, "{out}{err}");
    Bundle::decode(&std::fs::read(folder.path().join("bundle")).unwrap()).unwrap()
}

/// Returns the journals of a run in which a client writes before, during and after a fault of twelve seconds.
fn record_fault(begin: &str, end: &str) -> Bundle {
    let wait = |time: &str| format!(r#"{{ do = "wait", for = "{time}" }}"#);
    record(&[r#"{ do = "start-probe" }"#, &wait("11s"), begin, &wait("12s"), end, &wait("6s")].join(", "))
}

struct Reproduction {
    folder: TempDir,
    code: i32,
    output: String,
}

impl Reproduction {
    fn run(bundle: &[u8], option: &str) -> Reproduction {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("bundle"), bundle).unwrap();
        let (code, out, err) = run_sim_in(folder.path(), &["reproduce", "bundle", "--into=.", "--jobs=1", option]);
        Reproduction { folder, code, output: out + &err }
    }

    /// Runs the command after `change` has seen each record with the name of its node.
    fn run_changed(option: &str, change: impl Fn(&str, &mut Record)) -> Reproduction {
        let mut bundle = QUORUM_LOSS.clone();
        for journal in &mut bundle.journals {
            for record in &mut journal.records {
                change(&journal.node_id, record);
            }
        }
        Reproduction::run(&bundle.encode(), option)
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).expect(&self.output)
    }

    fn report(&self) -> Value {
        serde_json::from_str(&self.file("report.json")).unwrap()
    }

    fn expect(&self, code: i32, texts: &[&str]) {
        assert!(self.code == code && texts.iter().all(|text| self.output.contains(text)), "{texts:?}: {}", self.output);
    }

    fn expect_real_outage(&self) {
        let outage = &self.report()["real"]["symptom"]["outage"];
        let length = outage["to"].as_i64().unwrap() - outage["from"].as_i64().unwrap();
        assert!((4500..8000).contains(&length), "{}", self.output);
    }
}

#[test]
fn quorum_loss_is_told_reproduced_and_compared() {
    let run = Reproduction::run(&QUORUM_LOSS.encode(), "--seeds=8");
    run.expect(0, &["n2 crashed", "n3 crashed", "no quorum without n2 and n3", "disappears", "five nodes: no outage"]);
    run.expect_real_outage();
    let case = format!("incident-{}", run.report()["simulated"]["seed"]);
    let (code, out, _) = run_sim_in(run.folder.path(), &["replay", &case]);
    assert!(code == 0 && out.contains("same result"), "{out}");
}

#[test]
fn a_lock_out_is_told_with_its_cause_and_reproduced() {
    let limit = |method: &str| {
        format!(
            r#"{{ do = "call", who = "leader", request = "{method} sys/quotas/rate-limit/a", status = [204], body = {{ path = "secret/", rate = 1, interval = "1m" }} }}"#
        )
    };
    let certificates = |verb: &str| format!(r#"{{ do = "{verb}-certificates", who = "all" }}"#);
    for (begin, end, texts) in [
        (limit("PUT"), limit("DELETE"), ["got status 429", "Probable cause: A rate limit was written"]),
        (
            r#"{ do = "delete-policy" }"#.into(),
            r#"{ do = "restore-policy" }"#.into(),
            ["kv/data/{path...} were denied by their policies", "Probable cause: A policy was deleted"],
        ),
        (
            certificates("expire"),
            certificates("renew"),
            ["TLS handshakes with n1, n2 and n3 failed", "refused the server's certificate"],
        ),
    ] {
        let run = Reproduction::run(&record_fault(&begin, &end).encode(), "--seeds=2");
        run.expect(0, &texts);
        run.expect(0, &["Reproduced with seed"]);
        assert!(
            run.output.starts_with("What clients saw") && !run.output.contains("would have helped"),
            "{}",
            run.output
        );
        let errors = &run.report()["real"]["symptom"]["errors"];
        let length = errors["to"].as_i64().unwrap() - errors["from"].as_i64().unwrap();
        assert!((11_000..13_000).contains(&length), "{}", run.output);
    }
}

#[test]
fn causes_without_a_change_are_told() {
    let mut bundle = record_fault(r#"{ do = "delete-policy" }"#, r#"{ do = "restore-policy" }"#);
    for journal in &mut bundle.journals {
        journal.records.retain(|record| !matches!(record.event, Event::Change { .. }));
        for record in &mut journal.records {
            if let Event::Refusal { reason, .. } = &mut record.event {
                *reason = RefusalReason::InvalidToken;
            }
        }
    }
    Reproduction::run(&bundle.encode(), "--draft-only").expect(0, &["Probable cause: A token or its parent expired"]);
    for record in bundle.journals.iter_mut().flat_map(|journal| &mut journal.records) {
        let Event::Activity(activity) = &mut record.event else { continue };
        let percents = activity.outcomes.error_percents.remove(&403).unwrap_or_default();
        let failures = percents.into_iter().map(u32::from).collect();
        activity.outcomes.failed_handshakes.insert(HandshakeFailure::NotAccepted, failures);
    }
    Reproduction::run(&bundle.encode(), "--draft-only").expect(0, &["could not accept connections", "open files"]);
}

#[test]
fn a_short_outage_does_not_hide_long_errors_of_some_clients() {
    let mut bundle = record_fault(
        r#"{ do = "pause", who = "all", for = "1300ms" }, { do = "wait", for = "3s" }, { do = "delete-policy" }"#,
        r#"{ do = "restore-policy" }"#,
    );
    for record in bundle.journals.iter_mut().flat_map(|journal| &mut journal.records) {
        let Event::Activity(activity) = &mut record.event else { continue };
        activity.outcomes.error_percents.get_mut(&403).into_iter().flatten().for_each(|percent| *percent /= 2);
    }
    let run = Reproduction::run(&bundle.encode(), "--draft-only");
    run.expect(0, &["No write succeeded", "Probable cause: A policy was deleted"]);
    assert_eq!(run.report()["real"]["symptom"]["errors"]["failure"]["status"], 403, "{}", run.output);
}

#[test]
fn a_failed_name_server_is_told_with_its_cell() {
    let bundle = record_fault(
        r#"{ do = "break-dependency", who = "all", part = "name-server", failure = "unresolved" }"#,
        r#"{ do = "repair-dependency" }"#,
    );
    let run = Reproduction::run(&bundle.encode(), "--draft-only");
    run.expect(
        0,
        &["Probable cause: On n1, n2 and n3, the connection to another member failed: a name could not be resolved"],
    );
    assert!(run.file("fault+name-server+unresolved+all.toml").contains("expect-promises"));
    assert!(run.output.lines().count() <= 50, "{}", run.output);
}

#[test]
fn a_setting_without_a_read_of_its_own_is_a_change() {
    let post = |path: &str, body: &str| {
        format!(
            r#"{{ do = "call", who = "leader", request = "POST {path}", status = [200, 204], body = {{ {body} }} }}"#
        )
    };
    let calls = [
        post("sys/mounts/t", "type = 'transit'"),
        post("t/keys/k", ""),
        post("t/keys/k/config", "deletion_allowed = true"),
    ];
    let bundle = record(&format!(r#"{}, {{ do = "wait", for = "1s" }}"#, calls.join(", ")));
    let mut records = bundle.journals.iter().flat_map(|journal| &journal.records);
    assert!(records.any(|it| matches!(&it.event, Event::Change { name, .. } if name == "transit/keys/{name}/config")));
}

#[test]
fn a_failed_start_does_not_end_a_downtime() {
    let mut bundle = record_fault(r#"{ do = "crash", who = "n3" }"#, r#"{ do = "start", who = "n3" }"#);
    let timeline =
        |bundle: &Bundle| Reproduction::run(&bundle.encode(), "--draft-only").report()["real"]["faults"].take();
    let expected = timeline(&bundle);
    assert!(expected.as_array().is_some_and(|faults| faults.len() == 1), "{expected}");
    let mut failed_at = 0;
    for journal in bundle.journals.iter_mut().filter(|journal| journal.node_id != "n3") {
        let at = journal.records.iter().rposition(|it| matches!(it.event, Event::PeerLost { .. })).unwrap();
        let loss = journal.records[at].clone();
        let contact = [Event::PeerFound { peer: "n3".into() }, Event::PeerLost { peer: "n3".into(), silent_ms: None }];
        journal.records.splice(at + 1..at + 1, contact.map(|event| Record { event, ..loss.clone() }));
        failed_at = loss.time_ms;
    }
    let event = Event::StartFailed { part: "listener".into(), reason: "address_in_use".into() };
    let own = bundle.journals.iter_mut().find(|journal| journal.node_id == "n3").unwrap();
    own.records.push(Record { process: 1, time_ms: failed_at, uptime_ms: 0, event });
    assert_eq!(timeline(&bundle), expected);
}

#[test]
fn a_blocked_port_is_told_and_reproduced() {
    let bundle = record_fault(r#"{ do = "block-port", who = "leader" }"#, r#"{ do = "heal-links" }"#);
    let run = Reproduction::run(&bundle.encode(), "--no-alternatives");
    run.expect(0, &["could not connect to the cluster port of n1 (active)", "Reproduced with seed"]);
}

#[test]
fn lost_answers_are_told_and_reproduced() {
    let run = Reproduction::run(
        &record_fault(r#"{ do = "lose-answers", for = "12s" }"#, r#"{ do = "heal-links" }"#).encode(),
        "--seeds=2",
    );
    run.expect(0, &["got status 500", "clients get the same errors"]);
}

#[test]
fn an_old_disk_is_told_and_reproduced() {
    let bundle = record(
        r#"{ do = "stop", who = "n3" }, { do = "image", who = "n3", as = "old" }, { do = "start", who = "n3" },
        { do = "start-probe" }, { do = "wait", for = "5s" }, { do = "crash", who = "n3" }, { do = "restore-image", image = "old" },
        { do = "start", who = "n3", sealed = true }, { do = "wait", for = "12s" },
        { do = "crash", who = "n3" }, { do = "remove-peer", who = "n3" }, { do = "abandon", who = "n3" }"#,
    );
    let run = Reproduction::run(&bundle.encode(), "--no-alternatives");
    run.expect(0, &["n3 started with an old copy of its disk", "no write through n3", "Reproduced with seed"]);
}

#[test]
fn a_short_failover_is_reproduced() {
    let mut bundle =
        record_fault(r#"{ do = "suspend", who = "leader", as = "frozen" }"#, r#"{ do = "resume", who = "frozen" }"#);
    // A sequential client with a timeout of a second waits for the frozen node.
    for record in bundle.journals.iter_mut().flat_map(|journal| &mut journal.records) {
        let Event::Activity(activity) = &mut record.event else { continue };
        let slots = &mut activity.writes.slots;
        if let Some(last) = slots.iter().rposition(|slot| *slot == Slot::Waiting) {
            slots.iter_mut().skip(last).take(5).for_each(|slot| *slot = Slot::Waiting);
        }
    }
    let run = Reproduction::run(&bundle.encode(), "--no-alternatives");
    run.expect(0, &["No write succeeded for 1.", "Reproduced with seed"]);
}

#[test]
fn only_successful_writes_make_a_period_harmless() {
    let bundle = record_fault(r#"{ do = "step-down" }"#, r#"{ do = "heal-links" }"#);
    Reproduction::run(&bundle.encode(), "--draft-only").expect(0, &["This was harmless"]);
    for (has_refusals, words) in [(false, "No request arrived for"), (true, "count those only by the minute")] {
        let mut bundle = bundle.clone();
        for record in bundle.journals.iter_mut().flat_map(|journal| &mut journal.records) {
            let Event::Activity(activity) = &mut record.event else { continue };
            (activity.reads, activity.writes, activity.outcomes) = Default::default();
            activity.writes.answers.extend(has_refusals.then_some((429, 100)));
        }
        let run = Reproduction::run(&bundle.encode(), "--draft-only");
        run.expect(0, &[words]);
        assert!(!run.output.contains("harmless"), "{}", run.output);
    }
}

#[test]
fn a_wrong_clock_is_corrected() {
    let run = Reproduction::run_changed("--draft-only", |node, record| {
        let error = |node: &str| if node == "n2" { 3_600_000_i64 } else { 0 };
        record.time_ms += error(node);
        if let Event::Activity(activity) = &mut record.event {
            for (peer, timing) in &mut activity.peers {
                timing.clock_offset_ms += error(peer) - error(node);
            }
        }
    });
    run.expect(0, &["n2 crashed", "n3 crashed", "The clock of n2 was", "ahead of"]);
    run.expect_real_outage();
}

#[test]
fn peers_stand_in_for_a_missing_journal() {
    let mut bundle = QUORUM_LOSS.clone();
    bundle.journals.retain(|journal| journal.node_id != "n3");
    let run = Reproduction::run(&bundle.encode(), "--no-alternatives");
    run.expect(0, &["n3 did not answer its peers", "The journal of n3 is missing", "Reproduced with seed"]);
    run.expect_real_outage();
}

#[test]
fn a_restore_at_start_is_dated_when_the_node_serves() {
    let mut bundle = QUORUM_LOSS.clone();
    bundle.journals.retain(|journal| journal.node_id == "n1");
    let records = &mut bundle.journals[0].records;
    let index = records.iter().position(|it| matches!(it.event, Event::Role { role: Role::Active, .. })).unwrap();
    let active = records[index].clone();
    let inactive = records.iter().find(|it| matches!(it.event, Event::Role { role, .. } if role != Role::Active));
    let command = Event::Command { name: "server -restore".into(), took_ms: 0, confirmed: true };
    // The node is active for a moment, and serves a second later.
    for (delay, event) in [(0, command), (100, inactive.unwrap().event.clone()), (1100, active.event.clone())] {
        let (time_ms, uptime_ms) = (active.time_ms + delay, active.uptime_ms.saturating_add_signed(delay));
        let record = Record { process: active.process, time_ms, uptime_ms, event };
        records.insert(records.partition_point(|it| it.time_ms <= record.time_ms), record);
    }
    let run = Reproduction::run(&bundle.encode(), "--draft-only");
    run.expect(0, &["restored a snapshot"]);
    let restored_at = run.report()["real"]["faults"][0]["from"].as_i64().unwrap();
    assert!((1100..2000).contains(&(restored_at - active.time_ms)), "{}", run.output);
}

#[test]
fn an_idle_cluster_has_the_same_outage() {
    let run = Reproduction::run_changed("--draft-only", |_, record| {
        if let Event::Activity(activity) = &mut record.event {
            activity.writes.slots.clear();
        }
    });
    run.expect(0, &["the nodes' states date the outage"]);
    run.expect_real_outage();
}

#[test]
fn an_outage_that_the_faults_do_not_explain_fails() {
    let run = Reproduction::run_changed("--seeds=1", |_, record| {
        if let Event::Activity(activity) = &mut record.event {
            activity.writes.slots.fill(Slot::Failed);
        }
    });
    run.expect(1, &["Not reproduced: no seed shows the symptom"]);
}

#[test]
fn text_from_a_bundle_stays_text() {
    let name = "<script>\"a,b: c";
    let mut bundle = QUORUM_LOSS.clone();
    for journal in &mut bundle.journals {
        journal.node_id = journal.node_id.replace("n2", name);
        let records = serde_json::to_string(&journal.records).unwrap().replace("\"n2\"", &json!(name).to_string());
        journal.records = serde_json::from_str(&records).unwrap();
    }
    let run = Reproduction::run(&bundle.encode(), "--no-alternatives");
    run.expect(0, &[name, "Reproduced with seed"]);
    let page = run.file("comparison.html");
    assert!(page.contains("&lt;script&gt;") && !page.contains("<script"), "{page}");
}

#[test]
fn torn_foreign_and_mixed_bundles_are_refused() {
    let whole = QUORUM_LOSS.encode();
    for bytes in [&whole[..whole.len() / 2], b"hello".as_slice()] {
        let reason = Bundle::decode(bytes).unwrap_err().to_string();
        Reproduction::run(bytes, "--draft-only").expect(14, &["error: bundle: ", &reason]);
    }
    let mixed = Reproduction::run_changed("--draft-only", |node, record| {
        if let Event::Members { cluster_id, .. } = &mut record.event {
            *cluster_id = node.to_string();
        }
    });
    mixed.expect(14, &["n1 and n2 belong to different clusters"]);
}

#[test]
fn all_formats_of_logs_give_the_same_steps() {
    let lines = [
        ("a-1774260930123000000.log", 10, "this node is active"),
        ("b/holdfast.log", 22, "lost contact with the member a, will reconnect"),
        ("b/holdfast.log", 23, "this node is active"),
        ("a.log", 30, "this process did not run for 10000 ms"),
        ("a.log", 30, "this node is no longer active"),
        ("c.log", 40, "shutdown triggered"),
        ("c.log", 42, "server started"),
    ];
    let wrappers: [fn(String) -> String; 4] = [
        |line| line,
        |line| format!("2026-03-23T10:15:00+0000 host holdfast[7]: {line}"),
        |line| json!({"MESSAGE": line, "__REALTIME_TIMESTAMP": "1774260900000000"}).to_string(),
        |line| json!({"MESSAGE": line.as_bytes()}).to_string(),
    ];
    for (wrap, is_json) in wrappers.into_iter().flat_map(|wrap| [(wrap, false), (wrap, true)]) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(folder.path().join("logs/b")).unwrap();
        for (file, second, message) in lines {
            let (path, time) = (folder.path().join("logs").join(file), format!("2026-03-23T10:15:{second}.000Z"));
            let json = json!({"@level": "info", "@message": message, "@timestamp": time}).to_string();
            let line = wrap(if is_json { json } else { format!("{time} [INFO]  core: {message}") });
            std::fs::write(&path, std::fs::read_to_string(&path).unwrap_or_default() + &line + "\n").unwrap();
        }
        let (code, _, err) = run_sim_in(folder.path(), &["new", "x.toml", "--from-logs=logs"]);
        assert_eq!(code, 0, "{err}");
        let text = std::fs::read_to_string(folder.path().join("x.toml")).unwrap();
        let scenario = holdfast_sim::scenario::parse("x.toml", &text).unwrap();
        let steps = scenario.steps.iter().filter(|step| step.kind.name != "wait").map(|step| step.summary.as_str());
        assert_eq!(steps.collect::<Vec<_>>(), ["suspend leader", "resume was-a", "stop other:was-a", "start was-c"]);
        assert_eq!(scenario.nodes, 3);
    }
}
