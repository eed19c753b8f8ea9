//! Regions, and the hosts that are asked. The stand-in is the proxy, and answers for these hosts.

use serde_json::json;

use super::mock_services::{MACHINE_REGION, partition};
use super::{KEY, KEYS, MACHINE, Machine, WEB_IDENTITY, WEB_TOKEN};
use crate::support::assert_contains_all;

const FIPS: (&str, &str) = ("AWS_USE_FIPS_ENDPOINT", "true");

#[test]
fn the_region_comes_from_stanza_environment_key_profile_or_machine() {
    let named = format!("{KEY}\nregion = \"eu-west-3\"");
    let arn = "kms_key_id = \"arn:aws:kms:ap-south-1:1:key/1\"";
    let profile = [(".aws/config", "[default]\nregion = eu-north-1\n[profile far]\nregion = sa-east-1\n")];
    for (region, seal, variables, files) in [
        ("eu-west-3", named.as_str(), &[][..], &profile[..]),
        ("ca-central-1", KEY, &[("AWS_REGION", "ca-central-1"), ("AWS_DEFAULT_REGION", "us-west-1")], &profile),
        ("us-west-1", KEY, &[("AWS_REGION", ""), ("AWS_DEFAULT_REGION", "us-west-1")], &profile),
        ("ap-south-1", arn, &[], &profile),
        ("eu-north-1", KEY, &[], &profile),
        ("sa-east-1", KEY, &[("AWS_PROFILE", "far")], &profile),
        (MACHINE_REGION, KEY, &[], &[]),
        ("us-east-1", KEY, &[("AWS_EC2_METADATA_DISABLED", "true")], &[]),
    ] {
        let machine = Machine::open(seal, &[&KEYS[..], &MACHINE, variables].concat(), files);
        assert_eq!(machine.aws.seen("kms", |signed| &signed.region), [region]);
        assert_eq!(Vec::from_iter(machine.aws.state().hosts.clone()), [format!("kms.{region}.amazonaws.com")]);
    }
}

/// Without a region in stanza and environment, the releases used us-east-1 on every machine.
#[test]
fn a_key_in_the_default_region_still_unseals_on_a_machine_in_another_one() {
    let mut machine = Machine::open(&format!("{KEY}\nhealth_check_interval = \"1s\""), &KEYS, &[]);
    machine.set(&MACHINE);
    machine.restart();
    machine.aws.state().signed.clear();
    crate::support::poll_until("two checks of the seal", 60, || (machine.aws.state().signed.len() > 4).then_some(()));
    assert_eq!(machine.aws.state().signed.last().expect("a call").region, "us-east-1");
    machine.node().wait_for_log(&["add the region to the stanza"]);
}

#[test]
fn a_key_that_only_the_default_region_has_still_encrypts() {
    let machine = Machine::open("kms_key_id = \"alias/virginia\"", &[KEYS, MACHINE].concat(), &[]);
    machine.node().wait_for_log(&["add the region to the stanza"]);
}

#[test]
fn fips_applies_only_to_kms_in_a_region_without_other_fips_hosts() {
    let variables = [&WEB_IDENTITY[..], &[("AWS_REGION", "eu-west-1"), FIPS]].concat();
    let machine = Machine::open(KEY, &variables, &[WEB_TOKEN]);
    assert_eq!(machine.snapshot("eu-west-1", &json!({})), "");
    let hosts = ["backups.s3", "kms-fips", "sts"].map(|name| format!("{name}.eu-west-1.amazonaws.com"));
    assert_eq!(Vec::from_iter(machine.aws.state().hosts.clone()), hosts);
    machine.node().wait_for_log(&["AWS S3 has no FIPS address", "AWS STS has no FIPS address"]);
}

/// The releases did not read it, and it may be meant for a backup script.
#[test]
fn an_endpoint_for_all_services_moves_neither_seal_nor_snapshots() {
    let machine = Machine::open(KEY, &[&KEYS[..], &[("AWS_ENDPOINT_URL", "https://minio.test")]].concat(), &[]);
    assert_eq!(machine.snapshot("us-east-1", &json!({})), "");
    let hosts = ["backups.s3.us-east-1.amazonaws.com", "kms.us-east-1.amazonaws.com"];
    assert_eq!(Vec::from_iter(machine.aws.state().hosts.clone()), hosts);
}

