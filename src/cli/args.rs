//! Parses flags like Go's flag package, and passes them to clap.
//!
//! `-flag`, `--flag`, `-flag=value` and `-flag value` are flags up to the first positional argument or `--`; everything
//! after that is positional, whatever it looks like. The value after `-flag` is taken as it is, even `-1`. Switches
//! take `=true` and `=false`. The clap tree defines which flags exist and which take a value. This module rewrites the
//! command line to the one form that clap cannot misread (`--flag=value ... -- positional ...`).

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser};

use super::commands::ProgramCommand;
use super::context::GlobalFlags;
use super::{output, suggest};

#[derive(Debug, Parser)]
#[command(
    name = "holdfast",
    about = "A highly available secrets server that speaks the Vault HTTP API, and its client",
    disable_help_flag = true,
    disable_help_subcommand = true,
    disable_version_flag = true,
    args_override_self = true
)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub global: GlobalFlags,
    #[command(subcommand)]
    pub command: ProgramCommand,
}

/// The text that the program prints if the command line runs no command.
#[derive(Debug)]
pub(crate) enum Usage {
    /// Print the help of the command with these words.
    Help(Vec<String>),
    /// A group of commands, without a command or with an unknown one.
    Incomplete {
        path: Vec<String>,
        /// The unknown command.
        unknown: Option<String>,
    },
    /// Print this message and fail.
    Failed(String),
}

pub(super) fn command_tree() -> clap::Command {
    CommandLine::command()
}

/// Parses `args`, which must not contain the program's name.
pub(super) fn parse_command_line(args: Vec<String>) -> Result<CommandLine, Usage> {
    let mut root = command_tree();
    root.build();
    let args = match args.first().map(String::as_str) {
        Some("-v" | "-version" | "--version") => vec!["version".to_string()],
        Some("-autocomplete-install" | "--autocomplete-install") => words("completion -install"),
        Some("-autocomplete-uninstall" | "--autocomplete-uninstall") => words("completion -uninstall"),
        _ => args,
    };
    let plain = rewrite_for_clap(&root, args)?;
    let matches = root.try_get_matches_from_mut(plain);
    matches
        .and_then(|matches| CommandLine::from_arg_matches(&matches))
        .map_err(|error| Usage::Failed(describe_clap_error(&error)))
}

fn rewrite_for_clap(root: &clap::Command, args: Vec<String>) -> Result<Vec<String>, Usage> {
    let mut command = root;
    let mut path = Vec::new();
    // `-help` counts anywhere before "--".
    let helps = args.iter().take_while(|arg| *arg != "--").any(|arg| matches!(arg.as_str(), "-h" | "-help" | "--help"));
    let mut plain = vec![root.get_name().to_string()];
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        if arg == "--" {
            end_flags(&mut plain, args.by_ref(), None);
        } else if arg.len() > 1 && arg.starts_with('-') {
            if helps {
                continue;
            }
            let flag = arg.strip_prefix("--").unwrap_or(&arg[1..]);
            plain.extend(rewrite_flag(command, flag, &mut args).map_err(Usage::Failed)?);
        } else if let Some(sub) = command.find_subcommand(&arg) {
            command = sub;
            path.push(sub.get_name().to_string());
            plain.push(sub.get_name().to_string());
        } else if is_group(command) && (arg == "help" || helps) {
            return Err(Usage::Help(help_path(command, path, args)));
        } else if is_group(command) {
            return Err(Usage::Incomplete { path, unknown: Some(arg) });
        } else if helps {
            break;
        } else {
            let rest: Vec<String> = args.by_ref().collect();
            // The words after the host are flags of OpenSSH, and those after a program are its own.
            if matches!(command.get_name(), "ssh" | "run") {
                end_flags(&mut plain, std::iter::once(arg).chain(rest), None);
                continue;
            }
            plain.extend(trailing_format_flag(&rest).filter(|_| find_flag(command, "format").is_some()));
            end_flags(&mut plain, rest.into_iter(), Some(arg));
        }
    }
    if helps {
        return Err(Usage::Help(path));
    }
    if is_group(command) {
        return Err(Usage::Incomplete { path, unknown: None });
    }
    Ok(plain)
}

