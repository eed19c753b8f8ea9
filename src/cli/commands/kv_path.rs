//! Finds the mount of a KV secret, the version of its engine, and the path within the mount.

use serde_json::Value;

use super::clean_path;
use super::kv::MountFlag;
use crate::cli::context::{Context, to_failure};
use crate::cli::{EXIT_SERVER, Failure, output};
use crate::client::{ApiRequest, Client, ClientError};

pub struct KvPath {
    /// Path of the mount, with a slash at its end.
    pub mount: String,
    /// Whether the mount is KV version 2.
    pub v2: bool,
    input_path: String,
    by_flag: bool,
}

impl KvPath {
    /// Asks the server for the mount of `path`.
    pub async fn find(context: &Context, client: &Client, mount: &MountFlag, path: &str) -> Result<KvPath, Failure> {
        let (path, flag) = (clean_path(path), clean_path(&mount.mount));
        let by_flag = !flag.is_empty();
        let (mount, v2) = detect_mount(context, client, if by_flag { &flag } else { &path }).await?;
        let mount = if by_flag && mount.is_empty() { format!("{flag}/") } else { mount };
        // Vault's commands ignore a folder in `-mount`, and so change another secret.
        if let Some(folder) = format!("{flag}/").strip_prefix(&mount).filter(|_| by_flag)
            && !(folder.is_empty() || v2 && matches!(folder, "data/" | "metadata/"))
        {
            return Err(Failure::local(format!("-mount: {folder} is a folder; put it in front of the path")));
        }
        let given = if by_flag && v2 { join_paths(&[&mount, &path]) } else { path };
        Ok(KvPath { mount, v2, input_path: given, by_flag })
    }

    /// Returns the place of another path in the same mount.
    pub fn at(&self, path: &str) -> KvPath {
        KvPath { mount: self.mount.clone(), v2: self.v2, input_path: path.to_string(), by_flag: false }
    }

    /// Returns the path of the API; for version 2 `kind` (`data`, `metadata`, ...) follows the mount.
    pub fn path(&self, kind: &str) -> String {
        if !self.v2 {
            return if self.by_flag { join_paths(&[&self.mount, &self.input_path]) } else { self.input_path.clone() };
        }
        if self.input_path == self.mount.trim_end_matches('/') {
            return join_paths(&[&self.mount, kind]);
        }
        join_paths(&[&self.mount, kind, self.input_path.strip_prefix(&self.mount).unwrap_or(&self.input_path)])
    }
}

impl MountFlag {
    /// Returns a path with its mount, as `sys/kv/` takes it. A slash at the end stays.
    pub(super) fn full_path(&self, path: &str) -> String {
        let (mount, path) = (clean_path(&self.mount), path.trim().trim_start_matches('/'));
        if mount.is_empty() { path.to_string() } else { format!("{mount}/{path}") }
    }
}

/// Returns the mount of a path, and whether it is KV version 2.
pub(super) async fn detect_mount(context: &Context, client: &Client, path: &str) -> Result<(String, bool), Failure> {
    let request = ApiRequest::get(format!("sys/internal/ui/mounts/{path}"));
    let plain = client.config().wrap_ttl.is_some().then(|| client.with(|config| config.wrap_ttl = None));
    let answer = match plain.as_ref().unwrap_or(client).send(request).await {
        Ok(response) => response.secret().unwrap_or_default(),
        // A server without this endpoint has only version 1.
        Err(error) if error.status() == Some(404) => return Ok((String::new(), false)),
        Err(error) => {
            if context.is_dry_run() && matches!(error, ClientError::Api(_)) {
                output::print_error(&format!(
                    "This output flag requires the success of a preflight request \nto determine the version of a KV secrets \
                     engine. Please \nre-run this command with a token with read access to {path}. \nNote that if the path \
                     you are trying to reach is a KV v2 path, your token's policy must \nallow read access to that path in \
                     the format 'mount-path/data/foo', not just 'mount-path/foo'."
                ));
                return Err(Failure { code: EXIT_SERVER, ..Failure::default() });
            }
            return Err(to_failure(error));
        }
    };
    let mount = answer.get("path").and_then(Value::as_str).unwrap_or_default().to_string();
    let version = answer.get("options").and_then(|options| options.get("version")).and_then(Value::as_str);
    Ok((mount, version == Some("2")))
}

/// Joins paths with one slash, without empty parts, `.` and `..`.
fn join_paths(parts: &[&str]) -> String {
    let mut clean: Vec<&str> = Vec::new();
    for part in parts.iter().flat_map(|part| part.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(clean.pop()),
            part => clean.push(part),
        }
    }
    clean.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_get_their_kind_after_the_mount() {
        let path = |mount: &str, given: &str, v2: bool, by_flag: bool, kind: &str| {
            KvPath { mount: mount.to_string(), v2, input_path: given.to_string(), by_flag }.path(kind)
        };
        assert_eq!(path("secret/", "secret/a/b", true, false, "data"), "secret/data/a/b");
        assert_eq!(path("secret/", "secret", true, false, "metadata"), "secret/metadata");
        assert_eq!(path("secret/", "secret/data/a", true, false, "data"), "secret/data/data/a");
        assert_eq!(path("kv1/", "kv1/a", false, false, "data"), "kv1/a");
        assert_eq!(path("kv1/", "a", false, true, "data"), "kv1/a");
        assert_eq!(join_paths(&["a//", "/b/../c", "."]), "a/c");
    }
}
