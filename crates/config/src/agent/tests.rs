use std::path::Path;
use std::time::Duration;

use super::*;

fn parse(text: &str) -> Result<AgentConfig, ConfigError> {
    read(&[crate::parse_source("agent.hcl".to_string(), text)?], &Environment(&BTreeMap::new()), Purpose::Agent)
}

fn error(text: &str) -> String {
    parse(text).unwrap_err().to_string()
}

/// The keys of the guide's agent.
const GUIDE: &str = include_str!("../../../../tests/it/fixtures/agent.hcl");

#[test]
fn the_configuration_in_the_guide_is_read() {
    let config = parse(GUIDE).unwrap();
    assert_eq!((config.later, config.warnings), (Vec::<String>::new(), Vec::<String>::new()));
    let auth = config.auto_auth.unwrap();
    assert_eq!(auth.method.mount_path, "auth/kubernetes");
    let MethodKind::Kubernetes { role, token_path } = auth.method.kind else { panic!("{:?}", auth.method.kind) };
    assert_eq!((role.as_str(), token_path.as_path()), ("webapp", Path::new(SERVICE_ACCOUNT_TOKEN)));
    assert_eq!((auth.sinks[0].path.as_path(), auth.sinks[0].mode), (Path::new("/home/vault/.vault-token"), None));
    assert_eq!(config.api_proxy.use_auto_auth_token, UseToken::IfNone);
    assert_eq!(config.cache.unwrap().persist.unwrap().path, Path::new("/vault/agent-cache"));
    assert_eq!(config.listeners.len(), 1);
}

#[test]
fn a_type_is_a_label_or_a_key_in_either_language() {
    let sinks = |text: &str| parse(text).unwrap().auto_auth.unwrap().sinks.len();
    let by_key = r#"auto_auth {
        method { type = "token_file" config = { token_file_path = "/t" } }
        sinks { sink { type = "file" config = { path = "/a" } } }
        sink "file" { config = { path = "/b" } }
    }"#;
    assert_eq!(sinks(by_key), 2);
    let json = r#"{"auto_auth": {
        "method": [{"type": "token_file", "config": {"token_file_path": "/t"}}],
        "sinks": [{"sink": {"type": "file", "config": {"path": "/a"}}}, {"sink": {"type": "file", "config": {"path": "/b"}}}]
    }}"#;
    assert_eq!(sinks(json), 2);
    let by_type = r#"{"auto_auth": {
        "method": {"token_file": {"config": {"token_file_path": "/t"}}},
        "sink": [{"file": {"config": {"path": "/a"}}}, {"file": [{"config": {"path": "/b"}}, {"config": {"path": "/c"}}]}]
    }}"#;
    assert_eq!(sinks(by_type), 3);
}

/// The form in which the injector of `vault-k8s` writes the configuration of a pod's agent.
#[test]
fn the_configuration_of_the_injector_is_read() {
    let config = parse(
        r#"{
        "auto_auth": {
            "method": {"type": "kubernetes", "mount_path": "auth/kubernetes", "namespace": "team", "exit_on_err": true,
                "config": {"role": "web", "token_path": "/var/run/secrets/a/token"}},
            "sink": [{"type": "file", "config": {"path": "/home/vault/.vault-token"}}]
        },
        "exit_after_auth": true,
        "pid_file": "/home/vault/.pid",
        "vault": {"address": "https://vault:8200", "ca_cert": "/vault/tls/ca.crt", "tls_skip_verify": true},
        "template": [{"destination": "/vault/secrets/app", "contents": "{{ with secret \"secret/app\" }}{{ .Data }}{{ end }}",
            "left_delimiter": "{{", "right_delimiter": "}}", "perms": "0400"}],
        "listener": [{"type": "tcp", "address": "127.0.0.1:8200", "tls_disable": true, "agent_api": {"enable_quit": true}}],
        "cache": {"use_auto_auth_token": "force", "persist": {"type": "kubernetes", "path": "/vault/agent-cache"}},
        "template_config": {"exit_on_retry_failure": true, "max_connections_per_host": 5},
        "disable_keep_alives": ["auto-auth"]
    }"#,
    )
    .unwrap();
    assert_eq!((config.later, config.warnings), (vec!["disable_keep_alives".to_string()], Vec::new()));
    assert_eq!(config.auto_auth.unwrap().method.namespace.as_deref(), Some("team"));
    assert_eq!(config.api_proxy.use_auto_auth_token, UseToken::Always);
    assert!(config.exit_after_auth && config.listeners[0].enable_quit && config.template_config.exit_on_retry_failure);
    assert_eq!((config.templates[0].perms, config.cache.unwrap().persist.unwrap().exit_on_err), (Some(0o400), true));
}