/// Returns whether a command does nothing itself. `agent` has a command below it and runs without it too.
pub fn is_group(command: &clap::Command) -> bool {
    command.has_subcommands() && command.is_subcommand_required_set()
}

/// Returns the command that `help kv get` is about: the words that name commands.
fn help_path(command: &clap::Command, mut path: Vec<String>, words: impl Iterator<Item = String>) -> Vec<String> {
    let mut command = command;
    for word in words {
        match command.find_subcommand(&word) {
            Some(sub) => command = sub,
            None => break,
        }
        path.push(word);
    }
    path
}

/// Treats all further arguments as positional. A warning names those that look like flags.
fn end_flags(plain: &mut Vec<String>, rest: impl Iterator<Item = String>, first: Option<String>) {
    let follows_positional = first.is_some();
    let rest: Vec<String> = first.into_iter().chain(rest).collect();
    let flags: Vec<&str> = rest.iter().filter(|arg| looks_like_flag(arg)).map(String::as_str).collect();
    if follows_positional && !flags.is_empty() {
        output::print_error(&format!(
            "Command flags must be provided before positional arguments. The following arguments will not be parsed as \
             flags: [{}]",
            flags.join(",")
        ));
    }
    plain.push("--".to_string());
    plain.extend(rest);
}

/// Returns the last `-format` among the positional words: it still counts, as in Vault.
fn trailing_format_flag(rest: &[String]) -> Option<String> {
    let own = rest.iter().take_while(|arg| *arg != "--");
    let format = |arg: &String| arg.trim_start_matches('-').strip_prefix("format=").map(String::from);
    own.filter(|arg| arg.starts_with('-')).filter_map(format).last().map(|format| format!("--format={format}"))
}

/// Returns whether an argument looks like a flag. A few flags are left out: Vault accepts them everywhere, so they
/// cause no warning.
fn looks_like_flag(arg: &str) -> bool {
    let name = arg.trim_start_matches('-').split('=').next().unwrap_or_default();
    arg.len() > 1
        && arg.starts_with('-')
        && !matches!(name, "format" | "output-curl-string" | "output-policy" | "non-interactive" | "detailed")
}

fn rewrite_flag(
    command: &clap::Command,
    flag: &str,
    rest: &mut impl Iterator<Item = String>,
) -> Result<Option<String>, String> {
    let (name, value) = match flag.split_once('=') {
        Some((name, value)) => (name, Some(value.to_string())),
        None => (flag, None),
    };
    let arg = find_flag(command, name).ok_or_else(|| {
        let flags = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long);
        suggest::add_suggestion(format!("flag provided but not defined: -{name}"), name, "-", flags)
    })?;
    let long = arg.get_long().unwrap_or(name);
    if matches!(arg.get_action(), ArgAction::SetTrue) {
        let on = value.as_deref().map_or(Ok(true), parse_boolean).map_err(|reason| {
            format!("invalid boolean value {:?} for -{name}: {reason}", value.as_deref().unwrap_or(""))
        })?;
        return Ok(on.then(|| format!("--{long}")));
    }
    let optional = arg.get_num_args().is_some_and(|count| count.min_values() == 0);
    let value = match value {
        Some(value) => value,
        None if optional => return Ok(Some(format!("--{long}"))),
        None => rest.next().ok_or_else(|| format!("flag needs an argument: -{name}"))?,
    };
    if value.trim().is_empty() && NEEDS_VALUE.contains(&(command.get_name(), long)) {
        return Err(format!("flag needs an argument: -{name} is empty"));
    }
    let is_unset = value.is_empty() && matches!(arg.get_action(), ArgAction::Set) && !MAY_BE_EMPTY.contains(&long);
    // A unit file may leave this variable empty on purpose.
    if is_unset && long == "restore" {
        output::print_error("WARNING! -restore has an empty value, so this node restores nothing.");
    }
    Ok((!is_unset).then(|| format!("--{long}={value}")))
}

