//! The failures of a request and of a new connection, for callers that act on their kind.

/// The reason why there is no complete answer.
#[derive(Clone, Debug)]
pub struct TransportError {
    /// The reason, as a text for operators.
    pub reason: String,
    pub kind: TransportErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportErrorKind {
    /// Nothing was sent, because the client's TLS settings are unusable, or the client has refused the certificate of the
    /// server or proxy.
    TlsMisconfigured,
    /// Nothing was sent, for another reason.
    NotSent,
    /// At least a part of the request was sent, so the server may have carried it out.
    Unanswered,
}

impl TransportError {
    pub fn not_sent(reason: String) -> TransportError {
        TransportError { reason, kind: TransportErrorKind::NotSent }
    }

    pub fn unanswered(reason: String) -> TransportError {
        TransportError { reason, kind: TransportErrorKind::Unanswered }
    }

    /// Returns whether the server may have carried the request out.
    pub fn was_sent(&self) -> bool {
        self.kind == TransportErrorKind::Unanswered
    }
}

impl std::fmt::Display for TransportError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.reason)
    }
}

impl From<ConnectError> for TransportError {
    fn from(error: ConnectError) -> TransportError {
        match error {
            ConnectError::Settings(reason) | ConnectError::Certificate(reason) => {
                TransportError { reason, kind: TransportErrorKind::TlsMisconfigured }
            }
            ConnectError::Unreachable(reason) | ConnectError::Handshake(reason) => TransportError::not_sent(reason),
        }
    }
}

/// The problem with the client's certificates or keys.
#[derive(Clone, Debug)]
pub struct TlsSetupError(pub String);

impl std::fmt::Display for TlsSetupError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "failed to setup TLS config: {}", self.0)
    }
}

impl From<TlsSetupError> for ConnectError {
    fn from(error: TlsSetupError) -> ConnectError {
        ConnectError::Settings(error.to_string())
    }
}

/// The step at which a new connection failed. Each variant has the text for operators.
#[derive(Clone, Debug)]
pub enum ConnectError {
    /// The client's own address, certificates or keys are missing or malformed.
    Settings(String),
    /// Nothing accepted the connection in time.
    Unreachable(String),
    /// The client refused the server's certificate.
    Certificate(String),
    /// The server ended the handshake, or speaks another protocol. TLS 1.3 reports a refused client certificate only
    /// with the first request.
    Handshake(String),
}

impl ConnectError {
    /// Says that the proxy has failed, and not the server, in the words of Go's client.
    pub(crate) fn at_proxy(mut self) -> ConnectError {
        let (Self::Settings(text) | Self::Unreachable(text) | Self::Certificate(text) | Self::Handshake(text)) =
            &mut self;
        text.insert_str(0, "proxyconnect tcp: ");
        self
    }
}

impl std::fmt::Display for ConnectError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Settings(text) | Self::Unreachable(text) | Self::Certificate(text) | Self::Handshake(text)) = self;
        f.write_str(text)
    }
}
