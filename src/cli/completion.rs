//! Shell completion. The shell calls the program with `COMP_LINE` and `COMP_POINT`, as it does with Vault's client. The
//! printed or installed script sets this up.

use std::time::Duration;

use clap::Arg;
use serde_json::Value;

use super::args;
use super::commands::kv::MountFlag;
use super::commands::kv_path::KvPath;
use super::commands::login_methods;
use super::context::Context;
use super::{Failure, Outcome, output};
use crate::client::ApiRequest;

/// Prints a completion script, or installs or removes it.
#[derive(Debug, clap::Args)]
pub struct Completion {
    /// Install the script for this user and the shell in SHELL.
    #[arg(long)]
    pub install: bool,
    /// Remove the script.
    #[arg(long)]
    pub uninstall: bool,
    /// Name of the shell: bash, zsh or fish.
    #[arg(value_name = "SHELL", hide = true)]
    pub args: Vec<String>,
}

/// Names that only the server knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerNames {
    Policies,
    Engines,
    Methods,
    /// Any path that can be listed.
    Paths,
    /// Paths of secrets in a KV store of either version.
    Secrets,
}

impl ServerNames {
    /// Returns the kind of names for a command's first argument.
    fn for_command(command: &[&str]) -> Option<ServerNames> {
        match command {
            ["policy", "read" | "write" | "delete" | "rehearse"] => Some(ServerNames::Policies),
            ["secrets", "disable" | "tune" | "move"] => Some(ServerNames::Engines),
            ["auth", "disable" | "tune"] => Some(ServerNames::Methods),
            ["read" | "write" | "patch" | "delete" | "list"] | ["pki", ..] => Some(ServerNames::Paths),
            ["kv", ..] => Some(ServerNames::Secrets),
            _ => None,
        }
    }

    /// Lists the names that begin with `last`.
    async fn fetch(self, context: &Context, last: &str) -> Option<Vec<String>> {
        let client = context.client().await.ok()?;
        let folder = &last[..last.rfind('/').map_or(0, |slash| slash + 1)];
        let mounts = match self {
            ServerNames::Methods => Some("auth"),
            ServerNames::Policies => None,
            _ => (self == ServerNames::Engines || folder.is_empty()).then_some("secret"),
        };
        let names: Vec<String> = match mounts {
            Some(class) => {
                let answer = client.send(ApiRequest::get("sys/internal/ui/mounts")).await.ok()?.secret()?;
                answer.get(class)?.as_object()?.keys().cloned().collect()
            }
            None => {
                let path = match self {
                    ServerNames::Policies => "sys/policies/acl".to_string(),
                    ServerNames::Secrets => {
                        KvPath::find(context, &client, &MountFlag::default(), folder).await.ok()?.path("metadata")
                    }
                    _ => folder.to_string(),
                };
                let answer = client.send(ApiRequest::list(path)).await.ok()?.secret()?;
                let keys = answer.get("keys")?.as_array()?.iter().filter_map(Value::as_str);
                keys.map(|key| format!("{folder}{key}")).collect()
            }
        };
        Some(names.into_iter().filter(|name| name.starts_with(last)).collect())
    }
}

/// Returns the words that can complete the last word of `line`, a shell's `COMP_LINE`, up to `point`, its
/// `COMP_POINT`. If needed it asks the server, with the address and token from the environment. If the server does
/// not answer soon, there are no completions.
pub async fn candidates(context: &Context, line: &str, point: Option<usize>) -> Vec<String> {
    let (known, asked) = local_candidates(line, point);
    match asked {
        None => known,
        Some((names, last)) => {
            tokio::time::timeout(PATIENCE, names.fetch(context, last)).await.ok().flatten().unwrap_or_default()
        }
    }
}

/// Returns completions that need no server, or the kind of names to ask for and how they begin.
fn local_candidates(line: &str, point: Option<usize>) -> (Vec<String>, Option<(ServerNames, &str)>) {
    let line = point.and_then(|point| line.get(..point)).unwrap_or(line);
    let mut words: Vec<&str> = line.split_whitespace().collect();
    let last = if line.ends_with(char::is_whitespace) { "" } else { words.pop().unwrap_or_default() };
    let mut root = args::command_tree();
    root.build();
    let mut command = &root;
    let mut path = Vec::new();
    let mut value_of = None;
    for word in words.into_iter().skip(1) {
        let flag = word.trim_start_matches('-');
        let takes = (word.starts_with('-') && !flag.contains('=')).then(|| args::find_flag(command, flag)).flatten();
        match (value_of.take(), command.find_subcommand(word)) {
            (None, Some(sub)) => {
                command = sub;
                path.push(sub.get_name());
            }
            _ => value_of = takes.filter(|arg| !matches!(arg.get_action(), clap::ArgAction::SetTrue)),
        }
    }
    if let Some(arg) = value_of {
        return (flag_values(arg, last), None);
    }
    if let Some((flag, value)) = last.split_once('=').filter(|_| last.starts_with('-')) {
        let arg = args::find_flag(command, flag.trim_start_matches('-'));
        let values = arg.map(|arg| flag_values(arg, value)).unwrap_or_default();
        return (values.into_iter().map(|value| format!("{flag}={value}")).collect(), None);
    }
    let names = |visible: &mut dyn Iterator<Item = &str>, before: &str| -> Vec<String> {
        let mut names: Vec<String> = visible.map(|name| format!("{before}{name}")).collect();
        names.retain(|name| name.starts_with(last));
        names.sort();
        names
    };
    if last.starts_with('-') {
        let dashes = if last.starts_with("--") { "--" } else { "-" };
        let flags = &mut command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long);
        return (names(flags, dashes), None);
    }
    let commands = names(&mut command.get_subcommands().map(clap::Command::get_name), "");
    (commands, ServerNames::for_command(&path).filter(|_| !args::is_group(command)).map(|names| (names, last)))
}

