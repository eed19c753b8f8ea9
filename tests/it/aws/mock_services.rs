//! A stand-in for AWS on loopback: KMS, S3, STS, IAM, SSO, and the metadata services of machines and containers. Unlike
//! `moto`, it checks signatures and checksums. It is also the HTTP proxy of the tested program, and answers for every
//! host itself, so that tests see the addresses that were asked and nothing leaves the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::support::listener::connections;
use crate::support::tls::TestCa;

/// The region of the simulated machine.
pub const MACHINE_REGION: &str = "eu-central-1";

/// A compatible store that refuses buckets in the path.
pub const HOST_STYLE_STORE: &str = "oss.store.test";

/// Returns the secret key of an access key.
pub fn secret_of(key: &str) -> String {
    format!("secret-of-{key}")
}

/// A request with a valid signature.
#[derive(Clone, Debug)]
pub struct Signed {
    pub service: String,
    pub region: String,
    /// The id of the access key.
    pub key: String,
    /// Method and target.
    pub line: String,
}

#[derive(Default)]
pub struct State {
    pub signed: Vec<Signed>,
    /// The `Host` headers of all requests, except those for loopback.
    pub hosts: BTreeSet<String>,
    /// Sizes by `BUCKET/NAME`.
    pub objects: BTreeMap<String, usize>,
    /// The keys that KMS has encrypted, in base64.
    pub plaintexts: Vec<String>,
    /// The container's present access key, which expires in a minute; `None` for one that lasts.
    pub short_lived: Option<String>,
    pub is_container_down: bool,
    /// Number of the next calls to KMS that are throttled.
    pub throttled: usize,
    /// The roles that STS has granted.
    pub roles: BTreeSet<String>,
    /// Bytes of the running upload in parts.
    parts: usize,
}

pub struct MockAws {
    pub url: String,
    state: Arc<Mutex<State>>,
}

