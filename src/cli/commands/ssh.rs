//! `ssh`: logs in to a machine with OpenSSH and a certificate or one-time password from the SSH engine.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde_json::{Value, json};

use super::clean_path;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome, output};
use crate::client::{ApiRequest, ApiSecret, Client};
use holdfast_base::runtime::{Pool, real};
use holdfast_outbound::error_text::ApiMessage;

#[derive(Debug, clap::Args)]
pub struct Ssh {
    /// Kind of the role: ca for certificates, otp for one-time passwords.
    #[arg(long, value_name = "string", default_value = "")]
    mode: String,
    /// Name of the role.
    #[arg(long, value_name = "string", default_value = "")]
    role: String,
    /// Print the certificate or password, and do not connect.
    #[arg(long)]
    no_exec: bool,
    /// Path of the SSH engine.
    #[arg(long, value_name = "string", default_value = "ssh/")]
    mount_point: String,
    /// OpenSSH's StrictHostKeyChecking: ask, which is the default, yes or no.
    #[arg(long, value_name = "string")]
    strict_host_key_checking: Option<String>,
    /// OpenSSH's UserKnownHostsFile.
    #[arg(long, value_name = "string")]
    user_known_hosts_file: Option<String>,
    /// The public key to be signed. The default is the first of id_ed25519.pub, id_ecdsa.pub and id_rsa.pub in ~/.ssh.
    #[arg(long, value_name = "string")]
    public_key_path: Option<String>,
    /// The matching private key. The default is the public key's path without .pub.
    #[arg(long, value_name = "string")]
    private_key_path: Option<String>,
    /// Path of the SSH engine that signs host keys. Only these keys are trusted then.
    #[arg(long, value_name = "string")]
    host_key_mount_point: Option<String>,
    /// Hosts whose signed keys are trusted, separated by commas. The default is all.
    #[arg(long, value_name = "string")]
    host_key_hostnames: Option<String>,
    /// User names in the certificate, separated by commas. The default is the user who logs in.
    #[arg(long, value_name = "string")]
    valid_principals: Option<String>,
    /// The SSH client to run. The default is ssh.
    #[arg(long, value_name = "string")]
    ssh_executable: Option<String>,
    #[arg(value_name = "[USER@]HOST [SSH ARGS...]")]
    args: Vec<String>,
}

/// Options of OpenSSH that need a value, see ssh(1).
const WITH_VALUE: &str = "BbcDEeFIiJLlmOoPpQRSWw";

/// The remote host, from the command line of OpenSSH.
#[derive(Debug, Default, PartialEq, Eq)]
struct Destination {
    host: String,
    user: Option<String>,
    port: Option<String>,
}

impl Destination {
    fn from_args(args: &[String]) -> Destination {
        let mut end = Destination::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let Some(letters) = arg.strip_prefix('-') else {
                // Everything after the second word is the remote command.
                if !end.host.is_empty() {
                    break;
                }
                let (user, host) = arg.rsplit_once('@').map_or((None, arg.as_str()), |(user, host)| (Some(user), host));
                end.host = host.to_string();
                end.user = end.user.or_else(|| user.map(str::to_string));
                continue;
            };
            // Several letters may share a dash; the last one may be followed by its value.
            let Some(at) = letters.find(|letter| WITH_VALUE.contains(letter)) else { continue };
            let (letter, rest) = (&letters[at..=at], &letters[at + 1..]);
            let value = if rest.is_empty() { args.next().cloned().unwrap_or_default() } else { rest.to_string() };
            // The first value counts, as in OpenSSH.
            match (letter, value.trim().split_once(['=', ' '])) {
                ("p", _) => end.port = end.port.or_else(|| Some(value.clone())),
                ("l", _) => end.user = end.user.or_else(|| Some(value.clone())),
                ("o", Some((name, value))) if name.eq_ignore_ascii_case("port") => {
                    end.port = end.port.or_else(|| Some(value.trim().to_string()));
                }
                ("o", Some((name, value))) if name.eq_ignore_ascii_case("user") => {
                    end.user = end.user.or_else(|| Some(value.trim().to_string()));
                }
                _ => {}
            }
        }
        end
    }
}

pub async fn run(context: &Context, ssh: Ssh) -> Outcome {
    let end = Destination::from_args(&ssh.args);
    if end.host.is_empty() {
        return Err(Failure::local("Not enough arguments: expected [USER@]HOST"));
    }
    if ssh.role.is_empty() {
        return Err(Failure::local("No -role specified: name the role of the SSH engine to use"));
    }
    let user = end.user.clone().or_else(|| context.env.var("USER")).or_else(|| context.env.var("LOGNAME"));
    let user = user.ok_or_else(|| Failure::local("No user specified: expected USER@HOST"))?;
    match ssh.mode.to_lowercase().as_str() {
        "ca" => connect_with_certificate(context, &ssh, &user).await,
        "otp" => connect_with_otp(context, &ssh, &end, &user).await,
        "" => Err(Failure::local("No -mode specified: expected ca for a certificate, or otp for a one-time password")),
        other => Err(Failure::local(format!("Unknown SSH mode: {other}; expected ca or otp"))),
    }
}

