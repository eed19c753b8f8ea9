//! Checked options of audit devices: their targets, and the format of entries.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use super::filter::{EntryFilter, Exclusions};

/// Error for two devices with one file, if one of them has `chain`.
pub const SHARED_CHAIN: &str = "another device writes to this file, but a hash chain needs a file of its own";

/// Checked options of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Where lines are written.
    pub target: Target,
    /// Format of the entries.
    pub format: Format,
    /// Prefix of each line.
    pub prefix: String,
    /// Logs everything in plain text, including tokens and secrets.
    pub log_raw: bool,
    pub hmac_accessor: bool,
    /// Logs the number of names in a list response instead of the names.
    pub elide_list_responses: bool,
    /// Time without progress after which a write counts as blocked.
    pub write_timeout: Duration,
    /// Maximum size of a line.
    pub entry_bytes_max: usize,
    /// Entries that the device gets.
    pub choice: EntryFilter,
    /// Fields that are removed from the entries.
    pub exclusions: Exclusions,
    /// Whether each line contains a hash of itself and of the previous line.
    pub chain: bool,
    /// Whether the collector of a new device may be down.
    pub skips_test: bool,
    /// Given options that do not exist, such as mistyped ones.
    pub unknown: Vec<String>,
}

/// Format of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON, one object per line.
    Json,
    /// JSONx, an XML form of JSON.
    Jsonx,
}

/// Target of the lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    File(FileTarget),
    StandardOutput,
    StandardError,
    /// Nowhere, for measurements.
    Discard,
    /// The local system log.
    Syslog {
        /// Number of the facility.
        facility: u8,
        /// Name of the server in the system log.
        tag: String,
        /// Whether to use the format of RFC 5424 instead of RFC 3164.
        rfc5424: bool,
        /// Path of the socket; by default the usual paths.
        socket: Option<PathBuf>,
    },
    Tcp(String),
    Tls(String, TlsTarget),
    Udp(String),
    Unix(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileTarget {
    pub path: PathBuf,
    /// Permissions; `None` keeps those of an existing file.
    pub mode: Option<u32>,
    /// Whether to refuse symbolic links, and files that are not audit logs.
    pub careful: bool,
    /// Whether to sync each write to the disk before it counts.
    pub sync: bool,
    pub rotation: Rotation,
    /// Free bytes of the disk below which the server warns.
    pub low_space: u64,
}

/// TLS settings for a log collector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsTarget {
    /// PEM of the trusted CAs; without it and without a file, the system's CAs.
    pub ca_pem: Option<String>,
    /// File with the trusted CAs.
    pub ca_file: Option<PathBuf>,
    /// File with this node's certificate.
    pub cert_file: Option<PathBuf>,
    /// File with this node's key.
    pub key_file: Option<PathBuf>,
    /// Expected name in the certificate; by default the host of the address.
    pub server_name: Option<String>,
}

/// When to rotate a log; never by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rotation {
    /// Maximum size of a log.
    pub bytes: Option<u64>,
    /// Maximum age of a log's first entry.
    pub age: Option<Duration>,
    /// Number of rotated logs to keep; `None` keeps all.
    pub keep: Option<u32>,
}

/// Source of a device's definition.
#[derive(Clone, Copy, Debug)]
pub enum DefinitionSource<'a> {
    /// The configuration. Its author can read and write the server's files anyway.
    Config,
    /// The API. The client has a token, but may have no account on the machine.
    Api(&'a DeviceLimits),
}

/// Limits for devices that are enabled through the API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceLimits {
    /// Directories in which devices may write; empty allows all.
    pub allowed: Vec<PathBuf>,
    /// Directories in which devices may never write: data, configuration, keys, plugins.
    pub closed: Vec<PathBuf>,
    /// Whether devices may set a prefix for their lines.
    pub prefix: bool,
}

