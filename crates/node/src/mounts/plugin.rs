//! The part of a mount's record that only the mounts of external plugins have.

use serde::{Deserialize, Serialize};

use holdfast_backend::logical::route::AccessRule;

/// The name of the plugin is the type of the mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountPlugin {
    /// The version that an operator has chosen; empty for the registration without one.
    pub version: String,
    /// Plugins name their storage by it, so it never changes.
    pub backend_uuid: String,
    pub running: RunningPlugin,
}

/// What the plugin has said at its latest start. Standbys need the paths too, and they run no plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningPlugin {
    pub version: String,
    pub sha256: String,
    pub sudo_paths: Vec<String>,
    /// The paths that need no token.
    pub open_paths: Vec<String>,
}

impl RunningPlugin {
    /// `path` is relative to the mount.
    pub fn access_rule(&self, path: &str) -> AccessRule {
        // A plugin may take another spelling for the same path.
        let spelled = path.to_lowercase();
        let needs_sudo = |pattern: &String| {
            let pattern = pattern.to_lowercase();
            matches_path(&pattern, &spelled) || matches_path(&pattern, spelled.trim_end_matches('/'))
        };
        match self.open_paths.iter().any(|pattern| matches_path(pattern, path)) {
            true => AccessRule::Open,
            false if self.sudo_paths.iter().any(needs_sudo) => AccessRule::Sudo,
            false => AccessRule::Policy,
        }
    }
}

/// A segment `+` matches any segment, and a final `*` any rest.
fn matches_path(pattern: &str, path: &str) -> bool {
    let (pattern, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |start| (start, true));
    let (mut wanted, mut given) = (pattern.split('/').peekable(), path.split('/'));
    while let Some(part) = wanted.next() {
        let Some(segment) = given.next() else { return false };
        if is_prefix && wanted.peek().is_none() {
            return segment.starts_with(part);
        }
        if part != segment && (part != "+" || segment.is_empty()) {
            return false;
        }
    }
    given.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_paths_are_open() {
        let names = |list: &[&str]| list.iter().map(ToString::to_string).collect();
        let (open_paths, sudo_paths) = (names(&["login", "login/*", "issuer/+/pem"]), names(&["root", "keys*"]));
        let plugin = RunningPlugin { open_paths, sudo_paths, ..RunningPlugin::default() };
        for (rule, paths) in [
            (AccessRule::Open, "login login/ login/a/b issuer/a/pem"),
            (AccessRule::Sudo, "root root/ Root keys keys2/a"),
            (AccessRule::Policy, " Login login2 a/login issuer//pem issuer/a/pem/b issuer/a/b/pem root/a key"),
        ] {
            paths.split(' ').for_each(|path| assert_eq!(plugin.access_rule(path), rule, "{path}"));
        }
    }
}
