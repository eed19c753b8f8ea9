//! Writes the files and runs the commands of templates.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use crate::agent::StopSignal;
use crate::agent::files::{self, FileAccess};
use holdfast_base::runtime::child::Child;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Pool, Runtime, real};
use holdfast_base::text::glob::matches_glob;
use holdfast_config::agent::{Command, Template};
use holdfast_config::template::ExtraFile;

/// The end of the first line of a private key in PEM.
const KEY_MARK: &[u8] = b"PRIVATE KEY-----";

/// Writes `text` to the template's file. Returns whether its text has changed.
///
/// # Errors
/// The error names the file.
pub async fn write(
    runtime: &Runtime,
    template: &Template,
    text: Bytes,
    default_mode: Option<u32>,
) -> Result<bool, String> {
    let path = &template.destination;
    let is_for_owner = template.group.is_none() && text.windows(KEY_MARK.len()).any(|part| part == KEY_MARK);
    let default_mode = default_mode.unwrap_or_else(|| files::default_mode() & if is_for_owner { 0o600 } else { 0o777 });
    let shown = |error: std::io::Error| format!("{}: {error}", path.display());
    let old = runtime.disk.read_if_exists(path).await.map_err(shown)?;
    let has_changed = old.as_ref() != Some(&text);
    let wanted =
        FileAccess { mode: template.perms, default_mode, user: template.user.clone(), group: template.group.clone() };
    if !has_changed && files::has_access(runtime, path, &wanted).await.map_err(shown)? {
        return Ok(false);
    }
    if template.create_dest_dirs {
        make_directories(runtime, path).await.map_err(shown)?;
    }
    let mut access = FileAccess { user: None, group: None, ..wanted };
    if let Some(old) = old.filter(|_| runtime.disk.has_permissions()) {
        // Users who could read the old file can also read the new one.
        let from = path.clone();
        let look = move || Ok((real::file_mode(&from)?, real::owner_to_keep(&from)?));
        let (mode, owner) = runtime.offload.run(Pool::Disk, look).await.map_err(shown)?;
        if let Some([user, group]) = owner {
            (access.user, access.group) = (Some(user), Some(group));
        }
        if template.backup && has_changed {
            let mut backup = path.as_os_str().to_os_string();
            backup.push(".bak");
            let access = FileAccess { mode: Some(template.perms.unwrap_or(mode)), ..access.clone() };
            files::write(runtime, Path::new(&backup), old, &access).await.map_err(shown)?;
        }
    }
    access.user = wanted.user.or(access.user);
    access.group = wanted.group.or(access.group);
    files::write(runtime, path, text, &access).await.map_err(shown)?;
    Ok(has_changed)
}

/// Writes the files of the template function `writeToFile`, each once with its complete content. Returns whether any
/// file has changed.
///
/// # Errors
/// The error names the file.
pub async fn write_extra_files(runtime: &Runtime, all: Vec<ExtraFile>) -> Result<bool, String> {
    let mut files: BTreeMap<String, (Vec<u8>, FileAccess)> = BTreeMap::new();
    let mut has_changed = false;
    for ExtraFile { path, user, group, mode, appends, content } in all {
        let mut text = match (appends, files.remove(&path)) {
            (false, _) => Vec::new(),
            (true, Some((text, _))) => text,
            (true, None) => {
                let old = runtime.disk.read_if_exists(Path::new(&path)).await;
                old.map_err(|error| format!("writeToFile: {path}: {error}"))?.unwrap_or_default().to_vec()
            }
        };
        text.extend_from_slice(&content);
        let named = |name: String| Some(name).filter(|name| !name.is_empty());
        let access = FileAccess { mode: Some(mode), default_mode: mode, user: named(user), group: named(group) };
        files.insert(path, (text, access));
    }
    for (name, (text, access)) in files {
        let path = Path::new(&name);
        let shown = |error: std::io::Error| format!("writeToFile: {name}: {error}");
        let old = runtime.disk.read_if_exists(path).await.map_err(shown)?;
        let is_same = old.is_some_and(|old| old == text);
        if is_same && files::has_access(runtime, path, &access).await.map_err(shown)? {
            continue;
        }
        make_directories(runtime, path).await.map_err(shown)?;
        files::write(runtime, path, text.into(), &access).await.map_err(shown)?;
        tracing::info!("wrote {name}");
        has_changed |= !is_same;
    }
    Ok(has_changed)
}

