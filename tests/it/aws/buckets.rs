//! Buckets and stores that need more than a signature.

use serde_json::json;

use super::mock_services::HOST_STYLE_STORE;
use super::{KEY, KEYS, Machine};
use crate::support::assert_contains_all;
use crate::support::cluster::kv2_mount_body;

#[test]
fn a_bucket_with_object_lock_takes_snapshots_whole_and_in_parts() {
    let machine = Machine::open(KEY, &KEYS, &[]);
    let locked = json!({ "aws_s3_bucket": "locked", "retain": 5 });
    assert_eq!(machine.snapshot("eu-west-1", &locked), "");
    // The stored data is encrypted, so it stays longer than one part.
    machine.write("sys/mounts/secret", &kv2_mount_body());
    for number in 0..13 {
        assert!(machine.cluster.put(0, &format!("large/{number}"), &"x".repeat(700 << 10)));
    }
    let locked = json!({ "aws_s3_bucket": "locked", "file_prefix": "large" });
    assert_eq!(machine.snapshot("eu-west-1", &locked), "");
    assert_eq!(machine.aws.state().objects.len(), 2);
    assert_contains_all(&machine.aws.seen("s3", |signed| &signed.line).concat(), &["partNumber=2"]);
}

#[test]
fn a_store_that_wants_the_bucket_in_the_host_name_takes_snapshots() {
    let machine = Machine::open(KEY, &KEYS, &[]);
    assert_eq!(machine.snapshot("cn-hangzhou", &json!({ "aws_s3_endpoint": HOST_STYLE_STORE })), "");
    let objects = machine.aws.state().objects.clone();
    assert!(objects.len() == 1 && objects.keys().all(|name| name.starts_with("backups/a vault/")), "{objects:?}");
    let forced = json!({ "aws_s3_endpoint": HOST_STYLE_STORE, "aws_s3_force_path_style": true });
    assert_contains_all(&machine.snapshot("cn-hangzhou", &forced), &["403", "SecondLevelDomainForbidden"]);
}

/// Schedules for MinIO worked with the releases without the flag, and Terraform writes it as false.
#[test]
fn other_stores_keep_the_bucket_in_the_path() {
    let machine = Machine::open(KEY, &KEYS, &[]);
    let schedule = json!({ "aws_s3_endpoint": "minio.test", "aws_s3_force_path_style": false });
    assert_eq!(machine.snapshot("us-east-1", &schedule), "");
    assert_eq!(Vec::from_iter(machine.aws.state().hosts.clone()), ["kms.us-east-1.amazonaws.com", "minio.test"]);
}
