//! Unseal keys that are given one at a time. A nonce identifies the attempt.

use std::io::IsTerminal;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use crate::cli::context::Context;
use crate::cli::output::{self, wrap_text};
use crate::cli::{Failure, data, prompt};
use holdfast_node::seal::pgp;

pub(super) const DEFAULT_SHARES: i64 = 5;

pub(super) const DEFAULT_THRESHOLD: i64 = 3;

/// Returns the key and the nonce to send. The key is the argument; `-` reads it from standard input. Without an
/// argument the command asks for the key on the terminal, and prints the attempt's nonce after `label`.
pub(super) fn read_share_and_nonce(
    context: &Context,
    key: Option<&str>,
    nonce: &str,
    attempt: &Map<String, Value>,
    label: &str,
) -> Result<(String, String), Failure> {
    let (key, nonce) = match key {
        Some("-") => (read_stdin()?, nonce.to_string()),
        Some(key) => (key.to_string(), nonce.to_string()),
        // On a terminal the user does not have to know the nonce.
        None => {
            let shown = attempt.get("nonce").and_then(Value::as_str).unwrap_or_default();
            let nonce = if nonce.is_empty() { shown } else { nonce };
            if nonce.is_empty() {
                return Err(Failure::local(
                    "Several attempts were started: specify the nonce of yours via the -nonce flag",
                ));
            }
            (prompt_for_share(context, nonce, label)?, nonce.to_string())
        }
    };
    match nonce.is_empty() {
        true => Err(Failure::local("Missing nonce value: specify it via the -nonce flag")),
        false => Ok((key.trim().to_string(), nonce)),
    }
}

/// Reads all of standard input.
pub(super) fn read_stdin() -> Result<String, Failure> {
    let bytes = data::Stdin::default().take();
    let failed = |reason: String| Failure::local(format!("Failed to read from stdin: {reason}"));
    let bytes = bytes.map_err(failed)?;
    holdfast_base::text::decode(&bytes).map(|text| text.trim().to_string()).map_err(|error| failed(error.to_string()))
}

/// Reads what was piped into the command; `None` if standard input is a terminal or empty.
pub(super) fn read_piped_input() -> Result<Option<String>, Failure> {
    match std::io::stdin().is_terminal() {
        true => Ok(None),
        false => Ok(Some(read_stdin()?).filter(|text| !text.is_empty())),
    }
}

fn prompt_for_share(context: &Context, nonce: &str, label: &str) -> Result<String, Failure> {
    if context.global.non_interactive {
        return Err(Failure::local("Refusing to read from stdin with -non-interactive specified"));
    }
    output::print_line(&format!("{label}: {nonce}"));
    if let Some(key) = read_piped_input()? {
        return Ok(key);
    }
    prompt::read_hidden("Unseal Key (will be hidden): ", std::io::stdout()).map_err(|reason| {
        let text = format!(
            "An error occurred attempting to ask for the unseal key. The raw error message is shown below, but usually this is \
             because you attempted to pipe a value into the command or you are executing outside of a terminal (tty). If you \
             want to pipe the value, pass \"-\" as the argument to read from stdin. The raw error was: {reason}"
        );
        Failure::local(wrap_text(&text, 0))
    })
}

/// Reads PGP keys from files of any form and returns the binary form in base64.
pub async fn read_pgp_keys(context: &Context, files: &[String]) -> Result<Option<Vec<String>>, Failure> {
    let mut keys = Vec::new();
    for file in files {
        let path = file.trim().trim_start_matches('@');
        if path.starts_with("keybase:") {
            let text =
                format!("{path}: keys from keybase are not supported: export the key to a file and give that file");
            return Err(Failure::local(text));
        }
        let file = data::read_file_or_stdin(&context.runtime, path).await.map_err(Failure::local)?;
        let key = pgp::read_key_file(&file).map_err(|error| Failure::local(format!("{path}: {error}")))?;
        keys.push(STANDARD.encode(key));
    }
    Ok((!keys.is_empty()).then_some(keys))
}
