//! Tests of the simulator: the toy server passes, and two runs of a seed are equal; its planted bugs are found; exit
//! codes name the class of a violation.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "outside the simulation: it starts processes")]
#![allow(clippy::unwrap_used, reason = "a test")]

mod incidents;
mod journal;

use std::path::Path;
use std::process::{Command, Output};

fn run_sim(arguments: &[&str]) -> (i32, String, String) {
    run_sim_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), arguments)
}

fn run_sim_in(folder: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-sim"));
    let output: Output = command.args(arguments).current_dir(folder).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_toy_server_passes_and_its_runs_are_equal() {
    let (code, out, _) = run_sim(&["run", "power-loss", "--seed", "7", "--stand-in"]);
    let last = out.lines().last().unwrap();
    assert_eq!(code, 0, "{out}");
    assert!(last.starts_with("scenario=power-loss seed=7 sim_seconds=") && last.ends_with(" ok"), "{last}");
    let (code, out, _) = run_sim(&["verify", "power-loss", "--seed", "7", "--stand-in"]);
    assert_eq!(code, 0, "{out}");
    assert!(out.contains(last), "a digest must not depend on where the trace goes:\n{out}\n{last}");
}

#[test]
fn a_rotation_of_the_batch_key_explains_refusals_in_other_rounds() {
    let folder = tempfile::tempdir().unwrap();
    let scenario = r#"
        name = "rotation"
        about = "One round rotates the key of batch tokens while other rounds use theirs"
        load = { clients = 0 }
        objects = { clients = 4, pause_max = "30ms", kinds = ["batch-token", "upper-member"] }
        step = [{ do = "wait", for = "2s" }]
    "#;
    std::fs::write(folder.path().join("rotation.toml"), scenario).unwrap();
    let (code, out, err) = run_sim_in(folder.path(), &["sweep", "rotation.toml", "--seeds", "1..4"]);
    assert_eq!(code, 0, "{out}{err}");
}

#[test]
fn seeds_differ() {
    let digest = |seed| run_sim(&["run", "power-loss", "--seed", seed, "--stand-in"]).1;
    assert_ne!(digest("1").split("digest=").nth(1), digest("2").split("digest=").nth(1));
}

#[test]
fn each_planted_bug_of_the_toy_server_is_found() {
    let folder = tempfile::tempdir().unwrap();
    let into = folder.path().to_str().unwrap();
    for mutant in ["stand-in-skip-sync", "stand-in-ack-first", "stand-in-stale-read"] {
        let planted = ["--stand-in", "--mutant", mutant, "--into", into];
        let (code, out, _) = run_sim(&[&["sweep", "power-loss", "--seeds", "1..6"], &planted[..]].concat());
        assert_eq!(code, 11, "{mutant}: {out}");
        assert!(
            out.contains("VIOLATION safety") && out.contains("replay: holdfast-sim run power-loss --seed"),
            "{out}"
        );
    }
}

#[test]
fn a_failure_is_kept_replayed_explained_and_shrunk() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let planted = ["--stand-in", "--mutant", "stand-in-skip-sync"];
    let into = path("");
    let (code, out, _) =
        run_sim(&[&["sweep", "power-loss", "--seeds", "1..3", "--into", &into], &planted[..]].concat());
    assert_eq!(code, 11, "{out}");
    let kept = out.lines().find_map(|line| line.trim().strip_prefix("folder: ")).unwrap().to_string();
    let page = std::fs::read_to_string(format!("{kept}/incident.html")).unwrap();
    assert!(page.contains("without power") && page.contains("durable"), "{page}");

    let (code, out, err) = run_sim(&["replay", &kept]);
    assert!(code == 11 && out.ends_with("same result as before\n"), "{out}{err}");
    let (_, out, _) = run_sim(&["replay", &kept, "--trace", "-"]);
    assert!(out.contains("world verdict violations=") && out.ends_with("same result as before\n"), "{out}");
    let (code, out, err) = run_sim(&["explain", &kept]);
    assert!(code == 0 && out.contains("== line") && out.contains("!! the first violation"), "{out}{err}");
    let (code, out, err) = run_sim(&["shrink", &kept, "--seeds", "3", "--into", &path("small")]);
    assert_eq!(code, 0, "{out}{err}");
    let steps = |text: &str| text.matches("[[step]]").count();
    let before = std::fs::read_to_string(format!("{kept}/power-loss.toml")).unwrap();
    assert!(steps(&out) < steps(&before) && out.contains("VIOLATION safety durable"), "{out}");
}

