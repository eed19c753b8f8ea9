//! `listener "tcp" | "unix"`.

use std::path::PathBuf;
use std::time::Duration;

use crate::address::HostPort;
use crate::consequences;
use crate::error::ConfigError;
use crate::response_headers;
pub use crate::response_headers::StatusPattern;
use crate::section::{ConfigWarnings, Section};
use holdfast_base::cidr::Cidr;
use holdfast_base::runtime::net::SocketFile;

/// A socket that serves the API, and its limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub bind: BindAddress,
    /// `None` for plain text and for Unix sockets.
    pub tls: Option<Tls>,
    /// True to offer HTTP/2 (by ALPN).
    pub http2: bool,
    /// Maximum size of a request body in bytes; `None` for no limit. Streams such as a snapshot restore have no limit.
    pub max_request_size: Option<u64>,
    /// Deadline of a request. Streams have none.
    pub max_request_duration: Duration,
    /// Deadline for the headers of a request.
    pub http_read_header_timeout: Duration,
    /// An idle connection is closed after this time.
    pub http_idle_timeout: Duration,
    /// The parts of the API that the listener serves.
    pub serves: ServedPaths,
    /// The path of the metrics in addition to `/metrics`, on a listener that serves nothing else.
    pub metrics_path: Option<String>,
    /// Fields that are empty in answers to clients without a token.
    pub hidden: Vec<&'static str>,
    /// True to refuse requests without `X-Vault-Request: true`, except health checks and metrics.
    pub require_request_header: bool,
    /// True if `sys/metrics` needs no token.
    pub unauthenticated_metrics_access: bool,
    /// True if `sys/in-flight-req` needs no token.
    pub unauthenticated_in_flight_requests_access: bool,
    /// True if `sys/rekey/*` without a token answers 405.
    pub disable_unauthed_rekey_endpoints: bool,
    /// Whether to refuse requests for the status of replication, which need no token.
    pub disable_replication_status_endpoints: bool,
    /// True if `sys/generate-root/*` without a token answers 405.
    pub disable_unauthed_generate_root_endpoints: bool,
    /// True if `sys/replication/dr/secondary/generate-operation-token/*` answers 405.
    pub disable_unauthed_operation_token_endpoints: bool,
    /// Proxies whose header `X-Forwarded-For` is trusted.
    pub forwarded_for: ForwardedFor,
    /// Load balancers whose PROXY protocol header is trusted; `None` if no header is expected.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Additional headers of answers: statuses, name, value.
    pub response_headers: Vec<(StatusPattern, String, String)>,
}

/// The parts of the API that a listener serves: metrics can have their own listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedPaths {
    /// All endpoints.
    All,
    /// All endpoints except `sys/metrics`.
    AllButMetrics,
    /// Only `sys/metrics`, and not even `sys/health`.
    OnlyMetrics,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BindAddress {
    Tcp {
        /// Address for the API.
        address: HostPort,
        /// Address for the cluster port.
        cluster_address: HostPort,
    },
    Unix(SocketFile),
}

/// TLS settings of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The certificate chain, PEM.
    pub cert_file: PathBuf,
    /// The private key, PEM.
    pub key_file: PathBuf,
    /// The oldest TLS version allowed.
    pub min_version: TlsVersion,
    /// The newest TLS version allowed.
    pub max_version: TlsVersion,
    /// TLS 1.2 cipher suites in order of preference; empty for all safe ones.
    pub cipher_suites: Vec<String>,
    /// Whether clients need a certificate, and the authority that must have issued it.
    pub client_auth: ClientAuth,
}

impl Tls {
    /// Returns settings with all safe versions and suites, and optional client certificates.
    pub fn new(cert_file: PathBuf, key_file: PathBuf) -> Tls {
        let (min_version, max_version) = (TlsVersion::Tls12, TlsVersion::Tls13);
        Tls {
            cert_file,
            key_file,
            min_version,
            max_version,
            cipher_suites: Vec::new(),
            client_auth: ClientAuth::Optional(None),
        }
    }
}

/// Client certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// The server requests no certificate.
    None,
    /// Requested and optional, with any issuer: the auth method `cert` checks the certificate. The file is read but not
    /// used.
    Optional(Option<PathBuf>),
    /// Required, and issued by this authority.
    Required(PathBuf),
}

/// A TLS version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    Tls12,
    Tls13,
}

