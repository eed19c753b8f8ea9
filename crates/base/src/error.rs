//! The errors of requests. Only `crates/http/src/error.rs` maps them to HTTP statuses.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// 400 with these messages.
    #[error("{}", .0.join("; "))]
    Invalid(Vec<String>),
    /// 403 `permission denied`, with additional messages.
    #[error("permission denied")]
    Denied(Vec<String>),
    /// 403 with exactly this message: the token does not exist.
    #[error("{0}")]
    Forbidden(String),
    /// 404 without a message: nothing exists at the path.
    #[error("nothing exists at this path")]
    Absent,
    /// 404 with this message: no mount or endpoint has the path.
    #[error("{0}")]
    NoRoute(String),
    /// 405.
    #[error("unsupported operation")]
    Unsupported,
    /// 429: the client has reached a rate limit.
    #[error("{message}")]
    TooMany {
        message: String,
        /// Headers of the answer, such as the time after which the client may send the next request.
        headers: Vec<(&'static str, String)>,
    },
    /// Another error, with additional headers.
    #[error("{error}")]
    With {
        error: Box<Error>,
        /// The headers about rate limits or approvals.
        headers: Vec<(&'static str, String)>,
    },
    /// 413.
    #[error("request body too large")]
    TooLarge,
    /// 413: the request would store more than fits into one entry of the log.
    #[error("the data to store is larger than max_entry_size of the storage")]
    EntryTooLarge,
    /// 503: the node is sealed.
    #[error("Vault is sealed")]
    Sealed,
    /// 503 with Retry-After: the request was not carried out and may be sent again.
    #[error("{0}")]
    Unavailable(String),
    /// 500: the request may or may not have been carried out. It must never look as if it could be repeated.
    #[error("the outcome of the request is unknown: {0}")]
    Unknown(String),
    /// 500: a bug, or damaged data.
    #[error("internal error: {0}")]
    Internal(String),
    /// A plugin has chosen this status and message.
    #[error("{message}")]
    Plugin { status: u16, message: String },
    /// This node cannot serve the request, but the active node can. Clients never see this error: the standby
    /// forwards the request or redirects the client.
    #[error("this node is not the active node")]
    Standby,
    /// Data that the request has read was changed meanwhile, so the pipeline runs the request again. Clients never
    /// see this error.
    #[error("the request conflicts with another write")]
    Conflict,
}

impl Error {
    /// Returns an error with status 400 and one message.
    pub fn invalid(message: impl Into<String>) -> Error {
        Error::Invalid(vec![message.into()])
    }

    /// Returns an error with status 400 and a message about a field.
    pub fn field(field: &str, message: &str) -> Error {
        Error::Invalid(vec![format!("field {field:?}: {message}")])
    }

    /// Returns the error for a path that the mount does not support.
    pub fn unsupported_path() -> Error {
        Error::NoRoute("1 error occurred:\n\t* unsupported path\n\n".into())
    }

    /// Returns an error with status 403 and no additional message.
    pub fn denied() -> Error {
        Error::Denied(Vec::new())
    }

    /// Returns the error (status 403) for a request without a token, or with an invalid one.
    pub fn no_token() -> Error {
        Error::Forbidden("permission denied".into())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        Error::Internal(error.to_string())
    }
}

impl From<crate::records::codec::UnreadableRecord> for Error {
    fn from(error: crate::records::codec::UnreadableRecord) -> Error {
        Error::Internal(error.to_string())
    }
}

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;