#[test]
fn new_creates_a_scenario_and_overwrites_none() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("mine.toml").display().to_string();
    let (code, _, err) = run_sim(&["new", &path]);
    assert_eq!(code, 0, "{err}");
    assert_eq!(std::fs::read_to_string(folder.path().join("schema.json")).unwrap(), run_sim(&["schema"]).1);
    let (code, out, err) = run_sim(&["run", &path, "--seed", "1", "--stand-in"]);
    // The toy server has no failover, so the run may fail. The test only checks that there was a run.
    assert!(out.contains("scenario=mine seed=1") && code != 14, "{out}{err}");
    let (code, _, err) = run_sim(&["new", &path]);
    assert!(code == 14 && err.contains("exists"), "{err}");
}

#[test]
fn faults_beyond_the_atlas_are_no_verdict_on_the_server() {
    let (code, out, _) = run_sim(&["run", "beyond-the-atlas", "--seed", "1", "--stand-in"]);
    assert_eq!(code, 14, "{out}");
    assert!(out.contains("VIOLATION harness") && out.contains("fault atlas"), "{out}");
}

#[test]
fn wrong_command_lines_and_scenarios_have_the_class_harness() {
    let (code, _, err) = run_sim(&["run", "no-such", "--seed", "1"]);
    assert_eq!(code, 14);
    assert!(err.contains("no scenario `no-such`"), "{err}");
    let (code, _, err) = run_sim(&["sweep", "power-loss", "--seeds", "many"]);
    assert_eq!(code, 14, "{err}");
}

#[test]
fn an_unknown_planted_bug_is_an_error() {
    for command in ["run", "verify", "explain", "shrink", "sweep"] {
        let seed = if command == "sweep" { "--seeds=1..2" } else { "--seed=1" };
        let (code, out, err) = run_sim(&[command, "power-loss", seed, "--mutant", "skip-sync"]);
        assert!(
            code == 14 && out.is_empty() && err.contains("the nearest name is `skip-fsync`"),
            "{command}: {out}{err}"
        );
    }
    for name in holdfast_sim::scenario::planted_bug_names() {
        assert_eq!(holdfast_sim::program::check_mutant(Some(&name)), Ok(()));
    }
}

#[test]
fn scenarios_are_built_in_and_own_files_come_first() {
    let folder = tempfile::tempdir().unwrap();
    let here = |arguments: &[&str]| run_sim_in(folder.path(), arguments);
    let built_in = here(&["list"]);
    assert_eq!(built_in, run_sim(&["list"]));
    let run = ["run", "power-loss", "--seed", "1", "--stand-in"];
    assert_eq!(here(&run), run_sim(&run));

    assert_eq!(here(&["new", "mine"]).1, "scenarios/mine.toml\n");
    let (code, _, err) = here(&["new", "power-loss"]);
    assert!(code == 14 && err.contains("choose another name"), "{err}");
    assert_eq!(here(&["new", "power-loss.toml"]).0, 0);
    std::fs::rename(folder.path().join("power-loss.toml"), folder.path().join("scenarios/power-loss.toml")).unwrap();
    let (_, out, _) = here(&["list"]);
    assert_eq!(out.lines().count(), built_in.1.lines().count() + 1);
    assert_eq!(out.matches("Describe the fault").count(), 2, "{out}");
    let (_, _, err) = here(&["sweep", "power-loss", "--seeds=1..2", "--stand-in"]);
    assert!(err.contains("scenarios/power-loss.toml runs instead of the built-in scenario"), "{err}");
}

