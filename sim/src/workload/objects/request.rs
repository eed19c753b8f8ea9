//! A request for an object, together with its model.
//!
//! Path, body and token may contain `<name>`. This stands for a text that an earlier answer of the round had, such as
//! an id. A client does not send the request before it knows the text.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};

use super::acme_client::AcmeSigner;
use crate::cluster::http::HttpResponse;
use crate::history::model::{CallModel, Cells, ExpectedReply};
use crate::history::objects::Reply;
use crate::services::accounts::Accounts;

/// The texts that the answers of a round had, by name. The first text of a name stays.
pub type CapturedValues = BTreeMap<&'static str, String>;

#[derive(Clone)]
pub struct Request {
    pub method: Method,
    /// Path of the namespace, without a slash at its end; empty for the root.
    pub namespace: String,
    pub path: String,
    /// JSON, or nothing.
    pub body: String,
    /// The caller's token; `None` is the root token.
    pub token: Option<String>,
    /// The token must not act outside of this namespace.
    pub token_namespace: String,
    /// Time that a client waits before this request of a set-up.
    pub delay: Option<Duration>,
    /// TTL of the wrapping token, if the answer is to be wrapped.
    pub wrap: Option<Duration>,
    pub model: CallModel,
    /// Model of the moment of an answer with status 204, if the call takes effect in several commits.
    pub completion: Option<CallModel>,
    /// Whether the call starts the TTL of the round again.
    pub starts_ttl: bool,
    /// Whether a call with the status 503 may have an effect: it takes a use of its token, or leaves a key at a cloud.
    pub acts_despite_503: bool,
    pub checked_value: CheckedValue,
    /// Names, and JSON pointers to their texts in the answer.
    pub captures: Vec<(&'static str, &'static str)>,
    pub protocol: Protocol,
    /// A user who leaves the providers of identities when this call has succeeded.
    pub departing_user: Option<String>,
}

#[derive(Clone, Copy)]
pub enum Protocol {
    Plain,
    ClientCertificate(&'static CertifiedKey),
    /// The body is the payload of a signed request.
    Acme(AcmeSigner),
    /// The body names the certificate whose status the client asks for.
    Ocsp,
    /// The client replaces the answer by the parameters of its `auth_url`, as a browser would pass them on.
    Browser,
}

/// The input of [`CheckedValue::Computed`].
pub struct Observation<'a> {
    pub body: &'a Value,
    pub captured: &'a CapturedValues,
    pub accounts: Option<&'a Accounts>,
    /// Simulated time at which the call began.
    pub start_ns: u64,
}

impl Observation<'_> {
    /// Returns the text at a JSON pointer, or an empty text.
    pub fn text(&self, pointer: &str) -> &str {
        self.body.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }
}

