//! Terraform's Vault provider against a server. `tests/terraform/` and the folders of `tests/backends/` have its resources.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::engines::database::Postgres;
use crate::logins::openldap::Directory;
use crate::support::cloud::Moto;
use crate::support::ports::Ports;
use crate::support::tls::TestCa;
use crate::support::{Node, assert_contains_all, backends, find_program, poll_until, root};

/// Begins a line of a file that names a type or a resource which the provider cannot import, or changes after each import,
/// also at Vault: its secrets and some settings are not in the server's answers, or it refers to such a resource.
const NOT_IMPORTED: &str = "# Not imported: ";

struct Terraform<'a> {
    program: PathBuf,
    server: &'a Node,
    /// The provider works in the namespace of its token.
    token: &'a str,
    folder: PathBuf,
}

impl Terraform<'_> {
    /// Runs a command. Returns its exit code and its output.
    fn run(&self, args: &[&str]) -> (i32, String) {
        let mut command = Command::new(&self.program);
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &self.folder).current_dir(&self.folder);
        command.env("VAULT_ADDR", self.server.address()).env("VAULT_TOKEN", self.token).env("CHECKPOINT_DISABLE", "1");
        let output = command.args(args).arg("-no-color").output().expect("Terraform starts");
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        (output.status.code().unwrap_or(-1), text.into_owned())
    }

    #[track_caller]
    fn must(&self, args: &[&str]) -> String {
        let (code, output) = self.run(args);
        let start = output.find("Error:").unwrap_or(0);
        assert_eq!(code, 0, "terraform {args:?}:\n{}", &output[start..]);
        output
    }
}

/// Returns the name and the text of each file of the module.
fn read_module() -> Vec<(PathBuf, String)> {
    let name = |path: &Path| Path::new(path.file_name().expect("a name")).with_extension("tf");
    let shared = backends::list(&root().join("tests/terraform")).into_iter().map(|file| (name(&file), file));
    let own = backends::find_all("resources.tf").into_iter().map(|file| (name(file.parent().expect("a folder")), file));
    shared.chain(own).map(|(name, file)| (name, std::fs::read_to_string(file).expect("a file"))).collect()
}

/// Returns `import` blocks for the resources in Terraform's state, and their number.
fn imports(state: &Value) -> (String, usize) {
    let (mut text, mut count, module) = (String::new(), 0, read_module());
    let lines = module.iter().flat_map(|(_, text)| text.lines());
    let left_out: Vec<&str> = lines.filter_map(|line| line.strip_prefix(NOT_IMPORTED)).collect();
    for resource in state["resources"].as_array().expect("resources") {
        let (kind, name) = (resource["type"].as_str().expect("a type"), resource["name"].as_str().expect("a name"));
        if left_out.contains(&kind) || left_out.contains(&format!("{kind}.{name}").as_str()) {
            continue;
        }
        for instance in resource["instances"].as_array().expect("instances") {
            let key = instance.get("index_key").map(|key| format!("[{key}]")).unwrap_or_default();
            let fields = &instance["attributes"];
            let id = ["id", "path", "name"].into_iter().map(|field| &fields[field]).find(|id| !id.is_null());
            text.push_str(&format!("import {{\n  to = {kind}.{name}{key}\n  id = {}\n}}\n", id.expect("an id")));
            count += 1;
        }
    }
    (text, count)
}

#[test]
fn resources_apply_plan_without_a_change_import_and_end() {
    apply_and_destroy(None);
}

#[test]
fn the_administrator_of_a_namespace_applies_its_resources() {
    apply_and_destroy(Some("team"));
}

/// Creates a namespace that may reach the test's services. Returns a token of its administrator.
fn create_namespace(server: &Node, name: &str) -> String {
    let post = |path: String, body: Value| server.http("POST", &path, "root", &body).ok();
    post(format!("sys/namespaces/{name}"), json!({}));
    post(format!("sys/config/host-access/{name}"), json!({ "allowed_addresses": "127.0.0.0/8" }));
    post(format!("{name}/sys/mounts/secret"), json!({ "type": "kv-v2" }));
    let all = r#"path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }"#;
    post(format!("{name}/sys/policies/acl/terraform"), json!({ "policy": all }));
    let created = post(format!("{name}/auth/token/create"), json!({ "policies": ["terraform"] }));
    created["auth"]["client_token"].as_str().expect("a token").to_string()
}