struct ReceivedRequest {
    method: String,
    path: String,
    query: String,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

type Answer = (u16, String);

impl MockAws {
    /// Starts the service, and writes the certificate of its CA into a file.
    pub fn start(port: u16, ca_file: &Path) -> MockAws {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        let (state, authority) = (Arc::<Mutex<State>>::default(), Arc::new(TestCa::new("stand-in")));
        std::fs::write(ca_file, authority.pem()).expect("a file");
        let shared = Arc::clone(&state);
        let streams = connections(listener);
        std::thread::spawn(move || {
            for stream in streams {
                let (state, authority) = (Arc::clone(&shared), Arc::clone(&authority));
                std::thread::spawn(move || serve(stream, &state, &authority));
            }
        });
        MockAws { url: format!("http://127.0.0.1:{port}"), state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    /// Returns one property of all signed requests to a service.
    pub fn seen(&self, service: &str, property: fn(&Signed) -> &String) -> Vec<String> {
        let state = self.state();
        let all = state.signed.iter().filter(|signed| signed.service == service).map(property);
        all.cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>, authority: &TestCa) -> Option<()> {
    let asked = read(&mut stream)?;
    if asked.method != "CONNECT" {
        return reply(&mut stream, &asked, state);
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").ok()?;
    let connection = rustls::ServerConnection::new(authority.server_config(asked.path.split(':').next()?)).ok()?;
    let mut stream = rustls::StreamOwned::new(connection, stream);
    let asked = read(&mut stream)?;
    reply(&mut stream, &asked, state)
}

fn read(stream: &mut impl Read) -> Option<ReceivedRequest> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let first = lines.next()?;
    let header =
        |line: String| line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_string()));
    let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
    let mut body = vec![0; headers.get("content-length").map_or(Some(0), |length| length.parse().ok())?];
    reader.read_exact(&mut body).ok()?;
    let mut words = first.split(' ');
    let (method, target) = (words.next()?.to_string(), words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Some(ReceivedRequest { method, path: path.into(), query: query.into(), headers, body })
}

fn reply(stream: &mut impl Write, asked: &ReceivedRequest, state: &Mutex<State>) -> Option<()> {
    let (status, body) = answer(asked, &mut state.lock().expect("no panic"));
    let head = format!(
        "HTTP/1.1 {status} x\r\nContent-Length: {}\r\nETag: \"tag\"\r\nx-aws-ec2-metadata-token-ttl-seconds: 21600\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    stream.write_all((head + &body).as_bytes()).ok()?;
    stream.flush().ok()
}

impl ReceivedRequest {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns a parameter of the query or of a form.
    fn parameter(&self, name: &str) -> String {
        let is_form = self.header("content-type").contains("form");
        let form = if is_form { String::from_utf8_lossy(&self.body) } else { self.query.as_str().into() };
        let value = form.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();
        percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned()
    }
}

fn answer(asked: &ReceivedRequest, state: &mut State) -> Answer {
    let host = asked.header("host");
    if !host.starts_with("127.0.0.1") && !host.starts_with("localhost") {
        state.hosts.insert(host.to_string());
    }
    match asked.parameter("RoleArn") {
        role if role.ends_with("/forbidden") => return refusal(403, "AccessDenied"),
        role => state.roles.extend(Some(role).filter(|role| !role.is_empty())),
    }
    if let Some(answer) = without_signature(asked, state) {
        return answer;
    }
    let Some(signed) = verified(asked) else {
        return match asked.header("x-amz-target") {
            "" => refusal(403, "SignatureDoesNotMatch"),
            _ => (400, json!({ "__type": "InvalidSignatureException", "message": "does not match" }).to_string()),
        };
    };
    state.signed.push(signed.clone());
    match (signed.service.as_str(), asked.parameter("Action").as_str()) {
        ("kms", _) => kms(asked, &signed, state),
        ("s3", _) => s3(asked, state),
        ("sts", "AssumeRole") => assumed("AssumeRole", &format!("ASIA-role-of-{}", signed.key)),
        ("sts", "GetCallerIdentity") => {
            let arn = format!("arn:{}:iam::1:user/{}", partition(&signed.region), signed.key);
            result("GetCallerIdentity", &format!("<Arn>{arn}</Arn><UserId>AIDA1</UserId><Account>1</Account>"))
        }
        ("iam", "GetUser") => {
            let arn = format!("arn:{}:iam::1:user/{}", partition(&signed.region), asked.parameter("UserName"));
            result("GetUser", &format!("<User><UserId>AIDA1</UserId><Arn>{arn}</Arn></User>"))
        }
        _ => refusal(400, "InvalidAction"),
    }
}

pub fn partition(region: &str) -> &'static str {
    let known = [("cn-", "aws-cn"), ("us-gov-", "aws-us-gov"), ("eusc-", "aws-eusc")];
    known.iter().find(|(start, _)| region.starts_with(start)).map_or("aws", |(_, partition)| partition)
}

/// Answers the requests that get credentials for a token.
fn without_signature(asked: &ReceivedRequest, state: &State) -> Option<Answer> {
    let credentials = |key: &str, expiry: &str| {
        let (secret, token) = (secret_of(key), format!("token-of-{key}"));
        json!({ "Code": "Success", "AccessKeyId": key, "SecretAccessKey": secret, "Token": token, "Expiration": expiry })
            .to_string()
    };
    let with = |header: &str, token: &str, body: String| match asked.header(header) == token {
        true => (200, body),
        false => (401, String::new()),
    };
    let of_machine = |body: String| with("x-aws-ec2-metadata-token", "machine-token", body);
    Some(match asked.path.as_str() {
        "/latest/api/token" => (200, "machine-token".into()),
        "/latest/meta-data/placement/region" => of_machine(MACHINE_REGION.into()),
        "/latest/meta-data/iam/security-credentials/" => of_machine("web".into()),
        "/latest/meta-data/iam/security-credentials/web" => of_machine(credentials("ASIA-machine", NEVER)),
        "/container" if state.is_container_down => (404, String::new()),
        "/container" => {
            let soon = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 60).ok()?.to_string();
            let body = state.short_lived.as_ref().map(|key| credentials(key, &soon));
            with("authorization", "container-token", body.unwrap_or_else(|| credentials("ASIA-container", NEVER)))
        }
        "/federation/credentials" => {
            let role = json!({
                "accessKeyId": "ASIA-sso", "secretAccessKey": secret_of("ASIA-sso"), "sessionToken": "token-of-ASIA-sso",
                "expiration": 4_000_000_000_000_u64,
            });
            with("x-amz-sso_bearer_token", "sso-token", json!({ "roleCredentials": role }).to_string())
        }
        _ if asked.parameter("Action") == "AssumeRoleWithWebIdentity" => match &*asked.parameter("WebIdentityToken") {
            "web-token" => assumed("AssumeRoleWithWebIdentity", "ASIA-web"),
            _ => refusal(400, "InvalidIdentityToken"),
        },
        _ => return None,
    })
}

const NEVER: &str = "2099-01-01T00:00:00Z";

fn assumed(action: &str, key: &str) -> Answer {
    let keys = format!("<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>{}</SecretAccessKey>", secret_of(key));
    let session = format!("<SessionToken>token-of-{key}</SessionToken><Expiration>{NEVER}</Expiration>");
    result(action, &format!("<Credentials>{keys}{session}</Credentials>"))
}

fn result(action: &str, inside: &str) -> Answer {
    (200, format!("<{action}Response><{action}Result>{inside}</{action}Result></{action}Response>"))
}

fn refusal(status: u16, code: &str) -> Answer {
    (status, format!("<ErrorResponse><Error><Code>{code}</Code><Message>refused</Message></Error></ErrorResponse>"))
}

/// Checks Signature Version 4 without AWS's crates. Keys that start with `ASIA` need their session token.
fn verified(asked: &ReceivedRequest) -> Option<Signed> {
    let part = |name: &str| asked.header("authorization").split([' ', ',']).find_map(|part| part.strip_prefix(name));
    let (key, scope) = part("Credential=")?.split_once('/')?;
    let names = part("SignedHeaders=")?;
    let headers: String = names.split(';').map(|name| format!("{name}:{}\n", asked.header(name))).collect();
    let mut query: Vec<&str> = asked.query.split('&').collect();
    query.sort_unstable();
    let body = hex::encode(Sha256::digest(&asked.body));
    let request = format!("{}\n{}\n{}\n{headers}\n{names}\n{body}", asked.method, asked.path, query.join("&"));
    let text =
        format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{}", asked.header("x-amz-date"), hex::encode(Sha256::digest(request)));
    let signature =
        scope.split('/').chain([text.as_str()]).fold(format!("AWS4{}", secret_of(key)).into_bytes(), |key, part| {
            Hmac::<Sha256>::new_from_slice(&key).expect("any key").chain_update(part).finalize().into_bytes().to_vec()
        });
    let has_token = !key.starts_with("ASIA") || asked.header("x-amz-security-token") == format!("token-of-{key}");
    let [_, region, service, _] = scope.split('/').collect::<Vec<_>>()[..] else { return None };
    let line = format!("{} {}?{}", asked.method, asked.path, asked.query);
    (hex::encode(signature) == part("Signature=")? && has_token && names.split(';').any(|name| name == "host"))
        .then(|| Signed { service: service.into(), region: region.into(), key: key.into(), line })
}

/// Each region has one key; only us-east-1 knows it as `alias/virginia`. The ciphertext is not encrypted.
fn kms(asked: &ReceivedRequest, signed: &Signed, state: &mut State) -> Answer {
    let call: Value = serde_json::from_slice(&asked.body).unwrap_or_default();
    let arn = format!("arn:{}:kms:{}:1:key/1", partition(&signed.region), signed.region);
    let refused = |name: &str| (400, json!({ "__type": name }).to_string());
    match asked.header("x-amz-target") {
        _ if state.throttled > 0 => {
            state.throttled -= 1;
            refused("ThrottlingException")
        }
        _ if call["KeyId"] == "alias/virginia" && signed.region != "us-east-1" => refused("NotFoundException"),
        "TrentService.DescribeKey" => {
            (200, json!({ "KeyMetadata": { "KeyId": "1", "KeyState": "Enabled" } }).to_string())
        }
        "TrentService.Encrypt" => {
            state.plaintexts.extend(call["Plaintext"].as_str().map(String::from));
            (200, json!({ "KeyId": arn, "CiphertextBlob": STANDARD.encode(call.to_string()) }).to_string())
        }
        "TrentService.Decrypt" if call["KeyId"] == arn => {
            let blob = STANDARD.decode(call["CiphertextBlob"].as_str().unwrap_or_default()).unwrap_or_default();
            let first: Value = serde_json::from_slice(&blob).unwrap_or_default();
            match first["EncryptionContext"] == call["EncryptionContext"] {
                true => (200, json!({ "KeyId": arn, "Plaintext": first["Plaintext"] }).to_string()),
                false => refused("InvalidCiphertextException"),
            }
        }
        "TrentService.Decrypt" => refused("NotFoundException"),
        other => panic!("operators do not allow {other}"),
    }
}

/// Every bucket exists. The bucket `locked` has Object Lock with a default retention.
fn s3(asked: &ReceivedRequest, state: &mut State) -> Answer {
    let path = percent_encoding::percent_decode_str(&asked.path[1..]).decode_utf8_lossy();
    let (host, path) = (asked.header("host"), &*path);
    let (bucket, name) = match host.split_once('.') {
        _ if host == HOST_STYLE_STORE => return refusal(403, "SecondLevelDomainForbidden"),
        Some((bucket, rest)) if rest.starts_with("s3") || rest == HOST_STYLE_STORE => (bucket, path),
        _ => path.split_once('/').unwrap_or((path, "")),
    };
    let object = format!("{bucket}/{name}");
    match (asked.method.as_str(), asked.header("content-md5")) {
        ("PUT", "") if bucket == "locked" => return refusal(400, "InvalidRequest"),
        ("PUT", sum) if !sum.is_empty() && sum != STANDARD.encode(Md5::digest(&asked.body)) => {
            return refusal(400, "BadDigest");
        }
        ("PUT", _) if asked.query.is_empty() => drop(state.objects.insert(object, asked.body.len())),
        ("PUT", _) => state.parts += asked.body.len(),
        ("POST", _) if asked.query == "uploads=" => return (200, "<Result><UploadId>1</UploadId></Result>".into()),
        ("POST", _) => drop(state.objects.insert(object, std::mem::take(&mut state.parts))),
        ("DELETE", _) => drop(state.objects.remove(&object)),
        _ => {
            let start = format!("{bucket}/{}", asked.parameter("prefix"));
            let found = state.objects.iter().filter(|(object, _)| object.starts_with(&start));
            let entry = |(object, size): (&String, &usize)| {
                format!("<Contents><Key>{}</Key><Size>{size}</Size></Contents>", &object[bucket.len() + 1..])
            };
            return (200, format!("<ListBucketResult>{}</ListBucketResult>", found.map(entry).collect::<String>()));
        }
    }
    (200, String::new())
}
