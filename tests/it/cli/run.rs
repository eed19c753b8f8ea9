//! `holdfast run`, and the `.env` files that fill its secrets.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::user::User;
use crate::agent::proxy::give_accounts;
use crate::engines::database::Postgres;
use crate::support::agent::create_approle;
use crate::support::process::{Running, wait_for_text};
use crate::support::{Cluster, assert_contains_all, poll_until};

fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    cluster.active().http("POST", path, &cluster.root, &body).ok()
}

fn put(cluster: &Cluster, name: &str, data: Value) {
    post(cluster, &format!("secret/data/{name}"), json!({ "data": data }));
}

/// Returns `run` with these flags, for a script of the shell.
fn script(user: &User, flags: &str, script: &str) -> Command {
    let words = ["run"].into_iter().chain(flags.split(' ')).chain(["--", "sh", "-c", script]);
    user.command(&Vec::from_iter(words))
}

#[track_caller]
fn output(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn a_file_reaches_a_program_in_two_commands() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    let text = "\u{feff}# shop\r\nexport HOST=db # why\r\nPASSWORD=p$ss\"\r\nKEY='one\r\ntwo'\r\n";
    for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        std::fs::write(user.home.join(".env"), bytes).expect("a file");
        user.ok(&["kv", "put", "-format-in=env", "secret/common", "@.env"]);
        let printed = output(&mut script(&user, "-path=secret/common", r#"printf %s "$HOST|$PASSWORD|$KEY""#));
        assert_eq!(printed, "db|p$ss\"|one\ntwo");
    }
    assert_contains_all(&user.error(&["kv", "put", "secret/common", "@.env"]), &["-format-in=env"]);

    user.ok(&["kv", "put", "-format-in=env", "secret/data/common", "@.env", "HOST=inner"]);
    assert_eq!(output(&mut script(&user, "-path=secret/data/common", "echo $HOST")), "inner\n");

    post(&cluster, "sys/mounts/plain", json!({ "type": "kv" }));
    post(&cluster, "plain/dev", json!({ "HOST": "dev", "port": 5432, "data": { "a": 1 }, "gone": null }));
    let flags = "-path=secret/common -path=plain/dev -path=DB_=plain/dev";
    let mut command =
        script(&user, flags, r#"echo "$HOST $PASSWORD $port $DB_PORT $data ${gone-unset} ${VAULT_TOKEN-unset}""#);
    assert_eq!(output(command.env("VAULT_TOKEN", &cluster.root)), "dev p$ss\" 5432 5432 {\"a\":1} unset unset\n");
}

#[test]
fn a_generated_configuration_works_with_only_the_variable() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "app", json!({ "a": "b" }));
    user.ok(&["agent", "generate-config", "-type=env-template", "-path=secret/app", "-exec=sh -c 'echo $APP_A >out'"]);
    std::fs::remove_file(user.home.join(".vault-token")).expect("a file");
    let agent = user.command(&["agent", "-config=agent.hcl"]).env("VAULT_TOKEN", &cluster.root).spawn();
    assert_eq!(Running(agent.expect("it starts")).wait_for_exit(), Some(0));
    wait_for_text(&user.home.join("out"), "b");
}

#[test]
fn an_exported_file_is_read_back_and_runs_nothing() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    let values = ["", "plain", " a b ", "$(touch ran)", "it's `touch ran` \\n \"$HOME\"\\", "a\r\nb\n", "~", "#é"];
    let data = Value::from_iter(values.iter().enumerate().map(|(at, value)| (format!("V{at}"), *value)));
    put(&cluster, "a", data.clone());
    std::fs::write(user.home.join("a.env"), user.ok(&["kv", "get", "-format=env", "secret/a"])).expect("a file");
    put(&cluster, "b", json!({}));
    user.ok(&["kv", "patch", "-format-in=env", "secret/b", "@a.env"]);
    assert_eq!(user.json(&["kv", "get", "-format=json", "-field=data", "secret/b"]), data);
    for shell in ["sh", "bash"] {
        let print = r#". ./a.env; printf '%s|' "$V0" "$V1" "$V2" "$V3" "$V4" "$V5" "$V6" "$V7""#;
        assert_eq!(output(Command::new(shell).args(["-c", print]).current_dir(&user.home)), values.join("|") + "|");
    }
    assert!(!user.home.join("ran").exists());
    let full = std::fs::File::create("/dev/full").expect("a device");
    assert!(!user.command(&["kv", "get", "-format=env", "secret/a"]).stdout(full).status().expect("it runs").success());
    assert_contains_all(&user.error(&["kv", "put", "-format=env", "secret/c", "a=b"]), &["kv get"]);
    assert_contains_all(&user.error(&["kv", "patch", "secret/a", "V1=-"]), &["standard input is empty"]);
    assert_eq!(user.ok(&["kv", "get", "-field=V1", "secret/a"]), "plain");
}

