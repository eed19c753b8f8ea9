//! Reads the settings that only the process of a server honours, not a node that another program embeds.

use std::time::Duration;

use crate::ConfigError;
use crate::logging::Level;
use crate::section::{ConfigWarnings, Environment, Section};

pub(crate) const AUTO_RELOAD: &str = "tls_auto_reload";
pub(crate) const SHUTDOWN_DELAY: &str = "shutdown_delay";

const SHUTDOWN_DELAY_MAX: Duration = Duration::from_secs(600);

/// Earlier releases start with any value of these keys, so a wrong one is only a warning.
pub(crate) fn warn<T>(read: Result<T, ConfigError>, consequence: &str, notes: &mut ConfigWarnings) -> Option<T> {
    read.map_err(|error| notes.warnings.push(format!("{error}; {consequence}"))).ok()
}

pub(crate) fn reloads_tls(listener: &Section<'_>, notes: &mut ConfigWarnings) -> bool {
    let given = warn(listener.flag(AUTO_RELOAD), "only SIGHUP reloads the TLS files of this listener", notes);
    given.is_some_and(|given| given.unwrap_or(true))
}

pub(crate) fn read_requests_level(top: &Section<'_>, notes: &mut ConfigWarnings) -> Option<Level> {
    let parse = |text: &str| if text.eq_ignore_ascii_case("off") { Ok(None) } else { Level::parse(text).map(Some) };
    warn(top.parse_with("log_requests_level", parse), "requests are not logged", notes)??
}

pub(crate) fn read_administrative_namespace(top: &Section<'_>, notes: &mut ConfigWarnings) -> Option<String> {
    warn(top.text("administrative_namespace_path"), "no namespace is administrative", notes)?
}

pub(crate) fn read_shutdown_delay(
    top: &Section<'_>,
    env: &Environment<'_>,
    notes: &mut ConfigWarnings,
) -> Result<Duration, ConfigError> {
    let parse = |text: &str| {
        let delay = holdfast_base::duration::parse(text).filter(|delay| *delay <= SHUTDOWN_DELAY_MAX);
        delay.ok_or_else(|| format!("expected a duration of at most {SHUTDOWN_DELAY_MAX:?}, got {text:?}"))
    };
    let configured = top.parse_with(SHUTDOWN_DELAY, parse)?;
    let mut delay = configured.unwrap_or_default();
    env.override_value("SHUTDOWN_DELAY", &mut delay, parse)?;
    // The service file sets the variable, so an operator may not know of it.
    if configured.is_some_and(|configured| configured != delay)
        && let Some((variable, value)) = env.get("SHUTDOWN_DELAY")
    {
        notes.warnings.push(format!("{variable}={value} overrides {SHUTDOWN_DELAY} of the configuration"));
    }
    Ok(delay)
}
