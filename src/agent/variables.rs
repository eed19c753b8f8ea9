//! Turns the keys of a secret into environment variables.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use holdfast_base::text::glob::matches_glob;

/// Names by which the author of a secret could make a program, or a shell that assigns them, run code.
const LOAD_CODE: &str = "PATH HOME SHELL XDG_CONFIG_* LD_* DYLD_* GCONV_PATH GLIBC_TUNABLES LOCPATH NLSPATH \
    OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES PAGER EDITOR VISUAL BROWSER LESSOPEN SSH_ASKPASS \
    BASH_* BASHOPTS BASHPID SHELLOPTS IFS CDPATH PS0 PS1 PS2 PS3 PS4 PROMPT PROMPT_COMMAND ZDOTDIR FPATH path fpath \
    PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONWARNINGS PYTHONBREAKPOINT PYTHONINSPECT PYTHONUSERBASE PYTHONPLATLIBDIR \
    PYTHONPYCACHEPREFIX PIP_CONFIG_FILE NODE_OPTIONS NODE_PATH NPM_CONFIG_* npm_config_* PERL5* PERLLIB RUBYOPT RUBYLIB \
    GEM_HOME GEM_PATH BUNDLE_GEMFILE LUA_* PHPRC PHP_INI_SCAN_DIR CLASSPATH JAVA_HOME JAVA_OPTS *JAVA_OPTIONS \
    JAVA_TOOL_OPTIONS MAVEN_OPTS GRADLE_OPTS DOTNET_STARTUP_HOOKS CORECLR_* GOFLAGS RUSTC_*WRAPPER MAKEFLAGS MAKEFILES \
    GIT_CONFIG* GIT_SSH* GIT_ASKPASS GIT_EXEC_PATH GIT_EXTERNAL_DIFF GIT_PAGER GIT_EDITOR GIT_PROXY_COMMAND";

/// Bash or zsh evaluates what it assigns to these, so only a number is harmless.
const NUMBERS: &str = "OPTIND RANDOM SRANDOM SECONDS LINENO HISTCMD HISTSIZE SAVEHIST MAILCHECK SHLVL COLUMNS LINES UID EUID GID \
    EGID PPID ERRNO FUNCNEST KEYTIMEOUT LISTMAX LOGCHECK TRY_BLOCK_ERROR TRY_BLOCK_INTERRUPT ZLE_RPROMPT_INDENT";

/// Linux starts no program with a longer `NAME=value`.
const VARIABLE_BYTES: usize = 128 << 10;

pub fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Returns a variable for each key that is not null. With a `prefix`, the names are in capitals. A value that is no text
/// becomes JSON.
///
/// # Errors
/// If a key cannot be a variable, or if its name loads code and is not `allowed`.
pub fn from_secret(
    data: &Map<String, Value>,
    prefix: &str,
    allowed: &[String],
) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    for (key, value) in data.iter().filter(|(_, value)| !value.is_null()) {
        let name = if prefix.is_empty() { key.clone() } else { format!("{prefix}{}", key.to_ascii_uppercase()) };
        let value = value.as_str().map_or_else(|| value.to_string(), String::from);
        let loads_code = LOAD_CODE.split(' ').any(|pattern| matches_glob(pattern, &name))
            || NUMBERS.split(' ').any(|number| number == name) && !value.chars().all(|c| c.is_ascii_digit());
        let reason = if !is_name(&name) {
            "cannot be a variable: use letters, digits and _, and no digit first".to_string()
        } else if loads_code && !allowed.contains(&name) {
            format!("can make a program load code. If you trust all who can write the secret, add -allow={name}")
        } else if value.contains('\0') || name.len() + value.len() + 2 > VARIABLE_BYTES {
            "cannot be a variable: its value has a zero byte, or more than 128 KiB".to_string()
        } else if variables.insert(name.clone(), value).is_some() {
            format!("gives the variable {name}, as another key does")
        } else {
            continue;
        };
        return Err(format!("the key {key:?} {reason}"));
    }
    Ok(variables)
}
