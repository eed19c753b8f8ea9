use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::ConfigError;
use crate::section::{ConfigWarnings, Section};

/// A file that the agent writes from a template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    pub text: TemplateText,
    /// The file to write.
    pub destination: PathBuf,
    /// True to create missing directories.
    pub create_dest_dirs: bool,
    /// Permissions of the file; `None` keeps those of an existing file.
    pub perms: Option<u32>,
    /// Owner, by name or number.
    pub user: Option<String>,
    /// Group, by name or number.
    pub group: Option<String>,
    /// Runs after the file has changed.
    pub command: Option<Command>,
    /// The template may read files only from this directory.
    pub sandbox_path: Option<PathBuf>,
    /// Times for which the agent waits for further changes before it writes the file.
    pub wait: Option<WaitRange>,
    /// True to keep the previous file with the suffix `.bak`.
    pub backup: bool,
}

/// A template and its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TemplateText {
    /// The source of the template.
    pub text: TemplateSource,
    /// True if even a test of a missing key is an error.
    pub error_on_missing_key: bool,
    /// False if an error in the template does not end the agent, even with `exit_on_retry_failure`.
    pub error_fatal: bool,
    /// Start of an action: `{{`.
    pub left_delimiter: String,
    /// End of an action: `}}`.
    pub right_delimiter: String,
    /// Functions that the template may not call.
    pub function_denylist: Vec<String>,
    /// File and line of the stanza, for messages.
    pub origin: String,
}

/// The source of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateSource {
    Inline(String),
    File(PathBuf),
}

/// A command and its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Program and arguments; a single word is a line for the shell.
    pub words: Vec<String>,
    /// The command is killed after this time.
    pub timeout: Duration,
    pub env: CommandEnv,
}

/// The environment of a command. The lists have names, in which `*` stands for any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandEnv {
    /// The agent's variables that the command gets; `None` for all.
    pub allowed: Option<Vec<String>>,
    pub denied: Vec<String>,
    /// Further variables, to which the lists do not apply.
    pub custom: BTreeMap<String, String>,
}

/// The times for which the agent collects changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitRange {
    /// The agent writes the file when no change has arrived for this time.
    pub min: Duration,
    /// The agent writes the file at the latest after this time.
    pub max: Duration,
}

/// Settings for all templates.
#[derive(Clone, Debug, PartialEq)]
pub struct TemplateConfig {
    /// True if the agent ends when a template fails after all retries.
    pub exit_on_retry_failure: bool,
    /// Interval at which secrets without a lease are read again.
    pub static_secret_render_interval: Duration,
    /// Maximum number of connections to the server at the same time.
    pub max_connections_per_host: u32,
    /// A secret that cannot be renewed is read again after this part of its lease.
    pub lease_renewal_threshold: f64,
    /// Whether the agent subscribes to events, and reads a changed KV secret at once.
    pub instant_updates: bool,
}

/// An environment variable of the program in [`Exec`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvTemplate {
    pub name: String,
    /// The template for the value.
    pub text: TemplateText,
}

/// A program that runs with secrets in its environment variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exec {
    pub command: Vec<String>,
    /// True if the program restarts when a variable has changed.
    pub restart_on_secret_changes: bool,
    /// The signal that stops the program, such as `SIGTERM`.
    pub restart_stop_signal: String,
    /// File to which the program's standard output is appended; `None` for the agent's own output.
    pub stdout: Option<String>,
    /// The same for the program's standard error.
    pub stderr: Option<String>,
}

impl Default for TemplateConfig {
    fn default() -> TemplateConfig {
        TemplateConfig {
            exit_on_retry_failure: false,
            static_secret_render_interval: Duration::from_secs(300),
            max_connections_per_host: 10,
            lease_renewal_threshold: 0.9,
            instant_updates: false,
        }
    }
}

