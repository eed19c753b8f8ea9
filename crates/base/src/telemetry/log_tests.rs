use tracing_subscriber::layer::SubscriberExt;

use super::*;
use crate::runtime::real;

async fn capture_log(options: Log, events: impl Fn(&LogHandle)) -> Vec<(String, String)> {
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::real();
    let metrics = Metrics::new(runtime.clock.clone());
    let options = Log { file: Some(directory.path().join("holdfast.log")), ..options };
    let (layer, handle) = start(&options, &runtime, &metrics, false).await.unwrap();
    let guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    events(&handle);
    drop(guard);
    handle.flush(Duration::from_secs(10)).await;
    let disk = real::disk(real::offload());
    let mut files = Vec::new();
    for entry in disk.list(directory.path()).await.unwrap() {
        let bytes = disk.read(&directory.path().join(&entry.name)).await.unwrap();
        files.push((entry.name, String::from_utf8(bytes.to_vec()).unwrap()));
    }
    files
}

#[tokio::test]
async fn standard_lines() {
    let files = capture_log(Log::default(), |_| {
        tracing::info!(target: "core", nodes = 3, name = "a b", "started");
        tracing::warn!(target: "holdfast::core::seal", "line\nbreak");
        tracing::debug!(target: "core", "not shown");
        tracing::info!(target: "openraft::engine", "not shown");
        tracing::error!(target: "aws_config::credential_process", "not shown");
        tracing::error!(target: "core", token = "hvs.CAESIJabcdefghijklmnopqrst", "leak");
    })
    .await;
    let lines: Vec<&str> = files[0].1.lines().map(|line| &line[24..]).collect();
    assert_eq!(
        lines,
        [
            " [INFO]  core: started: nodes=3 name=\"a b\"",
            " [WARN]  core.seal: line\\nbreak",
            " [ERROR] core: leak: token=hvs.[redacted]",
        ]
    );
    assert!(files[0].1.starts_with("20") && files[0].1.as_bytes()[23] == b'Z', "{}", files[0].1);
}

#[test]
fn moved_modules_keep_their_part_and_name() {
    for (target, its_part, name) in [
        ("holdfast_core::request::audit", "core", "core.request.audit"),
        ("holdfast_core::request", "core", "core.request"),
        ("holdfast_core::request::pipeline::guards", "api", "api.pipeline.guards"),
        ("holdfast_node::identity::resolve", "core", "core.identity.resolve"),
        ("holdfast_node::identity::store", "identity", "identity.store"),
        ("holdfast_raft::barrier::storage_txn", "storage", "storage.txn"),
        ("holdfast_raft::barrier::txn", "barrier", "barrier.txn"),
        ("holdfast::node::seal::unseal", "node", "node.seal.unseal"),
        ("holdfast::requests", "requests", "requests"),
        ("holdfast_node::sealed", "node", "node.sealed"),
        ("request::client", "request", "request.client"),
    ] {
        assert_eq!((subsystem_of_target(target), module_name(target).as_str()), (its_part, name), "{target}");
    }
}

#[test]
fn loggers_have_their_released_names() {
    for (target, name) in [
        ("holdfast_backend::rotation::root_key", "backend.root_key"),
        ("holdfast_backend::policy::acl", "policy.acl"),
        ("holdfast_base::telemetry::otlp", "telemetry.otlp"),
        ("holdfast_config::listener", "config.listener"),
        ("holdfast_config::template", "template"),
        ("holdfast_core", "core"),
        ("holdfast_core::api::sys", "api.sys"),
        ("holdfast_backup::schedule", "core.snapshots.schedule"),
        ("holdfast_engines::pki::acme", "engines.pki.acme"),
        ("holdfast_http::tls", "http.tls"),
        ("holdfast_kv::kv2", "engines.kv2"),
        ("holdfast_logins::ldap", "auth.ldap"),
        ("holdfast_node::admit", "node.admit"),
        ("holdfast_node::identity::cache", "core.identity"),
        ("holdfast_node::object_store::s3", "objects.s3"),
        ("holdfast_node::replication::pull", "replication.pull"),
        ("holdfast_node::seal::kms", "seal.kms"),
        ("holdfast_node::unseal::driver", "node.seal.driver"),
        ("holdfast_node::unseal::shares", "node.seal.unseal"),
        ("holdfast_outbound::aws", "aws"),
        ("holdfast_outbound::pool", "outbound.pool"),
        ("holdfast_raft::barrier::storage_txn", "storage.txn"),
        ("holdfast_raft::identity", "raft.identity"),
    ] {
        assert_eq!(module_name(target), name, "{target}");
    }
}