#[test]
fn of_two_files_with_one_name_none_is_dropped() {
    let folder = tempfile::tempdir().unwrap();
    let here = |arguments: &[&str]| run_sim_in(folder.path(), arguments);
    assert_eq!((here(&["new", "scenarios/a/x.toml"]).0, here(&["new", "scenarios/b/x.toml"]).0), (0, 0));
    std::fs::write(folder.path().join("scenarios/a/x.toml"), "broken").unwrap();
    let (code, _, err) = here(&["list"]);
    assert!(code == 14 && err.contains("scenarios/a/x.toml"), "{err}");
    let (code, _, err) = here(&["run", "x", "--seed=1"]);
    assert!(code == 14 && err.contains("have the same name"), "{err}");
}

#[test]
fn wrong_input_is_not_reported_as_a_violation() {
    let folder = tempfile::tempdir().unwrap();
    let refused = |arguments: &[&str], words: &str| {
        let (code, out, err) = run_sim_in(folder.path(), arguments);
        assert!(code == 14 && err.contains(words) && !format!("{out}{err}").contains("VIOLATION"), "{out}{err}");
    };
    refused(&["explain", "no-such", "--seed=1"], "no scenario `no-such`");
    refused(&["shrink", "no-such", "--seed=1"], "no scenario `no-such`");
    refused(&["sweep", "power-loss", "--for=0s"], "--for");
    let case = "scenario = \"lost.toml\"\nseed = \"1\"\n";
    std::fs::write(folder.path().join("case.toml"), case).unwrap();
    refused(&["replay", "."], "lost.toml");
    std::fs::write(folder.path().join("case.toml"), format!("{case}extra = \"--stand-in\"\n")).unwrap();
    refused(&["replay", "."], "extra: expected a list");
}

#[test]
fn shards_write_junit_files_and_keep_failures() {
    let folder = tempfile::tempdir().unwrap();
    let here = |arguments: &[&str]| run_sim_in(folder.path(), arguments);
    let read = |path: &str| std::fs::read_to_string(folder.path().join(path)).unwrap();
    let sweep = ["sweep", "power-loss", "--seeds", "1..4", "--stand-in", "--junit", "results/junit.xml", "--shard"];

    let (code, out, err) = here(&[&sweep[..], &["1/2"]].concat());
    assert!(code == 0 && out.contains("summary: 1 of 1 runs passed, 0 failed"), "{out}{err}");
    assert!(read("results/junit.xml").contains("name=\"power-loss seed 2\""));

    let (code, out, err) = here(&[&sweep[..], &["2/2", "--mutant", "stand-in-stale-read"]].concat());
    assert!(code == 11 && out.contains("summary: 0 of 2 runs passed, 2 failed"), "{out}{err}");
    let junit = read("results/junit.xml");
    assert!(junit.contains("tests=\"2\" failures=\"2\"") && junit.contains("folder: failures/power-loss-3"), "{junit}");

    let (code, ..) = here(&[&sweep[..], &["3/2"]].concat());
    assert_eq!((code, read("results/junit.xml").as_str()), (14, ""), "a refused sweep leaves no earlier results");

    let (_, out, _) = here(&["replay", "failures/power-loss-3"]);
    assert!(!out.contains("another program"), "{out}");
    let case = read("failures/power-loss-3/case.toml");
    let older = case.replace(concat!("program = \"", env!("CARGO_PKG_VERSION")), "program = \"0.0.1");
    std::fs::write(folder.path().join("failures/power-loss-3/case.toml"), older).unwrap();
    let (code, out, _) = here(&["replay", "failures/power-loss-3"]);
    assert!(code == 11 && out.starts_with("another program wrote this folder") && out.contains("0.0.1 ("), "{out}");
}

#[test]
fn a_sweep_that_cannot_report_or_has_no_seeds_does_not_start() {
    for wrong in [
        ["--shard", "3/2"],
        ["--shard", "50/99"],
        ["--seeds", "5..5"],
        ["--marks", "Cargo.toml"],
        ["--junit", "Cargo.toml/junit.xml"],
    ] {
        let (code, out, err) = run_sim(&[&["sweep", "power-loss"], &wrong[..]].concat());
        assert!(code == 14 && out.is_empty() && err.contains(&wrong.join(" ")), "{out}{err}");
    }
}