impl DeviceLimits {
    /// Checks that a device may write to this file.
    ///
    /// # Errors
    /// If the path is not allowed, with the reason.
    pub fn check(&self, path: &Path) -> Result<(), String> {
        let shown = path.display();
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return Err(format!("file_path {shown}: expected an absolute path without \"..\""));
        }
        if let Some(closed) = self.closed.iter().find(|closed| path.starts_with(closed)) {
            return Err(format!(
                "file_path {shown}: {} contains the server's own files: choose a path outside of it, or declare the device \
                 in an `audit` stanza of the configuration",
                closed.display()
            ));
        }
        match self.allowed.is_empty() || self.allowed.iter().any(|allowed| path.starts_with(allowed)) {
            true => Ok(()),
            false => Err(format!("file_path {shown}: not in any directory of audit_allowed_dirs in the configuration")),
        }
    }
}

/// Reads options by name, and remembers which names were read.
struct OptionReader<'a> {
    options: &'a BTreeMap<String, String>,
    read_names: RefCell<BTreeSet<String>>,
}

impl OptionReader<'_> {
    fn untrimmed_value(&self, name: &str) -> Option<&str> {
        self.read_names.borrow_mut().insert(name.to_string());
        self.options.get(name).map(String::as_str)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.untrimmed_value(name).map(str::trim).filter(|text| !text.is_empty())
    }

    /// Returns the names of options that were never read.
    fn unread_names(&self) -> Vec<String> {
        let asked = self.read_names.borrow();
        self.options.keys().filter(|name| !asked.contains(*name)).cloned().collect()
    }

    fn flag(&self, name: &str, default: bool) -> Result<bool, String> {
        match self.text(name) {
            None => Ok(default),
            Some(text) => {
                holdfast_base::flag::parse(text).ok_or_else(|| format!("{name}: expected true or false, not {text:?}"))
            }
        }
    }

    fn number(&self, name: &str) -> Result<Option<u64>, String> {
        let number = |text: &str| {
            text.parse().map_err(|_| format!("{name}: expected a whole number of at least 0, not {text:?}"))
        };
        self.text(name).map(number).transpose()
    }

    fn required_value(&self, name: &str) -> Result<&str, String> {
        self.text(name).ok_or_else(|| format!("{name} is required"))
    }
}

impl Options {
    /// Returns the path of the file, if the target is a file.
    pub fn file(&self) -> Option<&Path> {
        match &self.target {
            Target::File(file) => Some(&file.path),
            _ => None,
        }
    }

    /// Returns whether the device notices every receiver that is gone. UDP cannot tell a silent host from a working one.
    pub fn notices_loss(&self) -> bool {
        !matches!(self.target, Target::Udp(_))
    }

    /// Returns whether the device alone is enough for a complete log.
    pub fn is_sufficient(&self) -> bool {
        self.notices_loss() && self.choice.covers_all_entries()
    }

    /// Returns whether an entry that the device has accepted survives a power cut.
    pub fn is_durable(&self) -> bool {
        matches!(&self.target, Target::File(file) if file.sync)
    }

    /// Checks the options of a device of type `kind`.
    ///
    /// # Errors
    /// If an option is invalid; the text names it.
    pub fn parse(
        kind: &str,
        options: &BTreeMap<String, String>,
        origin: DefinitionSource<'_>,
    ) -> Result<Options, String> {
        let given = OptionReader { options, read_names: RefCell::default() };
        let target = match kind {
            "file" => parse_file_target(&given, origin)?,
            "syslog" => parse_syslog_target(&given)?,
            "socket" => parse_socket_target(&given, origin)?,
            other => return Err(format!("unknown backend type: {other:?}")),
        };
        let prefix = given.untrimmed_value("prefix").unwrap_or_default().to_string();
        if !prefix.is_empty() && matches!(origin, DefinitionSource::Api(confines) if !confines.prefix) {
            return Err("prefix: only the configuration can set it (allow_audit_log_prefixing)".into());
        }
        if prefix.contains(['\n', '\r']) {
            return Err("prefix: line breaks are not allowed".into());
        }
        let format = match given.text("format") {
            None | Some("json") => Format::Json,
            Some("jsonx") => Format::Jsonx,
            Some(other) => return Err(format!("unknown format type {other:?}")),
        };
        let chain = given.flag("chain", false)?;
        if chain && !(matches!(target, Target::File(_)) && format == Format::Json) {
            return Err("chain: only files with the format json support it".into());
        }
        let entry_bytes_max = parse_entry_bytes_max(&given, &target)?;
        Ok(Options {
            // Only the test keeps a device out of other files.
            skips_test: given.flag("skip_test", false)? && !matches!(target, Target::File(_)),
            target,
            entry_bytes_max,
            format,
            chain,
            prefix,
            log_raw: given.flag("log_raw", false)?,
            hmac_accessor: given.flag("hmac_accessor", true)?,
            elide_list_responses: given.flag("elide_list_responses", false)?,
            write_timeout: match given.text("write_timeout") {
                None => WRITE_TIMEOUT,
                Some(text) => holdfast_base::duration::parse(text)
                    .filter(|timeout| !timeout.is_zero() && *timeout <= WRITE_TIMEOUT_MAX)
                    .ok_or_else(|| {
                        format!("write_timeout: expected a duration up to 30s such as \"2s\", not {text:?}")
                    })?,
            },
            choice: EntryFilter::parse(given.text("filter"), given.flag("fallback", false)?)?,
            exclusions: Exclusions::parse(given.text("exclude"))?,
            // Must be last, after all options were read.
            unknown: given.unread_names(),
        })
    }
}