/// The settings `x_forwarded_for_*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwardedFor {
    /// Proxies whose header is trusted; empty to ignore the header.
    pub authorized: Vec<Cidr>,
    /// Number of addresses to skip from the end.
    pub hop_skips: usize,
    /// True to refuse requests without the header from an authorized proxy.
    pub reject_not_present: bool,
    /// True to refuse requests with the header from any other address.
    pub reject_not_authorized: bool,
    /// The header in which an authorized proxy passes the client's certificate.
    pub certificate_header: Option<String>,
    /// The steps from that header's value to DER.
    pub certificate_decoders: Vec<CertificateDecoder>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateDecoder {
    Url,
    Base64,
    Pem,
    /// Base64 between colons.
    Rfc9440,
}

/// The settings `proxy_protocol_*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyProtocol {
    pub behavior: ProxyBehavior,
    /// Load balancers whose header is trusted.
    pub authorized: Vec<Cidr>,
}

/// The handling of PROXY protocol headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyBehavior {
    /// The header is trusted from all addresses.
    UseAlways,
    /// The header is trusted from authorized balancers and ignored from others.
    AllowAuthorized,
    /// The header is trusted from authorized balancers; connections of others are closed.
    DenyUnauthorized,
}

impl Listener {
    /// Returns a plain text listener with default limits.
    pub fn plain(bind: BindAddress) -> Listener {
        Listener {
            bind,
            tls: None,
            http2: true,
            max_request_size: Some(DEFAULT_REQUEST_SIZE),
            max_request_duration: DEFAULT_REQUEST_DURATION,
            http_read_header_timeout: Duration::from_secs(10),
            http_idle_timeout: Duration::from_secs(300),
            serves: ServedPaths::All,
            metrics_path: None,
            hidden: Vec::new(),
            require_request_header: false,
            unauthenticated_metrics_access: false,
            unauthenticated_in_flight_requests_access: false,
            disable_unauthed_rekey_endpoints: false,
            disable_replication_status_endpoints: false,
            disable_unauthed_generate_root_endpoints: false,
            disable_unauthed_operation_token_endpoints: false,
            forwarded_for: ForwardedFor::default(),
            proxy_protocol: None,
            response_headers: Vec::new(),
        }
    }
}

/// Reads a listener. `default_duration` is the top level's `default_max_request_duration`.
pub(crate) fn read(
    label: &str,
    section: Section<'_>,
    default_duration: Option<Duration>,
    notes: &mut ConfigWarnings,
) -> Result<Listener, ConfigError> {
    let bind = match label.to_ascii_lowercase().as_str() {
        "tcp" => read_tcp(&section)?,
        "unix" => read_unix(&section)?,
        _ => return Err(section.block_error("this type is not supported: tcp or unix")),
    };
    let tls = if matches!(bind, BindAddress::Tcp { .. }) {
        read_tls(&section, notes)?
    } else {
        ignore_tls_disable_flag(&section).map(Ok)?
    };
    let tls = tls.map_err(|missing| section.block_error(missing));
    let mut listener = Listener::plain(bind);
    if let Some(duration) =
        section.duration("max_request_duration")?.or(default_duration).filter(|duration| !duration.is_zero())
    {
        listener.max_request_duration = duration;
    }
    match section.number("max_request_size", i64::MIN, i64::MAX)? {
        None | Some(0) => {}
        Some(size) => listener.max_request_size = u64::try_from(size).ok(),
    }
    listener.http2 = section.flag("http2_enable")?.unwrap_or(true);
    let timeout = |key| Ok::<_, ConfigError>(section.duration(key)?.filter(|timeout| !timeout.is_zero()));
    let read_timeout = timeout("http_read_timeout")?;
    listener.http_read_header_timeout =
        timeout("http_read_header_timeout")?.unwrap_or(listener.http_read_header_timeout);
    listener.http_idle_timeout = timeout("http_idle_timeout")?.or(read_timeout).unwrap_or(listener.http_idle_timeout);
    timeout("http_write_timeout")?;
    let flag = |key| Ok::<_, ConfigError>(section.flag(key)?.unwrap_or(false));
    listener.require_request_header = flag("require_request_header")?;
    listener.disable_replication_status_endpoints = flag("disable_replication_status_endpoints")?;
    listener.disable_unauthed_rekey_endpoints = flag("disable_unauthed_rekey_endpoints")?;
    listener.disable_unauthed_generate_root_endpoints = flag("disable_unauthed_generate_root_endpoints")?;
    listener.disable_unauthed_operation_token_endpoints = listener.disable_unauthed_generate_root_endpoints;
    for &(key, fields) in REDACTIONS {
        if flag(key)? {
            listener.hidden.extend(fields);
        }
    }
    read_access_settings(&section, &mut listener, notes)?;
    listener.forwarded_for = read_forwarded_for(&section)?;
    listener.proxy_protocol = read_proxy_protocol(&section)?;
    listener.response_headers = response_headers::read(&section, notes)?;
    if section.text("chroot_namespace")?.is_some() {
        return Err(section.key_error(
            "chroot_namespace",
            "is not supported: without it the listener would serve more than it should",
        ));
    }
    section.ignore_keys(LATER);
    section.ignore_flags(LATER_FLAGS)?;
    notes.consequences.extend(consequences::find(&section, consequences::LISTENER));
    section.finish(notes)?;
    // The error is reported after unknown keys, because one of them may be the missing key with a typing mistake.
    listener.tls = tls?;
    Ok(listener)
}