/// Checks the hosts that seal, snapshots, IAM and a login ask in a region, with credentials from a web identity.
#[track_caller]
fn asks(region: &str, variables: &[(&str, &str)], config: &str, hosts: &[&str]) {
    let variables = [&WEB_IDENTITY[..], &[("AWS_REGION", region)], variables].concat();
    let machine = Machine::open(KEY, &variables, &[WEB_TOKEN, (".aws/config", config)]);
    assert_eq!(machine.snapshot(region, &json!({})), "");
    machine.allow(partition(region), "ASIA-web", &json!({ "use_sts_region_from_client": true }));
    machine.logs_in(&["region=auto"]);
    assert_eq!(Vec::from_iter(machine.aws.state().hosts.clone()), hosts);
}

#[test]
fn china_has_its_own_hosts() {
    let hosts = ["backups.s3", "iam", "kms", "sts"].map(|name| format!("{name}.cn-north-1.amazonaws.com.cn"));
    asks("cn-north-1", &[], "", &hosts.each_ref().map(String::as_str));
}

#[test]
fn the_european_sovereign_cloud_has_its_own_hosts() {
    let hosts = ["backups.s3", "iam", "kms", "sts"].map(|name| format!("{name}.eusc-de-east-1.amazonaws.eu"));
    asks("eusc-de-east-1", &[], "", &hosts.each_ref().map(String::as_str));
}

#[test]
fn fips_applies_to_all_services() {
    let hosts = [
        "backups.s3-fips.us-east-1.amazonaws.com",
        "iam-fips.amazonaws.com",
        "kms-fips.us-east-1.amazonaws.com",
        "sts-fips.us-east-1.amazonaws.com",
    ];
    asks("us-east-1", &[FIPS], "", &hosts);
}

#[test]
fn dual_stack_applies_to_all_services() {
    let hosts = [
        "backups.s3.dualstack.us-east-1.amazonaws.com",
        "iam.global.api.aws",
        "kms.us-east-1.api.aws",
        "sts.us-east-1.api.aws",
    ];
    asks("us-east-1", &[("AWS_USE_DUALSTACK_ENDPOINT", "true")], "", &hosts);
    asks("us-east-1", &[], "[default]\nuse_dualstack_endpoint = true\n", &hosts);
}

/// AWS's crates refuse this combination, but the releases accepted it.
#[test]
fn custom_endpoints_come_before_fips() {
    let endpoints =
        [("AWS_ENDPOINT_URL_STS", "https://sts.vpc.test"), ("AWS_ENDPOINT_URL_S3", "https://store.vpc.test")];
    let seal = format!("{KEY}\nendpoint = \"https://kms.vpc.test\"");
    let machine = Machine::open(&seal, &[&WEB_IDENTITY[..], &endpoints, &[FIPS]].concat(), &[WEB_TOKEN]);
    assert_eq!(machine.snapshot("us-east-1", &json!({})), "");
    assert_eq!(Vec::from_iter(machine.aws.state().hosts.clone()), ["kms.vpc.test", "store.vpc.test", "sts.vpc.test"]);
}

#[test]
fn clients_of_several_regions_log_in() {
    let machine = Machine::open(KEY, &KEYS, &[(".aws/config", "[default]\nregion = eu-north-1\n")]);
    machine.allow("aws", "AKIA-env", &json!({}));
    let refused = machine.login(&["region=eu-west-1"]);
    assert_contains_all(&String::from_utf8_lossy(&refused.stderr), &["use_sts_region_from_client"]);
    machine.write("auth/aws/config/client", &json!({ "use_sts_region_from_client": true }));
    for arguments in [&["region=eu-west-1"][..], &["region=auto"], &[]] {
        machine.logs_in(arguments);
    }
    assert_eq!(machine.aws.seen("sts", |signed| &signed.region), ["eu-north-1", "eu-west-1", "us-east-1"]);
}

/// The signature is valid only with the host that the client has signed.
#[test]
fn clients_need_not_know_the_servers_own_address_of_sts() {
    let machine = Machine::open(KEY, &KEYS, &[]);
    machine.allow("aws", "AKIA-env", &json!({ "sts_endpoint": machine.aws.url, "sts_region": "eu-west-1" }));
    machine.logs_in(&["region=eu-west-1"]);
    assert!(machine.aws.state().hosts.contains("sts.eu-west-1.amazonaws.com"));
}
