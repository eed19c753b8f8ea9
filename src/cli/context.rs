//! The data that a command needs: flags, environment, client, output format.

use http::Method;

use super::env::{Brand, Env};
use super::output::{self, Format};
use super::{Failure, progress, token_helper};
use crate::client::api::optional_secret;
use crate::client::{ApiError, ApiRequest, ApiResponse, ApiSecret, Client, ClientConfig, ClientError};
use holdfast_base::limits::approvals;
use holdfast_base::runtime::Runtime;
use holdfast_outbound::Proxies;
use holdfast_outbound::TlsSetupError;

/// Flags that every command takes.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct GlobalFlags {
    /// Address of the server. The default is https://127.0.0.1:8200; also from VAULT_ADDR.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub address: Option<String>,
    /// Address of an agent to use instead of the server; also from VAULT_AGENT_ADDR.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub agent_address: Option<String>,
    /// PEM file of certificates to trust; also from VAULT_CACERT.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub ca_cert: Option<String>,
    /// Directory of PEM files of certificates to trust; also from VAULT_CAPATH.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub ca_path: Option<String>,
    /// PEM file of the client's certificate, with -client-key; also from VAULT_CLIENT_CERT.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub client_cert: Option<String>,
    /// PEM file of the client's private key; also from VAULT_CLIENT_KEY.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub client_key: Option<String>,
    /// Do not follow a redirect; also from VAULT_DISABLE_REDIRECTS.
    #[arg(long, global = true, help_heading = HTTP)]
    pub disable_redirects: bool,
    /// A header to send, key=value; not one that begins with X-Vault-. May be given several times.
    #[arg(long, global = true, value_name = "key=value", value_parser = super::args::parse_pair, help_heading = HTTP)]
    pub header: Vec<(String, String)>,
    /// MFA credentials; also from VAULT_MFA.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub mfa: Vec<String>,
    /// Namespace of the request; also from VAULT_NAMESPACE.
    #[arg(long, global = true, value_name = "string", alias = "ns", help_heading = HTTP)]
    pub namespace: Option<String>,
    /// Never ask for input on the terminal.
    #[arg(long, global = true, help_heading = HTTP)]
    pub non_interactive: bool,
    /// Print the request as a cURL command instead of sending it.
    #[arg(long, global = true, help_heading = HTTP)]
    pub output_curl_string: bool,
    /// Print a policy that allows the request instead of sending it.
    #[arg(long, global = true, help_heading = HTTP)]
    pub output_policy: bool,
    /// Send X-Vault-Policy-Override.
    #[arg(long, global = true, help_heading = HTTP)]
    pub policy_override: bool,
    /// Name that the server's certificate must have; also from VAULT_TLS_SERVER_NAME.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub tls_server_name: Option<String>,
    /// Do not verify the server's certificate: the connection is not safe. Also from VAULT_SKIP_VERIFY.
    #[arg(long, global = true, help_heading = HTTP)]
    pub tls_skip_verify: bool,
    /// Key that unlocks a namespace's API lock.
    #[arg(long, global = true, value_name = "string", help_heading = HTTP)]
    pub unlock_key: Option<String>,
    /// Return the response in a one-time wrapping token with this TTL; also from VAULT_WRAP_TTL.
    #[arg(long, global = true, value_name = "duration", value_parser = super::args::parse_duration, help_heading = HTTP)]
    pub wrap_ttl: Option<std::time::Duration>,
    /// Print only this field, without a newline when standard output is not a terminal.
    #[arg(long, global = true, value_name = "string", help_heading = OUTPUT)]
    pub field: Option<String>,
    /// Print as "table", "json", "yaml" or "pretty"; `read` also supports "raw", and `kv get` "env". Also from VAULT_FORMAT.
    #[arg(long, global = true, value_name = "string", help_heading = OUTPUT)]
    pub format: Option<String>,
    /// Print more details; also from VAULT_DETAILED.
    #[arg(long, global = true, help_heading = OUTPUT)]
    pub detailed: bool,
}

