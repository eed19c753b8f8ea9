//! ACME challenges: check over HTTP, DNS or TLS that the client controls a name.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::LOCATION;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::account::Account;
use super::problem::{AcmeError, Problem, ProblemKind, malformed_error};
use super::{AcmeOutcome, AcmeResponse, DirectoryContext, allowed_addresses, authorization, tls_alpn};
use holdfast_backend::logical::Result as Handled;
use holdfast_backend::{Call, ExternalContext};
use holdfast_base::runtime::Runtime;
use holdfast_outbound::dns;
use holdfast_outbound::{Address, Http, HttpOptions, Request, TlsFiles};

/// How long a validated name needs no new challenge.
const VALID: Duration = Duration::from_secs(15 * 24 * 3600);

/// Timeout of one try.
const DEADLINE: Duration = Duration::from_secs(5);

/// Pauses before each try, because a new DNS record or file may not be visible at once.
const PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(3)];

/// Maximum redirects per try.
const REDIRECTS: usize = 10;

/// Maximum size of an answer. The expected answer has less than 100 bytes.
const ANSWER_BYTES: usize = 16 * 1024;

/// Returns a challenge. If the client says that it is ready, checks the name first.
pub(super) async fn serve_challenge(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    account: &Account,
    id: &str,
    kind: &str,
    payload: Option<&Map<String, Value>>,
) -> Result<AcmeOutcome, AcmeError> {
    let mut found = authorization::load(call, account, id).await?;
    let status = found.status(call.now).to_string();
    let expires = call.now.plus(VALID);
    let missing = || malformed_error("the authorization has no such challenge");
    let challenge = found.challenges.iter_mut().find(|challenge| challenge.kind == kind).ok_or_else(missing)?;
    let expected = format!("{}.{}", challenge.token, account.thumbprint);
    if payload.is_some() {
        if status != "pending" {
            return Err(malformed_error(format!("the authorization is {status} and accepts no more challenges")));
        }
        let Some(service_answer) = call.told else {
            return Ok(AcmeOutcome::Ask(json!({
                "kind": kind,
                "name": found.identifier.value,
                "token": challenge.token,
                "expected": expected,
                "resolver": place.settings.dns_resolver,
                "permitted": place.settings.challenge_permitted_ip_ranges,
                "excluded": place.settings.challenge_excluded_ip_ranges,
            })));
        };
        match service_answer["failure"].as_str() {
            None => {
                challenge.status = "valid".into();
                challenge.validated = Some(call.now);
                found.status = "valid".into();
                found.expires = expires;
            }
            Some(failure) => {
                let text = format!("the challenge failed: {failure}");
                challenge.error = Some(Problem::new(ProblemKind::IncorrectResponse, text).to_json());
                challenge.status = "invalid".into();
                found.status = "invalid".into();
            }
        }
        authorization::store(call, account, &found);
    }
    let challenge = found.challenges.iter().find(|challenge| challenge.kind == kind).ok_or_else(missing)?;
    let shown = AcmeResponse::json(200, &challenge.to_json(place, id));
    Ok(AcmeResponse { up: Some(place.url_of(&format!("authorization/{id}"))), ..shown }.into())
}

/// Checks whether a name answers a challenge as expected. Returns the reason in `failure` if not.
pub(in super::super) async fn validate(question: &Value, outside: ExternalContext<'_>) -> Handled<Value> {
    let text = |name: &str| question[name].as_str().unwrap_or_default();
    let (name, expected) = (text("name"), text("expected"));
    let mut failure = String::new();
    let runtime = allowed_addresses::restrict_network(
        outside.runtime,
        text("resolver"),
        &question["permitted"],
        &question["excluded"],
    );
    for pause in PAUSES {
        tokio::time::sleep(pause).await;
        let attempt = async {
            match text("kind") {
                "dns-01" => validate_dns(outside.runtime, name, text("resolver"), expected).await,
                "tls-alpn-01" => tls_alpn::check(&runtime, name, expected).await,
                _ => validate_http(&runtime, name, text("token"), expected).await,
            }
        };
        match tokio::time::timeout(DEADLINE, attempt).await {
            Ok(Ok(())) => return Ok(json!({})),
            Ok(Err(reason)) => failure = reason,
            Err(_) => failure = format!("{name} did not answer within {DEADLINE:?}"),
        }
    }
    Ok(json!({ "failure": failure }))
}

