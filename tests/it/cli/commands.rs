//! The requests that our client's commands send, and their output for each answer.

use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::KeyPair as _;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::assert_contains_all;
use crate::support::mock_server::MockServer;

/// A command, its requests (with the body of the last one, if it matters), the answers, and the output.
struct Case {
    args: &'static [&'static str],
    answers: &'static [(u16, &'static str)],
    lines: &'static [&'static str],
    body: Option<Value>,
    code: i32,
    prints: &'static str,
}

const MOUNTS: &str = r#"{"request_id":"1","data":{"token/":{"type":"token","accessor":"auth_token_1","description":"token based credentials","config":{"default_lease_ttl":0,"max_lease_ttl":0,"token_type":"default-service"},"options":null,"uuid":"u"},"staff/":{"type":"userpass","accessor":"auth_userpass_1","description":"","config":{"default_lease_ttl":3600,"max_lease_ttl":7200,"token_type":"batch"},"options":{"a":"b"},"local":true,"seal_wrap":true,"uuid":"v"}}}"#;
const MOVED: &str = r#"{"request_id":"1","data":{"migration_id":"m1"}}"#;
const RUNNING: &str = r#"{"request_id":"1","data":{"migration_info":{"status":"in-progress"}}}"#;
const SUCCESS: &str = r#"{"request_id":"1","data":{"migration_info":{"status":"success"}}}"#;
const FAILURE: &str = r#"{"request_id":"1","data":{"migration_info":{"status":"failure"}}}"#;
const LEASE: &str = r#"{"request_id":"1","data":{"id":"a/b","ttl":3600,"renewable":true,"last_renewal":null}}"#;
const NODES: &str = r#"{"request_id":"1","data":{"nodes":[{"hostname":"h1","api_address":"http://a","cluster_address":"https://b","active_node":true,"last_echo":null,"version":"1.2"}]}}"#;
const REKEY: &str = r#"{"nonce":"a","started":true,"t":2,"n":3,"progress":0,"required":1,"pgp_fingerprints":null,"backup":false,"verification_required":true}"#;
const ROTATION: &str = r#"{"data":{"nonce":"a","started":true,"t":2,"n":2,"progress":0,"required":1,"verification_nonce":"","verification_required":false}}"#;
const ROTATED: &str = r#"{"data":{"nonce":"a","complete":true,"keys":["1","2"],"keys_base64":["one","two"],"verification_nonce":"","verification_required":false}}"#;
const DEVICES: &str = r#"{"request_id":"1","data":{"file/":{"type":"file","description":"","local":false,"path":"file/","options":{"file_path":"stdout"}}}}"#;
const SPACED: &str = r#"{"request_id":"1","data":{" team/kv1/":{"type":"kv"},"team/kv1/":{"type":"kv"}}}"#;
const DELETED: &str =
    r#"{"request_id":"1","data":{"data":null,"metadata":{"version":1,"deletion_time":"2026-01-01T00:00:00Z"}}}"#;
const NO_MOUNT: &str = r#"{"request_id":"1","data":{"path":"old/","options":{"version":"1"}}}"#;
const SCHEDULES: &str = r#"{"request_id":"1","data":{"keys":["hourly","new","offsite"]}}"#;
const TAKEN: &str = r#"{"request_id":"1","data":{"last_snapshot_start":"2026-01-01T06:00:00.123456789Z","last_snapshot_end":"2026-01-01T06:00:01.5Z","last_snapshot_error":"","last_snapshot_url":"file:///backup/a.snap","last_snapshot_warning":"","next_snapshot_start":"2026-01-01T07:00:00.123456789Z"}}"#;
const NOT_YET: &str = r#"{"request_id":"1","data":{"last_snapshot_start":null,"last_snapshot_end":null,"last_snapshot_error":"","last_snapshot_url":""}}"#;
const FAILED: &str = r#"{"request_id":"1","data":{"last_snapshot_start":"2026-01-01T00:00:00Z","last_snapshot_end":null,"last_snapshot_error":"s3://gone/a: 404 Not Found","last_snapshot_url":"","last_snapshot_warning":"","next_snapshot_start":"2026-01-01T06:00:00Z"}}"#;

