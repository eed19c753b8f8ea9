//! Checks the caller's signed request to AWS, and forwards it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue, Method};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use super::config::Config;
use super::principal::CallerIdentity;
use super::{accounts, iam};
use crate::cloud_api::attach_question;
use holdfast_backend::ExternalContext;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_outbound::Address;
use holdfast_outbound::aws;
use holdfast_outbound::xml::only_text;

/// Allowed headers of the request. Others could change the meaning or the format of the answer.
const HEADERS: [&str; 10] = [
    "accept-encoding",
    "amz-sdk-invocation-id",
    "amz-sdk-request",
    "authorization",
    "content-type",
    "user-agent",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    SERVER_ID,
];

const SERVER_ID: &str = "x-vault-aws-iam-server-id";

/// Allowed parameters of the call.
const CALL: [&str; 2] = ["Action", "Version"];

/// Further parameters of a URL that contains its signature.
const IN_URL: [&str; 7] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Security-Token",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
];

/// The parts of a signature that this server reads. AWS checks the signature.
struct Signature {
    region: String,
    /// Names of the signed headers, separated by semicolons.
    headers: String,
}

/// Checks the signed request and returns the question for [`send_to_sts`].
///
/// # Errors
/// 400 if the request is not `GetCallerIdentity`, or was signed for another server.
pub(super) fn build_sts_query(request: &Request, config: &Config) -> Result<Value> {
    let decoded = |field: &str| {
        let text = request.required_text(field)?;
        let bytes = STANDARD.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        bytes.ok_or_else(|| Error::field(field, "expected base64"))
    };
    let url = decoded("iam_request_url")?;
    let is_get = request.required_text("iam_http_request_method")? == "GET";
    // Only this form is forwarded: the query of a GET, or the body of a POST.
    let (field, form, further) = match is_get {
        true => ("iam_request_url", url.split_once('?').map_or("", |(_, query)| query).to_string(), &IN_URL[..]),
        false => ("iam_request_body", decoded("iam_request_body")?, &[][..]),
    };
    let parameters = parse_sts_parameters(&form, further);
    let parameters =
        parameters.ok_or_else(|| Error::field(field, "expected Action=GetCallerIdentity&Version=2011-06-15"))?;
    let mut headers = parse_headers(request, is_get)?;
    // The HTTP client sets both from the URL and the body, as the caller has signed them.
    for known in ["host", "content-length"] {
        headers.remove(known);
    }
    let allowed = |name: &String| {
        HEADERS.contains(&name.as_str())
            || config.allowed_sts_header_values.iter().any(|known| known.eq_ignore_ascii_case(name))
    };
    if let Some(name) = headers.keys().find(|name| !allowed(name)) {
        return Err(Error::field("iam_request_headers", &format!("the header {name:?} is not allowed")));
    }
    let signature = parse_signature(&headers, &parameters)?;
    let url = url.split('?').next().unwrap_or_default();
    let url = Address::parse(url).map_err(|reason| Error::field("iam_request_url", &reason))?;
    let (endpoint, host) = resolve_destination(&url, &signature.region, config)?;
    check_server_id(&headers, &signature, &config.iam_server_id_header_value)?;
    headers.extend(host.map(|host| ("host".to_string(), host)));
    let role = request.text("role")?.unwrap_or_default();
    let place = if is_get { "query" } else { "body" };
    Ok(json!({ "endpoint": endpoint, "headers": headers, place: form, "role": role }))
}

/// Returns the parameters of a form, still encoded; `None` unless they are those of `GetCallerIdentity` or in `further`,
/// each at most once. Other characters could make AWS split the form in another way.
fn parse_sts_parameters<'a>(form: &'a str, further: &[&str]) -> Option<BTreeMap<&'a str, &'a str>> {
    let fields: BTreeMap<&str, &str> = form.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let is_allowed = fields.get("Action") == Some(&"GetCallerIdentity")
        && fields.keys().all(|name| CALL.contains(name) || further.contains(name))
        && form.split('&').count() == fields.len()
        && form.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"&=%-_.~/+".contains(&byte));
    is_allowed.then_some(fields)
}

/// Reads the signature in the header or in the URL.
fn parse_signature(headers: &BTreeMap<String, String>, parameters: &BTreeMap<&str, &str>) -> Result<Signature> {
    let authorization = headers.get("authorization");
    // With two signatures the checks could see one and AWS the other.
    if authorization.is_some() && parameters.keys().any(|name| IN_URL.contains(name)) {
        return Err(Error::field("iam_request_url", "the request is signed both in its URL and in a header"));
    }
    let part = |name: &str| match authorization {
        Some(text) => {
            let mut values = text.split([',', ' ']).filter_map(|part| part.strip_prefix(name)?.strip_prefix('='));
            values.next().filter(|_| values.next().is_none()).unwrap_or_default().to_string()
        }
        None => {
            let value = parameters.get(format!("X-Amz-{name}").as_str()).copied().unwrap_or_default();
            percent_decode_str(value).decode_utf8_lossy().into_owned()
        }
    };
    // The credential is KEY/DATE/REGION/sts/aws4_request.
    let region = part("Credential").split('/').nth(2).unwrap_or_default().to_string();
    Ok(Signature { region, headers: part("SignedHeaders") })
}