/// Creates the missing directories of a file. Other users may enter them if the umask allows it.
async fn make_directories(runtime: &Runtime, file: &Path) -> std::io::Result<()> {
    let mut missing = Vec::new();
    for directory in file.ancestors().skip(1).filter(|directory| !directory.as_os_str().is_empty()) {
        if runtime.disk.list(directory).await.is_ok() {
            break;
        }
        missing.push(directory.to_path_buf());
    }
    let Some(last) = missing.first() else { return Ok(()) };
    runtime.disk.create_dir_all(last).await?;
    let mode = 0o755 & !real::umask();
    let open_all =
        move || missing.iter().try_for_each(|directory| real::set_owner_and_mode(directory, None, None, Some(mode)));
    runtime.offload.run(Pool::Disk, open_all).await
}

/// Time that a command has to end after a signal; then it is killed.
const PATIENCE: Duration = Duration::from_secs(5);

/// # Errors
/// If the command cannot be started, returns an exit code other than 0, takes too long, or is still running when the
/// agent ends.
pub async fn run_command(command: Command, stop: StopSignal) -> Result<(), String> {
    let words = match command.words.as_slice() {
        // A single text is a command line for the shell.
        [line] => ["/bin/sh", "-c", line].map(str::to_string).to_vec(),
        words => words.to_vec(),
    };
    let shown = command.words.join(" ");
    let env = &command.env;
    let inherits = |name: &str| {
        let is_listed = |patterns: &Vec<String>| patterns.iter().any(|pattern| matches_glob(pattern, name));
        env.allowed.as_ref().is_none_or(is_listed) && !is_listed(&env.denied)
    };
    let mut child = Child::start(&words, inherits, &env.custom, true).map_err(|error| format!("{shown:?}: {error}"))?;
    let reason = tokio::select! {
        biased;
        ended = child.wait() => return match ended {
            Ok(0) => Ok(()),
            Ok(code) => Err(format!("{shown:?} ended with code {code}")),
            Err(error) => Err(format!("{shown:?}: {error}")),
        },
        _ = stop.wait() => "was stopped together with the agent".to_string(),
        () = tokio::time::sleep(command.timeout) => {
            format!("took longer than {}", holdfast_base::duration::format_like_go(command.timeout))
        }
    };
    let _ = child.signal("SIGTERM");
    if tokio::time::timeout(PATIENCE, child.wait()).await.is_err() {
        let _ = child.signal("SIGKILL");
        let _ = child.wait().await;
    }
    Err(format!("{shown:?} {reason}"))
}

/// Checks that a template may read a file. With a sandbox the file must be in that directory, after all links are
/// resolved.
pub async fn check_sandbox(runtime: &Runtime, sandbox: &Path, path: &str) -> Result<(), String> {
    let shown = |error: std::io::Error| format!("{path}: {error}");
    let real = runtime.disk.real_path(Path::new(path)).await.map_err(shown)?;
    let sandbox = runtime.disk.real_path(sandbox).await.map_err(shown)?;
    // The path of a missing file is not resolved completely, so it may still contain `..`.
    let is_plain = !real.components().any(|part| part == std::path::Component::ParentDir);
    match is_plain && real.starts_with(&sandbox) && runtime.disk.open(&real, FileOptions::READ).await.is_ok() {
        true => Ok(()),
        false => Err(format!("{path:?} is not in the sandbox {}", sandbox.display())),
    }
}