fn parse_entry_bytes_max(given: &OptionReader<'_>, target: &Target) -> Result<usize, String> {
    let Some(bytes) = given.number("max_entry_bytes")? else {
        return Ok(match target {
            Target::Udp(_) => UDP_ENTRY_BYTES,
            Target::Syslog { .. } => SYSLOG_ENTRY_BYTES,
            _ => ENTRY_BYTES,
        });
    };
    usize::try_from(bytes).ok().filter(|bytes| ENTRY_BYTES_RANGE.contains(bytes)).ok_or_else(|| {
        let (least, most) = ENTRY_BYTES_RANGE.into_inner();
        format!("max_entry_bytes: expected a number from {least} to {most}")
    })
}

fn parse_file_target(given: &OptionReader<'_>, origin: DefinitionSource<'_>) -> Result<Target, String> {
    // `path` is the old name of the option.
    let path = given.text("file_path").or(given.text("path")).ok_or("file_path is required")?;
    match path {
        "stdout" | "/dev/stdout" => return Ok(Target::StandardOutput),
        "stderr" | "/dev/stderr" => return Ok(Target::StandardError),
        "discard" | "/dev/null" => return Ok(Target::Discard),
        _ => {}
    }
    let path = PathBuf::from(path);
    let mode = match given.text("mode") {
        None => Some(0o600),
        Some(text) => parse_mode(text)?,
    };
    if let DefinitionSource::Api(confines) = origin {
        confines.check(&path)?;
        if mode.is_some_and(|mode| mode & 0o111 != 0) {
            return Err("mode: an audit log must not be executable".into());
        }
    }
    let sync = match given.text("sync") {
        Some("none" | "false") => false,
        None | Some("data" | "true") => true,
        Some(other) => return Err(format!("sync: expected \"none\" or \"data\", not {other:?}")),
    };
    let low_space = given.number("low_space_bytes")?.unwrap_or(LOW_SPACE);
    let careful = matches!(origin, DefinitionSource::Api(_));
    Ok(Target::File(FileTarget { path, mode, careful, sync, rotation: parse_rotation(given)?, low_space }))
}

fn parse_rotation(given: &OptionReader<'_>) -> Result<Rotation, String> {
    let age = given.text("rotate_duration").map(|text| {
        let age = holdfast_base::duration::parse(text);
        age.ok_or_else(|| format!("rotate_duration: expected a duration such as \"24h\", not {text:?}"))
    });
    let keep = given.number("rotate_max_files")?.filter(|files| *files > 0);
    Ok(Rotation {
        bytes: given.number("rotate_bytes")?.filter(|bytes| *bytes > 0),
        age: age.transpose()?.filter(|age| !age.is_zero()),
        keep: keep.map(|files| u32::try_from(files).unwrap_or(u32::MAX)),
    })
}

/// Reads permissions in octal digits. Returns `None` if an existing file keeps its permissions.
fn parse_mode(text: &str) -> Result<Option<u32>, String> {
    match u32::from_str_radix(text.trim_start_matches("0o"), 8) {
        Ok(0) => Ok(None),
        Ok(mode) if mode <= 0o777 => Ok(Some(mode)),
        _ => Err(format!("mode: expected permissions in octal digits such as 0600, not {text:?}")),
    }
}