async fn connect_with_certificate(context: &Context, ssh: &Ssh, user: &str) -> Outcome {
    let (public, private) = key_paths(context, ssh).await?;
    let unread = |error: io::Error| Failure::local(format!("failed to read public key {}: {error}", public.display()));
    let key = context.runtime.disk.read(&public).await.map_err(unread)?;
    let key = holdfast_base::text::decode(&key).map_err(|error| unread(io::Error::other(error)))?;
    let client = context.client().await?;
    let path = format!("{}/sign/{}", clean_path(&ssh.mount_point), ssh.role);
    let permits = ["X11-forwarding", "agent-forwarding", "port-forwarding", "pty", "user-rc"];
    let permits = permits.map(|what| (format!("permit-{what}"), Value::from("")));
    let body = json!({
        "public_key": key,
        "valid_principals": ssh.valid_principals.as_deref().unwrap_or(user),
        "cert_type": "user",
    });
    let mut with_permits = body.clone();
    with_permits["extensions"] = Value::Object(permits.into_iter().collect());
    let mut answer = context.try_send(&client, ApiRequest::put(path.clone(), with_permits)).await?;
    // A role may refuse names in the request and use its own.
    if answer.as_ref().is_err_and(|error| ApiMessage::SshExtensionRefused.is_among(&error.messages())) {
        answer = context.try_send(&client, ApiRequest::put(path, body)).await?;
    }
    let answer = context.finish_write(answer);
    let secret = answer.map_err(|failure| failure.context("failed to sign the public key"))?.unwrap_or_default();
    if ssh.no_exec {
        return output::print_secret(context, &secret);
    }
    let trusted = match ssh.host_key_mount_point.clone().or_else(|| context.env.setting("SSH_HOST_KEY_MOUNT_POINT")) {
        Some(mount) => Some(known_hosts_line(context, &client, ssh, &mount).await?),
        None => None,
    };
    let certificate = TempFile::new(context, required_field(&secret, "signed_key")?).await?;
    let hosts = match &trusted {
        Some(line) => Some(TempFile::new(context, line).await?),
        None => None,
    };
    let mut args = vec!["-i".to_string(), private.display().to_string()];
    args.push(format!("-oCertificateFile={}", certificate.0.display()));
    match &hosts {
        Some(hosts) => {
            args.extend([format!("-oUserKnownHostsFile={}", hosts.0.display()), "-oStrictHostKeyChecking=yes".into()]);
        }
        None => args.extend(host_key_options(context, ssh)),
    }
    let code = run_openssh(context, ssh, Vec::new(), args, Vec::new()).await;
    for file in std::iter::once(certificate).chain(hosts) {
        file.remove(context).await;
    }
    code.map_err(|error| Failure::server(format!("failed to run ssh command: {error}")))
}

async fn connect_with_otp(context: &Context, ssh: &Ssh, end: &Destination, user: &str) -> Outcome {
    let host = end.host.clone();
    let address = context.runtime.offload.run(Pool::Compute, move || real::resolve_host(&host)).await;
    let address = address.map_err(|error| Failure::local(format!("failed to resolve {}: {error}", end.host)))?;
    let client = context.client().await?;
    let path = format!("{}/creds/{}", clean_path(&ssh.mount_point), ssh.role);
    let body = json!({ "username": user, "ip": address.to_string() });
    let answer = context.write(&client, ApiRequest::put(path, body)).await;
    let secret = answer.map_err(|failure| failure.context("failed to generate credential"))?.unwrap_or_default();
    if ssh.no_exec {
        return output::print_secret(context, &secret);
    }
    let password = required_field(&secret, "key")?.to_string();
    let mut args: Vec<String> = host_key_options(context, ssh).collect();
    if let (None, Some(port)) = (&end.port, secret.get("port").and_then(Value::as_u64)) {
        args.extend(["-p".to_string(), port.to_string()]);
    }
    // sshpass types the password.
    let typist = vec!["sshpass".to_string(), "-e".to_string()];
    let variables = vec![("SSHPASS", password.clone())];
    let code = match run_openssh(context, ssh, typist, args.clone(), variables).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            output::print_error("The program sshpass is not installed. Type this password when ssh asks for one:");
            output::print_line(&password);
            run_openssh(context, ssh, Vec::new(), args, Vec::new()).await
        }
        code => code,
    };
    // The password is used up, but its lease remains. Without permission to revoke it, the lease expires by itself.
    if !secret.lease_id.is_empty() {
        let _ = client.send(ApiRequest::put("sys/leases/revoke", json!({ "lease_id": secret.lease_id }))).await;
    }
    code.map_err(|error| Failure::server(format!("failed to run ssh command: {error}")))
}

