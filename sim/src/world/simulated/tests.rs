//! Tests of the layer over turmoil, with the toy server: its node n2 forwards reads to n1.

use http::Method;

use super::*;
use crate::cluster::http::HttpError;

const MS: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_secs(60);

pub(in crate::world) fn world(limit: Duration, latency_max: Duration) -> World {
    let settings = WorldSettings {
        seed: 7,
        sites: SiteLayout::single(2),
        limit,
        latency_max,
        log_kept: None,
        performance_multiplier: 1,
        audit: Vec::new(),
        old_release: false,
        old_version: holdfast_raft::version::OLDEST,
        kms: Some(SealConfig::First),
        dr_kms: None,
        self_init: None,
        accounts: false,
        has_plugin: false,
        stand_in: true,
        delays: DelayLevel::None,
        limits: None,
    };
    World::new(settings, TraceLog::new(None)).unwrap()
}

/// Reads a missing secret through a node, over a new connection.
async fn read(cluster: &SimCluster, node: usize) -> String {
    tokio::time::sleep(20 * MS).await;
    let http = cluster.new_client();
    let call = http.call(cluster.address(node), Method::GET, "/v1/secret/data/a", "", None);
    match tokio::time::timeout(6000 * MS, call).await {
        Ok(Ok(answer)) => answer.status.to_string(),
        Ok(Err(HttpError::Connect(error))) => format!("{:?}", error.kind()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "silence".to_string(),
    }
}

#[test]
fn a_dead_process_refuses_and_a_machine_without_power_is_silent() {
    let mut world = world(MINUTE, 4 * MS);
    let cluster = world.cluster();
    let load = async move {
        for (change, expected) in [
            (ClusterChange::Crash(vec![0]), "ConnectionRefused"),
            (ClusterChange::Start(0), "404"),
            (ClusterChange::PowerCut(vec![0]), "silence"),
            (ClusterChange::Start(0), "404"),
        ] {
            cluster.apply_change(change).await.unwrap();
            assert_eq!(read(&cluster, 0).await, expected);
        }
    };
    world.run(load).unwrap();
}

#[test]
fn lost_messages_do_not_end_a_cut_in_one_direction() {
    let mut world = world(10 * MINUTE, 4 * MS);
    let cluster = world.cluster();
    let load = async move {
        assert_eq!(read(&cluster, 1).await, "404");
        let lossy =
            ClusterChange::Degrade { nodes: vec![0], loss_millionths: 200_000, latency_max: Some(Duration::ZERO) };
        cluster.apply_change(lossy).await.unwrap();
        cluster.apply_change(ClusterChange::Cut { from: vec![1], to: vec![0] }).await.unwrap();
        for _ in 0..40 {
            assert_eq!(read(&cluster, 1).await, "500");
        }
        cluster.apply_change(ClusterChange::HealLinks).await.unwrap();
        assert_eq!(read(&cluster, 1).await, "404");
    };
    world.run(load).unwrap();
}

#[test]
fn only_long_scenarios_get_long_steps() {
    let step = |limit, latency_max| world(limit, latency_max).cluster().settings().step_duration();
    assert_eq!([step(3 * MINUTE, 20 * MS), step(4 * MINUTE, 20 * MS)], [STEP, LONG_STEP]);
    assert_eq!([step(4 * MINUTE, 2 * MS), step(4 * MINUTE, Duration::ZERO)], [2 * MS, STEP]);
}

#[test]
fn clocks_and_timers_are_exact_within_a_long_step() {
    let mut world = world(10 * MINUTE, 4 * MS);
    let clock = SimClock::new(world.cluster().trace().clone(), ClockSkew::default(), Duration::ZERO);
    let load = async move {
        let clock = Clock::new(clock);
        for wait in [MS, 2 * MS, 7 * MS, 500 * MS] {
            let before = clock.boot();
            tokio::time::sleep(wait).await;
            assert_eq!(clock.boot() - before, wait);
        }
    };
    world.run(load).unwrap();
}

#[test]
fn a_kms_gets_its_host_when_a_configuration_names_it() {
    let mut world = world(MINUTE, 4 * MS);
    let has_second = |world: &World| world.hosts.iter().any(|host| &**host == "kms-2");
    assert!(!has_second(&world));
    let cluster = world.cluster();
    world
        .run(async move { cluster.apply_change(ClusterChange::Configure(0, SealConfig::Moving)).await.unwrap() })
        .unwrap();
    assert!(has_second(&world));
}

#[test]
fn a_run_ends_at_its_limit() {
    let ended = world(100 * MS, 4 * MS).run(std::future::pending());
    assert_eq!(ended, Err(Violation::liveness("bounded-run", "the run did not end within 100ms")));

    let mut extended = world(100 * MS, 4 * MS);
    extended.cluster().extend_time_limit(50 * MS);
    let ended = extended.run(std::future::pending());
    assert_eq!(ended, Err(Violation::liveness("bounded-run", "the run did not end within 150ms")));
}