#[test]
fn a_draft_from_a_configuration_runs_and_has_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let config = r#"
        storage "raft" {
            path = "/opt/vault/data"
            performance_multiplier = 2
            retry_join { leader_api_addr = "https://private-b:8200" }
            retry_join { leader_api_addr = "https://private-c:8200" }
        }
        listener "tcp" { tls_disable = true }
        api_addr = "https://private-a:8200"
        cluster_addr = "https://private-a:8201"
        seal "transit" {
            address = "https://private-kms:8200"
            token = "private-token"
            key_name = "private-key"
            mount_path = "transit/"
        }
        audit "file" "log" { options { file_path = "/private/audit.log" } }
    "#;
    std::fs::write(folder.path().join("vault.hcl"), config).unwrap();
    let (code, _, err) = run_sim_in(folder.path(), &["new", "ours", "--from-config", "vault.hcl"]);
    assert_eq!(code, 0, "{err}");
    let text = std::fs::read_to_string(folder.path().join("scenarios/ours.toml")).unwrap();
    assert!(text.contains("nodes = 3\nkms = \"first\"\nperformance_multiplier = 2\naudit = [\"file\"]\n"), "{text}");
    assert!(text.contains("stands for the seal transit") && !text.contains("private"), "{text}");
    let (code, out, err) = run_sim_in(folder.path(), &["run", "ours", "--seed", "1"]);
    assert_eq!(code, 0, "{out}{err}");
}

#[test]
fn every_mark_has_a_line_with_a_scenario_of_ci() {
    let marks = holdfast_sim::sweep::MarkCoverage::new(
        holdfast_sim::program::MARKS,
        Some(include_str!("../../scenarios/marks.txt")),
    );
    let marks = marks.unwrap();
    assert!(marks.scenarios().count() > 20);
    for scenario in marks.scenarios() {
        assert!(holdfast_sim::scenario::is_built_in(scenario), "{scenario} is not in scenarios/");
    }
}

#[test]
fn every_scenario_parses() {
    let (code, out, err) = run_sim(&["list"]);
    assert_eq!(code, 0, "{err}");
    assert!(out.lines().count() >= 15, "{out}");
}

#[test]
fn a_soak_prints_a_fresh_seed_and_runs_it() {
    let folder = tempfile::tempdir().unwrap();
    let first_seed = || {
        let (_, out, err) =
            run_sim_in(folder.path(), &["soak", "power-loss", "--for=1us", "--stand-in", "--junit=j.xml"]);
        let seed = out.strip_prefix("first seed: ").expect(&err).split(' ').next().unwrap().to_string();
        let junit = std::fs::read_to_string(folder.path().join("j.xml")).unwrap();
        assert!(junit.contains(&format!("power-loss seed {seed}")), "{junit}");
        seed
    };
    assert_ne!(first_seed(), first_seed());
}

#[test]
fn a_soak_takes_hours_and_ends_at_the_last_seed() {
    let (folder, seed) = (tempfile::tempdir().unwrap(), format!("--seed={}", u64::MAX));
    let (code, out, err) = run_sim_in(folder.path(), &["soak", "power-loss", "--for=8h", &seed, "--stand-in"]);
    assert!(code == 0 && out.contains("1 of 1 runs passed"), "{out}{err}");
}

#[test]
fn zero_jobs_are_refused() {
    for command in ["soak", "reproduce"] {
        let (code, _, err) = run_sim(&[command, "missing", "--jobs=0"]);
        assert!(code != 0 && err.contains("--jobs") && err.contains("must be a number above 0"), "{err}");
    }
}

#[test]
fn a_soak_keeps_and_shrinks_its_failure() {
    let folder = tempfile::tempdir().unwrap();
    let soak = ["soak", "power-loss", "--for=1us", "--seed=3", "--stand-in", "--mutant=stand-in-stale-read"];
    let (code, out, err) = run_sim_in(folder.path(), &soak);
    assert!(code == 11 && out.contains("folder: failures/power-loss-3"), "{out}{err}");
    let shrunk = out.lines().last().unwrap().strip_prefix("folder: ").expect(&out);
    assert!(shrunk.starts_with("failures/shrunk/"), "{out}");
    assert_eq!(run_sim_in(folder.path(), &["replay", shrunk]).0, 11);
}