fn parse_syslog_target(given: &OptionReader<'_>) -> Result<Target, String> {
    let facility = given.text("facility").unwrap_or("AUTH");
    let number = FACILITIES.iter().position(|known| !known.is_empty() && known.eq_ignore_ascii_case(facility));
    let tag = given.text("tag").unwrap_or("vault").to_string();
    if tag.len() > 48 || !tag.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("tag: expected up to 48 letters, digits and punctuation marks, without spaces".into());
    }
    Ok(Target::Syslog {
        facility: number
            .and_then(|n| u8::try_from(n).ok())
            .ok_or_else(|| format!("invalid syslog facility: {facility}"))?,
        tag,
        rfc5424: match given.text("rfc") {
            None | Some("3164") => false,
            Some("5424") => true,
            Some(other) => return Err(format!("rfc: expected 3164 or 5424, not {other:?}")),
        },
        socket: given.text("socket_path").map(PathBuf::from),
    })
}

fn parse_tls_target(given: &OptionReader<'_>, origin: DefinitionSource<'_>) -> Result<Option<TlsTarget>, String> {
    let file = |name: &str| match (given.text(name), origin) {
        // Clients of the API must not find out which files exist.
        (Some(_), DefinitionSource::Api(_)) => Err(format!("{name}: only the configuration can set TLS files")),
        (path, _) => Ok(path.map(PathBuf::from)),
    };
    let target = TlsTarget {
        ca_pem: given.text("tls_ca_cert").map(ToString::to_string),
        ca_file: file("tls_ca_file")?,
        cert_file: file("tls_cert_file")?,
        key_file: file("tls_key_file")?,
        server_name: given.text("tls_server_name").map(ToString::to_string),
    };
    if target.cert_file.is_some() != target.key_file.is_some() {
        return Err("tls_cert_file and tls_key_file must be set together".into());
    }
    match given.flag("tls", target != TlsTarget::default())? {
        true => Ok(Some(target)),
        false if target != TlsTarget::default() => Err("tls: TLS options are set, but TLS is off".into()),
        false => Ok(None),
    }
}

fn parse_socket_target(given: &OptionReader<'_>, origin: DefinitionSource<'_>) -> Result<Target, String> {
    let address = given.required_value("address")?.to_string();
    let has_port = || match address.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0) => Ok(()),
        _ => Err(format!("address: expected HOST:PORT, not {address:?}")),
    };
    let (kind, tls) = (given.text("socket_type").unwrap_or("tcp"), parse_tls_target(given, origin)?);
    if tls.is_some() && kind != "tcp" {
        return Err("tls: only sockets of the type tcp support it".into());
    }
    match kind {
        "tcp" => has_port().map(|()| match tls {
            Some(tls) => Target::Tls(address, tls),
            None => Target::Tcp(address),
        }),
        "udp" => has_port().map(|()| Target::Udp(address)),
        "unix" => Ok(Target::Unix(PathBuf::from(address))),
        other => Err(format!("socket_type: expected tcp, udp or unix, not {other:?}")),
    }
}

/// Names of the syslog facilities by number (RFC 5424, table 1). Facilities without a name in `syslog.h` are empty.
const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP", "", "", "",
    "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// Default for the free bytes of a log's disk below which the server warns.
const LOW_SPACE: u64 = 1 << 30;

const ENTRY_BYTES_RANGE: std::ops::RangeInclusive<usize> = 4096..=256 << 20;

/// Default for the maximum size of a line.
const ENTRY_BYTES: usize = 1 << 20;

/// The same for UDP, whose datagrams hold 65,507 bytes.
const UDP_ENTRY_BYTES: usize = 65_000;

/// The same for the system log. A datagram must fit into the send buffer, which has 212,992 bytes by default on Linux.
const SYSLOG_ENTRY_BYTES: usize = 200_000;

