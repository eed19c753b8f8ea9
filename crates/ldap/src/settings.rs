//! The settings of the connection to a directory.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::connection::parse_url;
use holdfast_backend::import::kinds::{Caveat, text};
use holdfast_backend::import::{ImportResult, Object};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::text::split_list;
use holdfast_base::url::is_local_host;

const TLS_VERSIONS: [&str; 4] = ["tls10", "tls11", "tls12", "tls13"];

/// The fields that [`ConnectionSettings::apply_fields`] reads, together with [`REQUEST_TIMEOUT`].
pub const FIELDS: &[Field] = &[
    Field::new(
        "url",
        FieldKind::Text,
        "URLs of the directory's servers, separated by commas: `ldaps://HOST` or `ldap://HOST`. The first that \
         answers is used.",
    )
    .splits_at_commas()
    .main()
    .defaults_to("ldap://127.0.0.1"),
    Field::new(
        "starttls",
        FieldKind::Flag,
        "Starts TLS on an `ldap://` connection. The default for a new one to another host.",
    ),
    Field::new("insecure_tls", FieldKind::Flag, "Does not verify the directory's certificate."),
    Field::new(
        "certificate",
        FieldKind::Text,
        "The CA certificate of the directory in PEM; by default the CAs of the system.",
    )
    .multiline()
    .user_data(),
    Field::new("client_tls_cert", FieldKind::Text, "The client certificate for the directory in PEM.").multiline(),
    Field::new("client_tls_key", FieldKind::Text, "The private key of client_tls_cert in PEM. Never returned.")
        .multiline()
        .secret(),
    Field::new(
        "connection_timeout",
        FieldKind::Duration,
        "Deadline for the connection to a server of `url`; 30 seconds by default.",
    )
    .defaults_to("30s"),
    Field::new(
        "max_page_size",
        FieldKind::Integer,
        "Number of entries in a page of a search; by default there are pages only if the directory does not return all \
         entries at once.",
    ),
    Field::new("tls_min_version", FieldKind::Text, "`tls13` refuses TLS 1.2. Older versions are never used.")
        .defaults_to("tls12")
        .one_of(&TLS_VERSIONS),
    Field::new(
        "tls_max_version",
        FieldKind::Text,
        "`tls12` turns TLS 1.3 off. Without this field, both versions are used.",
    )
    .one_of(&["tls12", "tls13"]),
];

/// The auth method and the engine have different defaults.
pub const REQUEST_TIMEOUT: Field =
    Field::new("request_timeout", FieldKind::Duration, "Deadline for each answer of the directory.");

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectionSettings {
    pub url: String,
    pub starttls: bool,
    pub insecure_tls: bool,
    pub certificate: String,
    pub client_tls_cert: String,
    pub client_tls_key: String,
    pub tls_min_version: String,
    pub tls_max_version: String,
    /// Whether a request has set `tls_max_version` to `tls12`. That is also the default which a read shows, but the default
    /// has always allowed TLS 1.3.
    pub excludes_tls13: bool,
    /// Number of entries in a page of a search; 0 for pages only if the directory does not return all entries at once.
    pub max_page_size: i64,
    pub connection_timeout: Duration,
    pub request_timeout: Duration,
}

impl Default for ConnectionSettings {
    fn default() -> ConnectionSettings {
        ConnectionSettings {
            url: "ldap://127.0.0.1".into(),
            starttls: false,
            insecure_tls: false,
            certificate: String::new(),
            client_tls_cert: String::new(),
            client_tls_key: String::new(),
            tls_min_version: "tls12".into(),
            tls_max_version: "tls12".into(),
            excludes_tls13: false,
            max_page_size: 0,
            connection_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(50),
        }
    }
}

/// Stored and imported settings keep their behaviour, but a script that writes them again gets StartTLS.
pub const PLAIN_TEXT: Caveat = Caveat {
    applies: |data| has_plain_remote_url(text(data, "url")) && data.get("starttls").is_none_or(|flag| *flag != true),
    advice: "passwords go to another host in plain text. A new configuration uses StartTLS, unless it has starttls=false",
};

fn has_plain_remote_url(urls: &str) -> bool {
    split_list(urls).any(|url| parse_url(url).is_ok_and(|(host, _, is_secure)| !is_secure && !is_local_host(&host)))
}