#[test]
fn output_on_a_full_disk_fails_and_keys_go_to_standard_error() {
    let keys = r#"{"keys":["00"],"keys_base64":["the-share"],"root_token":"the-token"}"#;
    for (line, answers, expected) in [
        ("read -field=a kv/a", vec![(200, r#"{"data":{"a":"the-share"}}"#)], false),
        ("operator init -format=json", vec![(404, "{}"), (200, keys)], true),
    ] {
        let server = crate::support::mock_server::MockServer::start(&answers);
        let mut command = Command::new(crate::support::tested_program());
        command
            .args(line.split(' '))
            .env_clear()
            .envs(crate::support::NO_METADATA)
            .env("VAULT_ADDR", &server.address)
            .env("VAULT_TOKEN", "t");
        let done = command.stdout(std::fs::File::create("/dev/full").expect("a device")).output().expect("it runs");
        let said = String::from_utf8_lossy(&done.stderr);
        assert_contains_all(&said, &["Error writing the output"]);
        assert_eq!((done.status.code(), said.contains("the-share")), (Some(1), expected), "{said}");
    }
}

#[test]
fn a_sighup_does_not_end_a_server_that_reads_its_configuration() {
    let folder = tempfile::tempdir().expect("a folder");
    let pipe = folder.path().join("config.hcl");
    output(Command::new("mkfifo").arg(&pipe));
    let mut command = Command::new(crate::support::tested_program());
    let mut server = command.args(["server", "-config"]).arg(&pipe).spawn().expect("it runs");
    // This waits until the server has opened the pipe.
    let config = std::fs::File::create(&pipe).expect("a pipe");
    output(Command::new("sh").args(["-c", &format!("kill -HUP {}", server.id())]));
    drop(config);
    assert_eq!(server.wait().expect("it ends").code(), Some(1), "the empty configuration ends it");
}

#[test]
fn nothing_starts_without_all_of_its_variables() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "good", json!({ "A": "a" }));
    let run = |flag: &str| user.error(&["run", "-path=secret/good", flag, "--", "touch", "ran"]);
    assert_contains_all(&run("-path=secret/missing"), &["not started", "secret/missing"]);
    for (key, value, reason) in [
        ("my-key", "hunter2", "cannot be a variable"),
        ("A", "hunter2\0", "zero byte"),
        ("LD_PRELOAD", "hunter2", "-allow=LD_PRELOAD"),
        ("UID", "hunter2[$(touch ran)]", "load code"),
        ("NODE_OPTIONS", "hunter2", "load code"),
    ] {
        put(&cluster, "bad", json!({ key: value }));
        for error in [run("-path=secret/bad"), user.error(&["kv", "get", "-format=env", "secret/bad"])] {
            assert!(error.contains(key) && error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }
    assert!(!user.home.join("ran").exists());
    assert_eq!(output(&mut script(&user, "-allow=NODE_OPTIONS -path=secret/bad", "echo $NODE_OPTIONS")), "hunter2\n");
    assert_eq!(user.run(&["run", "-path=secret/good", "--", "no such program"]).status.code(), Some(127));
}

#[test]
fn the_program_gets_the_signals_and_gives_the_exit_code() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "app", json!({ "A": "a" }));
    let traps = "trap 'echo hup >>out' HUP; trap 'exit 7' TERM; echo ready >out; while :; do sleep 0.05; done";
    let mut running = Running(script(&user, "-path=secret/app", traps).spawn().expect("it starts"));
    wait_for_text(&user.home.join("out"), "ready");
    running.signal(Signal::HUP);
    wait_for_text(&user.home.join("out"), "hup");
    running.signal(Signal::TERM);
    assert_eq!(running.wait_for_exit(), Some(7));
    assert_eq!(script(&user, "-path=secret/app", "kill -KILL $$").status().expect("it runs").code(), Some(137));
}

#[test]
fn a_script_ends_at_an_interrupt_and_nohup_holds() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "app", json!({ "A": "a" }));
    let status = script(&user, "-path=secret/app", "kill -INT $$").status().expect("it runs");
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()));
    let run = script(&user, "-path=secret/app", "kill -HUP $PPID $$; echo alive");
    let mut ignoring = Command::new("nohup");
    ignoring
        .arg(run.get_program())
        .args(run.get_args())
        .envs(run.get_envs().filter_map(|(name, value)| Some((name, value?))));
    assert_eq!(output(ignoring.stdin(Stdio::null())), "alive\n");
}

