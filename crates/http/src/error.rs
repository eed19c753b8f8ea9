//! Maps errors to statuses and bodies. Only ACME and OIDC, whose standards have their own errors, do this themselves.

use holdfast_backend::logical::Error;
use holdfast_backend::logical::envelope;

use crate::reply::Reply;

/// The reason why the listener refused a request before it reached the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// An error of the core.
    Core(Error),
    /// 307 to this path and query.
    Moved(String),
    /// 404 without a message: the path does not belong to the API.
    NoSuchPath,
    /// 405 without a message: the API does not have this method.
    NoSuchMethod,
    /// 404: the namespace does not exist.
    NoSuchNamespace,
    /// 412: the listener requires the header `X-Vault-Request`.
    Unmarked,
    /// 415: PATCH needs the media type of a merge patch.
    MediaType(String),
    /// 408: the body did not arrive in time. The request had no effect.
    SlowBody,
    /// 431: a header, path or token is too long.
    TooLong(&'static str),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::Core(error)
    }
}

impl Refusal {
    /// Returns a refusal with status 400 and a message.
    pub fn invalid(message: impl Into<String>) -> Refusal {
        Refusal::Core(Error::invalid(message))
    }

    pub fn reply(&self, request_id: &str) -> Reply {
        match self {
            Refusal::Core(error) => error_reply(error, request_id),
            Refusal::Moved(to) => Reply::redirect("", to),
            Refusal::NoSuchPath => empty_errors_reply(404),
            Refusal::NoSuchMethod => empty_errors_reply(405),
            Refusal::Unmarked => errors_reply(412, &["missing \"X-Vault-Request\" header"]),
            Refusal::NoSuchNamespace => errors_reply(404, &["namespace not found"]),
            Refusal::MediaType(given) => errors_reply(
                415,
                &[&format!("PATCH requires Content-Type of application/merge-patch+json, provided {given}")],
            ),
            Refusal::SlowBody => errors_reply(408, &["the request's body did not arrive in time"]),
            Refusal::TooLong(what) => errors_reply(431, &[&format!("the request's {what} is too long")]),
        }
    }
}

/// Returns the answer for an error. If a client may retry, the status is 503 with Retry-After. If the request may
/// have had an effect, the status is 500 and the message says so, so that clients do not retry. Details of an
/// internal error are written to the log with the request's id, and not sent to the client.
pub fn error_reply(error: &Error, request_id: &str) -> Reply {
    match error {
        Error::Invalid(messages) => errors_reply(400, messages),
        Error::Denied(words) => {
            errors_reply(403, &[join_errors(std::iter::once("permission denied").chain(as_strs(words)))])
        }
        Error::Forbidden(words) => errors_reply(403, &[words]),
        Error::Absent => empty_errors_reply(404),
        Error::NoRoute(message) => errors_reply(404, &[message]),
        Error::Unsupported => errors_reply(405, &[join_errors(std::iter::once("unsupported operation"))]),
        Error::TooLarge | Error::EntryTooLarge => errors_reply(413, &[&error.to_string()]),
        Error::TooMany { message, headers } => add_headers(errors_reply(429, &[message]), headers),
        Error::With { error, headers } => add_headers(error_reply(error, request_id), headers),
        Error::Plugin { status, message } => errors_reply(*status, &[message]),
        Error::Sealed => errors_reply(503, &["Vault is sealed"]),
        Error::Unavailable(message) => retry_later_reply(message),
        Error::Standby => retry_later_reply("there is currently no active node"),
        Error::Conflict => retry_later_reply("the request conflicted with other requests and was not carried out"),
        Error::Unknown(message) => errors_reply(
            500,
            &[&format!("the outcome of the request is unknown, it may have been carried out: {message}")],
        ),
        Error::Internal(message) => {
            tracing::error!(target: "http", request_id, error = %message, "internal error");
            errors_reply(500, &[&format!("internal error; see the server's log for request_id {request_id}")])
        }
    }
}