fn apply_and_destroy(namespace: Option<&str>) {
    needs!("postgresql", "moto_server", "ssh-keygen", "slapd");
    let Some(program) = find_program("terraform") else { return };
    let (database, directory) = (Postgres::start(), Directory::start());
    for user in ["static", "static2"] {
        database.sql("root", "first", &format!("CREATE ROLE {user} LOGIN PASSWORD 'x'")).expect("a role");
    }
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut server = Node::new("server", folder.path().join("server"), ports.next(), ports.next());
    let address = format!("127.0.0.1:{}", server.api);
    server.spawn(&[
        "-dev",
        "-dev-root-token-id=root",
        "-dev-no-store-token",
        &format!("-dev-listen-address={address}"),
    ]);
    poll_until("the server serves", 30, || (server.get("secret/config", "root").status == 200).then_some(()));

    let token = namespace.map_or_else(|| "root".to_string(), |name| create_namespace(&server, name));
    let assert_no_new_mounts = |prefix: &str| {
        let mounts = server.get(&format!("{prefix}sys/mounts"), "root").json();
        let left: BTreeSet<&str> = mounts["data"].as_object().expect("mounts").keys().map(String::as_str).collect();
        assert_eq!(left, BTreeSet::from(["cubbyhole/", "identity/", "secret/", "sys/"]));
    };

    let moto = Moto::start(ports.next(), folder.path());
    moto.create_iam_user("static");

    let certificate = TestCa::new("imported").write_files(&folder.path().join("tls"), "server");
    let read = |path: &Path| std::fs::read_to_string(path).expect("a file");
    let ssh_key = folder.path().join("ssh-ca");
    let made =
        Command::new("ssh-keygen").args(["-qt", "ed25519", "-N", "", "-C", "our CA", "-f"]).arg(&ssh_key).status();
    assert!(made.expect("ssh-keygen starts").success());
    let variables = json!({
        "address": address,
        "authority": { "certificate": read(&certificate), "key": read(&certificate.with_file_name("ca.key")) },
        "aws_endpoint": moto.address(),
        "database": {
            "url": format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres", database.port),
            "username": "root",
            "password": "first",
        },
        "directory_url": directory.url(),
        "folder": folder.path().join("server"),
        "public_key": rcgen::KeyPair::generate().expect("a key").public_key_pem(),
        "ssh_key_file": ssh_key,
    });
    let prepared = |name: &str| {
        let home = folder.path().join(name);
        std::fs::create_dir(&home).expect("a folder");
        for (file, text) in read_module() {
            std::fs::write(home.join(file), text).expect("a file");
        }
        if namespace.is_some() {
            std::fs::remove_file(home.join("cluster.tf")).expect("a file");
        }
        std::fs::write(home.join("terraform.tfvars.json"), variables.to_string()).expect("a file");
        let terraform = Terraform { program: program.clone(), server: &server, token: &token, folder: home };
        let plugins = program.ancestors().nth(2).unwrap_or(Path::new("/")).join("plugins");
        terraform.must(&["init", &format!("-plugin-dir={}", plugins.display())]);
        terraform
    };

    let terraform = prepared("first");
    terraform.must(&["apply", "-auto-approve", "-parallelism=30"]);
    let (code, plan) = terraform.run(&["plan", "-detailed-exitcode", "-parallelism=30"]);
    assert_eq!(code, 0, "the second plan is not empty:\n{}", changes(&plan));

    match namespace {
        Some(_) => assert_no_new_mounts(""),
        None => assert_imports(&terraform, &prepared("again")),
    }

    terraform.must(&["destroy", "-auto-approve", "-parallelism=30"]);
    assert_no_new_mounts(&namespace.map(|name| format!("{name}/")).unwrap_or_default());
    assert_eq!(moto.access_keys("static"), [""; 0]);
}

/// Checks that `again` can import the resources of `terraform` without changing them.
fn assert_imports(terraform: &Terraform<'_>, again: &Terraform<'_>) {
    let state = std::fs::read(terraform.folder.join("terraform.tfstate")).expect("a state");
    let (blocks, count) = imports(&serde_json::from_slice(&state).expect("JSON"));
    std::fs::write(again.folder.join("imports.tf"), blocks).expect("a file");
    let plan = again.must(&["plan", "-parallelism=30"]);
    assert!(plan.contains(&format!("Plan: {count} to import, ")), "{}", changes(&plan));
    assert_contains_all(&changes(&plan), &[" 0 to destroy."]);
    // A value may change only because a resource that cannot be imported is not there yet.
    let changed: Vec<&str> =
        plan.lines().filter(|line| line.trim_start().starts_with("~ ") && line.contains("->")).collect();
    assert!(changed.iter().all(|line| line.ends_with("-> (known after apply)")), "{changed:#?}");
}

/// Returns the part of a plan after the list of resources that Terraform reads.
fn changes(plan: &str) -> String {
    plan.lines()
        .filter(|line| !line.contains(": Refreshing state") && !line.contains(": Preparing import"))
        .fold(String::new(), |text, line| text + line + "\n")
}
