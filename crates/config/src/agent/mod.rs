//! The agent's configuration: reads the files of `vault agent` and `bao agent` as typed values.

mod auto_auth;
mod template;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

pub use auto_auth::{AutoAuth, Encryption, Method, MethodKind, Sink};
pub use template::{
    Command, CommandEnv, EnvTemplate, Exec, Template, TemplateConfig, TemplateSource, TemplateText, WaitRange,
};

use crate::error::ConfigError;
use crate::listener::{self, Listener, ServedPaths};
use crate::logging::{self, Log};
use crate::section::{ConfigWarnings, Environment, Section, Source};
use holdfast_base::runtime::Disk;
use holdfast_base::runtime::net::Interface;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Agent,
    /// Another command uses only `vault` and the method of `auto_auth`.
    Login,
}

/// The agent's checked configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    pub purpose: Purpose,
    pub vault: VaultStanza,
    /// The login for the agent's own token, and the files that receive the token.
    pub auto_auth: Option<AutoAuth>,
    /// Settings for the requests of other clients.
    pub api_proxy: ApiProxy,
    /// If set, the agent caches and renews the tokens and leases of its clients.
    pub cache: Option<Cache>,
    /// If set, the agent caches the KV secrets of its clients. It asks after this time whether a token may still read them.
    pub static_cache: Option<Duration>,
    /// The addresses at which the agent serves the API.
    pub listeners: Vec<AgentListener>,
    pub templates: Vec<Template>,
    /// Settings for all templates.
    pub template_config: TemplateConfig,
    /// Environment variables for the program in [`AgentConfig::exec`]; needs `exec`.
    pub env_templates: Vec<EnvTemplate>,
    /// A program that the agent runs with secrets in its environment variables. It excludes [`AgentConfig::templates`].
    pub exec: Option<Exec>,
    /// File for the process id.
    pub pid_file: Option<PathBuf>,
    /// True if the agent ends after it has logged in and written all files.
    pub exit_after_auth: bool,
    pub log: Log,
    /// Known keys without an effect.
    pub later: Vec<String>,
    /// Warnings to log at the start.
    pub warnings: Vec<String>,
}

impl AgentConfig {
    /// Removes the settings that a proxy does not have: it writes no secrets to files and runs no program.
    pub fn for_proxy(mut self) -> AgentConfig {
        let stanzas = [
            ("template", !self.templates.is_empty()),
            ("env_template", !self.env_templates.is_empty()),
            ("exec", self.exec.is_some()),
        ];
        let given = stanzas.into_iter().filter(|(_, is_given)| *is_given);
        self.warnings
            .extend(given.map(|(stanza, _)| format!("{stanza:?} has no effect for a proxy: run an agent for it")));
        (self.templates, self.env_templates, self.exec) = (Vec::new(), Vec::new(), None);
        self
    }
}

/// The server that the agent uses. Flags and environment variables have priority over this.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VaultStanza {
    pub address: Option<String>,
    /// PEM file of trusted certificates.
    pub ca_cert: Option<PathBuf>,
    /// Directory of such files.
    pub ca_path: Option<PathBuf>,
    /// PEM file of the agent's own certificate.
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    /// True to skip the verification of the server's certificate.
    pub tls_skip_verify: bool,
    /// The server name that is sent and verified.
    pub tls_server_name: Option<String>,
    /// Namespace of all requests.
    pub namespace: Option<String>,
    /// Retries of requests by templates and by clients of the proxy.
    pub retries: u32,
}

/// Settings for the requests of other clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApiProxy {
    /// Whether the agent replaces the client's token by its own.
    pub use_auto_auth_token: UseToken,
    /// True to put the namespace of [`VaultStanza`] before the one in a request.
    pub prepend_configured_namespace: bool,
}

/// Conditions under which a request gets the agent's own token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UseToken {
    #[default]
    Never,
    /// For clients that send no token.
    IfNone,
    /// For all clients, instead of their own tokens.
    Always,
}

/// The cache for tokens and leases of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cache {
    /// If set, the cache is kept over a restart.
    pub persist: Option<Persist>,
}