fn add_headers(reply: Reply, headers: &[(&'static str, String)]) -> Reply {
    headers.iter().fold(reply, |reply, (name, value)| reply.with_header(name, value))
}

/// Returns the answer if the code that served the request panicked.
pub fn panic_reply(request_id: &str) -> Reply {
    tracing::error!(target: "http", request_id, "a request panicked: the client gets status 500");
    errors_reply(500, &[&format!("internal error, the outcome of the request is unknown; request_id {request_id}")])
}

/// Returns the answer if the request took longer than its deadline.
pub fn timeout_reply(request_id: &str) -> Reply {
    error_reply(&Error::Unknown("it took longer than max_request_duration".to_string()), request_id)
}

fn retry_later_reply(message: &str) -> Reply {
    errors_reply(503, &[message]).with_header("Retry-After", "1")
}

/// Returns `{"errors":[]}`, for statuses that need no explanation.
fn empty_errors_reply(status: u16) -> Reply {
    errors_reply::<&str>(status, &[])
}

fn errors_reply<T: AsRef<str>>(status: u16, messages: &[T]) -> Reply {
    let mut body = b"{\"errors\":[".to_vec();
    for (index, message) in messages.iter().enumerate() {
        if index > 0 {
            body.push(b',');
        }
        envelope::write_json(&mut body, message.as_ref());
    }
    body.extend_from_slice(b"]}\n");
    Reply::json(status, body)
}

/// Joins errors of the core in the format that clients of Vault know.
fn join_errors<'a>(messages: impl Iterator<Item = &'a str>) -> String {
    let messages: Vec<&str> = messages.collect();
    let mut text = match messages.len() {
        1 => "1 error occurred:\n".to_string(),
        count => format!("{count} errors occurred:\n"),
    };
    for message in messages {
        text.push_str("\t* ");
        text.push_str(message);
        text.push('\n');
    }
    text.push('\n');
    text
}

fn as_strs(words: &[String]) -> impl Iterator<Item = &str> {
    words.iter().map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_refusal(refusal: Refusal) -> String {
        let reply = refusal.reply("id-1");
        let retry = reply.header("Retry-After").map(|value| format!(" retry-after={value}")).unwrap_or_default();
        format!("{}{retry} {}", reply.status, String::from_utf8_lossy(&reply.body).trim_end())
    }

    #[test]
    fn each_error_has_its_status_and_message() {
        let all = [
            Refusal::Core(Error::Invalid(vec!["a".into(), "b\"c".into()])),
            Refusal::Core(Error::denied()),
            Refusal::Core(Error::Denied(vec!["invalid token".into()])),
            Refusal::Core(Error::no_token()),
            Refusal::Core(Error::Absent),
            Refusal::Core(Error::NoRoute("no handler for route \"x/y\". route entry not found.".into())),
            Refusal::Core(Error::Unsupported),
            Refusal::Core(Error::TooLarge),
            Refusal::Core(Error::EntryTooLarge),
            Refusal::Core(Error::TooMany { message: "slower".into(), headers: vec![("Retry-After", "7".into())] }),
            Refusal::Core(Error::Sealed),
            Refusal::Core(Error::Unavailable("busy".into())),
            Refusal::Core(Error::Standby),
            Refusal::Core(Error::Conflict),
            Refusal::Core(Error::Unknown("no answer".into())),
            Refusal::Core(Error::Internal("secret words".into())),
            Refusal::NoSuchPath,
            Refusal::NoSuchMethod,
            Refusal::NoSuchNamespace,
            Refusal::MediaType("text/plain".into()),
            Refusal::SlowBody,
            Refusal::TooLong("token"),
        ]
        .map(format_refusal)
        .join("\n");
        insta::assert_snapshot!(all, @r#"
        400 {"errors":["a","b\"c"]}
        403 {"errors":["1 error occurred:\n\t* permission denied\n\n"]}
        403 {"errors":["2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n"]}
        403 {"errors":["permission denied"]}
        404 {"errors":[]}
        404 {"errors":["no handler for route \"x/y\". route entry not found."]}
        405 {"errors":["1 error occurred:\n\t* unsupported operation\n\n"]}
        413 {"errors":["request body too large"]}
        413 {"errors":["the data to store is larger than max_entry_size of the storage"]}
        429 retry-after=7 {"errors":["slower"]}
        503 {"errors":["Vault is sealed"]}
        503 retry-after=1 {"errors":["busy"]}
        503 retry-after=1 {"errors":["there is currently no active node"]}
        503 retry-after=1 {"errors":["the request conflicted with other requests and was not carried out"]}
        500 {"errors":["the outcome of the request is unknown, it may have been carried out: no answer"]}
        500 {"errors":["internal error; see the server's log for request_id id-1"]}
        404 {"errors":[]}
        405 {"errors":[]}
        404 {"errors":["namespace not found"]}
        415 {"errors":["PATCH requires Content-Type of application/merge-patch+json, provided text/plain"]}
        408 {"errors":["the request's body did not arrive in time"]}
        431 {"errors":["the request's token is too long"]}
        "#);
    }
}
