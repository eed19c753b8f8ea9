//! The environment, and the name by which the program was called.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Environment variables. The variable with the prefix of the program's name has priority, then the first non-empty one
/// of `HOLDFAST_X`, `BAO_X`, `VAULT_X`.
#[derive(Clone, Debug, Default)]
pub struct Env {
    variables: BTreeMap<String, String>,
    prefix: &'static str,
}

impl Env {
    /// Leaves out variables that are not UTF-8.
    pub fn of_process(brand: &Brand) -> Env {
        Env { variables: crate::server::environment_variables(), prefix: brand.prefix }
    }

    /// Returns an environment with these variables, for tests.
    pub fn from_pairs(pairs: &[(&str, &str)]) -> Env {
        Env { variables: pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(), prefix: PREFIXES[0] }
    }

    /// Reads a variable without its prefix: `setting("ADDR")`.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.setting_with_name(name).map(|(_, value)| value)
    }

    /// Like [`Env::setting`], with the full name of the variable.
    pub fn setting_with_name(&self, name: &str) -> Option<(String, String)> {
        std::iter::once(&self.prefix)
            .chain(&PREFIXES)
            .map(|prefix| format!("{prefix}{name}"))
            .find_map(|name| self.var(&name).map(|value| (name, value)))
    }

    /// Reads a variable by its full name; `None` if it is empty.
    pub fn var(&self, name: &str) -> Option<String> {
        self.variables.get(name).filter(|value| !value.is_empty()).cloned()
    }

    /// Returns all variables, for the code that looks for cloud credentials.
    pub fn all(&self) -> Arc<BTreeMap<String, String>> {
        Arc::new(self.variables.clone())
    }

    pub fn home(&self) -> Option<PathBuf> {
        self.var("HOME").map(PathBuf::from)
    }
}

/// The program may run through a link named `vault` or `bao`. Its texts then use that name, because scripts and users
/// expect them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Brand {
    /// The command in examples: `holdfast`, `vault`, `bao`.
    pub program: String,
    /// The product in sentences: `Holdfast`, `Vault`, `OpenBao`.
    pub product: &'static str,
    /// Prefix of variables in messages.
    pub prefix: &'static str,
}

impl Brand {
    /// Takes the name from the program's path.
    pub fn of_program(path: &OsStr) -> Brand {
        let name = Path::new(path).file_name().and_then(OsStr::to_str).unwrap_or("holdfast");
        let (product, prefix) = match name {
            "vault" => ("Vault", "VAULT_"),
            "bao" => ("OpenBao", "BAO_"),
            _ => ("Holdfast", "HOLDFAST_"),
        };
        Brand { program: name.to_string(), product, prefix }
    }

    /// Returns whether the output includes what Vault's client prints and OpenBao's does not.
    pub(super) fn follows_vault(&self) -> bool {
        self.prefix != "BAO_"
    }
}

const PREFIXES: [&str; 3] = ["HOLDFAST_", "BAO_", "VAULT_"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holdfast_variables_have_priority_over_those_of_bao_and_vault() {
        let env =
            Env::from_pairs(&[("VAULT_ADDR", "v"), ("BAO_ADDR", "b"), ("HOLDFAST_ADDR", ""), ("VAULT_TOKEN", "t")]);
        assert_eq!(env.setting("ADDR").as_deref(), Some("b"));
        assert_eq!(env.setting("TOKEN").as_deref(), Some("t"));
        assert_eq!(env.setting_with_name("TOKEN"), Some(("VAULT_TOKEN".into(), "t".into())));
        assert_eq!(env.setting("FORMAT"), None);
        let env = Env { prefix: Brand::of_program(OsStr::new("vault")).prefix, ..env };
        assert_eq!(env.setting("ADDR").as_deref(), Some("v"));
    }

    #[test]
    fn the_program_takes_the_name_of_its_link() {
        assert_eq!(Brand::of_program(OsStr::new("/usr/bin/vault")).product, "Vault");
        assert_eq!(Brand::of_program(OsStr::new("bao")).prefix, "BAO_");
        assert_eq!(Brand::of_program(OsStr::new("./holdfast")).program, "holdfast");
    }
}