pub struct Context {
    pub runtime: Runtime,
    /// The name and texts of the program.
    pub brand: Brand,
    pub env: Env,
    pub global: GlobalFlags,
    /// `-format`.
    pub format: Format,
}

impl Context {
    /// Checks the global flags.
    pub fn new(runtime: Runtime, brand: Brand, env: Env, global: GlobalFlags) -> Result<Context, Failure> {
        let format = global.format.clone().or_else(|| env.setting("FORMAT"));
        let format = Format::parse(format.as_deref().unwrap_or("table"))?;
        Ok(Context { runtime, brand, env, global, format })
    }

    pub fn field(&self) -> Option<&str> {
        self.global.field.as_deref().filter(|field| !field.is_empty())
    }

    pub fn detailed(&self) -> bool {
        self.global.detailed || self.env.setting("DETAILED").is_some_and(|v| super::args::parse_boolean(&v) == Ok(true))
    }

    /// Creates a client from the flags, the environment and the token helper, in this order.
    pub async fn client(&self) -> Result<Client, Failure> {
        let client = Client::new(self.runtime.clone(), self.settings().await?);
        client.load_tls().await.map_err(|error| self.tls_failure(&error))?;
        Ok(client)
    }

    /// Returns the client's settings.
    pub async fn settings(&self) -> Result<ClientConfig, Failure> {
        let config = ClientConfig::from_env(|name| self.env.setting_with_name(name));
        let mut config = config.map_err(|reason| Failure::server(format!("failed to read environment: {reason}")))?;
        if config.proxies.all.is_none() {
            config.proxies = Proxies::from_env(|name| self.env.var(name));
        }
        // Users see a failure at once and repeat the command themselves. Scripts set the number of retries.
        if self.env.setting("MAX_RETRIES").is_none() {
            config.max_retries = 0;
        }
        self.apply_flags(&mut config)?;
        if config.token.is_empty() {
            config.token = token_helper::get(&self.runtime, &self.env, &config.address).await?;
        }
        config.namespace = config.namespace.take().and_then(|name| normalize_namespace(&name));
        Ok(config)
    }

    /// Returns the settings of an agent's client: flags, then the environment, then `file`, by the name of the
    /// variable. This client never uses another agent and has no token.
    pub fn agent_settings(&self, file: impl Fn(&str) -> Option<String>) -> Result<ClientConfig, Failure> {
        let config = ClientConfig::from_env(|name| match name {
            "AGENT_ADDR" | "MFA" | "TOKEN" | "WRAP_TTL" => None,
            name => self.env.setting_with_name(name).or_else(|| Some((name.to_string(), file(name)?))),
        });
        let mut config = config.map_err(|reason| Failure::local(format!("could not set up the client: {reason}")))?;
        if config.proxies.all.is_none() {
            config.proxies = Proxies::from_env(|name| self.env.var(name));
        }
        let address = self.global.address.clone().unwrap_or(config.address.clone());
        self.apply_flags(&mut config)?;
        config.address = address;
        config.wrap_ttl = None;
        config.namespace = config.namespace.take().and_then(|name| normalize_namespace(&name));
        Ok(config)
    }

    /// Returns the error for a wrong TLS file, with the name of its flag or variable.
    fn tls_failure(&self, error: &TlsSetupError) -> Failure {
        let global = &self.global;
        let flags = [&global.ca_cert, &global.ca_path, &global.client_cert, &global.client_key];
        match flags.iter().all(|flag| flag.is_none()) {
            true => Failure::server(format!("failed to read environment: {}", error.0)),
            false => Failure::server(error.to_string()),
        }
    }

