//! Simulated services for logins: a Kubernetes API server, an OpenID issuer, AWS STS and an LDAP directory. They answer
//! as their documentation says, listen on loopback, and end with the test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

use crate::support::listener::connections;

pub struct ReceivedRequest {
    /// Method and path.
    pub line: String,
    /// The headers in lower case.
    pub head: String,
    /// The headers as they were sent.
    sent: String,
    pub body: String,
}

impl ReceivedRequest {
    /// Returns the value of a header; empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        let mut pairs = self.sent.lines().filter_map(|line| line.split_once(':'));
        pairs.find(|(known, _)| known.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value.trim())
    }
}

/// Starts an HTTP service that answers with this function. Returns its address.
pub fn serve(answer: impl Fn(&ReceivedRequest) -> (u16, String) + Send + 'static) -> String {
    serve_with_headers(move |asked| {
        let (status, body) = answer(asked);
        (status, String::new(), body)
    })
}

/// Like [`serve`]. The function also returns further headers, each with its line end.
pub fn serve_with_headers(answer: impl Fn(&ReceivedRequest) -> (u16, String, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let streams = connections(listener);
    std::thread::spawn(move || {
        for mut stream in streams {
            let Some(asked) = read(&stream) else { continue };
            let (status, headers, body) = answer(&asked);
            let head =
                format!("HTTP/1.1 {status} x\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            let _ = stream.write_all(format!("{head}{body}").as_bytes());
        }
    });
    address
}

fn read(stream: &TcpStream) -> Option<ReceivedRequest> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|count| *count > 0)?;
    }
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length:")?.trim().parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    let line = head.split(" HTTP/1.1").next()?.to_string();
    Some(ReceivedRequest { line, head: head.to_lowercase(), sent: head, body: String::from_utf8(body).ok()? })
}

/// A Kubernetes API server that reviews tokens:
/// kubernetes.io/docs/reference/kubernetes-api/authentication-resources/token-review-v1. A token is
/// `AUDIENCE/NAMESPACE/NAME`. Each service account has an annotation with its team, which is its namespace.
pub fn kubernetes(reviewer: &'static str) -> String {
    serve(move |asked| {
        let account =
            asked.line.strip_prefix("GET /api/v1/namespaces/").and_then(|path| path.split_once("/serviceaccounts/"));
        if account.is_none() && asked.line != "POST /apis/authentication.k8s.io/v1/tokenreviews" {
            return (404, "{}".into());
        }
        if !asked.head.contains(&format!("authorization: bearer {reviewer}\r\n")) {
            return (
                401,
                json!({"kind": "Status", "status": "Failure", "reason": "Unauthorized", "code": 401}).to_string(),
            );
        }
        if let Some((namespace, name)) = account {
            let annotations = json!({ "vault.hashicorp.com/alias-metadata-team": namespace });
            return (
                200,
                json!({ "kind": "ServiceAccount", "metadata": { "name": name, "annotations": annotations } })
                    .to_string(),
            );
        }
        let mut review: Value = serde_json::from_str(&asked.body).expect("JSON");
        assert_eq!(
            (&review["kind"], &review["apiVersion"]),
            (&json!("TokenReview"), &json!("authentication.k8s.io/v1"))
        );
        let token = review["spec"]["token"].as_str().unwrap_or_default().to_string();
        let wanted = review["spec"]["audiences"][0].as_str().unwrap_or("cluster").to_string();
        review["status"] = match token.split('/').collect::<Vec<_>>()[..] {
            [audience, namespace, name] if audience == wanted => json!({
                "authenticated": true,
                "audiences": [audience],
                "user": {
                    "username": format!("system:serviceaccount:{namespace}:{name}"),
                    "uid": format!("uid-of-{name}"),
                    "groups": ["system:serviceaccounts", "system:authenticated"],
                },
            }),
            _ => json!({ "authenticated": false, "error": "invalid bearer token" }),
        };
        (201, review.to_string())
    })
}

/// An OpenID issuer with its own key. Like Microsoft's, it has a directory that returns the groups of the user of an
/// access token. Like Google's, it has one for service accounts ([`workspace`]).
pub struct Issuer {
    key: rcgen::KeyPair,
    /// Address, which is also the name of the issuer.
    pub url: String,
    /// Claims of the next token that a client gets for a code.
    pub next: Arc<Mutex<Value>>,
}