/// Returns the possible values of a flag that begin with `begin`.
fn flag_values(arg: &Arg, begin: &str) -> Vec<String> {
    let known: Vec<&str> = match arg.get_long() {
        _ if matches!(arg.get_action(), clap::ArgAction::SetTrue) => vec!["false", "true"],
        Some("format") => FORMATS.to_vec(),
        Some("log-format") => vec!["json", "standard"],
        Some("log-level") => vec!["debug", "error", "info", "trace", "warn"],
        Some("method") => login_methods::METHODS.iter().map(|method| method.name).collect(),
        _ => Vec::new(),
    };
    known.into_iter().filter(|value| value.starts_with(begin)).map(str::to_string).collect()
}

/// Returns the part of a completion that bash expects: an equals sign ends a word there, so in `-flag=value` only the
/// value.
pub fn trim_for_bash(candidate: &str) -> &str {
    match candidate.split_once('=') {
        Some((_, value)) if candidate.starts_with('-') => value,
        _ => candidate,
    }
}

pub async fn run(context: &Context, completion: Completion) -> Outcome {
    let named = completion.args.first().cloned().or_else(|| {
        let shell = context.env.var("SHELL")?;
        shell.rsplit('/').next().map(str::to_string)
    });
    let program = &context.brand.program;
    // The path of the script below the home directory, and its content.
    let (place, script) = match named.as_deref() {
        Some("bash") => (
            format!(".local/share/bash-completion/completions/{program}"),
            format!("complete -o bashdefault -o default -C {program} {program}\n"),
        ),
        Some("zsh") => (
            format!(".zfunc/_{program}"),
            format!("#compdef {program}\ncompadd -- ${{(f)\"$(COMP_LINE=$BUFFER COMP_POINT=$CURSOR {program})\"}}\n"),
        ),
        Some("fish") => (
            format!(".config/fish/completions/{program}.fish"),
            format!("complete -c {program} -a '(COMP_LINE=(commandline -cp) {program})'\n"),
        ),
        _ => return Err(Failure::local("Give the name of a shell: bash, zsh or fish")),
    };
    if !completion.install && !completion.uninstall {
        output::print_raw(&script);
        return Ok(0);
    }
    let home = context.env.home().ok_or_else(|| Failure::local("HOME is not set"))?;
    let path = home.join(place);
    let failed = |error: std::io::Error| Failure::local(format!("{}: {error}", path.display()));
    if completion.uninstall {
        context.runtime.disk.remove(&path).await.map_err(failed)?;
        output::print_line(&format!("Removed {}", path.display()));
        return Ok(0);
    }
    if let Some(directory) = path.parent() {
        context.runtime.disk.create_dir_all(directory).await.map_err(failed)?;
    }
    context.runtime.disk.replace(&path, script.into()).await.map_err(failed)?;
    output::print_line(&format!("Installed {}", path.display()));
    if named.as_deref() == Some("zsh") {
        output::print_line("Add ~/.zfunc to fpath before compinit in ~/.zshrc");
    }
    Ok(0)
}

/// Maximum time to wait for the server after a key press.
const PATIENCE: Duration = Duration::from_secs(1);

const FORMATS: [&str; 4] = ["json", "pretty", "table", "yaml"];

#[cfg(test)]
mod tests {
    use super::{ServerNames, local_candidates};

    #[test]
    fn completes_commands_flags_and_values() {
        for (line, expected) in [
            ("vault au", "audit auth"),
            ("vault kv en", "enable-versioning"),
            ("vault kv metadata ", "delete get patch put"),
            ("vault kv get -mount kv -ver", "-version"),
            ("vault kv get --ver", "--version"),
            ("vault lease revoke -f", "-field -force -format"),
            ("vault read -format ", "json pretty table yaml"),
            ("vault -format js", "json"),
            ("vault kv get -format=j", "-format=json"),
            ("vault login -method=k", "-method=kubernetes"),
            ("vault operator unseal -reset=", "-reset=false -reset=true"),
            ("vault kv get -mount=x", ""),
            ("vault agent ", "generate-config"),
            ("vault -format=json pri", "print"),
            ("vault -detailed pri", "print"),
            ("vault kv get secret/", ""),
            ("vault nothing ", "access agent approval"),
        ] {
            let got = local_candidates(line, None).0.join(" ");
            match line {
                // A word that is not a command is ignored.
                "vault nothing " => assert!(got.starts_with(expected), "{line}: {got}"),
                _ => assert_eq!(got, expected, "{line}"),
            }
        }
        assert_eq!(local_candidates("vault kv put", Some(8)).0.join(" "), "kv");
        assert_eq!(local_candidates("é", Some(1)), (Vec::new(), None));
        assert_eq!(local_candidates("vault kv get secret/", None).1, Some((ServerNames::Secrets, "secret/")));
        assert_eq!(local_candidates("vault kv get -fie", None).1, None);
        assert_eq!(["-format=json", "a=b", "json"].map(super::trim_for_bash), ["json", "a=b", "json"]);
    }
}