fn read_tcp(section: &Section<'_>) -> Result<BindAddress, ConfigError> {
    let default = HostPort { host: "127.0.0.1".to_string(), port: DEFAULT_PORT };
    let listen = |key, port| section.parse_with(key, |text| HostPort::parse_listen(text, Some(port)));
    let address = listen("address", DEFAULT_PORT)?.unwrap_or(default);
    let cluster_address = match listen("cluster_address", DEFAULT_PORT + 1)? {
        Some(cluster) => cluster,
        None => address
            .next_port()
            .ok_or_else(|| section.key_error("address", "leaves no port for the cluster: set cluster_address"))?,
    };
    if address == cluster_address && address.port != 0 {
        return Err(section.key_error("cluster_address", "must differ from address"));
    }
    Ok(BindAddress::Tcp { address, cluster_address })
}

fn read_unix(section: &Section<'_>) -> Result<BindAddress, ConfigError> {
    let Some(path) = section.path("address")? else {
        return Err(section.block_error("\"address\" is missing: the path of the socket"));
    };
    let mode = section.permissions("socket_mode")?;
    let (user, group) = (section.text("socket_user")?, section.text("socket_group")?);
    section.ignore_keys(&["cluster_address"]);
    Ok(BindAddress::Unix(SocketFile { mode: mode.unwrap_or(0o600), user, group, ..SocketFile::private(path) }))
}

fn ignore_tls_disable_flag(section: &Section<'_>) -> Result<Option<Tls>, ConfigError> {
    section.flag("tls_disable")?;
    Ok(None)
}

/// Reads the TLS settings. The inner error names a missing setting.
fn read_tls(
    section: &Section<'_>,
    notes: &mut ConfigWarnings,
) -> Result<Result<Option<Tls>, &'static str>, ConfigError> {
    let disabled = section.flag("tls_disable")?.unwrap_or(false);
    let (certificate, key) = (section.path("tls_cert_file")?, section.path("tls_key_file")?);
    let version = |key| {
        section.parse_with(key, |text| match text {
            "tls12" => Ok(TlsVersion::Tls12),
            "tls13" => Ok(TlsVersion::Tls13),
            "tls10" | "tls11" => Err(format!("{text} is no longer safe and not supported: expected tls12 or tls13")),
            _ => Err(format!("expected tls12 or tls13, got {text:?}")),
        })
    };
    let min_version = version("tls_min_version")?.unwrap_or(TlsVersion::Tls12);
    let max_version = version("tls_max_version")?.unwrap_or(TlsVersion::Tls13);
    if min_version > max_version {
        return Err(section.key_error("tls_max_version", "is older than tls_min_version"));
    }
    let cipher_suites = read_cipher_suites(section, notes)?;
    let client_auth = read_client_auth(section)?;
    section.flag("tls_prefer_server_cipher_suites")?;
    if disabled {
        return Ok(Ok(None));
    }
    Ok(match (certificate, key) {
        (Some(cert_file), Some(key_file)) => {
            Ok(Some(Tls { cert_file, key_file, min_version, max_version, cipher_suites, client_auth }))
        }
        (None, _) => Err("\"tls_cert_file\" is missing (plain text needs tls_disable = true)"),
        (_, None) => Err("\"tls_key_file\" is missing"),
    })
}