impl Issuer {
    pub fn start() -> Issuer {
        let key = rcgen::KeyPair::generate().expect("a key");
        let next = Arc::new(Mutex::new(Value::Null));
        let own = Arc::new(Mutex::new(String::new()));
        let (named, claims, pem) = (Arc::clone(&own), Arc::clone(&next), key.serialize_pem());
        // Format of an uncompressed point: 4, x, y.
        let point = key.public_key_raw().to_vec();
        let url = serve(move |asked| {
            let url = named.lock().expect("no panic").clone();
            let [x, y] = [&point[1..33], &point[33..]].map(|half| URL_SAFE_NO_PAD.encode(half));
            let answer = match asked.line.as_str() {
                "GET /.well-known/openid-configuration" => json!({
                    "issuer": url,
                    "jwks_uri": format!("{url}/keys"),
                    "authorization_endpoint": format!("{url}/authorize"),
                    "token_endpoint": format!("{url}/token"),
                    "msgraph_host": url,
                }),
                "POST /v1.0/me/getMemberObjects" if asked.head.contains("authorization: bearer for-the-directory") => {
                    json!({ "value": ["id-of-staff", "id-of-others"] })
                }
                "GET /keys" => json!({"keys": [
                    {"kty": "oct", "k": "c2VjcmV0", "kid": "other"},
                    {"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": "k1", "alg": "ES256", "use": "sig"},
                ]}),
                "POST /token" if asked.body.contains("code=right&code_verifier=") => {
                    let token = sign(&pem, &claims.lock().expect("no panic"));
                    json!({ "id_token": token, "access_token": "for-the-directory", "token_type": "Bearer" })
                }
                "POST /token" => return (400, json!({"error": "invalid_grant"}).to_string()),
                _ => match workspace(asked) {
                    Some(answer) => answer,
                    None => return (404, String::new()),
                },
            };
            (200, answer.to_string())
        });
        own.lock().expect("no panic").clone_from(&url);
        Issuer { key, url, next }
    }

    pub fn sign(&self, claims: &Value) -> String {
        sign(&self.key.serialize_pem(), claims)
    }

    /// Returns the issuer's public key.
    pub fn public_key(&self) -> String {
        self.key.public_key_pem()
    }
}

/// Answers like Google to a service account that acts as `admin`:
/// developers.google.com/identity/protocols/oauth2/service-account and
/// developers.google.com/workspace/admin/directory/reference/rest/v1/groups/list. Ann is in two groups, and one of
/// these is in a third.
fn workspace(asked: &ReceivedRequest) -> Option<Value> {
    let text = asked.line.replace("%40", "@").replace("%2E", ".");
    if text == "POST /account-token" {
        let assertion = asked.body.replace("%2E", ".").replace("%2D", "-").replace("%5F", "_");
        let claims = URL_SAFE_NO_PAD.decode(assertion.split('.').nth(1)?).ok()?;
        let claims: Value = serde_json::from_slice(&claims).ok()?;
        return (claims["sub"] == "admin").then(|| json!({ "access_token": "for-google", "expires_in": 3600 }));
    }
    let path = text.strip_prefix("GET /admin/directory/v1/")?;
    if !asked.head.contains("authorization: bearer for-google\r\n") {
        return None;
    }
    let group = |name: &str| json!([{ "email": name }]);
    match path.split(['?', '&']).next()? {
        "users/ann@shop.test" => Some(json!({ "customSchemas": { "Desk": { "floor": "3" } } })),
        "groups" if path.contains("userKey=ann@shop.test") && path.contains("pageToken=2") => {
            Some(json!({ "groups": group("ops@shop.test") }))
        }
        "groups" if path.contains("userKey=ann@shop.test") => {
            Some(json!({ "groups": group("dev@shop.test"), "nextPageToken": "2" }))
        }
        "groups" if path.contains("userKey=ops@shop.test") => Some(json!({ "groups": group("staff@shop.test") })),
        "groups" => Some(json!({})),
        _ => None,
    }
}

fn sign(pem: &str, claims: &Value) -> String {
    let key = EncodingKey::from_ec_pem(pem.as_bytes()).expect("a key");
    let header = Header { kid: Some("k1".into()), ..Header::new(Algorithm::ES256) };
    jsonwebtoken::encode(&header, claims, &key).expect("a token")
}