const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(kind: &str, options: &[(&str, &str)], origin: DefinitionSource<'_>) -> Result<Options, String> {
        let options = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Options::parse(kind, &options, origin)
    }

    #[test]
    fn devices_of_the_guides_are_accepted() {
        let guide: [(&str, &[(&str, &str)]); 3] = [
            (
                "file",
                &[
                    ("file_path", "/var/log/vault/audit.log"),
                    ("log_raw", "false"),
                    ("hmac_accessor", "true"),
                    ("mode", "0600"),
                ],
            ),
            ("syslog", &[("tag", "vault"), ("facility", "AUTH")]),
            ("socket", &[("address", "logstash.internal:9200"), ("socket_type", "tcp")]),
        ];
        let targets = guide.map(|(kind, options)| parse(kind, options, DefinitionSource::Config).unwrap().target);
        let path = PathBuf::from("/var/log/vault/audit.log");
        let rotation = Rotation::default();
        let file = FileTarget { path, mode: Some(0o600), careful: false, sync: true, rotation, low_space: LOW_SPACE };
        assert_eq!(targets[0], Target::File(file));
        assert_eq!(targets[1], Target::Syslog { facility: 4, tag: "vault".into(), rfc5424: false, socket: None });
        assert_eq!(targets[2], Target::Tcp("logstash.internal:9200".into()));
    }

    #[test]
    fn unknown_options_are_listed() {
        let unknown =
            |kind: &str, options: &[(&str, &str)]| parse(kind, options, DefinitionSource::Config).unwrap().unknown;
        let file =
            [("file_path", "/a"), ("hmac_accesor", "false"), ("prefix", ""), ("rotate_bytes", "1"), ("tag", "a")];
        assert_eq!(unknown("file", &file), ["hmac_accesor", "tag"]);
        assert_eq!(unknown("syslog", &[("tag", "a"), ("facility", "AUTH")]), [""; 0]);
        assert_eq!(unknown("socket", &[("address", "a:1"), ("tls", "0"), ("write_timeout", "1s")]), [""; 0]);
    }

    #[test]
    fn bad_options_are_named_in_errors() {
        let confines = DeviceLimits { closed: vec!["/opt/vault/data".into()], ..DeviceLimits::default() };
        let said =
            |kind: &str, options: &[(&str, &str)]| parse(kind, options, DefinitionSource::Api(&confines)).unwrap_err();
        for (options, word) in [
            (&[][..], "file_path is required"),
            (&[("file_path", "/a"), ("mode", "99")], "mode"),
            (&[("file_path", "/a"), ("mode", "0755")], "executable"),
            (&[("file_path", "/a"), ("log_raw", "maybe")], "log_raw"),
            (&[("file_path", "/a"), ("format", "xml")], "unknown format type \"xml\""),
            (&[("file_path", "/a"), ("prefix", "#!/bin/sh")], "prefix"),
            (&[("file_path", "/a"), ("filter", "mount_type = kv")], "filter: unexpected"),
            (&[("file_path", "/a"), ("filter", "path == a"), ("fallback", "true")], "filter: a fallback"),
            (&[("file_path", "/a"), ("rotate_bytes", "1GB")], "rotate_bytes"),
            (&[("file_path", "/a"), ("rotate_duration", "daily")], "rotate_duration"),
            (&[("file_path", "/a"), ("max_entry_bytes", "100")], "max_entry_bytes"),
            (&[("file_path", "a")], "absolute"),
            (&[("file_path", "/a/../opt/vault/data/x")], "absolute"),
            (&[("file_path", "/opt/vault/data/x")], "own files"),
        ] {
            assert!(said("file", options).contains(word), "{options:?}: {}", said("file", options));
        }
        assert_eq!(said("syslog", &[("facility", "NOPE")]), "invalid syslog facility: NOPE");
        assert_eq!(said("socket", &[]), "address is required");
        assert!(said("socket", &[("address", "host")]).contains("HOST:PORT"));
        assert!(said("socket", &[("address", "host:1"), ("tls_ca_file", "/a")]).contains("configuration"));
        assert!(said("socket", &[("address", "host:1"), ("tls", "1"), ("socket_type", "udp")]).contains("tls: only"));
        assert!(said("nope", &[]).contains("unknown backend type"));
        let only = DeviceLimits { allowed: vec!["/var/log".into()], ..DeviceLimits::default() };
        assert!(parse("file", &[("file_path", "/var/log/a")], DefinitionSource::Api(&only)).is_ok());
        assert!(parse("file", &[("file_path", "/var/logs/a")], DefinitionSource::Api(&only)).is_err());
    }
}