/// Runs OpenSSH, through another program if `before` names one.
async fn run_openssh(
    context: &Context,
    ssh: &Ssh,
    before: Vec<String>,
    options: Vec<String>,
    variables: Vec<(&'static str, String)>,
) -> io::Result<u8> {
    let program = ssh.ssh_executable.clone().or_else(|| context.env.setting("SSH_EXECUTABLE"));
    let program = program.unwrap_or_else(|| "ssh".to_string());
    let words: Vec<String> =
        before.into_iter().chain([program]).chain(options).chain(ssh.args.iter().cloned()).collect();
    let has_input = !context.global.non_interactive;
    context.runtime.offload.run(Pool::Compute, move || real::run_in_terminal(&words, &variables, has_input)).await
}

/// Returns OpenSSH's options for host keys.
fn host_key_options(context: &Context, ssh: &Ssh) -> impl Iterator<Item = String> {
    let or = |given: &Option<String>, name: &str| given.clone().or_else(|| context.env.setting(name));
    let checking = or(&ssh.strict_host_key_checking, "SSH_STRICT_HOST_KEY_CHECKING");
    let file = or(&ssh.user_known_hosts_file, "SSH_USER_KNOWN_HOSTS_FILE");
    let checking = format!("-oStrictHostKeyChecking={}", checking.unwrap_or_else(|| "ask".to_string()));
    std::iter::once(checking).chain(file.map(|file| format!("-oUserKnownHostsFile={file}")))
}

/// Returns the line that makes OpenSSH trust host keys signed by the engine.
async fn known_hosts_line(context: &Context, client: &Client, ssh: &Ssh, mount: &str) -> Result<String, Failure> {
    let answer = context.send_optional(client, ApiRequest::get(format!("{}/config/ca", clean_path(mount)))).await;
    let secret = answer.map_err(|failure| failure.context("failed to get host signing key"))?.unwrap_or_default();
    let names = ssh.host_key_hostnames.clone().or_else(|| context.env.setting("SSH_HOST_KEY_HOSTNAMES"));
    let names = names.unwrap_or_else(|| "*".to_string());
    Ok(format!("@cert-authority {names} {}\n", required_field(&secret, "public_key")?.trim()))
}

fn required_field<'a>(secret: &'a ApiSecret, field: &str) -> Result<&'a str, Failure> {
    let text = secret.get(field).and_then(Value::as_str).filter(|text| !text.is_empty());
    text.ok_or_else(|| Failure::server(format!("the server's response has no {field}")))
}

/// Returns the paths of the public and the private key.
async fn key_paths(context: &Context, ssh: &Ssh) -> Result<(PathBuf, PathBuf), Failure> {
    let home = context.env.home().unwrap_or_default();
    let path = |text: &String| match text.strip_prefix("~/") {
        Some(rest) => home.join(rest),
        None => PathBuf::from(text),
    };
    let public_of = |private: &Path| PathBuf::from(format!("{}.pub", private.display()));
    match (ssh.public_key_path.as_ref().map(path), ssh.private_key_path.as_ref().map(path)) {
        (Some(public), Some(private)) => return Ok((public, private)),
        (None, Some(private)) => return Ok((public_of(&private), private)),
        (Some(public), None) if public.extension().is_some_and(|ending| ending == "pub") => {
            let private = public.with_extension("");
            return Ok((public, private));
        }
        (Some(_), None) => return Err(Failure::local("Specify the private key with -private-key-path.")),
        (None, None) => {}
    }
    for name in ["id_ed25519", "id_ecdsa", "id_rsa"] {
        let private = home.join(".ssh").join(name);
        let public = public_of(&private);
        if context.runtime.disk.read_if_exists(&public).await.is_ok_and(|found| found.is_some()) {
            return Ok((public, private));
        }
    }
    Err(Failure::local("Could not find an SSH public key. Specify with -public-key-path."))
}

/// A file for OpenSSH with a random name, deleted when dropped.
struct TempFile(PathBuf);

impl TempFile {
    async fn new(context: &Context, text: &str) -> Result<TempFile, Failure> {
        let folder = context.env.var("TMPDIR").map_or_else(|| PathBuf::from("/tmp"), PathBuf::from);
        let path = folder.join(format!("holdfast-ssh-{}", context.runtime.entropy.uuid()));
        let written = context.runtime.disk.replace(&path, Bytes::copy_from_slice(text.as_bytes())).await;
        written.map_err(|error| Failure::local(format!("{}: {error}", path.display())))?;
        Ok(TempFile(path))
    }

    async fn remove(self, context: &Context) {
        if let Err(error) = context.runtime.disk.remove(&self.0).await {
            output::print_error(&format!("{} was not removed: {error}", self.0.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remote_host_is_parsed_like_openssh_does() {
        let text = |text: &str| Some(text.to_string()).filter(|text| !text.is_empty());
        for (line, host, user, port) in [
            ("ann@a.test", "a.test", "ann", ""),
            ("a.test", "a.test", "", ""),
            ("-vvp 2222 -l ann a.test ls -p 1 b@c", "a.test", "ann", "2222"),
            ("-p2222 -i key ann@a.test -o Port=1", "a.test", "ann", "2222"),
            ("-oUser=ann -o port=22 ::1", "::1", "ann", "22"),
            ("-A", "", "", ""),
        ] {
            let args: Vec<String> = line.split(' ').map(str::to_string).collect();
            let end = Destination { host: host.to_string(), user: text(user), port: text(port) };
            assert_eq!(Destination::from_args(&args), end, "{line}");
        }
    }
}
