//! Calls to the management API of RabbitMQ, and the meaning of their errors.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode, header};
use serde_json::{Value, json};

use super::config::Connection;
use crate::rest::{Reply, RestClient};
use holdfast_backend::ExternalContext;
use holdfast_backend::logical::{Error, Result};
use holdfast_outbound::{TlsFiles, percent_encode};

pub(super) struct ManagementApi {
    username: String,
    pub client: RestClient,
}

impl ManagementApi {
    pub fn new(connection: Connection, outside: &ExternalContext<'_>) -> ManagementApi {
        let login = format!("Basic {}", STANDARD.encode(format!("{}:{}", connection.username, connection.password)));
        let client =
            RestClient::new(outside, "RabbitMQ", &connection.url, TlsFiles::default(), (header::AUTHORIZATION, login));
        ManagementApi { username: connection.username, client }
    }

    /// Only an administrator may read a user. A list would prove the same, but grows with the leases.
    pub async fn verify(&self) -> Result<()> {
        let found = self.has_user(&self.username).await;
        found.map(drop).map_err(|error| Error::invalid(format!("could not verify the connection: {error}")))
    }

    pub async fn has_user(&self, name: &str) -> Result<bool> {
        let answer = self.send(Method::GET, &["users", name], None).await?;
        match answer.status {
            StatusCode::OK if answer.json()["name"] == name => Ok(true),
            _ => self.confirm_absence(&answer).await.map(|()| false),
        }
    }

    /// Returns whether the user has existed. A node that is cut off from its cluster lacks the newest users, so only a
    /// write proves an absence: this creates the user without a password and without rights, and deletes it again.
    pub async fn delete_user(&self, name: &str) -> Result<bool> {
        let path = ["users", name];
        let mut answer = self.send(Method::DELETE, &path, None).await?;
        let is_missing = answer.status == StatusCode::NOT_FOUND;
        if is_missing {
            self.put(&path, json!({ "password_hash": "", "tags": "" })).await?;
            answer = self.send(Method::DELETE, &path, None).await?;
        }
        if answer.status == StatusCode::NO_CONTENT { Ok(!is_missing) } else { Err(self.refusal(&answer)) }
    }

    pub async fn put(&self, path: &[&str], body: Value) -> Result<()> {
        let answer = self.send(Method::PUT, path, Some(&body)).await?;
        match answer.status {
            StatusCode::CREATED | StatusCode::NO_CONTENT => Ok(()),
            _ => Err(self.refusal(&answer)),
        }
    }

    /// A proxy or a wrong path also answers 404, while the user still exists. So the API must prove that it is there.
    async fn confirm_absence(&self, answer: &Reply) -> Result<()> {
        if answer.status == StatusCode::NOT_FOUND && answer.json()["error"].is_string() {
            let identity = self.send(Method::GET, &["whoami"], None).await?;
            if identity.status == StatusCode::OK && identity.json()["name"].is_string() {
                return Ok(());
            }
        }
        Err(self.refusal(answer))
    }

    async fn send(&self, method: Method, path: &[&str], body: Option<&Value>) -> Result<Reply> {
        let segments: Vec<String> = path.iter().map(|segment| percent_encode(segment)).collect();
        self.client.send(method, &format!("/api/{}", segments.join("/")), body).await
    }

    /// Shows only RabbitMQ's own reason, because the page of another server may repeat the request with its password.
    fn refusal(&self, answer: &Reply) -> Error {
        self.client
            .refusal(answer, answer.json()["reason"].as_str().unwrap_or("check the settings in config/connection"))
    }
}