    fn apply_flags(&self, config: &mut ClientConfig) -> Result<(), Failure> {
        let global = &self.global;
        let set = |to: &mut Option<std::path::PathBuf>, from: &Option<String>| {
            if let Some(path) = from {
                *to = Some(path.into());
            }
        };
        if let Some(address) = global.agent_address.as_ref().or(global.address.as_ref()) {
            config.address = address.clone();
        }
        set(&mut config.tls.ca_cert, &global.ca_cert);
        set(&mut config.tls.ca_path, &global.ca_path);
        set(&mut config.tls.client_cert, &global.client_cert);
        set(&mut config.tls.client_key, &global.client_key);
        config.tls.server_name = global.tls_server_name.clone().or(config.tls.server_name.take());
        config.tls.skip_verify |= global.tls_skip_verify;
        config.disable_redirects |= global.disable_redirects;
        config.namespace = global.namespace.clone().or(config.namespace.take());
        config.policy_override = global.policy_override;
        if !global.mfa.is_empty() {
            config.mfa = global.mfa.clone();
        }
        if let Some(ttl) = global.wrap_ttl {
            config.wrap_ttl = (!ttl.is_zero()).then(|| holdfast_base::duration::format_like_go(ttl));
        }
        for (name, value) in &global.header {
            if name.to_ascii_lowercase().starts_with("x-vault-") {
                return Err(Failure::server(format!(
                    "failed to setup Headers[{name}]: Header starting by 'X-Vault-' are for internal usage only"
                )));
            }
            config.headers.push((name.clone(), value.clone()));
        }
        if let Some(key) = &global.unlock_key {
            config.headers.push(("X-Vault-Namespace-Unlock-Key".to_string(), key.clone()));
        }
        Ok(())
    }

    /// Sends a request, or prints it if a flag says so. The exit code of a failure is 2, its message is the text of the
    /// error.
    pub async fn send(&self, client: &Client, request: ApiRequest) -> Result<ApiResponse, Failure> {
        self.try_send(client, request).await?.map_err(to_failure)
    }

    /// Like [`Context::send`], for commands that act on the kind of an error. Only a dry run returns the outer error.
    pub(super) async fn try_send(
        &self,
        client: &Client,
        request: ApiRequest,
    ) -> Result<Result<ApiResponse, ClientError>, Failure> {
        self.check_dry_run(client, &request)?;
        let may_wait = request.may_wait.or((request.method != Method::GET).then_some(true));
        let answer = progress::with_spinner(WAITING, client.send(ApiRequest { may_wait, ..request })).await;
        // No command may report a success, or go on with its next step.
        if let Some(waiting) = answer.as_ref().ok().filter(|it| it.headers.contains_key(approvals::HEADER)) {
            let token = ApiSecret { warnings: None, ..waiting.secret().unwrap_or_default() };
            match self.field().filter(|field| !field.starts_with("wrapping_")) {
                // A script would take the standard output for the field's value.
                Some(_) => output::print_error(&output::format_secret(&token)),
                None => drop(output::print_secret(self, &token)?),
            }
            return Err(Failure::server(NEEDS_APPROVAL));
        }
        Ok(answer)
    }

    /// Like [`Context::send`], for an answer that continues without end, see [`Client::follow`].
    pub async fn send_streaming(
        &self,
        client: &Client,
        request: ApiRequest,
        take: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), Failure> {
        self.check_dry_run(client, &request)?;
        client.follow(request, take).await.map_err(to_failure)
    }

    /// Like [`Context::send`]; `None` if the path does not exist.
    pub async fn send_optional(&self, client: &Client, request: ApiRequest) -> Result<Option<ApiSecret>, Failure> {
        optional_secret(self.try_send(client, request).await?).map_err(to_failure)
    }

    /// Like [`Context::send`], for writes. Prints the warnings of a 404 after the error.
    pub async fn write(&self, client: &Client, request: ApiRequest) -> Result<Option<ApiSecret>, Failure> {
        self.finish_write(self.try_send(client, request).await?)
    }

