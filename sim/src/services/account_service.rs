//! An HTTP service with accounts, and two minimal backends that use it: an engine that creates accounts with a lease,
//! and an auth method that checks logins with the service. The same port serves an [`Iam`] at the path `/`.

use std::io;
use std::time::Duration;

use super::providers;
use bytes::Bytes;
use holdfast::catalog::ExtraBackend;
use holdfast_backend::endpoint::{Endpoint, Serve};
use holdfast_backend::logical::endpoint::{read, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token_params::TokenParams;
use holdfast_backend::{
    Alias, Backend, BoxResult, Call, Description, Effect, ExternalContext, ExternalIntent, ExternalResult, Leases,
    Login, NewLease, RecordWrite,
};
use holdfast_base::runtime::{Runtime, UnixTime};
use holdfast_outbound::{Http, HttpOptions, Request};
use http_body_util::{BodyExt, Full};
use hyper::Response;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use super::accounts::{Accounts, CallOutcome};
use super::iam::Iam;

pub const ADDRESS: [u8; 4] = [10, 0, 0, 204];

/// The backends, for the server's catalog.
pub static BACKENDS: &[ExtraBackend] = &[
    ExtraBackend { kind: "sample", is_auth: false, backend: &AccountEngine },
    ExtraBackend { kind: "sample-login", is_auth: true, backend: &AccountAuthMethod },
];

/// Serves until the simulation ends. Fails if the port is in use.
pub async fn serve(accounts: Accounts, runtime: Runtime) -> io::Result<()> {
    let listener = runtime.net.listen("0.0.0.0:80").await?;
    providers::start(&accounts, &runtime).await?;
    let iam = Iam::new(accounts.clone());
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let (accounts, iam) = (accounts.clone(), iam.clone());
        tokio::spawn(async move {
            let service =
                hyper::service::service_fn(move |request| handle_request(accounts.clone(), iam.clone(), request));
            let mut connection = hyper::server::conn::http1::Builder::new();
            let _ = connection.auto_date_header(false).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn handle_request(
    accounts: Accounts,
    iam: Iam,
    request: hyper::Request<hyper::body::Incoming>,
) -> io::Result<Response<Full<Bytes>>> {
    let what = request.uri().path().trim_start_matches('/').to_string();
    let body = request.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
    if let Some(token) = what.strip_prefix(".well-known/acme-challenge/") {
        return Ok(Response::new(Full::new(Bytes::from(providers::keys::acme_key_authorization(token)))));
    }
    if what.is_empty() {
        let done = tokio::spawn(async move { iam.answer(&String::from_utf8_lossy(&body)).await });
        let (status, xml) = done.await.map_err(io::Error::other)?.ok_or(io::ErrorKind::ConnectionReset)?;
        return Response::builder().status(status).body(Full::new(Bytes::from(xml))).map_err(io::Error::other);
    }
    let asked: Value = serde_json::from_slice(&body).map_err(io::Error::other)?;
    let text = |name: &str| asked[name].as_str().unwrap_or_default().to_string();
    let (name, password) = (text("name"), text("password"));
    // The work runs in its own task: the service completes it even if the client disconnects.
    let done = tokio::spawn(async move {
        let fate = accounts.draw_outcome().await;
        if let CallOutcome::Late(after) = fate {
            tokio::time::sleep(after).await;
        }
        let status = match what.as_str() {
            _ if fate == CallOutcome::Lost => 500,
            "make" => {
                accounts.create(&name, &password);
                204
            }
            "remove" => {
                accounts.remove(&name);
                204
            }
            "renew" => 204,
            "login" if accounts.accepts_login(&name, &password) => 204,
            "login" => 403,
            _ => 404,
        };
        (fate == CallOutcome::Done).then_some(status)
    });
    let status = done.await.map_err(io::Error::other)?.ok_or(io::ErrorKind::ConnectionReset)?;
    Response::builder().status(status).body(Full::new(Bytes::new())).map_err(io::Error::other)
}

/// Sends a request to the service. Returns the status of its answer.
async fn call_service(runtime: &Runtime, what: &str, body: &Value) -> Result<u16> {
    let http = Http::new(runtime.clone(), HttpOptions { deadline: Duration::from_secs(10), ..HttpOptions::default() });
    let [a, b, c, d] = ADDRESS;
    match http.send(Request::json(format!("http://{a}.{b}.{c}.{d}/{what}"), body)).await {
        Ok(answer) if answer.status == 204 || answer.status == 403 && what == "login" => Ok(answer.status.as_u16()),
        Ok(_) => Err(Error::Unknown("the service has failed".into())),
        Err(broken) if broken.was_sent() => Err(Error::Unknown(broken.reason)),
        Err(broken) => Err(Error::Unavailable(broken.reason)),
    }
}

/// Creates accounts at the service.
struct AccountEngine;

static ENGINE_ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "creds",
    about: "A new account.",
    fields: &[],
    verbs: &[read("Creates an account with a lease.", Serve { run: make_account, exists: None })],
}];

fn make_account(call: Call<'_>) -> BoxResult<'_, Effect> {
    let names = json!({ "name": format!("s-{}", call.entropy.base62(12)), "password": call.entropy.base62(12) });
    Box::pin(std::future::ready(Ok(Effect::Act(ExternalIntent(names)))))
}

impl Backend for AccountEngine {
    fn about(&self) -> &'static str {
        "Creates accounts at a slow and faulty service."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENGINE_ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description { accounts: Some(self), leases: Some(self), ..Description::PLAIN }
    }
}

impl holdfast_backend::Accounts for AccountEngine {
    type Intent = Value;

    async fn act(&self, intent: Value, outside: ExternalContext<'_>) -> Result<ExternalResult> {
        call_service(outside.runtime, "make", &intent).await?;
        let data = json!({ "username": intent["name"], "password": intent["password"] }).as_object().cloned();
        let secret = json!({ "name": intent["name"] });
        let lease = NewLease { secret, ttl: Duration::ZERO, max_ttl: Duration::ZERO, renewable: true };
        Ok(ExternalResult { data, lease: Some(lease), ..ExternalResult::default() })
    }

    async fn undo(&self, intent: Value, outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        call_service(outside.runtime, "remove", &intent).await.map(|_| Vec::new())
    }
}

impl Leases for AccountEngine {
    type Secret = Value;

    async fn renew(&self, secret: Value, _: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        call_service(outside.runtime, "renew", &secret).await.map(drop)
    }

    async fn revoke(&self, secret: Value, _: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        call_service(outside.runtime, "remove", &secret).await.map(drop)
    }
}

/// Accepts logins with accounts of the service.
struct AccountAuthMethod;

static METHOD_ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "login",
    about: "Logs in with an account of the service.",
    fields: &[
        Field::new("name", FieldKind::Text, "Name of the account."),
        Field::new("password", FieldKind::Text, "Its password."),
    ],
    verbs: &[update("Returns a token.", Serve { run: log_in, exists: None }).without_authentication()],
}];

/// Policy of the tokens that logins get.
pub const POLICY: &str = "borrower";

fn log_in(call: Call<'_>) -> BoxResult<'_, Effect> {
    let text = |name: &str| call.request.text(name).map(Option::unwrap_or_default);
    let effect = match (text("name"), text("password"), call.told) {
        (Ok(name), Ok(password), None) => Ok(Effect::Ask(json!({ "name": name, "password": password }))),
        (Ok(name), Ok(_), Some(Value::Bool(true))) => Ok(Effect::Login(Box::new(Login {
            alias: Some(Alias { name: name.clone(), ..Alias::default() }),
            display_name: name,
            token: TokenParams { policies: vec![POLICY.to_string()], ..TokenParams::default() },
            ..Login::default()
        }))),
        (Err(error), ..) | (_, Err(error), _) => Err(error),
        _ => Err(Error::invalid("the service does not know this account")),
    };
    Box::pin(std::future::ready(effect))
}

impl Backend for AccountAuthMethod {
    fn about(&self) -> &'static str {
        "Logs in with accounts of a slow and faulty service."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        METHOD_ENDPOINTS
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move { Ok(Value::Bool(call_service(outside.runtime, "login", question).await? < 300)) })
    }
}
