use bytes::Bytes;

use crate::listener::{ClientAuth, ProxyBehavior, TlsVersion};
use crate::logging::{Level, LogFormat};
use crate::*;
use holdfast_base::runtime::{Offload, real};

fn no_env() -> BTreeMap<String, String> {
    BTreeMap::new()
}

fn env(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
}

fn parse_with(text: &str, env: &BTreeMap<String, String>) -> Result<Config, ConfigError> {
    let mut config = read(&[parse_source("vault.hcl".to_string(), text)?], &Environment(env))?;
    check::check(&mut config)?;
    Ok(config)
}

fn parse(text: &str) -> Result<Config, ConfigError> {
    parse_with(text, &no_env())
}

fn error(text: &str) -> String {
    parse(text).unwrap_err().to_string()
}

const INMEM: &str = "storage \"inmem\" {}\nlistener \"tcp\" { tls_disable = true }\n";

#[test]
fn tls_auto_reload_is_on_unless_a_listener_restricts_it() {
    let lines = ["", "tls_auto_reload = false", "tls_auto_reload = true", "tls_auto_reload = \"never\""];
    let listeners = lines.map(|line| format!("listener \"tcp\" {{\ntls_disable = true\n{line}\n}}\n"));
    let config = read(
        &[parse_source("vault.hcl".into(), &format!("storage \"inmem\" {{}}\n{}", listeners.concat())).unwrap()],
        &Environment(&no_env()),
    )
    .unwrap();
    assert_eq!(Vec::from_iter(config.tls_auto_reload), [0, 2]);
    assert_eq!(config.later, Vec::<String>::new());
    assert_eq!(config.warnings.iter().filter(|text| text.contains("only SIGHUP")).count(), 1);
}

#[test]
fn shutdown_delay_comes_from_the_file_or_the_environment() {
    let load = |line: &str, variable: &str| {
        let sources = [parse_source("vault.hcl".into(), &format!("{INMEM}{line}")).unwrap()];
        let env = BTreeMap::from([("HOLDFAST_SHUTDOWN_DELAY".to_string(), variable.to_string())]);
        let config = read(&sources, &Environment(&env)).ok()?;
        assert_eq!(config.later, Vec::<String>::new());
        Some((config.shutdown_delay.as_secs(), config.warnings.iter().any(|text| text.contains("overrides"))))
    };
    assert_eq!(load("", ""), Some((0, false)));
    assert_eq!(load("", "10s"), Some((10, false)));
    assert_eq!(load("shutdown_delay = \"10m\"", ""), Some((600, false)));
    assert_eq!(load("shutdown_delay = \"5s\"", "0"), Some((0, true)));
    assert_eq!([load("shutdown_delay = \"11m\"", ""), load("", "soon")], [None, None]);
    // A command that repairs a server must work in spite of a wrong value.
    let mut sources = [parse_source("vault.hcl".into(), &format!("{INMEM}shutdown_delay = \"1h\"")).unwrap()];
    let env = BTreeMap::from([("VAULT_SHUTDOWN_DELAY".to_string(), "soon".to_string())]);
    assert_eq!(read_unsupervised(&mut sources, &env, &[]).unwrap().shutdown_delay, Duration::ZERO);
}