#[test]
fn a_sweep_lists_its_coverage_only_on_request() {
    let sweep = ["sweep", "power-loss", "--seeds=1..2", "--stand-in", "--coverage"];
    assert!(run_sim(&sweep).1.contains("power-cut"));
    assert!(!run_sim(&sweep[..4]).1.contains("power-cut"));
}

/// Runs a scenario with these keys on the toy server.
fn run_keys(keys: &str) -> (i32, String, String) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("x.toml"), format!("name = 'x'\nabout = 'y'\n{keys}\n")).unwrap();
    run_sim_in(folder.path(), &["run", "x.toml", "--seed=1", "--stand-in"])
}

#[test]
fn a_step_that_breaks_nothing_gets_a_warning() {
    let (code, out, err) = run_keys(
        "step = [{ do = 'kms-down' }, { do = 'kms-up' }, { do = 'full-audit-disk', who = 'all' },
        { do = 'repeat', times = '1', steps = [{ do = 'deaf-collector', who = 'all' }, { do = 'services-down' }] }]",
    );
    assert_eq!((code, err.lines().count()), (0, 4), "{out}{err}");
    assert!(err.starts_with("warning: x, line 3: `kms-down` breaks nothing without a seal"), "{err}");
    assert_eq!(run_sim(&["list"]).2, "", "no built-in scenario has such a step");
}

#[test]
fn waits_beyond_the_limit_are_no_verdict_on_the_server() {
    let (code, out, err) = run_keys("step = [{ do = 'wait', for = '1s' }, { do = 'wait', for = '179s' }]");
    assert!(code == 14 && out.contains("waits for 180s, but its `limit` is 180s"), "{out}{err}");
}

#[test]
fn the_timeline_shows_sealed_nodes_and_the_time_of_an_exit() {
    let trace = "[0] world world scenario=x seed=1 nodes=1\n[0] n1 node start 1\n[1] n1 raft role term=1 role=learner\n\
        [5] n1 core unsealed\n[7] n1 core sealed\n[8] n1 raft role term=2 role=follower\n[9] n1 node exit damaged\n\
        [70] world violation safety honest-recovery: n1 ended by itself: damaged\n";
    let timeline = holdfast_sim::explain::Timeline::from_trace(trace).unwrap();
    let spans: Vec<_> = timeline.spans.iter().map(|span| (span.kind, span.from)).collect();
    assert_eq!(spans, [("sealed", 0), ("learner", 5), ("sealed", 7), ("down", 9)]);
    assert_eq!(timeline.first_violation, Some(9));
    let trace = trace.replace("n1 ended by itself: damaged", "n1 at 2 ms: vote");
    assert_eq!(holdfast_sim::explain::Timeline::from_trace(&trace).unwrap().first_violation, Some(2_000_000));
}

#[test]
fn a_number_of_cases_does_not_depend_on_the_number_of_processes() {
    let folder = tempfile::tempdir().unwrap();
    let counts = ["--jobs=1", "--jobs=3"].map(|jobs| {
        let (code, out, err) = run_sim_in(folder.path(), &["search", "script+recovery+", "--cases=7", jobs]);
        // The plain run of the script comes on top.
        assert!(code == 0 && err.contains("summary: 0 of 8 cases failed"), "{out}{err}");
        Vec::from_iter(err.lines().filter_map(|line| Some(line.split_once(" cases")?.0.to_string())))
    });
    assert_eq!(counts[0], counts[1]);
}

#[test]
fn a_search_finds_keeps_and_replays_a_race_without_a_scenario() {
    let folder = tempfile::tempdir().unwrap();
    let search = ["search", "script+recovery+", "--all", "--mutant=recovery-takes-used-path"];
    let (code, out, err) = run_sim_in(folder.path(), &search);
    assert!(code == 11 && out.contains("VIOLATION safety"), "{out}{err}");
    let kept = out.lines().find_map(|line| line.trim().strip_prefix("folder: ")).unwrap();
    let (code, out, err) = run_sim_in(folder.path(), &["replay", kept]);
    assert!(code == 11 && out.ends_with("same result as before\n"), "{out}{err}");
    let (code, _, err) = run_sim_in(folder.path(), &["search", "script+recovery+plain", "script+recovery+99"]);
    assert!(code == 14 && err.contains("no case has such a name"), "{err}");
}