/// The number in an answer that the model checks.
#[derive(Clone)]
pub enum CheckedValue {
    /// No number of the answer. The model gets 1 if the answer has added a note.
    Nothing,
    /// The last number in the value at this JSON pointer; 1 for `true`.
    Number(String),
    /// 1 if the value at this JSON pointer contains the text.
    Contains(&'static str, String),
    /// One bit for each of these captured serial numbers that the CRL has. All bits are set if the CRL is malformed or
    /// has another serial number.
    SerialsInCrl(&'static [&'static str]),
    Computed(Arc<dyn Fn(&Observation<'_>) -> u64 + Send + Sync>),
    /// 1 if the database accepts the username and the password when the answer arrives.
    DatabaseLogin,
}

pub fn get(path: impl Into<String>) -> Request {
    Request {
        method: Method::GET,
        namespace: String::new(),
        path: path.into(),
        body: String::new(),
        token: None,
        token_namespace: String::new(),
        delay: None,
        wrap: None,
        model: CallModel::new(|_| Ok(())),
        completion: None,
        starts_ttl: false,
        acts_despite_503: false,
        checked_value: CheckedValue::Nothing,
        captures: Vec::new(),
        protocol: Protocol::Plain,
        departing_user: None,
    }
}

/// Returns a request that shows whether the list at `path` has `key`.
pub fn list(path: &str, key: &str) -> Request {
    get(format!("{path}?list=true")).check_contains("/data/keys", format!("\"{key}\""))
}

pub fn post(path: impl Into<String>, body: Value) -> Request {
    Request { method: Method::POST, body: body.to_string(), ..get(path) }
}

pub fn patch(path: impl Into<String>, body: Value) -> Request {
    Request { method: Method::PATCH, ..post(path, body) }
}

pub fn delete(path: impl Into<String>) -> Request {
    Request { method: Method::DELETE, ..get(path) }
}

pub fn mount(path: &str, engine: &str) -> Request {
    post(format!("sys/mounts/{path}"), json!({ "type": engine }))
}

/// Enables an auth method. Clients send wrong credentials, which must not lock them out.
pub fn enable_auth(name: &str, method: &str) -> Request {
    let mut body = json!({ "type": method });
    if ["approle", "ldap", "userpass"].contains(&method) {
        body["config"] = json!({ "user_lockout_config": { "lockout_disable": true } });
    }
    post(format!("sys/auth/{name}"), body)
}

impl Request {
    pub fn in_namespace(self, namespace: &str) -> Request {
        Request { namespace: namespace.into(), ..self }
    }

    pub fn with_token(self, token: impl Into<String>) -> Request {
        Request { token: Some(token.into()), ..self }
    }

    pub fn check(self, checked_value: CheckedValue) -> Request {
        Request { checked_value, ..self }
    }

    pub fn check_with(self, compute: impl Fn(&Observation<'_>) -> u64 + Send + Sync + 'static) -> Request {
        self.check(CheckedValue::Computed(Arc::new(compute)))
    }

    pub fn with_protocol(self, protocol: Protocol) -> Request {
        Request { protocol, ..self }
    }

    pub fn check_number_at(self, pointer: impl Into<String>) -> Request {
        Request { checked_value: CheckedValue::Number(pointer.into()), ..self }
    }

    pub fn check_contains(self, pointer: &'static str, text: impl Into<String>) -> Request {
        Request { checked_value: CheckedValue::Contains(pointer, text.into()), ..self }
    }

    /// Notes the text at `pointer` after a success, or an empty text if there is none.
    pub fn capture(mut self, name: &'static str, pointer: &'static str) -> Request {
        self.captures.push((name, pointer));
        self
    }

    pub fn with_ttl_restart(self, starts_ttl: bool) -> Request {
        Request { starts_ttl, ..self }
    }

    /// Sets the model. Without one, the call must succeed, and changes no cell.
    pub fn with_model(self, model: impl Fn(&mut Cells<'_>) -> ExpectedReply + Send + Sync + 'static) -> Request {
        Request { model: CallModel::new(model), ..self }
    }

    /// Sets the model of a call that is never refused.
    pub fn with_effect(self, effect: impl Fn(&mut Cells<'_>) + Send + Sync + 'static) -> Request {
        self.with_model(move |cells| {
            effect(cells);
            Ok(())
        })
    }

    /// Sets the model of a call that is never refused and sets one cell.
    pub fn sets_cell(self, cell: usize, value: u64) -> Request {
        self.with_effect(move |cells| cells.set(cell, value))
    }

    /// Sets the model of a call that sets a cell, and is refused with 400 unless the cells `needed` have values.
    pub fn sets_cell_if<const N: usize>(self, needed: [usize; N], cell: usize, value: u64) -> Request {
        self.with_model(move |cells| {
            needed.iter().try_for_each(|needed| cells.require_cell(*needed, 400))?;
            cells.set(cell, value);
            Ok(())
        })
    }

    /// Requires that these cells have no values from the moment of an answer with status 204.
    pub fn with_cells_cleared_on_204(self, ended: &'static [usize]) -> Request {
        let completion = CallModel::new(move |cells| {
            ended.iter().for_each(|cell| cells.set(*cell, 0));
            Ok(())
        });
        Request { completion: Some(completion), ..self }
    }

    /// Returns the request with the texts of `notes`, or `None` if a text is not known yet.
    pub fn fill_placeholders(&self, notes: &CapturedValues) -> Option<Request> {
        let fill = |text: &str| {
            let mut parts = text.split('<');
            parts.next().map(str::to_string).and_then(|first| {
                parts.try_fold(first, |filled, part| {
                    let (name, rest) = part.split_once('>')?;
                    // A text in PEM stands in a JSON string.
                    Some(filled + notes.get(name)?.replace('\n', "\\n").as_str() + rest)
                })
            })
        };
        let token = match &self.token {
            Some(token) => Some(fill(token)?),
            None => None,
        };
        Some(Request { path: fill(&self.path)?, body: fill(&self.body)?, token, ..self.clone() })
    }

    /// Returns the result of the call, and notes the texts of a success.
    pub fn parse_reply(
        &self,
        answer: &HttpResponse,
        notes: &mut CapturedValues,
        accounts: Option<&Accounts>,
        start_ns: u64,
    ) -> Reply {
        let at = |pointer: &str| answer.body.pointer(pointer).unwrap_or(&Value::Null);
        let error = at("/errors/0").as_str().unwrap_or_default();
        match answer.status {
            200..300 => {}
            // An empty list has this status.
            404 if self.path.ends_with("?list=true") => {}
            status @ 400..500 => return Reply::Refused { status },
            503 if error.contains("namespace has been locked") => return Reply::Refused { status: 503 },
            500 if error.starts_with("internal error") => return Reply::InternalError,
            status => return Reply::Unknown { why: format!("status {status}: {error}") },
        }
        if let Some((accounts, user)) = accounts.zip(self.departing_user.as_ref()) {
            accounts.providers().remove_user(user);
        }
        let known = notes.len();
        for (name, pointer) in &self.captures {
            notes.entry(name).or_insert_with(|| at(pointer).as_str().unwrap_or_default().to_string());
        }
        let shown = match &self.checked_value {
            CheckedValue::Computed(compute) => {
                compute(&Observation { body: &answer.body, captured: notes, accounts, start_ns })
            }
            CheckedValue::Nothing => u64::from(notes.len() > known),
            CheckedValue::Number(pointer) => last_number_in(at(pointer)),
            CheckedValue::Contains(pointer, text) => at(pointer).to_string().contains(text).into(),
            CheckedValue::SerialsInCrl(names) => serials_in_crl(at("/data/crl"), names, notes).unwrap_or(u64::MAX),
            CheckedValue::DatabaseLogin => {
                let login = at("/data/username").as_str().zip(at("/data/password").as_str());
                accounts
                    .zip(login)
                    .is_some_and(|(accounts, (user, password))| accounts.accepts_login(user, password))
                    .into()
            }
        };
        Reply::Done { shown }
    }
}

fn serials_in_crl(pem: &Value, names: &[&'static str], notes: &CapturedValues) -> Option<u64> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_str()?.as_bytes()).ok()?;
    let (_, crl) = x509_parser::parse_x509_crl(&pem.contents).ok()?;
    let mut bits = 0_u64;
    for entry in crl.iter_revoked_certificates() {
        // DER adds a zero byte before a number whose first bit is set.
        let listed = entry.raw_serial_as_string();
        let is_listed = |serial: &String| serial.trim_start_matches("00:") == listed.trim_start_matches("00:");
        bits |= 1_u64 << names.iter().position(|name| notes.get(name).is_some_and(is_listed))?;
    }
    Some(bits)
}

pub fn last_number_in(value: &Value) -> u64 {
    let text = value.to_string();
    let last = text.rsplit(|letter: char| !letter.is_ascii_digit()).find_map(|digits| digits.parse().ok());
    last.unwrap_or((*value == true).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_for_the_texts_of_earlier_answers() {
        let (mut notes, request) =
            (CapturedValues::new(), post("a/<id>/b", json!({ "id": "<id>" })).with_token("<id>"));
        assert!(request.fill_placeholders(&notes).is_none());
        for (status, id) in [(400, "refused"), (200, "x"), (200, "later")] {
            get("a").capture("id", "/id").parse_reply(
                &HttpResponse { status, body: json!({ "id": id }) },
                &mut notes,
                None,
                0,
            );
        }
        let Request { path, body, token, .. } = request.fill_placeholders(&notes).unwrap();
        assert_eq!([path, body, token.unwrap()], ["a/x/b", r#"{"id":"x"}"#, "x"]);
    }

    #[test]
    fn an_answer_shows_its_last_number() {
        assert_eq!(
            [json!(7), json!(["h1", "h25 "]), json!(true), json!(null)].map(|it| last_number_in(&it)),
            [7, 25, 1, 0]
        );
    }
}