const AUTH: &str = r#"auto_auth { method "token_file" { config = { token_file_path = "/t" } } }"#;

#[test]
fn templates_have_their_defaults_and_forms() {
    let config = parse(&format!(
        r#"{AUTH}
        template {{ contents = "a" destination = "/a" command = "reload, now" }}
        template {{ source = "/b.ctmpl" destination = "/b" perms = "0600" wait = "2s:10s" exec {{ command = ["x", "a,b"] timeout = "5s" }} }}
        template {{ source = "/c.ctmpl" destination = "/c" perms = 0640 wait {{ min = "3s" }} }}
        template_config {{ lease_renewal_threshold = 0.5 }}"#
    ))
    .unwrap();
    let command = |words: &[&str], seconds| {
        let words = words.iter().map(ToString::to_string).collect();
        Some(Command { words, timeout: Duration::from_secs(seconds), env: CommandEnv::default() })
    };
    let wait = |min, max| Some(WaitRange { min: Duration::from_secs(min), max: Duration::from_secs(max) });
    let [a, b, c] = &config.templates[..] else { panic!("{:?}", config.templates) };
    assert_eq!((a.command.clone(), a.perms, a.wait), (command(&["reload, now"], 30), None, None));
    assert_eq!((b.command.clone(), b.perms, b.wait), (command(&["x", "a,b"], 5), Some(0o600), wait(2, 10)));
    assert_eq!((c.command.clone(), c.perms, c.wait), (None, Some(0o640), wait(3, 12)));
    assert_eq!((c.text.origin.as_str(), c.text.left_delimiter.as_str()), ("agent.hcl:4", "{{"));
    assert!((config.template_config.lease_renewal_threshold - 0.5).abs() < f64::EPSILON);
}

#[test]
fn retries_are_counted_like_in_vault() {
    for (given, retries) in [("", 12), ("num_retries = 0", 12), ("num_retries = -1", 0), ("num_retries = 5", 5)] {
        let config = parse(&format!("listener \"tcp\" {{ tls_disable = true }}\nvault {{ retry {{ {given} }} }}"));
        assert_eq!(config.unwrap().vault.retries, retries, "{given}");
    }
}

#[test]
fn errors_name_file_line_and_stanza() {
    let method =
        |text: &str| format!("auto_auth {{\nmethod {text}\nsink \"file\" {{ config = {{ path = \"/a\" }} }}\n}}");
    for (text, message) in [
        (String::new(), "the agent has nothing to do: add an auto_auth stanza or a listener"),
        (
            method("\"approle\" {}"),
            "agent.hcl:2: auto_auth: method \"approle\": \"config\" is missing: config = { ... }",
        ),
        (
            method("\"approle\" { config = { role_id_file = \"/r\" } }"),
            "agent.hcl:2: auto_auth: method \"approle\": config: \"role_id_file_path\" is missing",
        ),
        (
            method("\"oci\" { config = { role = \"r\" } }"),
            "agent.hcl:2: auto_auth: method \"oci\": config: the method \"oci\" is not supported: approle, aws, azure, cert, gcp, \
             github, jwt, kubernetes, ldap or token_file",
        ),
        (
            method("\"gcp\" { config = { role = \"r\" } }"),
            "agent.hcl:2: auto_auth: method \"gcp\": config: \"type\" is missing",
        ),
        (
            method("\"azure\" { config = { client_id = \"a\", object_id = \"b\" } }"),
            "agent.hcl:2: auto_auth: method \"azure\": config: give only one of client_id and object_id",
        ),
        (method("{ config = {} }"), "agent.hcl:2: auto_auth: method: the type is missing: method \"TYPE\" { ... }"),
        (
            "api_proxy { use_auto_auth_token = \"maybe\" }".to_string(),
            "agent.hcl:1: api_proxy: \"use_auto_auth_token\": expected true, false or \"force\", got \"maybe\"",
        ),
        (
            "api_proxy { use_auto_auth_token = true }\nlistener \"tcp\" { tls_disable = true }".to_string(),
            "use_auto_auth_token needs an auto_auth stanza",
        ),
        (
            AUTH.to_string(),
            "agent.hcl:1: \"auto_auth\": nothing uses the token: add a sink, a template or use_auto_auth_token",
        ),
        (
            format!("{AUTH}\nenv_template \"A\" {{ contents = \"a\" }}"),
            "agent.hcl:2: \"env_template\": needs an exec stanza with the program to run",
        ),
        (format!("{AUTH}\ntemplate {{ contents = \"a\" }}"), "agent.hcl:2: template: \"destination\" is missing"),
        (
            "listener \"tcp\" { tls_disable = true rolle = \"x\" }".to_string(),
            "agent.hcl:1: listener \"tcp\": unknown key \"rolle\" (did you mean \"role\"?)",
        ),
    ] {
        assert_eq!(error(&text), message, "{text}");
    }
}