/// The cache file (`persist "kubernetes"`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    /// The directory; the agent chooses the file's name.
    pub path: PathBuf,
    /// False to delete the file after reading it.
    pub keep_after_import: bool,
    /// True if an unreadable file ends the agent.
    pub exit_on_err: bool,
    /// File with the token of the service account, which helps to encrypt the cache file.
    pub service_account_token_file: PathBuf,
}

/// An address at which the agent serves the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentListener {
    /// Socket, TLS and limits, as for a server; `role = "metrics_only"` is [`ServedPaths::OnlyMetrics`].
    pub listener: Listener,
    /// True if `POST /agent/v1/quit` ends the agent.
    pub enable_quit: bool,
}

/// Kubernetes puts the token of a pod's service account here.
pub const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Reads files, and the `*.hcl` and `*.json` files of directories, like [`crate::load`]. Templates in addresses choose
/// one of `interfaces`.
///
/// # Errors
/// The first problem, with file, line and key.
pub async fn load(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
    purpose: Purpose,
) -> Result<AgentConfig, ConfigError> {
    // The variable that contains a configuration is only for servers.
    let mut sources = crate::load_sources(disk, paths, &BTreeMap::new()).await?;
    if sources.is_empty() {
        return Err(ConfigError::Whole(match paths.first() {
            Some(directory) => format!("{}: no *.hcl or *.json file in this directory", directory.display()),
            None => "no configuration: give -config=FILE".to_string(),
        }));
    }
    for source in &mut sources {
        crate::expand_address_templates(&source.file, &mut source.body, interfaces)?;
    }
    read(&sources, &Environment(env), purpose)
}

fn read(sources: &[Source], env: &Environment<'_>, purpose: Purpose) -> Result<AgentConfig, ConfigError> {
    let top = Section::top_level(sources);
    let mut notes = ConfigWarnings::default();
    let vault = read_vault_stanza(&top, &mut notes)?;
    let auto_auth = auto_auth::read(&top, &mut notes)?;
    let (cache, static_cache, old_proxy) = read_cache(&top, &mut notes)?;
    let api_proxy = read_api_proxy(&top, old_proxy, &mut notes)?;
    let mut listeners = Vec::new();
    for (label, section) in top.typed_blocks("listener", LISTENER_KEYS)? {
        listeners.push(read_listener(&label, section, &mut notes)?);
    }
    let config = AgentConfig {
        purpose,
        vault,
        auto_auth,
        api_proxy,
        cache,
        static_cache,
        listeners,
        templates: template::read_templates(&top, &mut notes)?,
        template_config: template::read_config(&top, &mut notes)?,
        env_templates: template::read_env_templates(&top, &mut notes)?,
        exec: template::read_exec(&top, &mut notes)?,
        pid_file: top.path("pid_file")?,
        exit_after_auth: top.flag("exit_after_auth")?.unwrap_or(false) && purpose == Purpose::Agent,
        log: logging::read(&top, env)?,
        later: Vec::new(),
        warnings: Vec::new(),
    };
    check(&top, &config, &mut notes)?;
    top.ignore_keys(&["disable_idle_connections", "disable_keep_alives", "telemetry"]);
    top.finish(&mut notes)?;
    notes.warnings.extend(sources.iter().filter_map(|source| source.warning.clone()));
    Ok(AgentConfig { later: notes.ignored_keys, warnings: notes.warnings, ..config })
}

fn read_vault_stanza(top: &Section<'_>, notes: &mut ConfigWarnings) -> Result<VaultStanza, ConfigError> {
    let Some((_, section)) = Section::last_block(top.blocks("vault")?.into_iter().map(|block| ((), block)).collect())?
    else {
        return Ok(VaultStanza { retries: DEFAULT_RETRIES, ..VaultStanza::default() });
    };
    let mut retries = None;
    for retry in section.blocks("retry")? {
        retries = retry.number("num_retries", -1, i64::from(u32::MAX))?;
        retry.finish(notes)?;
    }
    let vault = VaultStanza {
        address: section.text("address")?,
        ca_cert: section.path("ca_cert")?,
        ca_path: section.path("ca_path")?,
        client_cert: section.path("client_cert")?,
        client_key: section.path("client_key")?,
        tls_skip_verify: section.flag("tls_skip_verify")?.unwrap_or(false),
        tls_server_name: section.text("tls_server_name")?,
        namespace: section.text("namespace")?,
        retries: match retries {
            None | Some(0) => DEFAULT_RETRIES,
            Some(number) => u32::try_from(number).unwrap_or(0),
        },
    };
    if vault.client_cert.is_some() != vault.client_key.is_some() {
        return Err(section.block_error("client_cert and client_key must be given together"));
    }
    section.finish(notes)?;
    Ok(vault)
}

