//! The settings of the log: its level, its format and its file.

use std::path::PathBuf;
use std::time::Duration;

/// Settings of the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    pub level: Level,
    pub format: LogFormat,
    /// File for the lines, in addition to standard error; a directory if it ends with `/`.
    pub file: Option<PathBuf>,
    /// Size in bytes at which the file is rotated; 0 for no limit.
    pub rotate_bytes: u64,
    /// Age at which the file is rotated.
    pub rotate_duration: Duration,
    /// Number of rotated files to keep; `None` for all.
    pub rotate_max_files: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Only errors.
    Error,
    /// Errors and warnings, which an operator should check.
    Warn,
    /// Also normal events that are useful for an operator.
    Info,
    /// Also details for developers.
    Debug,
    /// Also the log of libraries.
    Trace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// `2026-03-23T10:15:30.123Z [INFO]  core: message: key=value`.
    Standard,
    /// One JSON object a line, with `@level`, `@message`, `@module`, `@timestamp`.
    Json,
}

impl Level {
    /// Parses a name in any case; `notice` means `info`, `err` means `error`.
    ///
    /// # Errors
    /// The error lists the levels.
    pub fn parse(text: &str) -> Result<Level, String> {
        match text.trim().to_lowercase().as_str() {
            "trace" => Ok(Level::Trace),
            "debug" => Ok(Level::Debug),
            "info" | "notice" => Ok(Level::Info),
            "warn" | "warning" => Ok(Level::Warn),
            "err" | "error" => Ok(Level::Error),
            _ => Err(format!("unknown log level {text:?}: expected trace, debug, info, warn or error")),
        }
    }

    /// Returns the name that [`Level::parse`] accepts.
    pub fn name(self) -> &'static str {
        match self {
            Level::Error => "error",
            Level::Warn => "warn",
            Level::Info => "info",
            Level::Debug => "debug",
            Level::Trace => "trace",
        }
    }
}

impl LogFormat {
    /// # Errors
    /// The error lists the formats.
    pub fn parse(text: &str) -> Result<LogFormat, String> {
        match text.trim().to_lowercase().as_str() {
            "standard" => Ok(LogFormat::Standard),
            "json" => Ok(LogFormat::Json),
            _ => Err(format!("unknown log format {text:?}: expected standard or json")),
        }
    }

    /// Returns the name that [`LogFormat::parse`] accepts.
    pub fn name(self) -> &'static str {
        match self {
            LogFormat::Standard => "standard",
            LogFormat::Json => "json",
        }
    }
}

impl Default for Log {
    fn default() -> Log {
        Log {
            level: Level::Info,
            format: LogFormat::Standard,
            file: None,
            rotate_bytes: 0,
            rotate_duration: Duration::from_secs(24 * 3600),
            rotate_max_files: None,
        }
    }
}