#[test]
fn a_proxy_ignores_templates() {
    let config = parse(&format!(
        r#"{AUTH}
        cache {{ cache_static_secrets = true }}
        listener "tcp" {{ tls_disable = true proxy_api {{ enable_quit = true }} }}
        template {{ contents = "a" destination = "/a" }}"#
    ));
    let config = config.unwrap().for_proxy();
    assert!(config.templates.is_empty() && config.listeners[0].enable_quit);
    assert_eq!(config.static_cache, Some(std::time::Duration::from_secs(3)));
    assert_eq!(config.warnings, ["\"template\" has no effect for a proxy: run an agent for it"]);
}

#[test]
fn an_agents_listener_has_additional_keys() {
    let config = parse(
        r#"listener "tcp" { tls_disable = true require_request_header = true agent_api { enable_quit = true } }
        listener "tcp" { address = "127.0.0.1:3000" tls_disable = true role = "metrics_only" }"#,
    )
    .unwrap();
    assert_eq!(config.later, Vec::<String>::new());
    let [api, metrics] = &config.listeners[..] else { panic!("{:?}", config.listeners) };
    assert!(api.listener.require_request_header && api.enable_quit && api.listener.serves == ServedPaths::All);
    assert!(!metrics.enable_quit && metrics.listener.serves == ServedPaths::OnlyMetrics);
}

#[test]
fn methods_say_how_often_credentials_are_read() {
    for (kind, settings, millis) in [
        ("jwt", r#"path = "/j" role = "r""#, Some(500)),
        ("jwt", r#"path = "/j" role = "r" remove_jwt_after_reading = false"#, Some(60_000)),
        ("jwt", r#"path = "/j" role = "r" jwt_read_period = "1ms""#, Some(100)),
        ("ldap", r#"username = "u" password_file_path = "/p" password_read_period = "7s""#, Some(7000)),
        ("cert", r#"reload = true reload_period = "5s""#, Some(5000)),
        ("cert", r#"reload_period = "5s""#, None),
        ("aws", r#"role = "r" credential_poll_interval = 30"#, Some(30_000)),
        ("kubernetes", r#"role = "r""#, None),
    ] {
        let config = parse(&format!(
            r#"auto_auth {{
                enable_reauth_on_new_credentials = true
                method "{kind}" {{ config = {{ {settings} }} }}
                sink "file" {{ config = {{ path = "/a" }} }}
            }}"#
        ));
        let config = config.unwrap();
        assert!(config.later.is_empty() && config.warnings.is_empty(), "{config:?}");
        let auth = config.auto_auth.unwrap();
        assert!(auth.reauth_on_new_credentials);
        assert_eq!(auth.method.read_period, millis.map(Duration::from_millis), "{settings}");
    }
}

#[test]
fn rare_keys_of_templates_and_caches_have_an_effect() {
    let config = parse(&format!(
        r#"{AUTH}
        cache {{ disable_caching_dynamic_secrets = true use_auto_auth_token = true }}
        template {{ contents = "a" destination = "/a" uid = 12 gid = 34 error_fatal = false }}"#
    ));
    let config = config.unwrap();
    assert!(config.later.is_empty() && config.warnings.is_empty(), "{config:?}");
    assert_eq!((config.cache, config.api_proxy.use_auto_auth_token), (None, UseToken::IfNone));
    let Template { user, group, text, .. } = &config.templates[0];
    assert_eq!((user.as_deref(), group.as_deref(), text.error_fatal), (Some("12"), Some("34"), false));
}

#[test]
fn mode_in_a_template_sets_the_permissions() {
    for (keys, expected) in [
        (r#"mode = "0600""#, Some(0o600)),
        (r#"mode = "0644" perms = "0400""#, Some(0o400)),
        ("perms = 0416", Some(0o416)),
        ("perms = 640", Some(0o640)),
        ("perms = 384", Some(0o600)),
        ("perms = 416", None),
        (r#"mode = "rw""#, None),
        (r#"mod = "0600""#, None),
    ] {
        let config = parse(&format!("{GUIDE}\ntemplate {{ contents = \"a\" destination = \"/a\" {keys} }}"));
        assert_eq!(config.ok().map(|config| config.templates.last().unwrap().perms), expected.map(Some), "{keys}");
    }
}
