//! One of the two servers: its settings, its requests and their retries.

use std::time::Duration;

use serde_json::Value;

use super::Data;
use crate::cli::Failure;
use crate::cli::context::Context;
use crate::client::api::SealStatus;
use crate::client::{ApiRequest, Client, ClientConfig, ClientError};
use holdfast_outbound::error_text::ApiMessage;

/// Retries of a request, unless `VAULT_MAX_RETRIES` is set. With [`RETRY_WAIT`] they last about 15 seconds, which is
/// longer than an election.
const RETRIES: u32 = 10;
const RETRY_WAIT: Duration = Duration::from_millis(200);

/// Ends a walk through folders that a broken server lists without end.
const PATH_BYTES_MAX: usize = 8192;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Old,
    New,
}

impl Side {
    pub fn name(self) -> &'static str {
        match self {
            Side::Old => "old",
            Side::New => "new",
        }
    }
}

pub(crate) struct Server {
    pub side: Side,
    pub client: Client,
    /// Path of the namespace below that of the client, with a slash at its end; empty for the client's own.
    pub namespace: String,
    /// Whether a dry run has not created this namespace. It then has no objects.
    pub is_absent: bool,
}

/// Why a request failed.
#[derive(Debug)]
pub struct RequestError {
    pub side: Side,
    pub cause: Cause,
    /// Whether the request was a write that may have been carried out.
    pub outcome_unknown: bool,
}

#[derive(Debug)]
pub enum Cause {
    /// The server answered with an error. Its messages may repeat what a write has sent.
    Status { code: u16, messages: Vec<String> },
    /// No answer arrived.
    Transport(String),
    /// The path or the answer has a form that this command cannot use.
    Unusable(&'static str),
}

/// The answer to a list.
#[derive(Debug, Default)]
pub struct ListResponse {
    pub names: Vec<String>,
    /// Some fields of each object, if the list has them.
    pub details: Data,
    /// Whether the product has no such path.
    pub is_unserved: bool,
}

impl Server {
    /// Takes the usual settings, and replaces those for which the side has a variable, such as `VAULT_OLD_TOKEN`.
    pub async fn connect(context: &Context, side: Side, address: Option<String>) -> Result<Server, Failure> {
        let variable = |name: &str| context.env.setting_with_name(&format!("{}_{name}", side.name().to_uppercase()));
        let has_any = |names: &[&str]| names.iter().any(|name| variable(name).is_some());
        let own = ClientConfig::from_env(variable)
            .map_err(|reason| Failure::local(format!("failed to read environment: {reason}")))?;
        let mut config = context.settings().await?;
        if has_any(&["TOKEN"]) {
            config.token = own.token;
        }
        if let Some(namespace) = own.namespace {
            config.namespace = crate::cli::context::normalize_namespace(&namespace);
        }
        let tls = &mut config.tls;
        if has_any(&["CACERT", "CACERT_BYTES", "CAPATH"]) {
            (tls.ca_cert, tls.ca_cert_bytes, tls.ca_path) = (own.tls.ca_cert, own.tls.ca_cert_bytes, own.tls.ca_path);
        }
        if has_any(&["CLIENT_CERT", "CLIENT_CERT_BYTES"]) {
            (tls.client_cert, tls.client_key) = (own.tls.client_cert, own.tls.client_key);
            tls.client_pem = own.tls.client_pem;
        }
        if has_any(&["TLS_SERVER_NAME"]) {
            tls.server_name = own.tls.server_name;
        }
        if has_any(&["SKIP_VERIFY"]) {
            tls.skip_verify = own.tls.skip_verify;
        }
        if context.env.setting("MAX_RETRIES").is_none() {
            config.max_retries = RETRIES;
        }
        let address = address.unwrap_or_else(|| config.address.clone());
        // A wrapped answer has no data, and each one creates a token.
        let config = ClientConfig { address, wrap_ttl: None, retry_wait: RETRY_WAIT, ..config };
        let client = Client::new(context.runtime.clone(), config);
        let prepared = client.prepare().await;
        prepared.map_err(|error| Failure::local(format!("Error setting up the {} server: {error}", side.name())))?;
        Ok(Server { side, client, namespace: String::new(), is_absent: false })
    }

    pub fn is_root(&self) -> bool {
        self.namespace.is_empty() && self.client.config().namespace.is_none()
    }

    /// Returns this server within the client's own namespace.
    pub fn top(&self) -> Server {
        Server { side: self.side, client: self.client.clone(), namespace: String::new(), is_absent: false }
    }

    /// Returns `None` within the client's own namespace.
    pub fn parent(&self) -> Option<Server> {
        let above = self.namespace.strip_suffix('/')?.trim_end_matches(|character: char| character != '/');
        Some(Server { namespace: above.to_string(), ..self.top() })
    }

