//! Other accounts of AWS: the IAM role that this server assumes in each, to ask IAM there.

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config::Config;
use crate::http_client;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, ExternalContext, fields, json as record};
use holdfast_outbound::Http;
use holdfast_outbound::aws::{self, Iam, Keys, Refusal, Service};

/// Folder with one record for each account.
const ACCOUNTS: &str = "sts/";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Account {
    sts_role: String,
    external_id: String,
}

pub(super) async fn list(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, ACCOUNTS, "").await
}

pub(super) fn exists(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    let key = storage_key(call.params.first().copied().unwrap_or_default());
    Box::pin(async move { Ok(call.txn.get(&key).await?.is_some()) })
}

pub(super) async fn read(call: Call<'_>, number: &str) -> Result<Response> {
    let account: Account = record::get(call.txn, &storage_key(number)).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "sts_role": account.sts_role, "external_id": account.external_id })))
}

pub(super) async fn write(call: Call<'_>, number: &str) -> Result<Response> {
    let request = call.request;
    if !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(Error::field("account_id", "expected the number of an account"));
    }
    let mut account: Account = record::get(call.txn, &storage_key(number)).await?.unwrap_or_default();
    account.sts_role = request.text("sts_role")?.unwrap_or(account.sts_role);
    account.external_id = request.text("external_id")?.unwrap_or(account.external_id);
    if !account.sts_role.starts_with("arn:") {
        return Err(Error::field("sts_role", "expected the ARN of a role"));
    }
    record::put(call.txn, &storage_key(number), &account);
    Ok(Response::empty())
}

pub(super) async fn delete(call: Call<'_>, number: &str) -> Result<Response> {
    call.txn.delete(&storage_key(number));
    Ok(Response::empty())
}

fn storage_key(number: &str) -> String {
    format!("{ACCOUNTS}{number}")
}

/// Returns the client for the requests to STS that callers have signed. It trusts the same CAs as AWS's tools.
pub(super) fn sts_client(outside: &ExternalContext<'_>) -> impl Future<Output = Http> + use<> {
    let usual = http_client::client(outside, None);
    // A build without the feature `aws` has no such client, but can check logins.
    let client = aws::Client::new(outside.runtime, usual.clone(), outside.environment, aws::Options::default());
    async move {
        match client {
            Ok(client) => client.http().await,
            Err(_) => usual,
        }
    }
}

/// The client for questions to IAM about an account. It acts as the role that is configured for the account, or else as
/// the owner of the configured access key, or else with the server's own identity. `home` is the region of IAM.
pub(super) async fn build_iam_client(
    number: &str,
    home: &str,
    config: &Config,
    outside: &mut ExternalContext<'_>,
) -> Result<Iam> {
    let account: Option<Account> = record::get(outside.data, &storage_key(number)).await?;
    let region = config.region().filter(|_| !config.sts_endpoint.is_empty()).unwrap_or(home);
    let failed = |error| request_error(Service::Sts, error);
    let (runtime, environment, http) = (outside.runtime, outside.environment, http_client::client(outside, None));
    let with = |keys: Option<Keys>| {
        let options = aws::Options { region: Some(region.into()), keys, ..aws::Options::default() };
        aws::Client::new(runtime, http.clone(), environment, options).map_err(failed)
    };
    let (id, secret) = (config.access_key.as_str().into(), config.secret_key.as_str().into());
    let own = with(config.has_access_key().then_some(Keys { id, secret, session_token: None }))?;
    let client = match account {
        Some(account) => {
            let sts = own.endpoint(Service::Sts, region, Some(&config.sts_endpoint)).await.map_err(failed)?;
            let external_id = Some(account.external_id.as_str()).filter(|id| !id.is_empty());
            with(Some(own.assume_role(&sts, &account.sts_role, external_id).await.map_err(failed)?))?
        }
        None => own,
    };
    Iam::new(client, home, &config.iam_endpoint).await.map_err(|error| request_error(Service::Iam, error))
}

/// Returns the error for a failed request of this server.
pub(super) fn request_error(service: Service, error: aws::Error) -> Error {
    let name = service.id();
    match &error {
        aws::Error::Settings(_) => Error::invalid(format!("cannot ask AWS {name}: {error}")),
        aws::Error::Credentials { .. } => Error::invalid(format!(
            "no credentials for AWS IAM: config/client has no usable access_key and secret_key, and the server has no \
             identity at AWS: {error}"
        )),
        aws::Error::Unanswered(_) => Error::Unavailable(format!("AWS {name} did not answer: {error}")),
        aws::Error::Refused(refusal) if is_throttled(refusal.status, &refusal.code) => {
            Error::Unavailable(format!("AWS {name} has throttled a request of this server: {error}"))
        }
        aws::Error::Refused(Refusal { status: 400..500, .. }) => {
            Error::invalid(format!("AWS {name} refused a request of this server: {error}"))
        }
        aws::Error::Refused(Refusal { status, .. }) => {
            Error::Unavailable(format!("AWS {name} returned status {status}"))
        }
    }
}

/// AWS reports most throttling with status 400.
pub(super) fn is_throttled(status: u16, code: &str) -> bool {
    let has_code = ["Throttling", "ThrottlingException", "RequestLimitExceeded"].contains(&code);
    status == 429 || has_code
}