#[test]
fn a_wrapper_leaves_no_program_behind() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "app", json!({ "A": "one" }));
    let wrapped = r#"sh -c 'trap "echo end $A >>out; exit" TERM; echo $A >>out; while :; do sleep 0.05; done'; true"#;
    let mut running = Running(script(&user, "-watch -path=secret/app", wrapped).spawn().expect("it starts"));
    wait_for_text(&user.home.join("out"), "one");
    put(&cluster, "app", json!({ "A": "two" }));
    wait_for_text(&user.home.join("out"), "two");
    running.signal(Signal::TERM);
    assert_eq!(running.wait_for_exit(), Some(143));
    assert_eq!(wait_for_text(&user.home.join("out"), ""), "one\nend one\ntwo\nend two\n");
}

#[test]
fn a_watched_program_outlives_the_token_of_its_login() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "app", json!({ "A": "a" }));
    create_approle(&cluster, &user.home, r#"path "secret/data/app" { capabilities = ["read"] }"#);
    post(&cluster, "auth/approle/role/agent", json!({ "token_ttl": "4s", "token_max_ttl": "4s" }));
    let flags =
        "-watch -allow=VAULT_TOKEN -method=approle -auth=role_id=@role -auth=secret_id=@secret -path=secret/app";
    let mut running =
        Running(script(&user, flags, "echo $VAULT_TOKEN, >>out; exec sleep 99").spawn().expect("it starts"));
    let tokens = wait_for_text(&user.home.join("out"), ",\nhv");
    assert!(!tokens.contains(&cluster.root) && tokens.lines().next() != tokens.lines().nth(1));
    running.signal(Signal::TERM);
    running.wait_for_exit();
}

#[test]
fn a_watched_program_restarts_after_a_change_and_outlives_a_bad_one() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    put(&cluster, "app", json!({ "A": "one" }));
    let (out, log) = (user.home.join("out"), user.home.join("log"));
    let mut command = script(&user, "-watch -path=secret/app", "echo $A >>out; exec sleep 99");
    let mut running = Running(command.stderr(std::fs::File::create(&log).expect("a file")).spawn().expect("it starts"));
    wait_for_text(&out, "one");
    put(&cluster, "app", json!({ "A": "bad", "PATH": "." }));
    wait_for_text(&log, "keeps its variables");
    put(&cluster, "app", json!({ "A": "two" }));
    assert_eq!(wait_for_text(&out, "two"), "one\ntwo\n");
    running.signal(Signal::TERM);
    assert_eq!(running.wait_for_exit(), Some(143));
}

#[test]
fn a_job_logs_in_by_itself_and_leaves_no_token_and_no_account() {
    needs!("postgresql");
    let (cluster, server) = (Cluster::start_ready(1), Postgres::start());
    let user = User::of(&cluster);
    give_accounts(&cluster, &server);
    post(&cluster, "database/roles/app", json!({ "default_ttl": "3s" }));
    let method = create_approle(&cluster, &user.home, r#"path "database/creds/app" { capabilities = ["read"] }"#);
    std::fs::write(user.home.join("login.hcl"), format!("auto_auth {{ {method} }}")).expect("a file");
    let read = |file: &str| std::fs::read_to_string(user.home.join(file)).expect("a file");
    let listed =
        |path: &str| cluster.active().get(&format!("{path}?list=true"), &cluster.root).json()["data"]["keys"].take();
    let (leases, tokens) = (|| listed("sys/leases/lookup/database/creds/app"), listed("auth/token/accessors"));

    let by_variables = [("VAULT_ROLE_ID", read("role")), ("VAULT_SECRET_ID", read("secret"))];
    for (login, variables) in [
        ("", &by_variables[..]),
        ("-method=approle -auth=role_id=@role -auth=secret_id=@secret ", &[]),
        ("-config=login.hcl ", &[]),
        ("-method=token ", &[]),
    ] {
        let job =
            "echo $DB_USERNAME ${VAULT_SECRET_ID-unset} >out; until rm stop 2>/dev/null; do sleep 0.05; done; rm out";
        let mut command = script(&user, &format!("{login}-path=DB_=database/creds/app"), job);
        let mut running = Running(command.envs(variables.to_vec()).spawn().expect("it starts"));
        assert!(wait_for_text(&user.home.join("out"), " unset").starts_with("v-"));
        let lease = json!({ "lease_id": format!("database/creds/app/{}", leases()[0].as_str().expect("a lease")) });
        poll_until("the lease is renewed", 30, || {
            post(&cluster, "sys/leases/lookup", lease.clone())["data"]["last_renewal"].as_str().map(drop)
        });
        post(&cluster, "sys/leases/renew", json!({ "lease_id": lease["lease_id"], "increment": "1h" }));
        std::fs::write(user.home.join("stop"), "").expect("a file");
        assert_eq!(running.wait_for_exit(), Some(0));
        poll_until("the lease and the token end", 30, || {
            (leases().is_null() && listed("auth/token/accessors") == tokens).then_some(())
        });
    }
    std::fs::write(user.home.join("secret"), "wrong").expect("a file");
    assert_contains_all(&user.error(&["run", "-config=login.hcl", "-path=a/b", "--", "true"]), &["could not log in"]);
}
