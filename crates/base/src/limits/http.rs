//! All limits of the HTTP layer. Unless it says otherwise, each is a maximum.

use std::time::Duration;

/// Size of a request body in bytes, unless the listener sets another limit.
pub const REQUEST_SIZE: usize = 32 * 1024 * 1024;

/// Duration of a request, unless the listener sets another limit.
pub const REQUEST_DURATION: Duration = Duration::from_secs(90);

/// Size of a body in bytes, if the endpoint needs no token or the caller has no valid one.
pub const OPEN_BODY: usize = 256 * 1024;

/// Size of a body in bytes, if the endpoint needs no token and takes PGP keys or certificates.
pub const OPEN_BODY_WITH_KEYS: usize = 8 * 1024 * 1024;

/// Memory of a body's parsed values in bytes up to which they do not count towards the next limits.
pub const PARSED_FREE: usize = 16 * 1024;

/// Memory of a body's parsed values in bytes up to which they are small.
pub const PARSED_SMALL: usize = 1024 * 1024;

/// Memory of the parsed values of all small bodies, in bytes.
pub const SMALL_PARSED_AT_ONCE: usize = 32 * 1024 * 1024;

/// Memory of the parsed values of all other bodies, in bytes.
pub const LARGE_PARSED_AT_ONCE: usize = 96 * 1024 * 1024;

/// Copies of a large body's texts that count as its parsed values: one in the values, and two in the growing buffer of an
/// audit entry or a forwarded request.
pub const TEXT_COPIES: usize = 3;

/// Size of all large bodies in memory, on all listeners together, in bytes.
pub const LARGE_BODIES_AT_ONCE: usize = 128 * 1024 * 1024;

/// Size of all small bodies in memory, in bytes.
pub const SMALL_BODIES_AT_ONCE: usize = 64 * 1024 * 1024;

/// Requests without a valid token have their own four limits of memory: those above, divided by this number.
pub const ANONYMOUS_DIVISOR: usize = 2;

/// Size of a body in bytes up to which it is read before its token is checked. [`REQUESTS`] such bodies fit into
/// [`SMALL_BODIES_AT_ONCE`].
pub const BODY_UNCHECKED: usize = 4 * 1024;

/// Size in bytes up to which a body is small. If its length is unknown, the bytes that have arrived count.
pub const BODY_SMALL: usize = 64 * 1024;

/// Time that a body waits for its share before it is refused with status 503.
pub const BODY_WAIT: Duration = Duration::from_secs(10);

/// Time that a client has for each [`BODY_PIECE`] of a body, or for the whole of a shorter one.
pub const BODY_PIECE_TIME: Duration = Duration::from_secs(10);

/// Number of bytes that a client must send within [`BODY_PIECE_TIME`].
pub const BODY_PIECE: usize = 256 * 1024;

/// Time for which the rest of a refused body is read and dropped, so that the client sees the answer instead of a
/// reset.
pub const DISCARD_TIME: Duration = Duration::from_secs(5);

/// Number of nested levels in a JSON body, below serde_json's own limit of 128.
pub const JSON_DEPTH: usize = 100;

/// Number of values in a JSON body, and of objects and lists in it. A parsed object takes some 700 bytes.
pub const JSON_VALUES: usize = 100_000;

/// Size of the JSON inside one text field, in bytes.
pub const JSON_FIELD_BYTES: usize = 1024 * 1024;

/// Length of a token in bytes.
pub const TOKEN_BYTES: usize = 8 * 1024;

/// Length of a path and query in bytes.
pub const PATH_BYTES: usize = 8 * 1024;

/// Number of query parameters in one request.
pub const QUERY_PAIRS: usize = 256;

/// Size of a request's head in bytes while few connections are open. It is large so that even a token that is far too
/// long gets a clear error.
pub const HEAD_BYTES: usize = 1280 * 1024;

/// Size of a request's head in bytes while many connections are open.
pub const HEAD_BYTES_CROWDED: usize = 64 * 1024;

/// Size of all heads on one HTTP/2 stream in bytes.
pub const HEAD_BYTES_HTTP2: usize = 64 * 1024;

/// Size of a request's headers in bytes up to which they do not count towards [`LONG_HEADS_AT_ONCE`].
pub const HEAD_SMALL: usize = 8 * 1024;

/// Size of all longer headers in memory, in bytes.
pub const LONG_HEADS_AT_ONCE: usize = 64 * 1024 * 1024;

/// Number of running requests on one listener. Above it, connections with more than their fair share of requests get
/// status 503. An HTTP/2 connection can have up to [`HTTP2_STREAMS`] requests.
pub const REQUESTS: usize = 2 * CONNECTIONS;

/// Number of open connections above which they count as many.
pub const CROWDED: usize = 64;

/// Number of idle connections that are closed at once when there is no place for a new one.
pub const ROOM_AT_ONCE: usize = 64;

/// Time without a request after which a connection may be closed for a new one.
pub const ROOM_IDLE: Duration = Duration::from_millis(500);

/// Time that a new connection waits for the end of an old one before idle connections are closed.
pub const ROOM_PAUSE: Duration = Duration::from_millis(100);

/// Number of connections of one listener.
pub const CONNECTIONS: usize = 8192;

/// Duration of a TLS handshake.
pub const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// Time after which a connection is closed if it has no running request, or an incomplete head of the next one.
pub const IDLE_TIME: Duration = Duration::from_secs(60);

/// Time from a request's first byte to the end of its head, unless the listener sets another limit.
pub const HEAD_TIME: Duration = Duration::from_secs(10);

/// Pause after a failed accept, for example because there are too many open files.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Number of running requests on one HTTP/2 connection. Requests that the client has cancelled count too, because
/// they run to their end.
pub const HTTP2_STREAMS: u32 = 250;

/// Number of headers in a request. Vault's Proxy adds two at each reconnection of its subscription to events.
pub const HEADERS: usize = 1024;
