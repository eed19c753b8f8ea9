//! The engine `aws` at an AWS that throttles, fails or lags.

use serde_json::{Value, json};

use crate::support::mock_server::MockServer;
use crate::support::{Cluster, ExtraConfig, HttpResponse};

const KEY: &str =
    "<Response><AccessKey><AccessKeyId>NEW</AccessKeyId><SecretAccessKey>s</SecretAccessKey></AccessKey></Response>";
const SESSION: &str = "<GetSessionTokenResponse><GetSessionTokenResult><Credentials><AccessKeyId>a</AccessKeyId>\
    <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>\
    </Credentials></GetSessionTokenResult></GetSessionTokenResponse>";

/// Starts a mount with the roles `user` and `session`. The mock of STS is also the proxy for AWS's own addresses.
fn start(iam: &MockServer, sts: &MockServer) -> Cluster {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    cluster.nodes[0].environment.push(("HTTPS_PROXY".into(), sts.address.clone()));
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal_all();
    let root =
        json!({ "access_key": "OLD", "secret_key": "s", "iam_endpoint": iam.address, "sts_endpoint": sts.address });
    post(&cluster, "sys/mounts/aws", json!({ "type": "aws" })).ok();
    post(&cluster, "aws/config/root", root).ok();
    post(&cluster, "aws/roles/user", json!({ "credential_type": "iam_user", "iam_groups": "staff" })).ok();
    post(&cluster, "aws/roles/session", json!({ "credential_type": "session_token" })).ok();
    cluster
}

fn post(cluster: &Cluster, path: &str, body: Value) -> HttpResponse {
    cluster.active().http("POST", path, &cluster.root, &body)
}

#[test]
fn sessions_come_from_the_regional_endpoint() {
    in_own_network!();
    let proxy = MockServer::start(&[(403, "")]);
    let cluster = start(&proxy, &proxy);
    post(&cluster, "aws/config/root", json!({ "sts_endpoint": "", "max_retries": 0 })).ok();
    post(&cluster, "aws/sts/session", json!({}));
    let asked = proxy.requests().concat();
    assert!(asked.starts_with("CONNECT sts.us-east-1.amazonaws.com:443"), "{asked}");
}

#[test]
fn requests_outlast_throttling_and_a_failed_gateway() {
    let iam = MockServer::start(&[vec![(429_u16, ""); 4], vec![(200, KEY); 3]].concat());
    let cluster = start(&iam, &MockServer::start(&[(503, "busy"), (200, SESSION)]));
    assert_eq!(post(&cluster, "aws/creds/user", json!({})).ok()["data"]["access_key"], "NEW");
    assert_eq!(post(&cluster, "aws/sts/session", json!({})).ok()["data"]["session_token"], "t");
}

#[test]
fn the_old_root_key_serves_until_aws_knows_the_new_one() {
    let list = "<Response><AccessKeyMetadata><member><AccessKeyId>OLD</AccessKeyId><CreateDate>2020-01-01T00:00:00Z</CreateDate>\
                </member></AccessKeyMetadata></Response>";
    let unknown = "<ErrorResponse><Error><Code>InvalidClientTokenId</Code></Error></ErrorResponse>";
    let sts = MockServer::start(&[(403, unknown), (200, SESSION)]);
    let cluster = start(&MockServer::start(&[(200, list), (200, KEY), (403, unknown)]), &sts);
    post(&cluster, "aws/config/rotate-root", json!({})).ok();
    post(&cluster, "aws/sts/session", json!({})).ok();
    let asked = sts.requests();
    assert!(asked[0].contains("Credential=NEW/") && asked[1].contains("Credential=OLD/"), "{asked:?}");
}