/// Checks by HTTP (RFC 8555, section 8.3). Follows redirects to ports 80 and 443 only, and accepts any certificate,
/// because the host may not have a valid one yet.
async fn validate_http(runtime: &Runtime, name: &str, token: &str, expected: &str) -> Result<(), String> {
    let host =
        if name.parse::<IpAddr>().is_ok_and(|address| address.is_ipv6()) { format!("[{name}]") } else { name.into() };
    let mut url = format!("http://{host}/.well-known/acme-challenge/{token}");
    let tls = TlsFiles { skip_verify: true, ..TlsFiles::default() };
    let options = HttpOptions { tls, answer_bytes_max: ANSWER_BYTES, ..HttpOptions::default() };
    let http = Http::new(runtime.clone(), options);
    for _ in 0..=REDIRECTS {
        let answer = http.send(Request::get(&url)).await.map_err(|error| format!("{url}: {error}"))?;
        if let Some(to) = answer.headers.get(LOCATION).filter(|_| answer.status.is_redirection()) {
            let to = to.to_str().map_err(|_| format!("{url} redirects to an invalid URL"))?;
            let asked = format!("/{}", url.splitn(4, '/').nth(3).unwrap_or_default());
            let resolved = Address::parse(&url).ok().and_then(|from| from.resolve_from(&asked, to));
            let (address, path) = resolved.ok_or_else(|| format!("{url} redirects to {to:?}, which is not a URL"))?;
            let port = address.authority().rsplit_once(':').map(|(_, port)| port.to_string());
            if !["80", "443"].contains(&port.as_deref().unwrap_or_default()) {
                return Err(format!("{url} redirects to a port other than 80 and 443"));
            }
            let scheme = if address.is_tls() { "https" } else { "http" };
            url = format!("{scheme}://{}{path}", address.authority());
            continue;
        }
        if !answer.status.is_success() {
            return Err(format!("{url} answered with status {}", answer.status));
        }
        let body = answer.body.trim_ascii_end();
        return match body == expected.as_bytes() {
            true => Ok(()),
            false => Err(format!("{url} answered {} bytes, but not the expected text", answer.body.len())),
        };
    }
    Err(format!("{url} redirects too often"))
}

/// Checks by DNS (RFC 8555, section 8.4): a TXT record must contain the hash of the expected text.
async fn validate_dns(runtime: &Runtime, name: &str, resolver: &str, expected: &str) -> Result<(), String> {
    let expected = URL_SAFE_NO_PAD.encode(Sha256::digest(expected));
    let name = format!("_acme-challenge.{}", name.trim_end_matches('.'));
    let resolver = match resolver {
        "" => dns::first_system_server(runtime)
            .await
            .map_err(|error| format!("{error}: set dns_resolver in config/acme"))?,
        resolver => resolver.to_string(),
    };
    let found = dns::look_up_txt(runtime, &resolver, &name).await?;
    match found.iter().any(|text| *text == expected.as_bytes()) {
        true => Ok(()),
        false => Err(format!("none of the {} TXT records of {name} has the expected value", found.len())),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::io;
    use std::path::Path;

    use futures_util::future::BoxFuture;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use holdfast_base::runtime::net::{NetworkSource, SocketFile};
    use holdfast_base::runtime::{Listener, Network, Stream};

    /// A network whose hosts serve a connection if they exist.
    struct FakeNetwork<F>(F);

    impl<F: Fn(&str, DuplexStream) -> bool + Send + Sync + 'static> NetworkSource for FakeNetwork<F> {
        fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
            let (client, server) = tokio::io::duplex(64 * 1024);
            let connected = match (self.0)(&address, server) {
                true => Ok(Box::new(client) as Stream),
                false => Err(io::ErrorKind::ConnectionRefused.into()),
            };
            Box::pin(std::future::ready(connected))
        }

        fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
            Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
        }

        fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn connect_unix(&self, _path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
            Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
        }
    }

    /// Returns a runtime whose network has a single server.
    pub fn server(address: &'static str, serve: impl Fn(DuplexStream) + Send + Sync + 'static) -> Runtime {
        let hosts = FakeNetwork(move |asked: &str, stream: DuplexStream| {
            let is_it = asked == address;
            if is_it {
                serve(stream);
            }
            is_it
        });
        Runtime { net: Network::new(hosts), ..Runtime::real() }
    }

    fn ask(name: &str) -> Result<(), String> {
        const HOSTS: &[(&str, &str)] = &[
            ("right:80", "HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nt.key\n"),
            ("wrong:80", "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nt.other"),
            ("missing:80", "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"),
            ("moved:80", "HTTP/1.1 301 Moved\r\nLocation: http://right/x\r\nContent-Length: 0\r\n\r\n"),
            ("astray:80", "HTTP/1.1 301 Moved\r\nLocation: http://right:8080/x\r\nContent-Length: 0\r\n\r\n"),
            ("round:80", "HTTP/1.1 301 Moved\r\nLocation: /again\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"),
        ];
        let hosts = FakeNetwork(|asked: &str, mut stream: DuplexStream| {
            let Some((_, answer)) = HOSTS.iter().find(|(host, _)| *host == asked) else { return false };
            tokio::spawn(async move {
                let _ = stream.read(&mut vec![0; 4096]).await;
                let _ = stream.write_all(answer.as_bytes()).await;
            });
            true
        });
        let runtime = Runtime { net: Network::new(hosts), ..Runtime::real() };
        let asking = async { validate_http(&runtime, name, "t", "t.key").await };
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(asking)
    }

    #[test]
    fn only_the_expected_answer_passes() {
        assert_eq!(ask("right"), Ok(()));
        assert_eq!(ask("moved"), Ok(()));
        for (name, reason) in [
            ("wrong", "answered 7 bytes"),
            ("missing", "404"),
            ("astray", "a port other than 80 and 443"),
            ("round", "redirects too often"),
            ("nobody", "refused"),
        ] {
            let failure = ask(name).expect_err(name);
            assert!(failure.contains(reason), "{name}: {failure}");
        }
    }
}