fn cases() -> Vec<Case> {
    vec![
        Case {
            args: &["auth", "list"],
            answers: &[(200, MOUNTS)],
            lines: &["GET /v1/sys/auth"],
            body: None,
            code: 0,
            prints: "Path      Type        Accessor           Description                Version\n\
                     ----      ----        --------           -----------                -------\n\
                     staff/    userpass    auth_userpass_1    n/a                        n/a\n\
                     token/    token       auth_token_1       token based credentials    n/a\n",
        },
        Case {
            args: &["auth", "enable", "-path=staff", "-token-type=batch", "-max-lease-ttl=1h", "userpass"],
            answers: &[(204, "")],
            lines: &["POST /v1/sys/auth/staff"],
            body: Some(json!({
                "type": "userpass", "description": "", "local": false, "seal_wrap": false, "external_entropy_access": false,
                "options": null, "config": { "default_lease_ttl": "0s", "max_lease_ttl": "1h0m0s", "token_type": "batch",
                    "force_no_cache": false, "options": null },
            })),
            code: 0,
            prints: "Success! Enabled userpass auth method at: staff/\n",
        },
        Case {
            args: &["auth", "tune", "-user-lockout-threshold=3", "-user-lockout-disable=false", "staff/"],
            answers: &[(204, "")],
            lines: &["POST /v1/sys/mounts/auth/staff/tune"],
            body: Some(json!({
                "default_lease_ttl": "", "max_lease_ttl": "", "options": null, "force_no_cache": false,
                "user_lockout_config": { "lockout_threshold": "3", "lockout_disable": false },
            })),
            code: 0,
            prints: "Success! Tuned the auth method at: staff/\n",
        },
        Case {
            args: &["auth", "move", "userpass", "staff/"],
            answers: &[(200, MOVED), (200, RUNNING), (200, SUCCESS)],
            lines: &["POST /v1/sys/remount", "GET /v1/sys/remount/status/m1", "GET /v1/sys/remount/status/m1"],
            body: None,
            code: 0,
            prints: "Started moving auth method auth/userpass/ to auth/staff/, with migration ID m1\n\
                     Waiting for terminal status in migration of auth method auth/userpass/ to auth/staff/, with migration ID \
                     m1\nSuccess! Finished moving auth method auth/userpass/ to auth/staff/, with migration ID m1\n",
        },
        Case {
            args: &["audit", "enable", "-path=siem", "socket", "address=10.0.0.9:9090"],
            answers: &[(204, "")],
            lines: &["PUT /v1/sys/audit/siem"],
            body: Some(json!({
                "type": "socket", "description": "", "local": false, "options": { "address": "10.0.0.9:9090" },
            })),
            code: 0,
            prints: "Success! Enabled the socket audit device at: siem/\n",
        },
        Case {
            args: &["audit", "list", "-detailed"],
            answers: &[(200, DEVICES)],
            lines: &["GET /v1/sys/audit"],
            body: None,
            code: 0,
            prints: "Path     Type    Description    Replication    Options\n\
                     ----     ----    -----------    -----------    -------\n\
                     file/    file    n/a            replicated     file_path=stdout\n",
        },
        // A mount may have white space in its name.
        Case {
            args: &["secrets", "disable", " team/kv1/"],
            answers: &[(200, SPACED), (204, "")],
            lines: &["GET /v1/sys/mounts", "DELETE /v1/sys/mounts/%20team/kv1"],
            body: None,
            code: 0,
            prints: "Success! Disabled the secrets engine (if it existed) at:  team/kv1/\n",
        },
        Case {
            args: &["read", "-field=data", "secret/data/a"],
            answers: &[(200, DELETED)],
            lines: &["GET /v1/secret/data/a"],
            body: None,
            code: 1,
            prints: "",
        },
        // The command must not overwrite existing files or values if its flag forbids it.
        Case {
            args: &["kv", "put", "-cas=0", "old/a", "b=c"],
            answers: &[(200, NO_MOUNT), (200, r#"{"request_id":"1","data":{"b":"1"}}"#)],
            lines: &["GET /v1/sys/internal/ui/mounts/old/a", "GET /v1/old/a"],
            body: None,
            code: 2,
            prints: "",
        },
        Case {
            args: &["kv", "put", "-cas=0", "old/a", "b=c"],
            answers: &[(200, NO_MOUNT), (404, r#"{"errors":[]}"#), (204, "")],
            lines: &["GET /v1/sys/internal/ui/mounts/old/a", "GET /v1/old/a", "PUT /v1/old/a"],
            body: Some(json!({ "b": "c" })),
            code: 0,
            prints: "Success! Data written to: old/a\n",
        },
        Case {
            args: &["secrets", "move", "a", "b"],
            answers: &[(200, MOVED), (200, FAILURE)],
            lines: &["POST /v1/sys/remount", "GET /v1/sys/remount/status/m1"],
            body: None,
            code: 2,
            prints: "Started moving secrets engine a/ to b/, with migration ID m1\n",
        },
        Case {
            args: &["auth", "help", "staff/"],
            answers: &[(200, MOUNTS)],
            lines: &["GET /v1/sys/auth"],
            body: None,
            code: 0,
            prints: "Usage: vault login -method=userpass [CONFIG K=V...]\n",
        },
        Case {
            args: &["secrets", "tune", "-default-lease-ttl=-1", "-description=", "team"],
            answers: &[(204, "")],
            lines: &["POST /v1/sys/mounts/team/tune"],
            body: Some(json!({
                "default_lease_ttl": "system", "max_lease_ttl": "", "options": null, "force_no_cache": false, "description": "",
            })),
            code: 0,
            prints: "Success! Tuned the secrets engine at: team/\n",
        },
        Case {
            args: &["kv", "enable-versioning", "old/"],
            answers: &[(200, r#"{"request_id":"1","warnings":["no matter"]}"#)],
            lines: &["POST /v1/sys/mounts/old/tune"],
            body: Some(json!({
                "default_lease_ttl": "", "max_lease_ttl": "", "options": { "version": "2" }, "force_no_cache": false,
            })),
            code: 0,
            prints: "Success! Tuned the secrets engine at: old/\n",
        },
        Case {
            args: &["patch", "secret/metadata/a", "max_versions=4"],
            answers: &[(204, "")],
            lines: &["PATCH /v1/secret/metadata/a"],
            body: Some(json!({ "max_versions": "4" })),
            code: 0,
            prints: "Success! Data written to: secret/metadata/a\n",
        },
        Case {
            args: &["path-help", "/secret/"],
            answers: &[(200, r#"{"help":"What it does.","openapi":{"openapi":"3.0.2"}}"#)],
            lines: &["GET /v1/secret?help=1"],
            body: None,
            code: 0,
            prints: "What it does.\n",
        },
        Case {
            args: &["path-help", "-format=json", "secret"],
            answers: &[(200, r#"{"help":"What it does.","openapi":{"openapi":"3.0.2"}}"#)],
            lines: &["GET /v1/secret?help=1"],
            body: None,
            code: 0,
            prints: "{\n  \"openapi\": \"3.0.2\"\n}\n",
        },
        Case {
            args: &["kv", "scan", "-mount=old"],
            answers: &[(200, NO_MOUNT), (200, r#"{"request_id":"1","data":{"keys":["a","b/c"]}}"#)],
            lines: &["GET /v1/sys/internal/ui/mounts/old", "GET /v1/old?scan=true"],
            body: None,
            code: 0,
            prints: "Keys\n----\na\nb/c\n",
        },
        Case {
            args: &["lease", "lookup", "a/b"],
            answers: &[(200, LEASE)],
            lines: &["PUT /v1/sys/leases/lookup"],
            body: Some(json!({ "lease_id": "a/b" })),
            code: 0,
            prints: "Key             Value\n---             -----\nid              a/b\nlast_renewal    <nil>\n\
                     renewable       true\nttl             1h\n",
        },
        Case {
            args: &["lease", "renew", "-i", "90", "a/b"],
            answers: &[(200, r#"{"lease_id":"a/b","lease_duration":90,"renewable":true}"#)],
            lines: &["PUT /v1/sys/leases/renew"],
            body: Some(json!({ "lease_id": "a/b", "increment": 90 })),
            code: 0,
            prints: "Key                Value\n---                -----\nlease_id           a/b\nlease_duration     1m30s\n\
                     lease_renewable    true\n",
        },
        // The guide's command, which has a slash at the end.
        Case {
            args: &["lease", "revoke", "-prefix", "a/"],
            answers: &[(202, "")],
            lines: &["PUT /v1/sys/leases/revoke-prefix/a"],
            body: Some(json!({ "sync": false })),
            code: 0,
            prints: "All revocation operations queued successfully!\n",
        },
        Case {
            args: &["operator", "generate-root", "-cancel", "-otp=x"],
            answers: &[(405, r#"{"errors":["unsupported operation"]}"#), (204, "")],
            lines: &["DELETE /v1/sys/generate-root/attempt?otp=x", "DELETE /v1/sys/generate-root-token/attempt?otp=x"],
            body: None,
            code: 0,
            prints: "Success! Root token generation canceled (if it was started)\n",
        },
        Case {
            args: &["kv", "list", "-mount=old"],
            answers: &[(200, NO_MOUNT), (404, r#"{"request_id":"1","warnings":["not here"]}"#)],
            lines: &["GET /v1/sys/internal/ui/mounts/old", "GET /v1/old?list=true"],
            body: None,
            code: 2,
            prints: "",
        },
        Case {
            args: &["operator", "rekey", "-init", "-n=3", "-t", "2", "-verify"],
            answers: &[(200, REKEY)],
            lines: &["PUT /v1/sys/rekey/init"],
            body: Some(json!({
                "secret_shares": 3, "secret_threshold": 2, "stored_shares": 0, "pgp_keys": null, "backup": false,
                "require_verification": true,
            })),
            code: 0,
            prints: "\nKey                      Value\n---                      -----\nNonce                    a\n\
                     Started                  true\nRekey Progress           0/1\n\
                     Progress                 0/1\nNew Shares               3\n\
                     New Threshold            2\nVerification Required    true\n",
        },
        Case {
            args: &["operator", "rotate-keys", "-nonce=a", "share"],
            answers: &[(200, ROTATION), (200, ROTATED)],
            lines: &["GET /v1/sys/rotate/root/init", "PUT /v1/sys/rotate/root/update"],
            // Only our client confirms that it has printed the new keys.
            body: Some(json!({ "key": "share", "nonce": "a", "await_receipt": true })),
            code: 0,
            prints: "\nKey 1: one\nKey 2: two\n\nOperation nonce: a\n\nVault unseal keys rotated to 2 key shares",
        },
        Case {
            args: &["list", "secret"],
            answers: &[(404, r#"{"request_id":"1","warnings":["not here"]}"#)],
            lines: &["GET /v1/secret?list=true"],
            body: None,
            code: 0,
            prints: "",
        },
        Case {
            args: &["operator", "members"],
            answers: &[(200, NODES)],
            lines: &["GET /v1/sys/ha-status"],
            body: None,
            code: 0,
            prints: "Host Name    API Address    Cluster Address    Active Node    Version    Upgrade Version    Last Echo\n\
                     ---------    -----------    ---------------    -----------    -------    ---------------    ---------\n\
                     h1           http://a       https://b          true           1.2        n/a                n/a\n",
        },
        Case {
            args: &["operator", "raft", "snapshot", "auto", "status"],
            answers: &[(200, SCHEDULES), (200, TAKEN), (200, NOT_YET), (200, FAILED)],
            lines: &[
                "GET /v1/sys/storage/raft/snapshot-auto/config?list=true",
                "GET /v1/sys/storage/raft/snapshot-auto/status/hourly",
                "GET /v1/sys/storage/raft/snapshot-auto/status/new",
                "GET /v1/sys/storage/raft/snapshot-auto/status/offsite",
            ],
            body: None,
            code: 0,
            prints: "Schedule    Last Snapshot           Next Snapshot           Result\n\
                     --------    -------------           -------------           ------\n\
                     hourly      2026-01-01T06:00:00Z    2026-01-01T07:00:00Z    ok\n\
                     new         n/a                     n/a                     n/a\n\
                     offsite     2026-01-01T00:00:00Z    2026-01-01T06:00:00Z    s3://gone/a: 404 Not Found\n",
        },
        Case {
            args: &["operator", "raft", "snapshot", "auto", "status", "nightly"],
            answers: &[(404, r#"{"errors":[]}"#)],
            lines: &["GET /v1/sys/storage/raft/snapshot-auto/status/nightly"],
            body: None,
            code: 2,
            prints: "",
        },
        Case {
            args: &["operator", "raft", "snapshot", "auto", "write", "hourly", "interval=1h", "retain=24"],
            answers: &[(204, "")],
            lines: &["PUT /v1/sys/storage/raft/snapshot-auto/config/hourly"],
            body: Some(json!({ "interval": "1h", "retain": "24" })),
            code: 0,
            prints: "Success! Set the schedule: hourly\n",
        },
    ]
}

#[test]
fn commands_send_and_print_the_same_as_bao() {
    for case in cases() {
        let server = MockServer::start(case.answers);
        let done = server.run(case.args, &[]);
        assert_eq!(done.request_lines(), case.lines, "{:?}: {done:?}", case.args);
        assert_eq!(done.code, case.code, "{:?}: {done:?}", case.args);
        assert!(done.stdout.starts_with(case.prints), "{:?} prints\n{}\n{}", case.args, done.stdout, done.stderr);
        if let Some(body) = case.body {
            let (_, sent) = done.requests.last().and_then(|request| request.split_once("\r\n\r\n")).expect("a request");
            assert_eq!(serde_json::from_str::<Value>(sent).expect("JSON"), body, "{:?}", case.args);
        }
    }
}

#[test]
fn a_patch_is_a_merge_patch() {
    let done = MockServer::start(&[(204, "")]).run(&["patch", "a/b", "c=d"], &[]);
    assert_contains_all(
        &done.requests[0].to_ascii_lowercase(),
        &["\r\ncontent-type: application/merge-patch+json\r\n"],
    );
}

#[test]
fn flags_and_variables_become_headers() {
    let flags = ["read", "-header=X-Team=a", "-mfa=m:1", "-wrap-ttl=5m", "-ns=n1", "-policy-override", "a/b"];
    let done = MockServer::start(&[(200, r#"{"request_id":"1","data":{"a":1}}"#)]).run(&flags, &[]);
    let head = done.requests[0].to_ascii_lowercase();
    let headers = [
        "x-team: a",
        "x-vault-mfa: m:1",
        "x-vault-wrap-ttl: 5m0s",
        "x-vault-namespace: n1/",
        "x-vault-policy-override: true",
        "x-vault-token: root",
        "x-vault-request: true",
    ];
    assert_contains_all(&head, &headers);
    let env = [("BAO_NAMESPACE", "n2"), ("VAULT_WRAP_TTL", "30"), ("VAULT_TOKEN", "other"), ("VAULT_FORMAT", "json")];
    let done = MockServer::start(&[(200, r#"{"request_id":"1","data":{"a":1}}"#)]).run(&["read", "a/b"], &env);
    let head = done.requests[0].to_ascii_lowercase();
    assert_contains_all(&head, &["x-vault-namespace: n2/", "x-vault-wrap-ttl: 30s", "x-vault-token: other"]);
    assert_contains_all(&done.stdout, &["\"request_id\": \"1\""]);
}

#[test]
fn an_unseal_key_comes_from_standard_input() {
    const STATUS: &str =
        r#"{"type":"shamir","initialized":true,"sealed":true,"t":2,"n":3,"progress":1,"version":"1.19.0"}"#;
    for args in [&["operator", "unseal", "-"][..], &["operator", "unseal"]] {
        // A file that PowerShell's redirection wrote.
        let mut file = tempfile::tempfile().expect("a file");
        let bytes: Vec<u8> = "\u{feff}key\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::io::Write::write_all(&mut file, &bytes).expect("a write");
        std::io::Seek::rewind(&mut file).expect("a rewind");
        let done = MockServer::start(&[(200, STATUS)]).run_with_stdin(args, &[], file);
        assert_contains_all(&done.requests[0], &["PUT /v1/sys/unseal", r#""key":"key""#]);
    }
}

#[test]
fn an_oidc_login_gets_its_code_from_the_browser() {
    log_in_by_browser("GET /oidc/callback?code=a%2Fb&state=s HTTP/1.1\r\nHost: localhost\r\n\r\n");
    // With oidc_response_mode=form_post, the provider's page sends a form.
    log_in_by_browser(
        "POST /oidc/callback HTTP/1.1\r\nHost: localhost\r\nContent-Length: 18\r\n\r\ncode=a%2Fb&state=s",
    );
}

fn log_in_by_browser(request: &'static str) {
    const URL: &str = r#"{"request_id":"1","data":{"auth_url":"https://provider.example/authorize?x"}}"#;
    const AUTH: &str =
        r#"{"request_id":"1","auth":{"client_token":"hvs.new","policies":["default"],"lease_duration":1}}"#;
    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port").port();
    let browser = std::thread::spawn(move || {
        let mut stream =
            crate::support::poll_until("the listener", 20, || std::net::TcpStream::connect(("127.0.0.1", port)).ok());
        std::io::Write::write_all(&mut stream, request.as_bytes()).expect("a write");
        std::io::read_to_string(stream).expect("an answer")
    });
    let at = format!("port={port}");
    let args = ["login", "-method=oidc", "role=dev", "listenaddress=127.0.0.1", "skip_browser=true", &at];
    let done = MockServer::start(&[(200, URL), (200, AUTH)]).run(&args, &[]);
    assert_eq!(done.code, 0, "{done:?}");
    assert_contains_all(&browser.join().expect("no panic"), &["HTTP/1.1 200", "You can close this page"]);
    assert_contains_all(
        &done.requests[0],
        &["PUT /v1/auth/oidc/oidc/auth_url", &format!("http://localhost:{port}/oidc/callback")],
    );
    assert_contains_all(&done.requests[1], &["GET /v1/auth/oidc/oidc/callback?client_nonce=", "code=a%2Fb&state=s"]);
    assert_contains_all(&done.stderr, &["https://provider.example/authorize?x"]);
}

/// The server gets a signed request to AWS that only this server can use, and no AWS key.
#[test]
fn an_aws_login_sends_a_signed_request() {
    const AUTH: &str =
        r#"{"request_id":"1","auth":{"client_token":"hvs.new","policies":["default"],"lease_duration":1}}"#;
    let env =
        [("AWS_ACCESS_KEY_ID", "AKIA1"), ("AWS_SECRET_ACCESS_KEY", "sesame"), ("AWS_EC2_METADATA_DISABLED", "true")];
    let args = ["login", "-method=aws", "-path=cloud", "role=dev", "header_value=vault.test"];
    let done = MockServer::start(&[(200, AUTH)]).run(&args, &env);
    assert_eq!((done.code, done.request_lines()), (0, vec!["PUT /v1/auth/cloud/login"]), "{done:?}");
    let body = done.requests[0].split("\r\n\r\n").nth(1).expect("a body");
    let sent: Value = serde_json::from_str(body).expect("JSON");
    let decoded = |field: &str| STANDARD.decode(sent[field].as_str().expect("text")).expect("base64");
    assert_eq!(
        (&sent["role"], decoded("iam_request_url").as_slice()),
        (&json!("dev"), &b"https://sts.amazonaws.com/"[..])
    );
    let headers = String::from_utf8(decoded("iam_request_headers")).expect("text");
    assert_contains_all(&headers, &["Credential=AKIA1/", "x-vault-aws-iam-server-id", "vault.test"]);
    assert!(!headers.contains("sesame"));
    let done = MockServer::start(&[]).run(&args, &env[2..]);
    assert_eq!(done.code, 1, "{done:?}");
    assert_contains_all(&done.stderr, &["no AWS credentials"]);
}

/// The client wraps the key before it sends it.
#[test]
fn an_imported_key_is_wrapped() {
    let pair = KeyPair::generate(KeySize::Rsa2048).expect("a key");
    let public: PublicKeyX509Der<'_> = pair.public_key().as_der().expect("its encoding");
    let public =
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(public.as_ref()));
    let answer = json!({ "request_id": "1", "data": { "public_key": public } }).to_string();
    let (key, text) = ([7_u8; 32], STANDARD.encode([7_u8; 32]));
    let args = ["transit", "import", "team/transit/keys/app", &text, "exportable=true"];
    let done = MockServer::start(&[(200, &answer), (204, "")]).run(&args, &[]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "Success!\n"), "{done:?}");
    assert_eq!(done.request_lines(), ["GET /v1/team/transit/wrapping_key", "PUT /v1/team/transit/keys/app/import"]);
    let body = done.requests[1].split("\r\n\r\n").nth(1).expect("a body");
    let sent: Value = serde_json::from_str(body).expect("JSON");
    let wrapped = STANDARD.decode(sent["ciphertext"].as_str().expect("text")).expect("base64");
    // The wrapped key has an RSA ciphertext, and the key with eight more bytes.
    assert_eq!((&sent["exportable"], wrapped.len()), (&json!("true"), 256 + 40));
    assert!(!wrapped.windows(8).any(|part| part == &key[..8]));
}

/// A program that replaces OpenSSH prints its arguments.
#[test]
fn openssh_gets_the_certificate() {
    let folder = tempfile::TempDir::new().expect("a folder");
    let at = |name: &str| folder.path().join(name).display().to_string();
    let script = "#!/bin/sh\necho \"$@\"\nread -r line < \"${3#-oCertificateFile=}\"\necho \"$line\"\nexit 7\n";
    for (name, text) in [("ssh", script), ("id", "private"), ("id.pub", "ssh-ed25519 AAAA")] {
        std::fs::write(at(name), text).expect("a file");
    }
    std::fs::set_permissions(at("ssh"), std::os::unix::fs::PermissionsExt::from_mode(0o700)).expect("a mode");
    let (program, key) = (format!("-ssh-executable={}", at("ssh")), format!("-private-key-path={}", at("id")));
    let args = ["ssh", "-mode=ca", "-role=admin", &program, &key, "ann@a.test", "-p", "2222"];
    let signed = r#"{"request_id":"1","data":{"signed_key":"signed for ann"}}"#;
    let done = MockServer::start(&[(200, signed)]).run(&args, &[("TMPDIR", &folder.path().display().to_string())]);
    assert_eq!((done.code, done.request_lines()), (7, vec!["PUT /v1/ssh/sign/admin"]), "{done:?}");
    assert_contains_all(&done.requests[0], &["\"valid_principals\":\"ann\"", "ssh-ed25519 AAAA"]);
    assert_contains_all(&done.stdout, &[&format!("-i {} ", at("id")), "ann@a.test -p 2222", "signed for ann"]);
    assert_eq!(done.stderr, "");
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 3, "the certificate is gone");
}

#[test]
fn a_token_helper_keeps_the_token() {
    let folder = tempfile::TempDir::new().expect("a folder");
    let at = |name: &str| folder.path().join(name).display().to_string();
    let script = format!("case $1 in get) cat {0} || true;; store) cat > {0};; esac", at("kept"));
    std::fs::write(at("helper.sh"), script).expect("a file");
    std::fs::write(at("config"), format!("token_helper = \"sh {}\"", at("helper.sh"))).expect("a file");
    let (config, token) = (at("config"), r#"{"request_id":"1","data":{"id":"mine","policies":["default"]}}"#);
    let env = [("VAULT_CONFIG_PATH", config.as_str()), ("VAULT_TOKEN", "")];
    let done = MockServer::start(&[(200, token)]).run(&["login", "mine"], &env);
    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(std::fs::read_to_string(at("kept")).expect("the helper was called"), "mine");
    let done = MockServer::start(&[(200, token)]).run(&["read", "a/b"], &env);
    assert_contains_all(&done.requests[0].to_ascii_lowercase(), &["x-vault-token: mine"]);
    std::fs::write(at("helper.sh"), "exit 3").expect("a file");
    let done = MockServer::start(&[]).run(&["read", "a/b"], &env);
    assert_contains_all(&done.stderr, &["token helper", "exit status: 3"]);
}

#[test]
fn input_without_a_known_length_is_read_completely() {
    let done = MockServer::start(&[(204, "")]).run(&["write", "a/b", "system=@/proc/sys/kernel/ostype"], &[]);
    assert_contains_all(&done.requests[0], &[r#"{"system":"Linux\n"}"#]);
}

#[test]
fn requests_go_through_a_proxy() {
    // The proxy itself answers. Without TLS, it gets the whole URL of a request.
    for (variable, user) in
        [("VAULT_HTTP_PROXY", ""), ("BAO_PROXY_ADDR", "u:p@"), ("HTTP_PROXY", ""), ("http_proxy", "")]
    {
        let proxy = MockServer::start(&[(200, r#"{"request_id":"1","data":{"a":1}}"#)]);
        let address = proxy.address.replace("http://", &format!("http://{user}"));
        let done = proxy.run(&["read", "-address=http://vault.test:8200", "-field=a", "x/y"], &[(variable, &address)]);
        assert_eq!(done.request_lines(), ["GET http://vault.test:8200/v1/x/y"], "{variable}: {done:?}");
        assert_eq!(done.stdout, "1");
        let authorized = done.requests[0].to_ascii_lowercase().contains("proxy-authorization: basic dtpw");
        assert_eq!(authorized, !user.is_empty(), "{variable}");
    }
    // A proxy in front of the server may have the API below a path.
    let proxy = MockServer::start(&[(200, r#"{"request_id":"1","data":{"a":1}}"#)]);
    let done = proxy.run(&["read", &format!("-address={}/vault/", proxy.address), "x/y"], &[]);
    assert_eq!(done.request_lines(), ["GET /vault/v1/x/y"], "{done:?}");
    // With TLS the proxy only connects.
    let proxy = MockServer::start(&[(403, "")]);
    let done = proxy.run(&["read", "-address=https://vault.test:8200", "x/y"], &[("VAULT_HTTP_PROXY", &proxy.address)]);
    assert_eq!(done.request_lines(), ["CONNECT vault.test:8200"], "{done:?}");
    assert_contains_all(&done.stderr, &["proxyconnect tcp: HTTP/1.1 403"]);
    // A local address uses no proxy, unless the configuration asks for it.
    let server = MockServer::start(&[(200, r#"{"request_id":"1","data":{"a":1}}"#)]);
    let done = server.run(&["read", "x/y"], &[("HTTP_PROXY", "http://127.0.0.1:1")]);
    assert_eq!((done.code, done.request_lines()), (0, vec!["GET /v1/x/y"]));
}

#[test]
fn typing_errors_get_a_suggestion() {
    let server = MockServer::start(&[]);
    for (args, code, says) in [
        (&["stauts"][..], 127, "Did you mean \"status\"?"),
        (&["kv", "gte", "a"], 1, "Did you mean \"get\"?"),
        (&["secrets", "tuen", "a"], 1, "Did you mean \"tune\"?"),
        (&["read", "-fromat=json", "a"], 1, "flag provided but not defined: -fromat\nDid you mean -format?"),
        (&["auth", "tune", "-user-lockout-treshold=3", "a"], 1, "Did you mean -user-lockout-threshold?"),
        (&["login", "-method=userpas"], 1, "Did you mean -method=userpass?"),
        (&["read", "-format=jsno", "a"], 1, "Invalid output format: jsno\nDid you mean -format=json?"),
    ] {
        let done = server.run(args, &[]);
        assert_eq!(done.code, code, "{args:?}: {done:?}");
        assert_contains_all(&done.stderr, &[says]);
        assert_eq!(done.stdout, "", "{args:?}");
    }
}

#[test]
fn the_answer_of_another_service_is_an_error() {
    for args in [
        &["kv", "put", "secret/db", "password=hunter2"][..],
        &["write", "a/b", "c=d"],
        &["login", "nonsense"],
        &["token", "create"],
        &["operator", "raft", "remove-peer", "n1"],
        &["list", "a"],
    ] {
        let page = (200, "<html><body>Please sign in</body></html>");
        let server = MockServer::start(&[page; 3]);
        let done = server.run(args, &[]);
        assert_eq!((done.code, done.requests.len()), (2, 1), "{args:?}: {done:?}");
        assert_contains_all(&done.stderr, &["invalid character '<' looking for beginning of value"]);
    }
    let server = MockServer::start(&[(200, "# HELP a b")]);
    assert_eq!(server.run(&["read", "-format=raw", "sys/metrics"], &[]).stdout, "# HELP a b\n");
}

#[test]
fn a_list_flag_takes_commas() {
    for (value, sent) in [("pw, team", r#"["pw","team"]"#), ("", r#"[""]"#)] {
        let flag = format!("-audit-non-hmac-request-keys={value}");
        let done = MockServer::start(&[(204, "")]).run(&["secrets", "tune", &flag, "kv"], &[]);
        assert_contains_all(&done.requests[0], &[&format!(r#""audit_non_hmac_request_keys":{sent}"#)]);
    }
}

#[test]
fn a_field_of_a_new_rekey_stands_alone() {
    let done = MockServer::start(&[(200, REKEY)]).run(&["operator", "rekey", "-init", "-field=nonce"], &[]);
    assert_eq!(done.stdout, "a");
}

#[test]
fn a_closed_output_causes_no_panic() {
    let server = MockServer::start(&[(200, MOUNTS), (200, "a line of the log\n")]);
    for (line, code) in
        [("auth list", 0), ("monitor", 0), ("-h", 0), ("completion bash", 0), ("read", 1), ("server", 1)]
    {
        let closed = || std::io::pipe().expect("a pipe").1;
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"));
        command
            .args(line.split(' '))
            .env_clear()
            .envs([("VAULT_ADDR", server.address.as_str()), ("VAULT_TOKEN", "root")]);
        let status = command.stdout(closed()).stderr(closed()).status().expect("the program runs");
        assert_eq!(status.code(), Some(code), "{line}");
    }
}

#[test]
fn a_script_may_leave_a_flag_empty() {
    let made = (200, r#"{"request_id":"1","auth":{"client_token":"t"}}"#);
    let server = MockServer::start(&[made]);
    let done = server.run(&["token", "create", "-ttl=", "-use-limit=", "-format=", "-wrap-ttl", "", "-address="], &[]);
    assert_eq!(done.code, 0, "{done:?}");
    let server = MockServer::start(&[(204, "")]);
    assert_eq!(server.run(&["secrets", "enable", "-path=", "kv"], &[]).request_lines(), ["POST /v1/sys/mounts/kv"]);
    // An empty `-cas` must not mean any version.
    assert_eq!(server.run(&["kv", "put", "-cas=", "a/b", "c=d"], &[]).code, 1);
}

#[test]
fn wrong_environment_variables_are_named() {
    let server = MockServer::start(&[]);
    for (name, value, says) in [
        ("VAULT_CLIENT_TIMEOUT", "x", "failed to read environment: could not parse \"VAULT_CLIENT_TIMEOUT\""),
        ("BAO_RATE_LIMIT", "x", "failed to read environment: BAO_RATE_LIMIT was provided but incorrectly formatted"),
        ("VAULT_SKIP_VERIFY", "x", "failed to read environment: could not parse VAULT_SKIP_VERIFY"),
    ] {
        let done = server.run(&["read", "a"], &[(name, value)]);
        assert_eq!(done.code, 2, "{done:?}");
        assert_contains_all(&done.stderr, &[says]);
    }
}

#[test]
fn command_and_flag_print_the_version() {
    let server = MockServer::start(&[]);
    for word in ["version", "-version", "--version", "-v"] {
        let done = server.run(&[word], &[]);
        assert_eq!(done.code, 0, "{word}");
        assert_contains_all(&done.stdout, &["Vault v2.0.1 (Holdfast 0.6), built 2"]);
    }
}

#[test]
fn a_shell_gets_completions() {
    let server = MockServer::start(&[]);
    let done = server.run(&["vault", "", ""], &[("COMP_LINE", "vault secrets t"), ("COMP_POINT", "15")]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "tune\n"));
    // bash splits words at the equals sign. Other shells complete the whole word.
    let line = ("COMP_LINE", "vault kv get -format=j");
    let done = server.run(&["vault", "", ""], &[line, ("COMP_POINT", "22"), ("COMP_TYPE", "9")]);
    assert_eq!(done.stdout, "json\n");
    assert_eq!(server.run(&["vault", "", ""], &[line, ("COMP_POINT", "22")]).stdout, "-format=json\n");
    let mounts = r#"{"data":{"path":"secret/","options":{"version":"2"}}}"#;
    let server = MockServer::start(&[(200, mounts), (200, r#"{"data":{"keys":["app/","two"]}}"#)]);
    let done = server.run(&["vault", "", ""], &[("COMP_LINE", "vault kv get secret/a"), ("COMP_POINT", "21")]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "secret/app/\n"), "{done:?}");
    for shell in ["bash", "zsh", "fish"] {
        let done = server.run(&["completion", shell], &[]);
        // The shell must call the program for completions.
        assert_contains_all(&done.stdout, &["vault"]);
        assert_eq!(done.code, 0);
    }
}