/// AWS STS: docs.aws.amazon.com/STS/latest/APIReference/API_GetCallerIdentity.html. It accepts a single signature. At
/// the same address, IAM answers clients with the key `own`:
/// docs.aws.amazon.com/IAM/latest/APIReference/API_GetRole.html.
pub fn sts() -> String {
    serve(|asked| {
        // This role belongs to another account. Only a client that has assumed a role there can see it.
        if asked.body
            == "Action=AssumeRole&Version=2011-06-15&RoleArn=arn%3Aaws%3Aiam%3A%3A2%3Arole%2Flook&RoleSessionName=holdfast&ExternalId=x"
        {
            let is_own = asked.head.contains("credential=own/") && asked.head.contains("/us-east-1/sts/aws4_request");
            assert!(is_own, "{}", asked.head);
            return (
                200,
                "<AssumeRoleResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\n  <AssumeRoleResult>\n    <Credentials>\n      \
                 <AccessKeyId>other</AccessKeyId>\n      <SecretAccessKey>a</SecretAccessKey>\n      <SessionToken>session</SessionToken>\n    \
                 </Credentials>\n  </AssumeRoleResult>\n</AssumeRoleResponse>"
                    .into(),
            );
        }
        let is_other = asked.head.contains("credential=other/") && asked.head.contains("x-amz-security-token: session");
        if is_other && asked.body == "Action=GetUser&UserName=far&Version=2010-05-08" {
            return (
                200,
                "<GetUserResponse><GetUserResult><User><UserId>AIDA2</UserId><Arn>arn:aws:iam::2:user/far</Arn></User>\
                 </GetUserResult></GetUserResponse>"
                    .into(),
            );
        }
        if asked.body == "Action=GetRole&RoleName=web&Version=2010-05-08" {
            let is_own = asked.head.contains("credential=own/") && asked.head.contains("/us-east-1/iam/aws4_request");
            assert!(is_own, "{}", asked.head);
            return (
                200,
                "<GetRoleResponse xmlns=\"https://iam.amazonaws.com/doc/2010-05-08/\">\n  <GetRoleResult>\n    <Role>\n      \
                 <Path>/team/</Path>\n      <Arn>arn:aws:iam::123456789012:role/team/web</Arn>\n      <RoleName>web</RoleName>\n      \
                 <RoleId>AROA1</RoleId>\n    </Role>\n  </GetRoleResult>\n</GetRoleResponse>"
                    .into(),
            );
        }
        let is_signed =
            asked.head.contains("signature=right") && asked.body == "Action=GetCallerIdentity&Version=2011-06-15";
        match is_signed {
            true => (
                200,
                "<GetCallerIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\n  <GetCallerIdentityResult>\n    \
                 <Arn>arn:aws:sts::123456789012:assumed-role/web/i-1</Arn>\n    <UserId>AROA1:i-1</UserId>\n    \
                 <Account>123456789012</Account>\n  </GetCallerIdentityResult>\n</GetCallerIdentityResponse>"
                    .into(),
            ),
            false => (403, "<ErrorResponse><Error><Code>SignatureDoesNotMatch</Code></Error></ErrorResponse>".into()),
        }
    })
}

/// An LDAP directory (RFC 4511) with one user, `uid=Ann,ou=people`, whose password is `sesame`, in the group `Dev`.
/// Like many directories, it treats an empty password as an anonymous login. Like Microsoft's, it knows the ids of the
/// user's groups, among which `Nested` is too.
pub fn directory() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("ldap://{}", listener.local_addr().expect("an address"));
    let streams = connections(listener);
    std::thread::spawn(move || {
        for stream in streams {
            std::thread::spawn(move || speak(stream));
        }
    });
    address
}

fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    assert!(content.len() < 128, "a short value");
    [&[tag, content.len() as u8], content].concat()
}

fn speak(mut stream: TcpStream) {
    loop {
        let mut head = [0; 2];
        if stream.read_exact(&mut head).is_err() {
            return;
        }
        let length = match head[1] {
            long @ (0x81 | 0x82) => {
                let mut more = [0; 2];
                stream.read_exact(&mut more[usize::from(0x82 - long)..]).expect("a length");
                usize::from(u16::from_be_bytes(more))
            }
            short => usize::from(short),
        };
        let mut message = vec![0; length];
        stream.read_exact(&mut message).expect("a message");
        let (id, operation) = (message[2], message[3]);
        let has = |text: &str| message.windows(text.len()).any(|part| part == text.as_bytes());
        let done = |tag: u8, code: u8| value(tag, &[value(0x0a, &[code]), value(4, b""), value(4, b"")].concat());
        let found = |dn: &str, name: &str, attribute: &str| {
            let values = value(0x31, &value(4, name.as_bytes()));
            let attributes = value(0x30, &value(0x30, &[value(4, attribute.as_bytes()), values].concat()));
            value(0x64, &[value(4, dn.as_bytes()), attributes].concat())
        };
        let answers = match operation {
            0x60 => {
                let right = has("cn=vault") && has("own")
                    || has("uid=Ann,ou=people") && has("sesame")
                    || message.ends_with(&[0x80, 0]);
                vec![done(0x61, if right { 0 } else { 49 })]
            }
            // No account is locked.
            0x63 if has("pwdAccountLockedTime") => vec![done(0x65, 0)],
            0x63 if has("tokenGroups") => {
                let ids = found("uid=Ann,ou=people", "\u{1}\u{5}ab", "tokenGroups");
                vec![ids, done(0x65, 0)]
            }
            0x63 if has("<SID=01056162>") => vec![found("cn=Nested,ou=groups", "Nested", "cn"), done(0x65, 0)],
            0x63 if has("ou=groups") && has("uid=Ann,ou=people") => {
                vec![found("cn=Dev,ou=groups", "Dev", "cn"), done(0x65, 0)]
            }
            // A directory ignores capital letters when it compares names.
            0x63 if String::from_utf8_lossy(&message).to_lowercase().contains("uid\u{4}\u{3}ann") => {
                vec![found("uid=Ann,ou=people", "Ann", "uid"), done(0x65, 0)]
            }
            0x63 => vec![done(0x65, 0)],
            _ => return,
        };
        for answer in answers {
            let message = value(0x30, &[value(2, &[id]), answer].concat());
            if stream.write_all(&message).is_err() {
                return;
            }
        }
    }
}
