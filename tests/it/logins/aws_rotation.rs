//! `auth/aws/config/rotate-root` at the IAM of `moto`.

use holdfast::logical::Operation::{Read, Update};
use serde_json::json;

use crate::support::cloud::Moto;
use crate::support::http::send_raw;
use crate::support::ports::Ports;
use crate::support::{LocalNode, poll_until};

/// Sends a request about the user `vault`, and returns the texts of the answer's elements with this name.
fn call_iam(moto: &Moto, action: &str, element: &str) -> Vec<String> {
    let signature =
        "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/iam/aws4_request, SignedHeaders=host, Signature=0";
    let request = format!(
        "POST /?Action={action}&UserName=vault&Version=2010-05-08 HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\
         Connection: close\r\nAuthorization: {signature}\r\n\r\n"
    );
    let answer = send_raw(moto.port, request.as_bytes()).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.text());
    let text = answer.text();
    text.split(&format!("<{element}>")).skip(1).filter_map(|rest| rest.split('<').next()).map(String::from).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_replaces_the_old_one() {
    needs!("moto_server");
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let moto = Moto::start(ports.next(), folder.path());
    call_iam(&moto, "CreateUser", "UserId");
    let mut key = call_iam(&moto, "CreateAccessKey", "AccessKeyId").remove(0);
    let node = LocalNode::start().await;
    node.write("sys/auth/aws", json!({"type": "aws"})).await;
    let endpoint = format!("http://127.0.0.1:{}", moto.port);
    let client =
        json!({"access_key": key, "secret_key": "unchecked", "iam_endpoint": endpoint, "sts_endpoint": endpoint});
    node.write("auth/aws/config/client", client).await;
    for _ in 0..2 {
        let new = node.write("auth/aws/config/rotate-root", json!({})).await["access_key"].clone();
        assert_ne!(new, key);
        key = new.as_str().expect("an id").to_string();
        node.write("auth/aws/config/client", json!({"max_retries": 3})).await;
        let client = node.call(Read, "auth/aws/config/client", &node.root, json!({})).await.expect("the settings");
        assert_eq!(client.data.expect("data")["access_key"], key);
        poll_until("the old key is deleted", 60, || {
            (call_iam(&moto, "ListAccessKeys", "AccessKeyId") == [key.clone()]).then_some(())
        });
    }
    let other = call_iam(&moto, "CreateAccessKey", "AccessKeyId").remove(0);
    let refused = node.call(Update, "auth/aws/config/rotate-root", &node.root, json!({})).await.expect_err("no room");
    assert!(refused.to_string().contains(&other), "{refused}");
    assert_eq!(call_iam(&moto, "ListAccessKeys", "AccessKeyId").len(), 2);
}