/// Flags that keep an empty value. A write that has to check a version, a token that has to be encrypted, a recovery,
/// or a question about another caller must fail if a variable of a script is not set. Other flags with an empty value
/// count as not given.
const MAY_BE_EMPTY: &[&str] = &[
    "accessor",
    "cas",
    "description",
    "entity",
    "from",
    "from-version",
    "namespace",
    "pgp-key",
    "request",
    "root-token-pgp-key",
    "snapshot-id",
    "to-version",
    "token",
];

/// Commands with a flag whose absence grants more, checks less or selects other data. The flags of Vault's client are not
/// here, because its scripts may leave them empty.
const NEEDS_VALUE: &[(&str, &str)] = &[
    ("grant", "ttl"),
    ("load", "time"),
    ("recover", "at"),
    ("restore", "at"),
    ("rollback", "version"),
    ("verify", "key"),
    ("write", "ttl"),
];

/// Finds the flag of a command by name or alias.
pub fn find_flag<'a>(command: &'a clap::Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    })
}

/// Describes a value that clap's parsers refused, in the words of Go's flag package.
fn describe_clap_error(error: &clap::Error) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    let (flag, value) = (text(ContextKind::InvalidArg), text(ContextKind::InvalidValue));
    let reason = std::error::Error::source(error).map(ToString::to_string);
    match (flag.split([' ', '=', '[']).next(), reason) {
        (Some(flag), Some(reason)) if !flag.is_empty() => {
            format!("invalid value {value:?} for flag {}: {reason}", flag.replacen("--", "-", 1))
        }
        _ => error.to_string().trim_end().to_string(),
    }
}

/// Parses a duration flag: `30s`, `5m`, `1h30m`, `30d`, or seconds.
pub fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    holdfast_base::duration::parse(text).ok_or_else(|| format!("time: invalid duration {text:?}"))
}

pub fn parse_integer(text: &str) -> Result<i64, String> {
    text.trim().parse().map_err(|_| format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))
}

/// Parses an integer flag that must not be negative.
pub fn parse_unsigned(text: &str) -> Result<u64, String> {
    text.trim().parse().map_err(|_| format!("strconv.ParseUint: parsing {text:?}: invalid syntax"))
}

pub fn parse_boolean(text: &str) -> Result<bool, String> {
    holdfast_base::flag::parse(text).ok_or_else(|| format!("strconv.ParseBool: parsing {text:?}: invalid syntax"))
}

/// Returns the entries of a flag that may be given several times, each time with a list with commas.
pub(crate) fn list_entries(values: &[String]) -> Vec<String> {
    values.iter().flat_map(|value| holdfast_base::text::split_list(value)).map(String::from).collect()
}