pub(super) fn read_templates(top: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Vec<Template>, ConfigError> {
    let mut templates = Vec::new();
    for section in top.blocks("template")? {
        let flag = |key, default| Ok::<_, ConfigError>(section.flag(key)?.unwrap_or(default));
        let template = Template {
            text: read_text(&section)?,
            destination: section
                .path("destination")?
                .ok_or_else(|| section.block_error("\"destination\" is missing"))?,
            create_dest_dirs: flag("create_dest_dirs", true)?,
            // `mode` is the name that a sink has for it.
            perms: section.permissions("perms")?.or(section.permissions("mode")?).filter(|mode| *mode != 0),
            user: section.text("user")?.or(section.text("uid")?),
            group: section.text("group")?.or(section.text("gid")?),
            command: read_command(&section, notes)?,
            sandbox_path: section.path("sandbox_path")?,
            wait: read_wait(&section, notes)?,
            backup: flag("backup", false)?,
        };
        section.finish(notes)?;
        templates.push(template);
    }
    Ok(templates)
}

fn read_text(section: &Section<'_>) -> Result<TemplateText, ConfigError> {
    let text = match (section.text("contents")?, section.path("source")?) {
        (Some(_), Some(_)) => return Err(section.key_error("contents", "and source exclude each other")),
        (Some(text), None) => TemplateSource::Inline(text),
        (None, Some(path)) => TemplateSource::File(path),
        (None, None) => return Err(section.block_error("\"source\" or \"contents\" is missing")),
    };
    let mut function_denylist = section.unsplit_list("function_denylist")?;
    function_denylist.extend(section.unsplit_list("function_blacklist")?);
    Ok(TemplateText {
        text,
        function_denylist,
        error_on_missing_key: section.flag("error_on_missing_key")?.unwrap_or(false),
        error_fatal: section.flag("error_fatal")?.unwrap_or(true),
        left_delimiter: section.text("left_delimiter")?.unwrap_or_else(|| "{{".to_string()),
        right_delimiter: section.text("right_delimiter")?.unwrap_or_else(|| "}}".to_string()),
        origin: section.location(),
    })
}

/// Reads `exec { command, timeout }`, or the older `command` and `command_timeout`.
fn read_command(section: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Option<Command>, ConfigError> {
    let (mut words, mut timeout) = (section.unsplit_list("command")?, section.duration("command_timeout")?);
    let mut env = CommandEnv::default();
    for exec in section.blocks("exec")? {
        if !words.is_empty() {
            return Err(section.key_error("command", "and exec exclude each other"));
        }
        (words, timeout) = (exec.unsplit_list("command")?, exec.duration("timeout")?);
        if let Some((_, block)) =
            Section::last_block(exec.blocks("env")?.into_iter().map(|block| ((), block)).collect())?
        {
            env = read_command_env(&block)?;
            block.finish(notes)?;
        }
        exec.ignore_keys(&["enabled", "kill_signal", "kill_timeout", "reload_signal", "splay"]);
        exec.finish(notes)?;
    }
    words.retain(|word| !word.is_empty());
    let timeout = timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(COMMAND_TIMEOUT);
    Ok((!words.is_empty()).then_some(Command { words, timeout, env }))
}

fn read_command_env(section: &Section<'_>) -> Result<CommandEnv, ConfigError> {
    let read_names = |key, older_key| {
        let names = [section.list(key)?, section.list(older_key)?].concat();
        match names.iter().find(|name| name.contains(['?', '[', '\\'])) {
            Some(name) => Err(section.key_error(key, &format!("{name:?}: the only wildcard is *"))),
            None => Ok(names),
        }
    };
    let (allowed, denied) = (read_names("allowlist", "whitelist")?, read_names("denylist", "blacklist")?);
    let allowed = match section.flag("pristine")? {
        Some(true) => Some(Vec::new()),
        _ => Some(allowed).filter(|names| !names.is_empty()),
    };
    let read_variable = |text: &String| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_string(), value.to_string())),
        _ => Err(section.key_error("custom", "expected a list of \"NAME=VALUE\"")),
    };
    let custom = section.unsplit_list("custom")?.iter().map(read_variable).collect::<Result<_, _>>()?;
    Ok(CommandEnv { allowed, denied, custom })
}

