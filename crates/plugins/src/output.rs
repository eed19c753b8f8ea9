//! Passes a plugin's standard error to the server's log, at a bounded rate.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tracing::Level;

use holdfast_base::runtime::Clock;
use holdfast_base::sync::Mutex;

/// A longer line counts as several.
pub(crate) const LINE_BYTES_MAX: u64 = 8 * 1024;

const LINES_PER_PERIOD: u32 = 100;
const PERIOD: Duration = Duration::from_secs(10);

/// Returns when the plugin closes its output. `last_line` gets the latest line that may explain its end.
pub(crate) async fn forward(
    output: impl AsyncRead + Unpin,
    plugin: String,
    clock: Clock,
    last_line: Arc<Mutex<String>>,
) {
    let (mut output, mut bytes) = (BufReader::new(output), Vec::new());
    let (mut period_end, mut lines) = (Duration::ZERO, 0);
    while (&mut output).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).await.is_ok_and(|length| length > 0) {
        let (level, line) = parse_line(String::from_utf8_lossy(&bytes).trim_end());
        bytes.clear();
        if level.is_none_or(|level| level == Level::ERROR) {
            last_line.lock().clone_from(&line);
        }
        // Text without a level may be the output of a developer's debugging, with secrets.
        let level = level.unwrap_or(Level::DEBUG);
        if level > Level::INFO && !tracing::enabled!(Level::DEBUG) {
            continue;
        }
        if clock.boot() >= period_end {
            (period_end, lines) = (clock.boot() + PERIOD, 0);
        }
        lines += 1;
        match level {
            _ if lines == LINES_PER_PERIOD + 1 => {
                tracing::warn!(plugin, "a plugin logs too much: dropping lines for a while")
            }
            _ if lines > LINES_PER_PERIOD => {}
            Level::ERROR => tracing::error!(plugin, line, "a plugin reports"),
            Level::WARN => tracing::warn!(plugin, line, "a plugin reports"),
            Level::INFO => tracing::info!(plugin, line, "a plugin reports"),
            _ => tracing::debug!(plugin, line, "a plugin reports"),
        }
    }
}

/// Plugins log JSON objects with `@level` and `@message`.
fn parse_line(line: &str) -> (Option<Level>, String) {
    let Ok(fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        return (line.starts_with("panic: ").then_some(Level::ERROR), line.to_string());
    };
    let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default();
    let details = fields.iter().filter(|(name, _)| !name.starts_with('@'));
    let line = details.fold(text("@message").to_string(), |line, (name, value)| format!("{line} {name}={value}"));
    (text("@level").parse().ok(), line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_its_level_and_its_fields() {
        let line = r#"{"@level":"warn","@message":"slow","@timestamp":"now","role":"a"}"#;
        assert_eq!(parse_line(line), (Some(Level::WARN), "slow role=\"a\"".into()));
        assert_eq!(parse_line("panic: no"), (Some(Level::ERROR), "panic: no".into()));
        assert_eq!(parse_line("[1]"), (None, "[1]".into()));
    }
}