pub fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("missing = in KV pair: {text:?}"))?;
    Ok((key.to_string(), value.to_string()))
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrite_line(line: &str) -> String {
        let mut root = command_tree();
        root.build();
        match rewrite_for_clap(&root, words(line)) {
            Ok(plain) => plain[1..].join(" "),
            Err(invocation) => format!("{invocation:?}"),
        }
    }

    #[test]
    fn rewrites_flags() {
        assert_eq!(rewrite_line("operator init -key-shares=5 -t 3"), "operator init --key-shares=5 --key-threshold=3");
        assert_eq!(rewrite_line("write -f sys/rotate"), "write --force -- sys/rotate");
        assert_eq!(rewrite_line("write --force=true a b=-1 -f"), "write --force -- a b=-1 -f");
        assert_eq!(rewrite_line("write -force=false a"), "write -- a");
        assert_eq!(rewrite_line("kv put -cas= -format= -wrap-ttl= -ns= a b=c"), "kv put --cas= --namespace= -- a b=c");
        assert_eq!(rewrite_line("kv put -cas -1 secret/a k=-"), "kv put --cas=-1 -- secret/a k=-");
        assert_eq!(rewrite_line("policy write p -"), "policy write -- p -");
        assert_eq!(rewrite_line("read -- -x"), "read -- -x");
        assert_eq!(
            rewrite_line("token create -renewable=false -policy a"),
            "token create --renewable=false --policy=a"
        );
        assert_eq!(rewrite_line("read a -format=json"), "read --format=json -- a -format=json");
        assert_eq!(rewrite_line("kv put a format=json -- -format=x"), "kv put -- a format=json -- -format=x");
        assert_eq!(rewrite_line("read -field data -ns a x"), "read --field=data --namespace=a -- x");
        assert_eq!(rewrite_line("agent -config a.hcl"), "agent --config=a.hcl");
        assert_eq!(rewrite_line("agent generate-config -type x y"), "agent generate-config --type=x -- y");
    }

    #[test]
    fn errors_name_the_wrong_flag() {
        assert_eq!(rewrite_line("token create -foo"), r#"Failed("flag provided but not defined: -foo")"#);
        assert_eq!(rewrite_line("read -field"), r#"Failed("flag needs an argument: -field")"#);
        assert!(rewrite_line("write -force=maybe a").contains("invalid boolean value"));
        assert_eq!(rewrite_line("kv gte"), r#"Incomplete { path: ["kv"], unknown: Some("gte") }"#);
        for (line, path) in [
            ("kv put -h", r#"["kv", "put"]"#),
            ("kv put secret/a -cas=x --help", r#"["kv", "put"]"#),
            ("-h", "[]"),
            ("help", "[]"),
            ("help kv put x", r#"["kv", "put"]"#),
            ("kv help put", r#"["kv", "put"]"#),
            ("-help kv", r#"["kv"]"#),
            ("kv nope -h", r#"["kv"]"#),
            ("agent -h", r#"["agent"]"#),
            ("agent generate-config -h", r#"["agent", "generate-config"]"#),
        ] {
            assert_eq!(rewrite_line(line), format!("Help({path})"), "{line}");
        }
        assert_eq!(rewrite_line("read -- -h"), "read -- -h");
        let near = |line: &str| rewrite_line(line).contains("Did you mean");
        assert!(near("read -fromat=json x") && near("kv put -case=1 a b=c") && !near("read -xyz a"));
        let failed = |line: &str| match parse_command_line(words(line)) {
            Err(Usage::Failed(message)) => message,
            other => format!("{other:?}"),
        };
        let text = "invalid value \"foo\" for flag -ttl: time: invalid duration \"foo\"";
        assert_eq!(failed("token create -ttl=foo"), text);
        let text = "invalid value \"x\" for flag -cas: strconv.ParseInt: parsing \"x\": invalid syntax";
        assert_eq!(failed("kv put -cas=x a b=c"), text);
    }

    #[test]
    fn an_empty_flag_lifts_no_restriction() {
        for line in [
            "policy write -ttl= a p.hcl",
            "policy rollback -version= a",
            "access grant -ttl= oncall",
            "audit verify -key= a.log",
            "recover -at= kv/a",
            "operator raft snapshot load -time=",
            "operator raft snapshot restore -at=",
        ] {
            assert!(rewrite_line(line).contains("is empty"), "{line}");
        }
    }

    #[test]
    fn the_tree_is_sound() {
        command_tree().debug_assert();
    }

    proptest::proptest! {
        #[test]
        fn never_panics(args in proptest::collection::vec("-{0,2}(kv|put|cas|=|[a-z]{0,3}|.{0,4}){0,3}", 0..6)) {
            let _ = parse_command_line(args);
        }
    }
}