#[test]
fn only_crates_of_the_server_lose_their_name() {
    for (target, its_part, name) in [
        ("holdfast_raft::log", "raft", "raft.log"),
        ("holdfast_core::request::lockout", "core", "core.request.lockout"),
        ("holdfast_sim::server", "holdfast_sim", "holdfast_sim.server"),
        ("holdfast_chaos::http", "holdfast_chaos", "holdfast_chaos.http"),
        ("holdfast_load::config", "holdfast_load", "holdfast_load.config"),
        ("openraft::core", "openraft", "openraft.core"),
        ("holdfast", "holdfast", "holdfast"),
    ] {
        assert_eq!((subsystem_of_target(target), module_name(target).as_str()), (its_part, name), "{target}");
    }
}

#[tokio::test]
async fn level_of_core_covers_the_steps_of_requests() {
    let files = capture_log(Log::default(), |handle| {
        handle.override_level(Some("core"), Some(Level::Debug));
        tracing::debug!(target: "holdfast_core::request::lockout", "a step");
        tracing::debug!(target: "holdfast_core::jobs", "a job");
        tracing::debug!(target: "holdfast_core::request::pipeline", "not shown");
        tracing::debug!(target: "holdfast::node::seal::unseal", "not shown");
    })
    .await;
    let lines: Vec<&str> = files[0].1.lines().map(|line| &line[24..]).collect();
    assert_eq!(lines, [" [DEBUG] core.request.lockout: a step", " [DEBUG] core.jobs: a job"]);
}

#[tokio::test]
async fn json_lines() {
    let options = Log { format: LogFormat::Json, ..Log::default() };
    let files = capture_log(options, |_| tracing::info!(target: "core", nodes = 3, "a \"b\"")).await;
    let mut line: serde_json::Value = serde_json::from_str(&files[0].1).unwrap();
    line["@timestamp"].take();
    assert_eq!(
        line,
        serde_json::json!({"@level": "info", "@message": "a \"b\"", "@module": "core", "@timestamp": null, "nodes": "3"})
    );
}

#[tokio::test]
async fn files_are_rotated_and_old_ones_removed() {
    let options = Log { rotate_bytes: 100, rotate_max_files: Some(2), ..Log::default() };
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::real();
    let metrics = Metrics::new(runtime.clock.clone());
    let options = Log { file: Some(directory.path().join("holdfast.log")), ..options };
    let (layer, handle) = start(&options, &runtime, &metrics, false).await.unwrap();
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    for number in 0..5 {
        tracing::info!(target: "core", number, "a line that is long enough to fill more than half of a file");
        handle.flush(Duration::from_secs(10)).await;
    }
    let names = |entries: Vec<crate::runtime::disk::DirEntry>| entries.into_iter().map(|e| e.name).collect::<Vec<_>>();
    let entries = names(runtime.disk.list(directory.path()).await.unwrap());
    assert_eq!(entries.len(), 3, "{entries:?}");
    assert!(entries.contains(&"holdfast.log".to_string()));
    let text = runtime.disk.read(&directory.path().join("holdfast.log")).await.unwrap();
    assert!(String::from_utf8_lossy(&text).contains("number=4"));

    // logrotate does the same: it renames the file and then sends SIGHUP.
    let moved = directory.path().join("moved");
    runtime.disk.rename(&directory.path().join("holdfast.log"), &moved).await.unwrap();
    handle.reopen();
    tokio::time::sleep(Duration::from_millis(50)).await;
    tracing::info!(target: "core", "after");
    handle.flush(Duration::from_secs(10)).await;
    let text = runtime.disk.read(&directory.path().join("holdfast.log")).await.unwrap();
    assert!(String::from_utf8_lossy(&text).contains("after"));
}