/// Returns the supported suites of a list. Old lists are copied for years, so unknown or unsafe suites cause a warning
/// and are left out. If none remains, all safe suites are allowed.
fn read_cipher_suites(section: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Vec<String>, ConfigError> {
    let mut suites = Vec::new();
    let mut unknown = Vec::new();
    for name in section.list("tls_cipher_suites")? {
        let name = match name.as_str() {
            // Go's older names.
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => name + "_SHA256",
            _ => name,
        };
        if CIPHER_SUITES.contains(&name.as_str()) { suites.push(name) } else { unknown.push(name) }
    }
    if !unknown.is_empty() {
        let instead = if suites.is_empty() { "; all safe ones are used instead" } else { "" };
        let message = format!("ignored, because they are unsafe or unknown: {}{instead}", unknown.join(", "));
        notes.warnings.push(section.key_error("tls_cipher_suites", &message).to_string());
    }
    Ok(suites)
}

fn read_client_auth(section: &Section<'_>) -> Result<ClientAuth, ConfigError> {
    let required = section.flag("tls_require_and_verify_client_cert")?.unwrap_or(false);
    let disabled = section.flag("tls_disable_client_certs")?.unwrap_or(false);
    match (section.path("tls_client_ca_file")?, required, disabled) {
        (_, true, true) => {
            Err(section
                .key_error("tls_disable_client_certs", "and tls_require_and_verify_client_cert exclude each other"))
        }
        (None, true, false) => Err(section.key_error("tls_require_and_verify_client_cert", "needs tls_client_ca_file")),
        (Some(ca), true, false) => Ok(ClientAuth::Required(ca)),
        (ca, false, false) => Ok(ClientAuth::Optional(ca)),
        (_, false, true) => Ok(ClientAuth::None),
    }
}

fn read_access_settings(
    section: &Section<'_>,
    listener: &mut Listener,
    notes: &mut ConfigWarnings,
) -> Result<(), ConfigError> {
    let flag = |section: &Section<'_>, key| Ok::<_, ConfigError>(section.flag(key)?.unwrap_or(false));
    for telemetry in section.blocks("telemetry")? {
        listener.unauthenticated_metrics_access = flag(&telemetry, "unauthenticated_metrics_access")?;
        listener.serves = match (flag(&telemetry, "metrics_only")?, flag(&telemetry, "disallow_metrics")?) {
            (true, true) => {
                return Err(telemetry.key_error("metrics_only", "and disallow_metrics exclude each other"));
            }
            (true, false) => ServedPaths::OnlyMetrics,
            (false, true) => ServedPaths::AllButMetrics,
            // A later block lifts the restriction of an earlier one only if it names the key.
            (false, false) => match listener.serves {
                ServedPaths::OnlyMetrics if telemetry.get("metrics_only").is_none() => ServedPaths::OnlyMetrics,
                ServedPaths::AllButMetrics if telemetry.get("disallow_metrics").is_none() => ServedPaths::AllButMetrics,
                _ => ServedPaths::All,
            },
        };
        let path = telemetry.parse_with("metrics_path", |text| Ok(format!("/{}", text.trim_start_matches('/'))))?;
        listener.metrics_path = path.or(listener.metrics_path.take());
        if listener.metrics_path.is_some() && listener.serves != ServedPaths::OnlyMetrics {
            listener.metrics_path = None;
            let message = "has no effect without metrics_only = true";
            notes.warnings.push(telemetry.key_error("metrics_path", message).to_string());
        }
        telemetry.finish(notes)?;
    }
    for profiling in section.blocks("profiling")? {
        if flag(&profiling, "unauthenticated_pprof_access")? {
            let message = "has no effect: sys/pprof always needs a token";
            notes.warnings.push(profiling.key_error("unauthenticated_pprof_access", message).to_string());
        }
        listener.unauthenticated_in_flight_requests_access |=
            flag(&profiling, "unauthenticated_in_flight_request_access")?;
        profiling.finish(notes)?;
    }
    for requests in section.blocks("inflight_requests_logging")? {
        listener.unauthenticated_in_flight_requests_access |=
            flag(&requests, "unauthenticated_in_flight_requests_access")?;
        requests.finish(notes)?;
    }
    Ok(())
}

fn read_forwarded_for(section: &Section<'_>) -> Result<ForwardedFor, ConfigError> {
    Ok(ForwardedFor {
        certificate_header: section.text("x_forwarded_for_client_cert_header")?,
        certificate_decoders: read_certificate_decoders(section)?,
        authorized: section.networks("x_forwarded_for_authorized_addrs")?,
        hop_skips: usize::try_from(section.number("x_forwarded_for_hop_skips", 0, 1000)?.unwrap_or(0)).unwrap_or(0),
        // The documentation of Vault and OpenBao says that the default is true. In both servers it is false, and health
        // checks that come without a balancer rely on that.
        reject_not_present: section.flag("x_forwarded_for_reject_not_present")?.unwrap_or(false),
        reject_not_authorized: section.flag("x_forwarded_for_reject_not_authorized")?.unwrap_or(false),
    })
}

/// Vault's steps end with DER, and OpenBao's, under another key, with base64.
fn read_certificate_decoders(section: &Section<'_>) -> Result<Vec<CertificateDecoder>, ConfigError> {
    let mut decoders = Vec::new();
    for key in ["x_forwarded_for_client_cert_header_decoders", "x_forwarded_for_client_cert_decoders"] {
        let read = |name: &String| match name.to_ascii_uppercase().as_str() {
            "URL" => Ok(CertificateDecoder::Url),
            "BASE64" => Ok(CertificateDecoder::Base64),
            "DER" | "PEM" => Ok(CertificateDecoder::Pem),
            "RFC9440" => Ok(CertificateDecoder::Rfc9440),
            _ => Err(section.key_error(key, &format!("expected URL, BASE64, DER, PEM or RFC9440, got {name:?}"))),
        };
        let given = section.list(key)?.iter().map(read).collect::<Result<_, _>>()?;
        if decoders.is_empty() {
            decoders = given;
        }
    }
    if decoders.last().is_none_or(|last| *last == CertificateDecoder::Url) {
        decoders.push(CertificateDecoder::Base64);
    }
    Ok(decoders)
}

fn read_proxy_protocol(section: &Section<'_>) -> Result<Option<ProxyProtocol>, ConfigError> {
    let authorized = section.networks("proxy_protocol_authorized_addrs")?;
    let behavior = section.parse_with("proxy_protocol_behavior", |text| match text {
        "use_always" => Ok(ProxyBehavior::UseAlways),
        "allow_authorized" => Ok(ProxyBehavior::AllowAuthorized),
        "deny_unauthorized" => Ok(ProxyBehavior::DenyUnauthorized),
        _ => Err(format!("expected use_always, allow_authorized or deny_unauthorized, got {text:?}")),
    })?;
    match behavior {
        None => Ok(None),
        Some(behavior) if behavior != ProxyBehavior::UseAlways && authorized.is_empty() => {
            Err(section.key_error("proxy_protocol_behavior", "needs proxy_protocol_authorized_addrs"))
        }
        Some(behavior) => Ok(Some(ProxyProtocol { behavior, authorized })),
    }
}

/// Names of suites at IANA, which operators use, and in rustls.
pub const CIPHER_SUITES: &[&str] = &[
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
];

/// The fields that each of these settings hides.
const REDACTIONS: &[(&str, &[&str])] = &[
    // The reason names the missing nodes, and the last error of replication a node of the primary.
    (
        "redact_addresses",
        &[
            "leader_address",
            "leader_cluster_address",
            "reason",
            "api_address",
            "cluster_address",
            "primary_cluster_addr",
            "known_primary_cluster_addrs",
            "last_error",
        ],
    ),
    ("redact_cluster_name", &["cluster_name"]),
    ("redact_version", &["version", "build_date", "commit_date"]),
];

/// Known keys without an effect.
const LATER: &[&str] = &[
    "agent_api",
    "cors_allowed_headers",
    "cors_allowed_origins",
    "http_read_timeout",
    "http_write_timeout",
    "max_json_array_element_count",
    "max_json_depth",
    "max_json_object_entry_count",
    "max_json_string_value_length",
    "max_request_json_memory",
    "max_request_json_strings",
    "proxy_api",
    "purpose",
    "role",
    "tls_acme_alpn_challenge_port",
    "tls_acme_ca_directory",
    "tls_acme_ca_root",
    "tls_acme_cache_path",
    "tls_acme_challenge_host",
    "tls_acme_disable_alpn_challenge",
    "tls_acme_disable_http_challenge",
    "tls_acme_domains",
    "tls_acme_eab_key_id",
    "tls_acme_eab_mac_key",
    "tls_acme_email",
    "tls_acme_http_challenge_port",
    "tls_acme_key_type",
    "tls_acme_test_ca_directory",
    "tls_auto_reload_interval",
    "tls_key_exchange_preferences",
    "x_forwarded_for_client_cert_keep_not_forwarded",
    "x_forwarded_for_client_cert_keep_unauthorized",
];

/// Known keys without an effect that are true or false.
const LATER_FLAGS: &[&str] = &["cors_allow_credentials", "cors_enabled", "disable_request_limiter"];

const DEFAULT_PORT: u16 = 8200;
const DEFAULT_REQUEST_SIZE: u64 = 32 * 1024 * 1024;
const DEFAULT_REQUEST_DURATION: Duration = Duration::from_secs(90);