/// Returns the URL that gets the request, and the signed host if it is not the host of that URL. The caller chooses at
/// most among AWS's own hosts of STS: any other server could answer with any identity.
fn resolve_destination(url: &Address, region: &str, config: &Config) -> Result<(String, Option<String>)> {
    let refused = |reason: String| Error::field("iam_request_url", &format!("signed for {}, but {reason}", url.text()));
    let endpoint = Address::parse(config.sts_url()).map_err(|reason| Error::field("sts_endpoint", &reason))?;
    let other_endpoint = || refused(format!("sts_endpoint is {}", endpoint.text()));
    if !url.path().is_empty() {
        return Err(other_endpoint());
    }
    if url.authority() == endpoint.authority() && !config.use_sts_region_from_client {
        return Ok((config.sts_url().to_string(), None));
    }
    let host = aws::sts_hosts(region).into_iter().find(|host| *host == url.host_header());
    match (host, config.use_sts_region_from_client) {
        (Some(host), true) => Ok((format!("https://{host}"), None)),
        (None, true) => Err(refused(format!("that is no address of AWS STS in the signature's region {region:?}"))),
        (None, false) => Err(other_endpoint()),
        (Some(_), false) if config.region().is_some_and(|own| own != region) => Err(refused(format!(
            "sts_endpoint is {}: sign for its region, or set use_sts_region_from_client",
            endpoint.text()
        ))),
        // A host of the default region for FIPS or dual stack.
        (Some(host), false) if config.sts_endpoint.is_empty() => Ok((format!("https://{host}"), None)),
        // A VPC endpoint or a proxy, of which the caller knows nothing.
        (Some(host), false) => Ok((config.sts_url().to_string(), Some(host))),
    }
}

/// Refuses a request that was signed for another server. Otherwise, the operator of a test server could log in here
/// with the requests that the test server receives.
fn check_server_id(headers: &BTreeMap<String, String>, signature: &Signature, wanted: &str) -> Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    let given = headers.get(SERVER_ID).ok_or_else(|| Error::invalid("missing header X-Vault-AWS-IAM-Server-ID"))?;
    if given != wanted {
        return Err(Error::invalid("the header X-Vault-AWS-IAM-Server-ID has the value of another server"));
    }
    match signature.headers.split(';').any(|name| name.eq_ignore_ascii_case(SERVER_ID)) {
        true => Ok(()),
        false => Err(Error::invalid("the header X-Vault-AWS-IAM-Server-ID is not among the signed headers")),
    }
}

/// The headers by lower-case name. The field is an object or its base64; a value is a text or a list with one text.
fn parse_headers(request: &Request, is_optional: bool) -> Result<BTreeMap<String, String>> {
    let unfit = || Error::field("iam_request_headers", "expected an object of headers, or base64 of one");
    let object: Map<String, Value> = match request.data.get("iam_request_headers") {
        None | Some(Value::Null) if is_optional => Map::new(),
        None | Some(Value::Null) => return Err(Error::invalid("missing iam_request_headers")),
        Some(Value::Object(object)) => object.clone(),
        Some(Value::String(text)) => {
            let bytes = STANDARD.decode(text.trim()).unwrap_or_else(|_| text.as_bytes().to_vec());
            holdfast_base::text::json::parse_field(&bytes).map_err(|_| unfit())?
        }
        Some(_) => return Err(unfit()),
    };
    let mut headers = BTreeMap::new();
    for (name, value) in object {
        let value = match value {
            Value::String(text) => text,
            Value::Array(mut values) if values.len() == 1 => match values.remove(0) {
                Value::String(text) => text,
                _ => return Err(unfit()),
            },
            _ => return Err(unfit()),
        };
        // With two values the check could see one and AWS the other.
        if headers.insert(name.to_lowercase(), value).is_some() {
            return Err(Error::field("iam_request_headers", &format!("the header {name:?} is given twice")));
        }
    }
    Ok(headers)
}

/// Sends the request to AWS. Returns the caller's identity, or null if AWS refuses the signature.
pub(super) async fn send_to_sts(question: &Value, outside: ExternalContext<'_>) -> Result<Value> {
    let url = format!("{}/", question["endpoint"].as_str().unwrap_or_default().trim_end_matches('/'));
    let body = question["body"].as_str().unwrap_or_default().to_string();
    let mut request = match question["query"].as_str() {
        Some(query) => holdfast_outbound::Request::get(format!("{url}?{query}")),
        None => holdfast_outbound::Request::new(Method::POST, url, bytes::Bytes::from(body)),
    };
    for (name, value) in question["headers"].as_object().into_iter().flatten() {
        let unfit = || Error::field("iam_request_headers", &format!("cannot send the header {name:?}"));
        let name_sent = HeaderName::from_bytes(name.as_bytes()).map_err(|_| unfit())?;
        let mut value = HeaderValue::from_str(value.as_str().unwrap_or_default()).map_err(|_| unfit())?;
        value.set_sensitive(true);
        request.headers.insert(name_sent, value);
    }
    // Otherwise AWS may compress the answer.
    if request.headers.get(http::header::ACCEPT_ENCODING).is_some_and(|value| value != "identity") {
        request.headers.remove(http::header::ACCEPT_ENCODING);
    }
    let answer = accounts::sts_client(&outside).await.send_idempotent(request).await;
    let answer = answer.map_err(|error| Error::Unavailable(format!("AWS STS did not answer: {error}")))?;
    let code = only_text(&String::from_utf8_lossy(&answer.body), &["Error", "Code"]).unwrap_or_default();
    match answer.status.as_u16() {
        200 => {
            let read = std::str::from_utf8(&answer.body).ok().and_then(CallerIdentity::from_xml);
            let mut read =
                read.ok_or_else(|| Error::Unavailable("AWS STS returned no identity of the caller".into()))?;
            read.whole_arn = iam::fetch_full_arn(&read, question["role"].as_str().unwrap_or_default(), outside).await?;
            Ok(attach_question(json!(read), question))
        }
        status if super::accounts::is_throttled(status, &code) => {
            Err(Error::Unavailable("AWS STS has throttled the request".into()))
        }
        400..500 => Ok(Value::Null),
        status => Err(Error::Unavailable(format!("AWS STS returned status {status}"))),
    }
}