    pub fn child(&self, name: &str) -> Server {
        let namespace = format!("{}{name}/", self.namespace);
        Server { side: self.side, client: self.client.clone(), namespace, is_absent: self.is_absent }
    }

    /// Reads `sys/seal-status`, and fails unless the server is unsealed.
    pub async fn status(&self) -> Result<SealStatus, Failure> {
        let side = self.side.name();
        match self.client.with(|config| config.namespace = None).seal_status().await {
            Ok(status) if status.sealed => Err(Failure::server(format!("The {side} server is sealed."))),
            Ok(status) => Ok(status),
            Err(error) => Err(Failure::server(format!("Error reading the status of the {side} server: {error}"))),
        }
    }

    /// Returns the data at a path; `None` if there is none.
    pub async fn read(&self, request: ApiRequest) -> Result<Option<Data>, RequestError> {
        match self.send(request).await {
            Err(error) if error.code() == Some(404) => Ok(None),
            Err(error) if error.code() == Some(400) && error.mentions(ApiMessage::NotConfigured) => Ok(None),
            result => result,
        }
    }

    /// Like [`Server::read`], for a request with a body that changes nothing.
    pub async fn look_up(&self, path: &str, body: Value) -> Result<Option<Data>, RequestError> {
        self.repeat(|| self.read(ApiRequest::post(path, body.clone()))).await
    }

    pub async fn list(&self, folder: &str) -> Result<ListResponse, RequestError> {
        match self.send(ApiRequest::list(folder.strip_suffix('/').unwrap_or(folder))).await {
            Ok(data) => {
                let mut data = data.unwrap_or_default();
                let names = super::texts(&data, "keys").map(String::from).collect();
                let details = match data.remove("key_info") {
                    Some(Value::Object(details)) => details,
                    _ => Data::new(),
                };
                Ok(ListResponse { names, details, is_unserved: false })
            }
            Err(error) if error.code() == Some(404) => {
                Ok(ListResponse { is_unserved: error.mentions(ApiMessage::UnsupportedPath), ..ListResponse::default() })
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a request, and returns the data of its answer.
    pub async fn send(&self, mut request: ApiRequest) -> Result<Option<Data>, RequestError> {
        let fail = |cause, outcome_unknown| RequestError { side: self.side, cause, outcome_unknown };
        if self.is_absent {
            return Err(fail(Cause::Status { code: 404, messages: Vec::new() }, false));
        }
        request.path.insert_str(0, &self.namespace);
        // Names come from a server. The client would resolve `..`, and reach a path whose read has an effect.
        if request.path.len() > PATH_BYTES_MAX || request.path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(fail(Cause::Unusable("no request can name this path"), false));
        }
        let writes = request.method != http::Method::GET;
        match self.client.send(request).await {
            Ok(response) => Ok(match response.body {
                Some(Value::Object(mut body)) => match body.remove("data") {
                    Some(Value::Object(data)) => Some(data),
                    _ => None,
                },
                _ => None,
            }),
            Err(error) => {
                let cause = match (&error, error.status()) {
                    (_, Some(code)) => Cause::Status { code, messages: error.messages() },
                    (ClientError::Body(_), None) => Cause::Unusable("the answer is not JSON"),
                    (_, None) => Cause::Transport(error.to_string()),
                };
                Err(fail(cause, writes && error.outcome_unknown()))
            }
        }
    }

    /// Runs `step` again while the outcome of one of its writes is unknown, which the client never repeats. So `step`
    /// must first read what it is going to change.
    pub async fn repeat<T, F>(&self, step: impl Fn() -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut retries = 0;
        loop {
            match step().await {
                Err(error) if error.outcome_unknown && retries < self.client.config().max_retries => retries += 1,
                result => return result,
            }
            tokio::time::sleep(RETRY_WAIT * retries).await;
        }
    }
}

impl RequestError {
    pub fn code(&self) -> Option<u16> {
        match self.cause {
            Cause::Status { code, .. } => Some(code),
            _ => None,
        }
    }

    pub fn mentions(&self, message: ApiMessage) -> bool {
        matches!(&self.cause, Cause::Status { messages, .. } if message.is_among(messages))
    }

    /// Returns the reason for a report, without the server's words.
    ///
    /// # Errors
    /// If the server is gone: all further requests would fail too, each after its retries.
    pub fn reason(&self) -> Result<String, Failure> {
        let side = self.side.name();
        let stop = |reason: &str| Failure::server(format!("The {side} server is not available: {reason}"));
        match &self.cause {
            Cause::Transport(reason) => Err(stop(reason)),
            Cause::Status { code: code @ 502..=504, .. } => Err(stop(&format!("it answers with status {code}"))),
            Cause::Status { code: 403, .. } => Ok(format!("the {side} server denies the token")),
            Cause::Status { code, .. } => Ok(format!("the {side} server answers with status {code}")),
            Cause::Unusable(reason) => Ok(format!("{side} server: {reason}")),
        }
    }
}