impl ConnectionSettings {
    /// Changes the settings that a request gives.
    ///
    /// # Errors
    /// 400 for an invalid value.
    pub fn apply_fields(&mut self, request: &Request) -> Result<()> {
        let had_plain_url = has_plain_remote_url(&self.url);
        for (field, text) in [
            ("url", &mut self.url),
            ("certificate", &mut self.certificate),
            ("client_tls_cert", &mut self.client_tls_cert),
            ("client_tls_key", &mut self.client_tls_key),
            ("tls_min_version", &mut self.tls_min_version),
            ("tls_max_version", &mut self.tls_max_version),
        ] {
            if let Some(given) = request.text(field)? {
                *text = given;
            }
        }
        let has_new_plain_url = !had_plain_url && has_plain_remote_url(&self.url);
        self.starttls = request.flag("starttls")?.unwrap_or(self.starttls || has_new_plain_url);
        self.insecure_tls = request.flag("insecure_tls")?.unwrap_or(self.insecure_tls);
        for (field, time) in
            [("connection_timeout", &mut self.connection_timeout), ("request_timeout", &mut self.request_timeout)]
        {
            if let Some(given) = request.duration(field)?.filter(|given| !given.is_zero()) {
                *time = given;
            }
        }
        self.max_page_size = request.integer("max_page_size")?.unwrap_or(self.max_page_size);
        check_urls("url", &self.url)?;
        if self.url.trim().is_empty() {
            return Err(Error::field("url", "expected an address such as ldaps://ldap.example"));
        }
        let given = |field: &str| request.data.contains_key(field);
        // The names are in the order of the versions.
        if (given("tls_min_version") || given("tls_max_version")) && self.tls_min_version > self.tls_max_version {
            return Err(Error::field("tls_max_version", "must be greater than or equal to tls_min_version"));
        }
        if let Some(highest) = request.text("tls_max_version")? {
            self.excludes_tls13 = highest == "tls12";
        }
        if (given("client_tls_cert") || given("client_tls_key"))
            && self.client_tls_cert.is_empty() != self.client_tls_key.is_empty()
        {
            return Err(Error::invalid("client_tls_cert and client_tls_key must be given together"));
        }
        Ok(())
    }

    /// Adds the settings to a response, without the client's certificate and key.
    pub fn add_to_json(&self, data: &mut Map<String, Value>) {
        let fields = [
            ("url", json!(self.url)),
            ("certificate", json!(self.certificate)),
            ("starttls", json!(self.starttls)),
            ("insecure_tls", json!(self.insecure_tls)),
            ("tls_min_version", json!(self.tls_min_version)),
            ("tls_max_version", json!(self.tls_max_version)),
            ("max_page_size", json!(self.max_page_size)),
            ("connection_timeout", json!(self.connection_timeout.as_secs())),
            ("request_timeout", json!(self.request_timeout.as_secs())),
        ];
        data.extend(fields.map(|(field, value)| (field.to_string(), value)));
    }
}

/// # Errors
/// 400 if one of the URLs in this field is not one of a directory.
pub fn check_urls(field: &str, urls: &str) -> Result<()> {
    for url in split_list(urls) {
        parse_url(url).map_err(|reason| Error::field(field, &reason))?;
    }
    Ok(())
}

const CONFIG_NAMES: &[(&str, &str)] = &[
    ("CaseSensitiveNames", "case_sensitive_names"),
    ("ClientTLSCert", "client_tls_cert"),
    ("ClientTLSKey", "client_tls_key"),
    ("EnableSamaccountnameLogin", "enable_samaccountname_login"),
];

/// Converts the settings that Vault and OpenBao store to the fields of the API.
///
/// # Errors
/// If a deadline is no number.
pub fn import_fields(mut config: Object) -> ImportResult<Object> {
    // Unlike all other durations, these are stored in seconds.
    for name in ["request_timeout", "connection_timeout"] {
        let seconds = config.integer(name)?.to_string();
        config = config.with(name, seconds);
    }
    let starttls = config.is_set("starttls");
    Ok(config.with("starttls", starttls).renamed(CONFIG_NAMES).without_empty(&[
        "dereference_aliases",
        "schema",
        "tls_min_version",
        "tls_max_version",
    ]))
}