/// Reads `wait { min, max }`, or `"MIN:MAX"`.
fn read_wait(section: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Option<WaitRange>, ConfigError> {
    let Some(found) = section.get("wait") else { return Ok(None) };
    let (min, max) = match found.item().value.value.text() {
        Some(text) => {
            let (min, max) = text.split_once(':').unwrap_or((&text, ""));
            let part = |part: &str| match part {
                "" => Ok(None),
                part => holdfast_base::duration::parse(part).map(Some).ok_or_else(|| {
                    section.key_error("wait", &format!("expected \"MIN:MAX\" such as \"2s:10s\", got {text:?}"))
                }),
            };
            (part(min)?, part(max)?)
        }
        None => {
            let mut wait = (None, None);
            for block in section.blocks("wait")? {
                wait = (block.duration("min")?, block.duration("max")?);
                block.ignore_keys(&["enabled"]);
                block.finish(notes)?;
            }
            wait
        }
    };
    let min = min.unwrap_or_default();
    let max = max.unwrap_or(min * 4);
    if min > max {
        return Err(section.key_error("wait", "min is longer than max"));
    }
    Ok((!max.is_zero()).then_some(WaitRange { min, max }))
}

pub(super) fn read_config(top: &Section<'_>, notes: &mut ConfigWarnings) -> Result<TemplateConfig, ConfigError> {
    let mut config = TemplateConfig::default();
    let blocks = top.blocks("template_config")?.into_iter().map(|block| ((), block)).collect();
    if let Some((_, section)) = Section::last_block(blocks)? {
        config.exit_on_retry_failure = section.flag("exit_on_retry_failure")?.unwrap_or(false);
        config.instant_updates = section.flag("instant_updates")?.unwrap_or(false);
        if let Some(interval) = section.duration("static_secret_render_interval")?.filter(|every| !every.is_zero()) {
            config.static_secret_render_interval = interval;
        }
        if let Some(most) = section.number("max_connections_per_host", 1, 100_000)? {
            config.max_connections_per_host = u32::try_from(most).unwrap_or(u32::MAX);
        }
        let threshold = section.parse_with("lease_renewal_threshold", |text| match text.parse::<f64>() {
            Ok(part) if part > 0.0 && part <= 1.0 => Ok(part),
            _ => Err(format!("expected a number above 0 and up to 1, got {text:?}")),
        })?;
        config.lease_renewal_threshold = threshold.unwrap_or(config.lease_renewal_threshold);
        section.finish(notes)?;
    }
    Ok(config)
}

pub(super) fn read_env_templates(
    top: &Section<'_>,
    notes: &mut ConfigWarnings,
) -> Result<Vec<EnvTemplate>, ConfigError> {
    let mut templates: Vec<EnvTemplate> = Vec::new();
    for (name, section) in top.labelled_blocks("env_template")? {
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(section.block_error("is not a valid name for an environment variable"));
        }
        if templates.iter().any(|known| known.name == name) {
            return Err(section.block_error("another env_template sets the same variable"));
        }
        let text = read_text(&section)?;
        section.finish(notes)?;
        templates.push(EnvTemplate { name: name.to_string(), text });
    }
    Ok(templates)
}

pub(super) fn read_exec(top: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Option<Exec>, ConfigError> {
    let blocks = top.blocks("exec")?.into_iter().map(|block| ((), block)).collect();
    let Some((_, section)) = Section::last_block(blocks)? else { return Ok(None) };
    let command = section.unsplit_list("command")?;
    if command.first().is_none_or(String::is_empty) {
        return Err(section.key_error("command", "is missing: a list of the program and its arguments"));
    }
    let restart = section.parse_with("restart_on_secret_changes", |text| match text {
        "always" => Ok(true),
        "never" => Ok(false),
        _ => Err(format!("expected always or never, got {text:?}")),
    })?;
    let signal = section.parse_with("restart_stop_signal", |text| match SIGNALS.contains(&text) {
        true => Ok(text.to_string()),
        false => Err(format!("expected one of {}, got {text:?}", SIGNALS.join(", "))),
    })?;
    let exec = Exec {
        command,
        restart_on_secret_changes: restart.unwrap_or(true),
        restart_stop_signal: signal.unwrap_or_else(|| "SIGTERM".to_string()),
        stdout: section.text("child_process_stdout")?,
        stderr: section.text("child_process_stderr")?,
    };
    section.finish(notes)?;
    Ok(Some(exec))
}

/// The signals that can stop a program.
const SIGNALS: &[&str] = &["SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT", "SIGKILL", "SIGUSR1", "SIGUSR2"];

/// The default deadline of a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