    /// Converts the result of [`Context::try_send`] to that of [`Context::write`].
    pub(super) fn finish_write(&self, answer: Result<ApiResponse, ClientError>) -> Result<Option<ApiSecret>, Failure> {
        match answer {
            Ok(response) => Ok(response.secret()),
            Err(ClientError::Api(error)) => Err(api_failure(self, &error)),
            Err(error) => Err(to_failure(error)),
        }
    }

    /// Like [`Context::send`]; parses the body as `T`.
    pub async fn send_and_parse<T: serde::de::DeserializeOwned>(
        &self,
        client: &Client,
        request: ApiRequest,
    ) -> Result<T, Failure> {
        self.send(client, request).await?.parse().map_err(to_failure)
    }

    /// Prints the request for `-output-curl-string` or `-output-policy`, and ends the command.
    pub fn check_dry_run(&self, client: &Client, request: &ApiRequest) -> Result<(), Failure> {
        self.check_dry_run_of_all(client, std::slice::from_ref(request))
    }

    /// Like [`Context::check_dry_run`], for a command with several requests. The policy allows all of them.
    pub fn check_dry_run_of_all(&self, client: &Client, requests: &[ApiRequest]) -> Result<(), Failure> {
        let text = match requests.first() {
            Some(first) if self.global.output_curl_string => format_curl_command(client, first, &self.brand),
            _ if self.global.output_policy => super::required_policy::format(requests),
            _ => return Ok(()),
        };
        Err(Failure { instead: Some(text), ..Failure::default() })
    }

    /// Returns whether `-output-curl-string` or `-output-policy` was given.
    pub fn is_dry_run(&self) -> bool {
        self.global.output_curl_string || self.global.output_policy
    }
}

const NEEDS_APPROVAL: &str = "the request has not run, because it needs approval. Its approvers find it with `approval list`. \
                              Afterwards, run it with `unwrap WRAPPING_TOKEN`.";

/// Returns the name in the form of the API; `None` for the root namespace.
pub(super) fn normalize_namespace(name: &str) -> Option<String> {
    let name = format!("{}/", name.trim().trim_matches('/'));
    Some(name).filter(|name| name != "/" && name != "root/")
}

/// Returns a failure with exit code 2.
pub fn to_failure(error: ClientError) -> Failure {
    Failure::server(error.to_string())
}

fn api_failure(context: &Context, error: &ApiError) -> Failure {
    let warnings = error.secret().map(|secret| super::output::format_warnings(secret.warnings(), &context.brand));
    let mut message = error.to_string();
    if let Some(warnings) = warnings.filter(|text| !text.is_empty()) {
        message = format!("{message}\n{warnings}");
    }
    Failure::server(message)
}

fn format_curl_command(client: &Client, request: &ApiRequest, brand: &Brand) -> String {
    let mut text = "curl ".to_string();
    if client.config().tls.skip_verify {
        text.push_str("--insecure ");
    }
    if request.method != Method::GET {
        text.push_str(&format!("-X {} ", request.method));
    }
    if let Some(path) = &client.config().tls.ca_cert {
        text.push_str(&format!("--cacert '{}' ", path.display()));
    }
    if let Some(name) = &client.config().tls.server_name {
        text.push_str(&format!("--connect-to {name} "));
    }
    let mut headers = client.headers(request);
    headers.sort();
    for (name, value) in headers {
        match name.as_str() {
            // Users share such command lines, so they must not contain the token.
            "X-Vault-Token" => text.push_str(&format!("-H \"{name}: $({} print token)\" ", brand.program)),
            _ => text.push_str(&format!("-H \"{name}: {}\" ", value.replace('"', "\\\""))),
        }
    }
    if let Some(body) = &request.body {
        text.push_str(&format!("-d '{}' ", body.to_string().replace('\'', "'\"'\"'")));
    }
    text.push_str(&format!("\"{}\"", client.url(request)));
    text
}

const WAITING: &str = "Waiting for the server";
const HTTP: &str = "HTTP Options";
const OUTPUT: &str = "Output Options";