/// Programs that ship logs read the file as members of its group, or from a pipe.
#[tokio::test]
async fn group_members_and_pipes_can_read_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::real();
    let log_to = async |name: &str| {
        let options = Log { file: Some(directory.path().join(name)), ..Log::default() };
        let (layer, handle) = start(&options, &runtime, &Metrics::new(runtime.clock.clone()), false).await.unwrap();
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        tracing::info!(target: "core", "first");
        handle.flush(Duration::from_secs(10)).await;
        // logrotate's copytruncate empties the file like this.
        if name == "file" {
            let file = runtime
                .disk
                .open(&directory.path().join(name), crate::runtime::disk::FileOptions::WRITE)
                .await
                .unwrap();
            file.set_len(0).await.unwrap();
        }
        tracing::info!(target: "core", "second");
        handle.flush(Duration::from_secs(10)).await;
    };
    log_to("file").await;
    let file = directory.path().join("file");
    let text = runtime.disk.read(&file).await.unwrap();
    assert!(text.starts_with(b"20") && text.ends_with(b"second\n"), "{text:?}");
    assert_eq!(rustix::fs::stat(&file).unwrap().st_mode & 0o777, 0o640);

    let pipe = directory.path().join("pipe");
    let fifo = rustix::fs::FileType::Fifo;
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, fifo, 0o600.into(), 0).unwrap();
    // Keeps the pipe open until the lines are read.
    let end = runtime.disk.open(&pipe, crate::runtime::disk::FileOptions::default()).await.unwrap();
    log_to("pipe").await;
    let reader = runtime.disk.open(&pipe, crate::runtime::disk::FileOptions::READ).await.unwrap();
    drop(end);
    let text = String::from_utf8(reader.read_to_end().await.unwrap().to_vec()).unwrap();
    assert!(text.contains("first") && text.contains("second"), "{text}");
}

/// A daily SIGHUP must not prevent the rotation by age. No rotated file is kept if the limit is none.
#[tokio::test]
async fn a_reopened_file_keeps_its_age() {
    let age = Duration::from_millis(50);
    for (keep, expected) in [(None, 2), (Some(0), 1)] {
        let options = Log { rotate_duration: age, rotate_max_files: keep, ..Log::default() };
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::real();
        let options = Log { file: Some(directory.path().join("holdfast.log")), ..options };
        let (layer, handle) = start(&options, &runtime, &Metrics::new(runtime.clock.clone()), false).await.unwrap();
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        tracing::info!(target: "core", "before");
        handle.flush(Duration::from_secs(10)).await;
        tokio::time::sleep(age).await;
        handle.reopen();
        tokio::time::sleep(Duration::from_millis(10)).await;
        tracing::info!(target: "core", "after");
        handle.flush(Duration::from_secs(10)).await;
        assert_eq!(runtime.disk.list(directory.path()).await.unwrap().len(), expected);
    }
}

#[test]
fn levels_have_names_and_numbers() {
    for level in [Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace] {
        assert_eq!((Level::parse(&level.name().to_uppercase()), Level::from_byte(level as u8)), (Ok(level), level));
    }
    assert!(Level::parse("loud").is_err());
}

#[test]
fn tokens_are_removed() {
    let cut = |text: &str| redact_tokens(text.to_string());
    assert_eq!(
        cut("x hvs.abcdefghijklmnopqrstuvwx y hvb.AAAAAAAAAAAAAAAAAAAAAAAA"),
        "x hvs.[redacted] y hvb.[redacted]"
    );
    assert_eq!(cut("hv hvs. hvs.short hvé"), "hv hvs. hvs.short hvé");
    assert_eq!(cut("auth/token/renew/my own id"), "auth/token/renew/[hidden]");
    assert_eq!(cut("at auth/token/lookup/mine: too slow"), "at auth/token/lookup/[hidden]: too slow");
    assert_eq!(cut("auth/token/lookup-self"), "auth/token/lookup-self");
}