#[test]
fn a_case_that_disturbs_nothing_fails() {
    let folder = tempfile::tempdir().unwrap();
    let (code, out, err) = run_sim_in(folder.path(), &["run", "script+entities+2+crash", "--seed=1"]);
    assert!(code != 0 && format!("{out}{err}").contains("line 2 has no point"), "{out}{err}");
}

#[test]
fn the_deletion_of_a_rotated_key_does_not_forget_the_next_one() {
    let (folder, run) = (tempfile::tempdir().unwrap(), ["run", "script+aws-login+7+rival-6", "--seed=1"]);
    let (code, out, err) = run_sim_in(folder.path(), &run);
    assert_eq!(code, 0, "{out}{err}");
    let (code, out, err) = run_sim_in(folder.path(), &[&run[..], &["--mutant=undo-overwrites-newer-record"]].concat());
    assert!(code == 11 && out.contains("serial-run"), "{out}{err}");
}

#[test]
fn a_scenario_takes_the_durations_and_encodings_of_the_server() {
    let folder = tempfile::tempdir().unwrap();
    let text = "\u{feff}name = 'x'\r\nabout = 'y'\r\nlimit = '1h'\r\nstep = [{ do = 'wait', for = '0.5s..1.5s' }]\r\n";
    std::fs::write(folder.path().join("x.toml"), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())
        .unwrap();
    let (code, out, err) = run_sim_in(folder.path(), &["run", "x.toml", "--seed=1", "--stand-in"]);
    assert_eq!(code, 0, "{out}{err}");
}

#[test]
fn an_unknown_node_gets_the_list_of_choices() {
    for who in ["n1,n2", "Leader", "vault-1", "n7"] {
        let (code, _, err) = run_keys(&format!("step = [{{ do = 'crash', who = '{who}' }}]"));
        assert!(code == 14 && err.contains("expected all, leader, follower, any, quorum, one node from n1"), "{err}");
    }
}

#[test]
fn a_failed_step_names_its_line_and_its_time() {
    let folder = tempfile::tempdir().unwrap();
    let text = "name = 'x'\nabout = 'y'\nstep = [{ do = 'start-probe' }, { do = 'repeat', times = '1', steps = [\n\
        { do = 'expect-outage', for = '1h' },\n{ do = 'wait', for = '2s' }] }]\n";
    std::fs::write(folder.path().join("x.toml"), text).unwrap();
    let (code, out, err) = run_sim_in(folder.path(), &["run", "x.toml", "--seed=1", "--stand-in", "--trace=trace"]);
    assert!(code == 12 && out.contains("expected-outage") && out.contains("(line 4 of the scenario"), "{out}{err}");
    let trace = std::fs::read_to_string(folder.path().join("trace")).unwrap();
    let timeline = holdfast_sim::explain::Timeline::from_trace(&trace).unwrap();
    let step = timeline.spans.iter().find(|span| span.kind == "step" && span.text.contains("expect-outage")).unwrap();
    assert!((step.from..=step.to + 1_000_000).contains(&timeline.first_violation.unwrap()), "{out}");
}

#[test]
fn a_closed_output_causes_no_panic() {
    let run = "run power-loss --seed=1 --stand-in --log=trace";
    let sweep = "sweep power-loss --seeds=1..2 --stand-in";
    let printing = ["list", "schema", "draw --seed=1", "new --steps", run, sweep].map(|line| (line, 141));
    for (line, code) in printing.into_iter().chain([("--help", 0), ("run no-such --seed=1", 14)]) {
        let closed = || std::io::pipe().unwrap().1;
        let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-sim"));
        let status = command.args(line.split(' ')).stdout(closed()).stderr(closed()).status().unwrap();
        assert_eq!(status.code(), Some(code), "{line}");
    }
}
