//! Errors of requests, with the texts of other clients of this API.

use std::fmt;

use http::Method;
use serde_json::Value;

use super::{ApiResponse, ApiSecret};

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server answered with status 400 or higher.
    #[error("{0}")]
    Api(Box<ApiError>),
    /// No answer arrived.
    #[error("{} {url:?}: {reason}", capitalize_method(.method))]
    Transport {
        method: Method,
        url: String,
        reason: String,
        /// Whether the server may have carried out the request.
        outcome_unknown: bool,
    },
    /// The client cannot send such a request.
    #[error("{0}")]
    Setup(String),
    /// The body of the answer has an unexpected form.
    #[error("{0}")]
    Body(String),
}

impl ClientError {
    pub fn status(&self) -> Option<u16> {
        match self {
            ClientError::Api(error) => Some(error.response.status.as_u16()),
            _ => None,
        }
    }

    /// Returns the server's messages, if it answered.
    pub fn messages(&self) -> Vec<String> {
        match self {
            ClientError::Api(error) => error.messages().unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    /// Returns whether the server may have carried out the request: the answer was lost, or it was a 500, after which
    /// the outcome is unknown to the server too.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            ClientError::Api(error) => matches!(error.response.status.as_u16(), 500 | 502 | 504),
            ClientError::Transport { outcome_unknown, .. } => *outcome_unknown,
            ClientError::Setup(_) => false,
            ClientError::Body(_) => true,
        }
    }
}

/// An answer with status 400 or higher. The command line prints its `Display` text, and scripts match on it.
#[derive(Debug)]
pub struct ApiError {
    pub method: Method,
    pub url: String,
    /// The namespace in the server's answer.
    pub namespace: Option<String>,
    pub response: ApiResponse,
}

impl ApiError {
    /// Returns the `errors` of a JSON body; `None` if the body is not a JSON object.
    pub fn messages(&self) -> Option<Vec<String>> {
        let errors = self.response.body.as_ref()?.as_object()?.get("errors");
        let errors = errors.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        Some(errors.iter().map(|error| error.as_str().map_or_else(|| error.to_string(), str::to_string)).collect())
    }

    /// Returns the other data of a 404: the metadata of a deleted version, or warnings.
    pub fn secret(&self) -> Option<ApiSecret> {
        if self.response.status.as_u16() != 404 {
            return None;
        }
        self.response.secret().filter(|secret| !secret.warnings().is_empty() || !secret.is_empty())
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Error making API request.\n\n")?;
        if let Some(namespace) = &self.namespace {
            writeln!(f, "Namespace: {namespace}")?;
        }
        writeln!(f, "URL: {} {}", self.method, self.url)?;
        write!(f, "Code: {}. ", self.response.status.as_u16())?;
        match self.messages() {
            Some(messages) => {
                let messages: Vec<String> = messages.iter().map(|message| format!("* {message}")).collect();
                write!(f, "Errors:\n\n{}", messages.join("\n"))
            }
            None => write!(f, "Raw Message:\n\n{}", String::from_utf8_lossy(&self.response.raw)),
        }
    }
}

/// Returns `Get`, `Put` and so on, the start of error messages of Go's HTTP client.
fn capitalize_method(method: &Method) -> String {
    let (first, rest) = method.as_str().split_at(1);
    format!("{first}{}", rest.to_ascii_lowercase())
}
