//! Seal, snapshots and logins at AWS: real processes against a stand-in that checks signatures.

mod addresses;
mod buckets;
mod credentials;
mod mock_services;

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::support::{Cluster, ExtraConfig, NO_METADATA, Node, poll_until, tested_program};
use mock_services::MockAws;

/// Keys in the environment.
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "AKIA-env"), ("AWS_SECRET_ACCESS_KEY", "secret-of-AKIA-env")];

/// A web identity in the environment, and its file.
const WEB_IDENTITY: [(&str, &str); 2] =
    [("AWS_WEB_IDENTITY_TOKEN_FILE", "web-token"), ("AWS_ROLE_ARN", "arn:aws:iam::1:role/web")];
const WEB_TOKEN: (&str, &str) = ("web-token", "web-token");

/// A metadata service on loopback.
const MACHINE: [(&str, &str); 2] =
    [("AWS_EC2_METADATA_DISABLED", "false"), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "{aws}")];

/// A seal without region and credentials.
const KEY: &str = "kms_key_id = \"alias/holdfast\"";

/// A node with the seal `awskms`, and a client on the same machine.
struct Machine {
    cluster: Cluster,
    aws: MockAws,
}

impl Machine {
    /// Starts the node with these lines in its seal, these variables, and these files in its home, which is also its
    /// working directory. `{aws}` in a variable is the URL of the stand-in, `{port}` its port.
    fn start(seal: &str, variables: &[(&str, &str)], files: &[(&str, &str)]) -> Machine {
        let top = format!("seal \"awskms\" {{\n{seal}\n}}");
        let mut cluster = Cluster::prepare(1, &ExtraConfig { top, ..ExtraConfig::default() });
        let aws = MockAws::start(cluster.ports.next(), &cluster.nodes[0].folder.join("aws-ca.pem"));
        for (name, text) in files {
            let path = cluster.nodes[0].folder.join(name);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            std::fs::write(path, text).expect("a file");
        }
        let mut machine = Machine { cluster, aws };
        machine.set(&[("HTTPS_PROXY", "{aws}"), ("HTTP_PROXY", "{aws}"), ("SSL_CERT_FILE", "aws-ca.pem")]);
        machine.set(variables);
        machine.cluster.nodes[0].start();
        machine
    }

    /// Does the same as [`Machine::start`], and initialises the cluster.
    #[track_caller]
    fn open(seal: &str, variables: &[(&str, &str)], files: &[(&str, &str)]) -> Machine {
        let mut machine = Machine::start(seal, variables, files);
        machine.cluster.root = machine.init().ok()["root_token"].as_str().expect("a token").to_string();
        machine.cluster.active();
        machine
    }

    /// Sets variables for the client, and for the next start of the node.
    fn set(&mut self, variables: &[(&str, &str)]) {
        let port = self.aws.url.rsplit(':').next().unwrap_or_default();
        let filled = |value: &str| value.replace("{aws}", &self.aws.url).replace("{port}", port);
        self.cluster.nodes[0]
            .environment
            .extend(variables.iter().map(|(name, value)| (name.to_string(), filled(value))));
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn init(&self) -> crate::support::HttpResponse {
        self.node().http("PUT", "sys/init", "", &json!({ "recovery_shares": 1, "recovery_threshold": 1 }))
    }

    /// Restarts the node, and waits until it has unsealed itself.
    #[track_caller]
    fn restart(&mut self) {
        self.cluster.nodes[0].kill();
        self.cluster.nodes[0].start();
        self.cluster.active();
    }

    #[track_caller]
    fn write(&self, path: &str, body: &Value) {
        self.node().http("POST", path, &self.cluster.root, body).ok();
    }

    /// Takes one snapshot to the bucket `backups`, with further settings. Returns its error, which is empty after a
    /// success.
    #[track_caller]
    fn snapshot(&self, region: &str, settings: &Value) -> String {
        let mut schedule = json!({
            "interval": "24h", "path_prefix": "a vault", "storage_type": "aws-s3", "aws_s3_bucket": "backups",
            "aws_s3_region": region,
        });
        settings.as_object().into_iter().flatten().for_each(|(name, value)| schedule[name] = value.clone());
        let path = "sys/storage/raft/snapshot-auto/config/offsite";
        self.write(path, &schedule);
        let error = poll_until("the snapshot has ended", 120, || {
            let status = self.node().get(&path.replace("config", "status"), &self.cluster.root).json();
            let error = status["data"]["last_snapshot_error"].as_str()?.to_string();
            (!error.is_empty() || status["data"]["last_snapshot_end"].is_string()).then_some(error)
        });
        self.node().http("DELETE", path, &self.cluster.root, &Value::Null).ok();
        error
    }

    /// Enables the method `aws` with these settings, and with the role `app` for the user of an access key. The server
    /// asks IAM for this user with its own credentials.
    #[track_caller]
    fn allow(&self, partition: &str, key: &str, settings: &Value) {
        self.write("sys/auth/aws", &json!({ "type": "aws" }));
        self.write("auth/aws/config/client", settings);
        let arn = format!("arn:{partition}:iam::1:user/{key}");
        self.write("auth/aws/role/app", &json!({ "bound_iam_principal_arn": arn, "resolve_aws_unique_ids": true }));
    }

    /// Runs `login -method=aws` with the variables and files of the node.
    fn login(&self, arguments: &[&str]) -> Output {
        let node = self.node();
        let mut command = Command::new(tested_program());
        command.env_clear().envs(NO_METADATA).env("PATH", "/usr/bin:/bin").env("HOME", &node.folder);
        command.current_dir(&node.folder).env("VAULT_ADDR", node.address()).envs(node.environment.iter().cloned());
        command
            .args(["login", "-no-store", "-method=aws", "role=app"])
            .args(arguments)
            .output()
            .expect("the client runs")
    }

    #[track_caller]
    fn logs_in(&self, arguments: &[&str]) {
        let output = self.login(arguments);
        assert!(output.status.success(), "{output:?}");
    }
}