/// A setting of `api_proxy` that older files have in `cache`, with the error for a file that has it in both.
type LegacyTokenSetting = Option<(UseToken, ConfigError)>;

fn read_cache(
    top: &Section<'_>,
    notes: &mut ConfigWarnings,
) -> Result<(Option<Cache>, Option<Duration>, LegacyTokenSetting), ConfigError> {
    let Some((_, section)) = Section::last_block(top.blocks("cache")?.into_iter().map(|block| ((), block)).collect())?
    else {
        return Ok((None, None, None));
    };
    let use_token = read_use_auto_auth_token(&section)?.map(|token| {
        (token, section.key_error("use_auto_auth_token", "is also given in api_proxy: remove one of them"))
    });
    check_consistency_keys(&section)?;
    // Without the server's answer, a secret is never served from the cache.
    section.ignore_keys(&["static_secret_token_capability_refresh_behavior"]);
    let interval = section.duration("static_secret_token_capability_refresh_interval")?.filter(|time| !time.is_zero());
    let static_cache = section.flag("cache_static_secrets")?.unwrap_or(false).then(|| interval.unwrap_or(ACCESS_CHECK));
    let is_disabled = section.flag("disable_caching_dynamic_secrets")?.unwrap_or(false);
    let mut persist = None;
    for (kind, block) in section.typed_blocks("persist", &["path"])? {
        if kind != "kubernetes" {
            return Err(block.block_error("this type is not supported: kubernetes"));
        }
        let flag = |key, default| Ok::<_, ConfigError>(block.flag(key)?.unwrap_or(default));
        persist = Some(Persist {
            path: block.path("path")?.ok_or_else(|| block.block_error("\"path\" is missing: a directory"))?,
            keep_after_import: flag("keep_after_import", false)?,
            exit_on_err: flag("exit_on_err", true)?,
            service_account_token_file: block
                .path("service_account_token_file")?
                .unwrap_or_else(|| SERVICE_ACCOUNT_TOKEN.into()),
        });
        block.finish(notes)?;
    }
    section.finish(notes)?;
    Ok(((!is_disabled).then_some(Cache { persist }), static_cache, use_token))
}

fn read_api_proxy(
    top: &Section<'_>,
    old: LegacyTokenSetting,
    notes: &mut ConfigWarnings,
) -> Result<ApiProxy, ConfigError> {
    let mut proxy = ApiProxy::default();
    let mut own = None;
    if let Some((_, section)) =
        Section::last_block(top.blocks("api_proxy")?.into_iter().map(|block| ((), block)).collect())?
    {
        own = read_use_auto_auth_token(&section)?;
        proxy.prepend_configured_namespace = section.flag("prepend_configured_namespace")?.unwrap_or(false);
        check_consistency_keys(&section)?;
        section.finish(notes)?;
    }
    proxy.use_auto_auth_token = match (own, old) {
        (Some(_), Some((_, error))) => return Err(error),
        (own, old) => own.or(old.map(|(token, _)| token)).unwrap_or_default(),
    };
    Ok(proxy)
}

fn read_use_auto_auth_token(section: &Section<'_>) -> Result<Option<UseToken>, ConfigError> {
    section.parse_with("use_auto_auth_token", |text| match (text, holdfast_base::flag::parse(text)) {
        ("force", _) => Ok(UseToken::Always),
        (_, Some(true)) => Ok(UseToken::IfNone),
        (_, Some(false)) => Ok(UseToken::Never),
        _ => Err(format!("expected true, false or \"force\", got {text:?}")),
    })
}

/// Checks `enforce_consistency` and `when_inconsistent`, which are for servers whose standbys answer with older data.
/// Holdfast's standbys ask the active node first, so each read sees all earlier writes.
fn check_consistency_keys(section: &Section<'_>) -> Result<(), ConfigError> {
    section.parse_with("enforce_consistency", |text| match text {
        "never" | "always" => Ok(()),
        _ => Err(format!("expected never or always, got {text:?}")),
    })?;
    section.parse_with("when_inconsistent", |text| match text {
        "fail" | "retry" | "forward" => Ok(()),
        _ => Err(format!("expected fail, retry or forward, got {text:?}")),
    })?;
    Ok(())
}

