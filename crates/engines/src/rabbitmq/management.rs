//! Calls to the management API of RabbitMQ, and the meaning of their errors.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use super::config::Connection;
use holdfast_backend::ExternalContext;
use holdfast_backend::logical::{Error, Result};
use holdfast_outbound::{
    BufferedResponse, Http, HttpOptions, Proxies, Request, TransportError, percent_encode, response_excerpt,
};

/// Deadline of one call. A creation and its rollback must fit into the time of a request.
const DEADLINE: Duration = Duration::from_secs(15);

pub(super) struct ManagementApi {
    connection: Connection,
    http: Arc<Http>,
}

impl ManagementApi {
    pub fn new(connection: Connection, outside: &ExternalContext<'_>) -> ManagementApi {
        let http = outside.kept.get_or_make("http", || {
            let proxies = Proxies::from_env(|name| outside.environment.get(name).cloned());
            Http::new(outside.runtime.clone(), HttpOptions { proxies, deadline: DEADLINE, ..HttpOptions::default() })
        });
        ManagementApi { connection, http }
    }

    /// Only an administrator may read a user. A list would prove the same, but grows with the leases.
    pub async fn verify(&self) -> Result<()> {
        let found = self.has_user(&self.connection.username).await;
        found.map(drop).map_err(|error| Error::invalid(format!("could not verify the connection: {error}")))
    }

    pub async fn has_user(&self, name: &str) -> Result<bool> {
        let answer = self.send_repeatable(Request::get(self.url(&["users", name]))).await?;
        match answer.status {
            StatusCode::OK if parse_body(&answer)["name"] == name => Ok(true),
            _ => self.confirm_absence(&answer).await.map(|()| false),
        }
    }

    /// Succeeds also if the user does not exist. A node that is cut off from its cluster lacks the newest users, so only a
    /// write proves an absence: this creates the user without a password and without rights, and deletes it again.
    pub async fn delete_user(&self, name: &str) -> Result<()> {
        let delete = || self.send_repeatable(Request::new(Method::DELETE, self.url(&["users", name]), Bytes::new()));
        let mut answer = delete().await?;
        if answer.status == StatusCode::NOT_FOUND {
            self.put(&["users", name], json!({ "password_hash": "", "tags": "" })).await?;
            answer = delete().await?;
        }
        if answer.status == StatusCode::NO_CONTENT { Ok(()) } else { Err(status_error(&answer)) }
    }

    /// Sends the request only once: a first copy that arrives late could create a user again after its revocation.
    pub async fn put(&self, path: &[&str], body: Value) -> Result<()> {
        let request = self.authorize(Request { method: Method::PUT, ..Request::json(self.url(path), &body) })?;
        let answer = self.http.send(request).await.map_err(transport_error)?;
        match answer.status {
            StatusCode::CREATED | StatusCode::NO_CONTENT => Ok(()),
            _ => Err(status_error(&answer)),
        }
    }

    /// A proxy or a wrong path also answers 404, while the user still exists. So the API must prove that it is there.
    async fn confirm_absence(&self, answer: &BufferedResponse) -> Result<()> {
        if answer.status == StatusCode::NOT_FOUND && parse_body(answer)["error"].is_string() {
            let identity = self.send_repeatable(Request::get(self.url(&["whoami"]))).await?;
            if identity.status == StatusCode::OK && parse_body(&identity)["name"].is_string() {
                return Ok(());
            }
        }
        Err(status_error(answer))
    }

    async fn send_repeatable(&self, request: Request) -> Result<BufferedResponse> {
        self.http.send_idempotent(self.authorize(request)?).await.map_err(transport_error)
    }

    fn authorize(&self, request: Request) -> Result<Request> {
        let login = STANDARD.encode(format!("{}:{}", self.connection.username, self.connection.password));
        request.with_secret(header::AUTHORIZATION, &format!("Basic {login}")).map_err(transport_error)
    }

    fn url(&self, path: &[&str]) -> String {
        let segments: Vec<String> = path.iter().map(|segment| percent_encode(segment)).collect();
        format!("{}/api/{}", self.connection.url, segments.join("/"))
    }
}

fn parse_body(answer: &BufferedResponse) -> Value {
    serde_json::from_slice(&answer.body).unwrap_or_default()
}

fn transport_error(error: TransportError) -> Error {
    let text = format!("could not call RabbitMQ: {}", error.reason);
    if error.was_sent() { Error::Unknown(text) } else { Error::Unavailable(text) }
}

/// Shows only RabbitMQ's own reason, because the page of another server may repeat the request with its password.
fn status_error(answer: &BufferedResponse) -> Error {
    let body = parse_body(answer);
    let reason = body["reason"].as_str().unwrap_or("check the settings in config/connection");
    let text = format!("RabbitMQ answered {}", response_excerpt(answer.status, reason.as_bytes()));
    match answer.status.as_u16() {
        400 => Error::invalid(text),
        300..500 => Error::Unavailable(text),
        _ => Error::Unknown(text),
    }
}
