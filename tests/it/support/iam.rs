//! The IAM of `moto`, a relay in front of it that a test can make fail, and a stand-in for tests without `moto`.

use std::io::Write;
use std::net::TcpListener;
use std::sync::Arc;

use holdfast_outbound::{percent_encode, xml};
use serde_json::{Value, json};

use super::HttpResponse;
use super::cloud::{Moto, read_request};
use super::http::send_raw;
use super::listener::connections;

/// A policy that allows everything.
pub const ALLOW_ALL: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#;

impl Moto {
    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Sends a request to IAM without a valid signature, and returns the texts of the answer's elements with this name.
    #[track_caller]
    pub fn call_iam(&self, action: &str, parameters: &[(&str, &str)], element: &str) -> Vec<String> {
        let encoded = parameters.iter().map(|(name, value)| format!("&{name}={}", percent_encode(value)));
        let form = format!("Action={action}&Version=2010-05-08{}", encoded.collect::<Vec<_>>().concat());
        let signature =
            "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/iam/aws4_request, SignedHeaders=host, Signature=0";
        let answer = post_form(self.port, signature, &form);
        assert_eq!(answer.status, 200, "{action}: {}", answer.text());
        xml::texts(&answer.text(), &[element]).expect("XML")
    }

    pub fn iam_users(&self) -> Vec<String> {
        self.call_iam("ListUsers", &[], "UserName")
    }

    pub fn access_keys(&self, user: &str) -> Vec<String> {
        self.call_iam("ListAccessKeys", &[("UserName", user)], "AccessKeyId")
    }

    pub fn create_iam_user(&self, name: &str) {
        self.call_iam("CreateUser", &[("UserName", name)], "UserId");
    }

    /// Creates a user with all rights and a key. Returns the body for `config/root` of the engine `aws`.
    pub fn create_engine_user(&self, name: &str) -> Value {
        let user = ("UserName", name);
        self.create_iam_user(name);
        self.call_iam("PutUserPolicy", &[user, ("PolicyName", "all"), ("PolicyDocument", ALLOW_ALL)], "RequestId");
        let secret = self.call_iam("CreateAccessKey", &[user], "SecretAccessKey").remove(0);
        json!({
            "access_key": self.access_keys(name).remove(0), "secret_key": secret, "region": "us-east-1",
            "iam_endpoint": self.address(), "sts_endpoint": self.address(), "sts_region": "us-east-1",
        })
    }

    /// Turns the check of signatures and policies on or off. [`Moto::call_iam`] works only while it is off.
    pub fn check_signatures(&self, is_on: bool) {
        let unchecked_calls = if is_on { "0" } else { "inf" };
        let request = format!(
            "POST /moto-api/reset-auth HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: text/plain\r\n\
             Content-Length: {}\r\n\r\n{unchecked_calls}",
            unchecked_calls.len()
        );
        assert_eq!(send_raw(self.port, request.as_bytes()).expect("an answer").status, 200);
    }

    /// Starts a relay that ends with the test. `handle` gets the action and a function that passes the request on
    /// to `moto`, and returns the status and the body of the answer.
    pub fn start_iam_relay(
        &self,
        port: u16,
        handle: impl Fn(&str, &dyn Fn() -> (u16, String)) -> (u16, String) + Send + Sync + 'static,
    ) {
        let moto = self.port;
        serve_forms(port, move |action, form, signature| {
            handle(action, &|| {
                let answer = post_form(moto, signature, form);
                (answer.status, answer.text())
            })
        });
    }
}

/// Serves IAM's protocol on loopback until the test ends. `answer` gets the action, the whole form and the
/// signature, and returns the status and the body of the answer.
fn serve_forms(port: u16, answer: impl Fn(&str, &str, &str) -> (u16, String) + Send + Sync + 'static) {
    let (listener, answer) = (TcpListener::bind(("127.0.0.1", port)).expect("a free port"), Arc::new(answer));
    let streams = connections(listener);
    std::thread::spawn(move || {
        for mut stream in streams {
            let answer = Arc::clone(&answer);
            std::thread::spawn(move || {
                let Some(request) = read_request(&stream) else { return };
                let action = form_value(&request.body, "Action");
                let (status, body) = answer(action, &request.body, request.header("authorization"));
                let head = format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\nConnection: close", body.len());
                let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
            });
        }
    });
}

/// Starts an IAM that has every user, and that keeps none of the keys that it creates.
pub fn start_stand_in(port: u16) {
    serve_forms(port, |action, form, _| {
        match action {
        "GetUser" => (200, format!("<Response><User><UserId>id-of-{}</UserId></User></Response>", form_value(form, "UserName"))),
        "CreateAccessKey" => {
            (200, "<Response><AccessKey><AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey></AccessKey></Response>".into())
        }
        _ => (200, "<Response></Response>".into()),
    }
    });
}

fn form_value<'a>(form: &'a str, name: &str) -> &'a str {
    form.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn post_form(port: u16, signature: &str, form: &str) -> HttpResponse {
    let request = format!(
        "POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nAuthorization: {signature}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );
    send_raw(port, request.as_bytes()).expect("an answer")
}