fn read_listener(label: &str, section: Section<'_>, notes: &mut ConfigWarnings) -> Result<AgentListener, ConfigError> {
    let only_metrics = section.parse_with("role", |text| match text {
        "default" => Ok(false),
        "metrics_only" => Ok(true),
        _ => Err(format!("expected default or metrics_only, got {text:?}")),
    })?;
    let mut enable_quit = false;
    for api in section.blocks("agent_api")?.into_iter().chain(section.blocks("proxy_api")?) {
        enable_quit = api.flag("enable_quit")?.unwrap_or(false);
        api.finish(notes)?;
    }
    let mut own = ConfigWarnings::default();
    let mut listener = listener::read(label, section, None, &mut own)?;
    if only_metrics == Some(true) {
        listener.serves = ServedPaths::OnlyMetrics;
    }
    // These keys have no meaning for servers.
    let is_of_agents = |key: &str| OF_AGENTS.iter().any(|own| key.rsplit(' ').next() == Some(own));
    notes.ignored_keys.extend(own.ignored_keys.into_iter().filter(|key| !is_of_agents(key)));
    notes.warnings.extend(own.warnings);
    Ok(AgentListener { listener, enable_quit })
}

/// Checks rules between several stanzas.
fn check(top: &Section<'_>, config: &AgentConfig, notes: &mut ConfigWarnings) -> Result<(), ConfigError> {
    if config.purpose == Purpose::Login && config.auto_auth.is_none() {
        return Err(top.key_error("auto_auth", "is missing"));
    }
    let uses_token = config.api_proxy.use_auto_auth_token != UseToken::Never || config.purpose == Purpose::Login;
    let renders = !config.templates.is_empty() || !config.env_templates.is_empty();
    let Some(auto_auth) = &config.auto_auth else {
        if uses_token {
            return Err(ConfigError::Whole("use_auto_auth_token needs an auto_auth stanza".to_string()));
        }
        if renders {
            return Err(top.key_error("auto_auth", "is missing: templates need a token"));
        }
        if config.static_cache.is_some() {
            notes
                .warnings
                .push(top.key_error("auto_auth", "is missing, so cache_static_secrets caches nothing").to_string());
        }
        if config.listeners.is_empty() {
            return Err(ConfigError::Whole(
                "the agent has nothing to do: add an auto_auth stanza or a listener".to_string(),
            ));
        }
        return Ok(());
    };
    if auto_auth.method.wrap_ttl.is_some() && (uses_token || renders) {
        return Err(
            top.key_error("auto_auth", "a token that is wrapped by its method (wrap_ttl) can be written to sinks only")
        );
    }
    if auto_auth.sinks.is_empty() && !uses_token && !renders && config.static_cache.is_none() {
        return Err(top.key_error("auto_auth", "nothing uses the token: add a sink, a template or use_auto_auth_token"));
    }
    match (&config.exec, config.env_templates.is_empty()) {
        (None, false) => return Err(top.key_error("env_template", "needs an exec stanza with the program to run")),
        (Some(_), true) => return Err(top.key_error("exec", "needs an env_template stanza at least")),
        (Some(_), false) if !config.templates.is_empty() => {
            return Err(top.key_error("template", "and exec exclude each other: use two agents"));
        }
        _ => {}
    }
    if config.cache.is_some() && config.listeners.is_empty() && config.templates.is_empty() {
        notes
            .warnings
            .push(top.key_error("cache", "has no effect: there is neither a listener nor a template").to_string());
    }
    Ok(())
}

/// Keys that show that a block is a listener, and not a list of listeners by type.
const LISTENER_KEYS: &[&str] = &["address", "role", "tls_disable", "tls_cert_file"];

/// Keys of a listener that only an agent uses.
const OF_AGENTS: &[&str] = &["agent_api", "proxy_api", "role"];

/// The default of `static_secret_token_capability_refresh_interval`.
const ACCESS_CHECK: Duration = Duration::from_secs(3);

/// The default of `num_retries`.
const DEFAULT_RETRIES: u32 = 12;