#[test]
fn unauthenticated_access_is_open_unless_a_list_leaves_it_out() {
    for (line, closed, warnings) in [
        ("", [false, false, false], 0),
        ("enable_unauthenticated_access = []", [true, true, true], 0),
        (r#"enable_unauthenticated_access = ["rekey", "generate-root"]"#, [false, false, true], 0),
        (r#"enable_unauthenticated_access = ["generate-operation-token", "root"]"#, [true, true, false], 1),
    ] {
        let config = parse(&format!("{INMEM}{line}")).unwrap();
        let listener = &config.listeners[0];
        let found = [
            listener.disable_unauthed_rekey_endpoints,
            listener.disable_unauthed_generate_root_endpoints,
            listener.disable_unauthed_operation_token_endpoints,
        ];
        assert_eq!(found, closed, "{line}");
        let about_it = config.warnings.iter().filter(|text| text.contains("enable_unauthenticated_access"));
        assert_eq!(about_it.count(), warnings, "{line}");
    }
}

#[test]
fn the_configuration_in_the_guide_is_valid() {
    let config = parse(include_str!("../../../../tests/it/fixtures/server.hcl")).unwrap();
    let storage = &config.storage;
    assert_eq!(storage.kind, StorageKind::Raft);
    assert_eq!(storage.path.as_deref(), Some(Path::new("/opt/vault/data")));
    assert_eq!(storage.node_id.as_deref(), Some("vault-1"));
    assert_eq!(storage.performance_multiplier, 1);
    assert_eq!(storage.retry_join.len(), 2);
    let join = &storage.retry_join[1];
    assert_eq!(join.leader_api_addr.to_string(), "https://vault-3.internal:8200");
    assert_eq!(join.ca_cert, Some(Pem::File("/opt/vault/tls/ca.crt".into())));
    assert_eq!(
        join.client,
        Some((Pem::File("/opt/vault/tls/vault.crt".into()), Pem::File("/opt/vault/tls/vault.key".into())))
    );
    let listener = &config.listeners[0];
    let BindAddress::Tcp { address, cluster_address } = &listener.bind else { panic!("tcp") };
    assert_eq!(
        (address.to_string(), cluster_address.to_string()),
        ("0.0.0.0:8200".to_string(), "0.0.0.0:8201".to_string())
    );
    let tls = listener.tls.as_ref().unwrap();
    assert_eq!(tls.min_version, TlsVersion::Tls13);
    assert_eq!(tls.client_auth, ClientAuth::Optional(Some("/opt/vault/tls/ca.crt".into())));
    assert_eq!(listener.max_request_size, Some(33_554_432));
    assert_eq!(listener.max_request_duration, Duration::from_secs(90));
    assert!(listener.unauthenticated_metrics_access && listener.http2);
    assert_eq!(config.api_addr.to_string(), "https://vault-1.internal:8200");
    assert_eq!(config.cluster_addr.to_string(), "vault-1.internal:8201");
    assert_eq!(config.cluster_name.as_deref(), Some("vault-prod"));
    assert!(config.ui && !config.disable_mlock);
    assert_eq!(config.log.level, Level::Info);
    assert_eq!(config.log.file.as_deref(), Some(Path::new("/var/log/vault/vault.log")));
    assert_eq!((config.log.rotate_duration, config.log.rotate_max_files), (Duration::from_secs(86_400), Some(30)));
    assert_eq!(config.telemetry.prometheus_retention_time, Duration::from_secs(30));
    assert_eq!(config.default_lease_ttl, Duration::from_secs(3600));
    assert_eq!(config.max_lease_ttl, DEFAULT_LEASE_TTL);
    assert_eq!(config.later, Vec::<String>::new());
    assert_eq!(config.warnings, Vec::<String>::new());
}

/// The settings in vault-helm's default configurations, and the variables that its StatefulSet sets.
#[test]
fn helm_configs_load() {
    let pod = env(&[
        ("VAULT_API_ADDR", "http://10.0.0.7:8200"),
        ("VAULT_CLUSTER_ADDR", "https://vault-0.vault-internal:8201"),
        ("VAULT_RAFT_NODE_ID", "vault-0"),
        ("VAULT_LOG_LEVEL", "debug"),
        ("VAULT_LOG_FORMAT", "json"),
    ]);
    let ha = r#"
        disable_mlock = true
        ui = true
        listener "tcp" {
          tls_disable = 1
          address = "[::]:8200"
          cluster_address = "[::]:8201"
          telemetry { unauthenticated_metrics_access = "true" }
        }
        storage "raft" {
          path = "/vault/data"
          retry_join { leader_api_addr = "http://vault-1.vault-internal:8200" }
        }
        service_registration "kubernetes" {}
    "#;
    let config = parse_with(ha, &pod).unwrap();
    assert_eq!(config.storage.node_id.as_deref(), Some("vault-0"));
    assert_eq!(config.cluster_addr.to_string(), "vault-0.vault-internal:8201");
    assert_eq!(config.api_addr.to_string(), "http://10.0.0.7:8200");
    assert_eq!((config.log.level, config.log.format), (Level::Debug, LogFormat::Json));
    let pod = ServiceRegistration::Kubernetes { namespace: None, pod_name: None };
    assert!(config.later.is_empty() && config.service_registration == Some(pod), "{:?}", config.later);
    assert_eq!(config.cluster_listen_addresses()[0].to_string(), "[::]:8201");
    assert_eq!(config.listeners[0].tls, None);
    assert!(config.listeners[0].unauthenticated_metrics_access);
    let standalone = r#"{"ui": true, "listener": {"tcp": {"tls_disable": "true", "address": "[::]:8200"}}, "storage": {"file": {"path": "/vault/data"}}}"#;
    let config = parse_with(standalone, &env(&[])).unwrap();
    assert_eq!(config.storage.kind, StorageKind::File);
    assert_eq!(config.api_addr.to_string(), "http://[::1]:8200");
    assert_eq!(config.cluster_addr.to_string(), "[::1]:8201");
}

#[test]
fn defaults_are_the_same_as_in_vault() {
    let config = parse(INMEM).unwrap();
    assert_eq!(config.api_addr.to_string(), "http://127.0.0.1:8200");
    assert_eq!(config.cluster_addr.to_string(), "127.0.0.1:8201");
    assert_eq!(config.listeners[0].max_request_size, Some(32 << 20));
    assert_eq!(config.storage.max_entry_size, 16 << 20);
    let raft = INMEM.replace("storage \"inmem\" {}", "storage \"raft\" { path = \"/d\" }");
    assert_eq!(parse(&raft).unwrap().storage.max_entry_size, 1 << 20);
    assert_eq!(config.log, Log::default());
    assert_eq!(config.default_lease_ttl, DEFAULT_LEASE_TTL);
    let zero = parse(&format!("{INMEM}max_lease_ttl = 0\ndefault_lease_ttl = \"0s\"")).unwrap();
    assert_eq!((zero.max_lease_ttl, zero.default_lease_ttl), (DEFAULT_LEASE_TTL, DEFAULT_LEASE_TTL));
    assert!(config.warnings.is_empty() && config.later.is_empty());
    assert_eq!(parse(&format!("{INMEM}api_addr = \"https://a:9000\"")).unwrap().cluster_addr.to_string(), "a:9001");
}

#[test]
fn listener_keys_are_read() {
    let config = parse(
        r#"storage "inmem" {}
        default_max_request_duration = 30
        listener "tcp" {
          tls_cert_file = "c" tls_key_file = "k" tls_require_and_verify_client_cert = "true" tls_client_ca_file = "ca"
          tls_cipher_suites = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"
          http2_enable = false max_request_size = -1
          proxy_protocol_behavior = "deny_unauthorized" proxy_protocol_authorized_addrs = "10.0.0.0/8, 127.0.0.1"
          x_forwarded_for_authorized_addrs = ["10.0.0.0/8"] x_forwarded_for_hop_skips = 1
          redact_version = true disable_request_limiter = true
        }
        listener "unix" { address = "/run/vault.sock" socket_mode = "660" tls_disable = true }"#,
    )
    .unwrap();
    let tcp = &config.listeners[0];
    assert_eq!(tcp.max_request_duration, Duration::from_secs(30));
    assert_eq!(tcp.max_request_size, None);
    assert!(!tcp.http2);
    assert_eq!(tcp.tls.as_ref().unwrap().client_auth, ClientAuth::Required("ca".into()));
    assert_eq!(tcp.tls.as_ref().unwrap().cipher_suites.len(), 2);
    let proxy = tcp.proxy_protocol.as_ref().unwrap();
    assert_eq!((proxy.behavior, proxy.authorized.len()), (ProxyBehavior::DenyUnauthorized, 2));
    assert_eq!((tcp.forwarded_for.authorized.len(), tcp.forwarded_for.hop_skips), (1, 1));
    let BindAddress::Unix(socket) = &config.listeners[1].bind else { panic!("a unix socket") };
    assert_eq!((socket.path.to_str(), socket.mode), (Some("/run/vault.sock"), 0o660));
    assert_eq!(tcp.hidden, ["version", "build_date", "commit_date"]);
    assert_eq!(config.later, ["listener \"tcp\": disable_request_limiter"]);
}

#[test]
fn wrong_configs_are_explained() {
    let raft = |more: &str| {
        format!("storage \"raft\" {{\npath = \"/d\"\n{more}\n}}\nlistener \"tcp\" {{ tls_disable = 1 }}\n")
    };
    let tcp = |more: &str| format!("storage \"inmem\" {{}}\nlistener \"tcp\" {{\n{more}\n}}\n");
    let plain = |more: &str| tcp(&format!("tls_disable = 1\n{more}"));
    for (text, expected) in [
        (String::new(), "no storage stanza: add storage \"raft\" { path = \"...\" }"),
        ("storage \"inmem\" {}".into(), "no listener stanza: add listener \"tcp\" { address = \"...\" }"),
        (
            "storage \"inmem\" {}\nstorage \"inmem\" {}".into(),
            "vault.hcl:2: storage \"inmem\": only one storage stanza is permitted",
        ),
        (
            "storage \"consul\" {}".into(),
            "vault.hcl:1: storage \"consul\": this type is not supported: raft, file or inmem. To keep the data of a Vault, move it to Raft with \
             `vault operator migrate`, and convert a snapshot with `holdfast migrate from-snapshot`. To keep the nodes in \
             Consul's DNS, add service_registration \"consul\"",
        ),
        ("storage \"raft\" {}".into(), "vault.hcl:1: storage \"raft\": \"path\" is missing"),
        ("storage = \"raft\"".into(), "vault.hcl:1: \"storage\": expected storage \"TYPE\" { ... }, got a string"),
        (raft("nodeid = \"a\""), "vault.hcl:3: storage \"raft\": unknown key \"nodeid\" (did you mean \"node_id\"?)"),
        (raft("node_id = true"), "vault.hcl:3: storage \"raft\": \"node_id\": expected a string, got a boolean"),
        (
            format!("disable_cache = \"maybe\"\n{}", raft("")),
            "vault.hcl:1: \"disable_cache\": expected true or false, got \"maybe\"",
        ),
        (
            raft("performance_multiplier = 11"),
            "vault.hcl:3: storage \"raft\": \"performance_multiplier\": expected a whole number from 0 to 10, got \"11\"",
        ),
        (
            raft("performance_multiplier = [1]"),
            "vault.hcl:3: storage \"raft\": \"performance_multiplier\": expected a string, got a list",
        ),
        (
            raft("autopilot_reconcile_interval = \"soon\""),
            "vault.hcl:3: storage \"raft\": \"autopilot_reconcile_interval\": expected a duration such as \"90s\" or \
             \"1h30m\", got \"soon\"",
        ),
        (raft("retry_join {}"), "vault.hcl:3: storage \"raft\": retry_join: \"leader_api_addr\" is missing"),
        (raft("retry_join = \"a\""), "vault.hcl:3: storage \"raft\": \"retry_join\": expected a block, got a string"),
        (
            raft("retry_join { auto_join = \"provider=gce\" }"),
            "vault.hcl:3: storage \"raft\": retry_join: \"auto_join\": the provider \"gce\" is not supported: aws, dns, k8s or srv",
        ),
        (
            raft("retry_join { auto_join = \"provider=k8s\" auto_join_scheme = \"tcp\" }"),
            "vault.hcl:3: storage \"raft\": retry_join: \"auto_join_scheme\": expected http or https, got \"tcp\"",
        ),
        (
            raft(
                "retry_join { leader_api_addr = \"https://a\" }\nretry_join { auto_join = \"provider=k8s\" auto_join_prt = 1 }",
            ),
            "vault.hcl:4: storage \"raft\": retry_join: unknown key \"auto_join_prt\" (did you mean \"auto_join_port\"?)",
        ),
        (
            raft("retry_join { leader_api_addr = \"vault-2:8200\" }"),
            "vault.hcl:3: storage \"raft\": retry_join: \"leader_api_addr\": expected http://HOST:PORT or \
             https://HOST:PORT, got \"vault-2:8200\"",
        ),
        (
            raft("retry_join { leader_api_addr = \"https://a\" leader_client_cert = \"x\" }"),
            "vault.hcl:3: storage \"raft\": retry_join: a client certificate needs its key, and a key its certificate",
        ),
        (
            raft("retry_join { leader_api_addr = \"https://vault-2:8200\" }"),
            "cluster_addr 127.0.0.1:8201 is a loopback address, but retry_join names https://vault-2:8200: set cluster_addr \
             (or VAULT_CLUSTER_ADDR) to an address that the other nodes can reach",
        ),
        (
            raft("retry_join { leader_api_addr = \"https://a\" }") + "cluster_addr = \"https://0.0.0.0:8201\"",
            "cluster_addr 0.0.0.0:8201 is not an address that other machines can use: set cluster_addr (or VAULT_CLUSTER_ADDR)",
        ),
        (raft("node_id = \"a b\""), "node_id \"a b\" must not be longer than 128 bytes or contain white space"),
        (raft("") + "storage \"inmem\" {}", "vault.hcl:6: storage \"inmem\": only one storage stanza is permitted"),
        (
            "storage \"inmem\" {}\nlistener \"udp\" {}".into(),
            "vault.hcl:2: listener \"udp\": this type is not supported: tcp or unix",
        ),
        (tcp(""), "vault.hcl:2: listener \"tcp\": \"tls_cert_file\" is missing (plain text needs tls_disable = true)"),
        (tcp("tls_cert_file = \"c\""), "vault.hcl:2: listener \"tcp\": \"tls_key_file\" is missing"),
        (
            tcp("tls_disable = \"maybe\""),
            "vault.hcl:3: listener \"tcp\": \"tls_disable\": expected true or false, got \"maybe\"",
        ),
        (
            tcp("tls_min_version = \"tls10\""),
            "vault.hcl:3: listener \"tcp\": \"tls_min_version\": tls10 is no longer safe and not supported: expected \
             tls12 or tls13",
        ),
        (
            plain("address = \"{{ GetPrivateIP }}:8200\""),
            "vault.hcl:4: listener \"tcp\": \"address\": an address template ({{ ... }}) cannot stand here: write the \
             address itself",
        ),
        (plain("address = \"a:b\""), "vault.hcl:4: listener \"tcp\": \"address\": \"b\" is not a port in \"a:b\""),
        (
            plain("tls_require_and_verify_client_cert = true"),
            "vault.hcl:4: listener \"tcp\": \"tls_require_and_verify_client_cert\": needs tls_client_ca_file",
        ),
        (
            plain("max_reqest_size = 1"),
            "vault.hcl:4: listener \"tcp\": unknown key \"max_reqest_size\" (did you mean \"max_request_size\"?)",
        ),
        (
            plain("telemetry { unauthenticated_metric_access = true }"),
            "vault.hcl:4: listener \"tcp\": telemetry: unknown key \"unauthenticated_metric_access\" (did you mean \
             \"unauthenticated_metrics_access\"?)",
        ),
        (
            plain("proxy_protocol_behavior = \"allow_authorized\""),
            "vault.hcl:4: listener \"tcp\": \"proxy_protocol_behavior\": needs proxy_protocol_authorized_addrs",
        ),
        (
            plain("x_forwarded_for_authorized_addrs = \"me\""),
            "vault.hcl:4: listener \"tcp\": \"x_forwarded_for_authorized_addrs\": expected addresses or networks such as \
             10.0.0.0/8, got \"me\"",
        ),
        (
            plain("chroot_namespace = \"a\""),
            "vault.hcl:4: listener \"tcp\": \"chroot_namespace\": is not supported: without it the listener would serve \
             more than it should",
        ),
        (
            "storage \"inmem\" {}\nlistener \"unix\" {}".into(),
            "vault.hcl:2: listener \"unix\": \"address\" is missing: the path of the socket",
        ),
        (format!("{INMEM}listener \"tcp\" {{ tls_disable = 1 }}"), "two listeners use the address 127.0.0.1:8200"),
        (
            format!("{INMEM}seal \"awskm\" {{}}"),
            "vault.hcl:3: seal \"awskm\": seal type \"awskm\" is not known: shamir, transit, static, awskms, azurekeyvault, \
             gcpckms, pkcs11",
        ),
        (format!("{INMEM}api_adr = \"x\""), "vault.hcl:3: unknown key \"api_adr\" (did you mean \"api_addr\"?)"),
        (
            format!("{INMEM}api_addr = \"x\""),
            "vault.hcl:3: \"api_addr\": expected http://HOST:PORT or https://HOST:PORT, got \"x\"",
        ),
        (format!("{INMEM}api_addr = {{}}"), "vault.hcl:3: \"api_addr\": expected a string, got a block"),
        (
            format!("{INMEM}log_level = \"loud\""),
            "vault.hcl:3: \"log_level\": unknown log level \"loud\": expected trace, debug, info, warn or error",
        ),
        (
            format!("{INMEM}log_format = \"xml\""),
            "vault.hcl:3: \"log_format\": unknown log format \"xml\": expected standard or json",
        ),
        (format!("{INMEM}disable_mlock = \"x\""), "vault.hcl:3: \"disable_mlock\": expected true or false, got \"x\""),
        (
            format!("{INMEM}default_lease_ttl = \"10h\"\nmax_lease_ttl = \"1h\""),
            "vault.hcl:3: \"default_lease_ttl\": is longer than max_lease_ttl",
        ),
        (
            format!("{INMEM}max_lease_ttl = \"1h\""),
            "vault.hcl:3: \"max_lease_ttl\": is shorter than default_lease_ttl, which is 768h if it is left out",
        ),
        (
            format!("{INMEM}telemetry {{}}\ntelemetry {{}}"),
            "vault.hcl:4: telemetry: only one telemetry stanza is permitted",
        ),
        (
            format!("{INMEM}telemetry {{ usage_gauge_period = \"x\" }}"),
            "vault.hcl:3: telemetry: \"usage_gauge_period\": expected a duration such as \"90s\" or \"1h30m\", got \"x\"",
        ),
        (
            format!("{INMEM}api_addr = yes"),
            "vault.hcl:3: expected a value, got the bare word \"yes\" (quotes missing?)",
        ),
        (
            "{\n\"storage\": {\"inmem\": {}},\n\"listner\": {}}".into(),
            "vault.hcl:3: unknown key \"listner\" (did you mean \"listener\"?)",
        ),
    ] {
        // The last text would have no listener with the correct name, and the missing listener would be reported
        // first.
        let text = text.replace("\"listner\"", "\"listener\": {\"tcp\": {\"tls_disable\": 1}}, \"listner\"");
        assert_eq!(error(&text), expected, "{text}");
    }
    let wrong = parse_with(INMEM, &env(&[("VAULT_API_ADDR", "x")])).unwrap_err().to_string();
    assert_eq!(wrong, "environment variable VAULT_API_ADDR: expected http://HOST:PORT or https://HOST:PORT, got \"x\"");
}

mod initialize;
mod no_effect;
mod stanzas;

#[test]
fn the_packaged_configuration_warns_only_when_half_opened() {
    let packaged = include_str!("../../../../deploy/debian/vault.hcl");
    assert_eq!(parse(packaged).unwrap().warnings, Vec::<String>::new());
    let warnings = parse(&packaged.replace("\"127.0.0.1:8200", "\"0.0.0.0:8200")).unwrap().warnings;
    assert!(warnings[0].ends_with("nodes on other machines cannot join"), "{warnings:?}");
}

#[test]
fn loopback_clusters_are_allowed_with_a_warning() {
    let raft = |target: &str| {
        format!(
            "storage \"raft\" {{ path = \"/d\" retry_join {{ leader_api_addr = \"{target}\" }} }}\nlistener \"tcp\" {{ \
             tls_disable = 1 }}\n"
        )
    };
    let config = parse(&raft("http://127.0.0.1:8210")).unwrap();
    assert_eq!(
        config.warnings,
        ["cluster_addr 127.0.0.1:8201 is a loopback address: nodes on other machines cannot join"]
    );
    let config = parse(&(raft("http://10.0.0.1:8200") + "cluster_addr = \"https://10.0.0.2:8201\"")).unwrap();
    let begins = [
        "cluster_addr is 10.0.0.2:8201, but the cluster port listens at 127.0.0.1:8201 only",
        "api_addr http://127.0.0.1:8200 is a loopback address",
    ];
    assert_eq!(config.warnings.len(), begins.len(), "{:?}", config.warnings);
    for (warning, begin) in config.warnings.iter().zip(begins) {
        assert!(warning.starts_with(begin), "{warning}");
    }
}

/// Guides for a single node use the address of the listener in `api_addr`.
#[test]
fn a_single_node_starts_with_an_address_that_other_machines_cannot_use() {
    let raft = "storage \"raft\" { path = \"/d\" }\nlistener \"tcp\" { address = \"0.0.0.0:8200\" tls_disable = 1 }\n";
    let config = parse(&format!("{raft}api_addr = \"http://0.0.0.0:8200\"")).unwrap();
    assert_eq!(config.api_addr.to_string(), "http://127.0.0.1:8200");
    assert_eq!(config.cluster_addr.to_string(), "127.0.0.1:8201");
    assert!(config.warnings.iter().any(|warning| warning.starts_with("api_addr 0.0.0.0:8200 is not an address")));
}

#[test]
fn old_lists_of_cipher_suites_do_not_prevent_the_start() {
    let with = |suites: &str| {
        let tls = format!("tls_cert_file = \"c\" tls_key_file = \"k\"\ntls_cipher_suites = \"{suites}\"");
        let config = parse(&format!("storage \"inmem\" {{}}\nlistener \"tcp\" {{ {tls} }}")).unwrap();
        (config.listeners[0].tls.clone().unwrap().cipher_suites, config.warnings)
    };
    let (suites, warnings) = with("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_128_CBC_SHA");
    assert_eq!(suites, ["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"]);
    assert_eq!(
        warnings,
        ["vault.hcl:3: listener \"tcp\": \"tls_cipher_suites\": ignored, because they are unsafe or unknown: \
             TLS_RSA_WITH_AES_128_CBC_SHA"]
    );
    let (suites, warnings) = with("TLS_RSA_WITH_AES_128_CBC_SHA");
    assert!(suites.is_empty() && warnings[0].ends_with("all safe ones are used instead"));
}

#[tokio::test]
async fn a_file_counts_once_and_may_have_a_byte_order_mark() {
    let directory = tempfile::tempdir().unwrap();
    let disk = real::disk(Offload::inline());
    let file = directory.path().join("vault.hcl");
    let text = format!("# one node\n{INMEM}");
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.clone().into_bytes(), utf16, text.replace('\n', "\r").into_bytes()] {
        disk.replace(&file, Bytes::from(bytes)).await.unwrap();
        let paths = [directory.path().to_path_buf(), directory.path().join("./vault.hcl")];
        assert_eq!(load(&disk, &paths, &no_env(), &[]).await.unwrap().listeners.len(), 1);
    }
    disk.replace(&file, Bytes::from_static(b"a = 1\nb = \"\xe9\"")).await.unwrap();
    let error = load(&disk, &[file], &no_env(), &[]).await.unwrap_err().to_string();
    assert!(error.contains("vault.hcl:2: ") && error.contains("save it as UTF-8"), "{error}");
}

#[test]
fn holdfast_variables_have_priority() {
    let names = env(&[
        ("VAULT_RAFT_PATH", "/v"),
        ("BAO_RAFT_PATH", "/b"),
        ("HOLDFAST_RAFT_NODE_ID", "h"),
        ("VAULT_RAFT_NODE_ID", "v"),
    ]);
    let config =
        parse_with("storage \"raft\" { path = \"/f\" }\nlistener \"tcp\" { tls_disable = 1 }", &names).unwrap();
    assert_eq!(config.storage.path.as_deref(), Some(Path::new("/b")));
    assert_eq!(config.storage.node_id.as_deref(), Some("h"));
}

#[test]
fn dev_is_one_node_in_memory() {
    let config = Config::dev("127.0.0.1:8200").unwrap();
    assert_eq!(config.storage.kind, StorageKind::Inmem);
    assert_eq!(config.api_addr.to_string(), "http://127.0.0.1:8200");
    assert_eq!(config.cluster_listen_addresses()[0].to_string(), "127.0.0.1:8201");
    assert!(config.disable_mlock);
    assert!(Config::dev("x:y").is_err());
    let member = Config::dev_member("127.0.0.1:8210", "b", Path::new("/b"), &["127.0.0.1:8200"]).unwrap();
    assert_eq!(member.storage.retry_join[0].leader_api_addr.to_string(), "http://127.0.0.1:8200");
}

#[tokio::test]
async fn a_development_server_has_one_listener_at_its_address() {
    let directory = tempfile::tempdir().unwrap();
    let disk = real::disk(Offload::inline());
    let file = directory.path().join("vault.hcl");
    for (listener, count) in [
        ("listener \"tcp\" { address = \"127.0.0.1:8200\" tls_disable = 1 max_request_size = 5 }", 1),
        (
            "listener \"tcp\" { address = \"0.0.0.0:8200\" tls_cert_file = \"c\" tls_key_file = \"k\" max_request_size = 5 }",
            1,
        ),
        ("listener \"tcp\" { address = \"127.0.0.1:8300\" tls_disable = 1 }", 2),
    ] {
        disk.replace(&file, Bytes::from(listener)).await.unwrap();
        let config = load_dev(&disk, std::slice::from_ref(&file), &no_env(), &[], "127.0.0.1:8200").await.unwrap();
        assert_eq!((config.listeners.len(), config.listeners[0].tls.is_none()), (count, true), "{listener}");
        assert_eq!(config.listeners[0].max_request_size == Some(5), count == 1);
        assert_eq!(config.api_addr.to_string(), "http://127.0.0.1:8200");
    }
}

#[tokio::test]
async fn files_directories_and_the_local_config_are_merged() {
    let directory = tempfile::tempdir().unwrap();
    let disk = real::disk(Offload::inline());
    for (name, text) in [
        ("10-storage.hcl", "storage \"inmem\" {}\ncluster_name = \"first\"\n"),
        ("20-listener.json", r#"{"listener": {"tcp": {"tls_disable": 1}}, "cluster_name": "second"}"#),
        ("notes.txt", "not a configuration"),
        (".hidden.hcl", "x = 1"),
    ] {
        disk.replace(&directory.path().join(name), Bytes::from_static(text.as_bytes())).await.unwrap();
    }
    let paths = [directory.path().to_path_buf()];
    let config = load(&disk, &paths, &no_env(), &[]).await.unwrap();
    assert_eq!(config.cluster_name.as_deref(), Some("second"));
    let local = env(&[("VAULT_LOCAL_CONFIG", r#"{"cluster_name": "third"}"#)]);
    assert_eq!(load(&disk, &paths, &local, &[]).await.unwrap().cluster_name.as_deref(), Some("third"));
    // Vault's container writes the variable to a file as well.
    let listener = r#"{"listener": {"tcp": {"tls_disable": 1}}, "cluster_name": "second"}"#;
    assert_eq!(load(&disk, &paths, &env(&[("VAULT_LOCAL_CONFIG", listener)]), &[]).await.unwrap().listeners.len(), 1);
    // The storage of the last file is used.
    let storage = env(&[("VAULT_LOCAL_CONFIG", r#"{"storage": {"file": {"path": "/d"}}}"#)]);
    assert_eq!(load(&disk, &paths, &storage, &[]).await.unwrap().storage.kind, StorageKind::File);
    let wrong = load(&disk, &paths, &env(&[("VAULT_LOCAL_CONFIG", "{\"u\": 1}")]), &[]).await.unwrap_err().to_string();
    assert_eq!(wrong, "VAULT_LOCAL_CONFIG:1: unknown key \"u\" (did you mean \"ui\"?)");
    assert!(load(&disk, &[], &no_env(), &[]).await.unwrap_err().to_string().starts_with("no configuration"));
    let missing = directory.path().join("missing.hcl");
    assert!(
        load(&disk, std::slice::from_ref(&missing), &no_env(), &[])
            .await
            .unwrap_err()
            .to_string()
            .contains("missing.hcl")
    );
    let empty = tempfile::tempdir().unwrap();
    let empty = empty.path().to_path_buf();
    assert!(load(&disk, std::slice::from_ref(&empty), &no_env(), &[]).await.is_err());
    assert!(load(&disk, &[empty, paths[0].clone()], &no_env(), &[]).await.is_ok());
}

#[test]
fn a_search_has_the_scheme_port_and_tls_of_its_block() {
    let text = r#"storage "raft" {
        path = "/data"
        retry_join { auto_join = "provider=k8s" leader_ca_cert_file = "/ca.crt" leader_tls_servername = "vault" }
        retry_join { auto_join = "provider=dns name=vault" auto_join_scheme = "http" auto_join_port = 8300 }
    }
    listener "tcp" { address = "0.0.0.0:8200" tls_disable = true }
    "#;
    assert!(error(text).contains("is not an address that other machines can use"));
    let config = parse(&format!("{text}api_addr = \"http://vault-1:8200\"\ncluster_addr = \"https://vault-1:8201\""));
    let config = config.unwrap();
    let [pods, names] = &config.storage.auto_join[..] else { panic!("{:?}", config.storage) };
    assert_eq!((pods.tls, pods.port, names.tls, names.port), (true, 8200, false, 8300));
    assert_eq!((&pods.ca_cert, pods.tls_servername.as_deref()), (&Some(Pem::File("/ca.crt".into())), Some("vault")));
    assert_eq!((config.warnings.len(), config.later.len()), (0, 0), "{config:?}");
}

/// Files for several clouds name the nodes in some blocks and search for them in others.
#[test]
fn a_search_for_nodes_does_not_stop_a_node_that_knows_some() {
    let text = "storage \"raft\" {\npath = \"/data\"\nretry_join { auto_join = \"provider=gce\" auto_join_port = 1 }\n\
                retry_join { leader_api_addr = \"https://vault-2:8200\" }\n}\nlistener \"tcp\" { tls_disable = true }\n\
                cluster_addr = \"https://vault-1:8201\"";
    let config = parse(text).unwrap();
    let hosts: Vec<&str> = config.storage.retry_join.iter().map(|join| join.leader_api_addr.at.host.as_str()).collect();
    assert_eq!(hosts, ["vault-2"]);
    assert!(
        config.warnings[0].starts_with("vault.hcl:3: storage \"raft\": retry_join: \"auto_join\""),
        "{:?}",
        config.warnings
    );
}
