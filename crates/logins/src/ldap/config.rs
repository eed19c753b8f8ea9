//! The configuration of `ldap`: the directory, and how it is searched.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use super::{directory, filter, rotation};
use crate::private_keys;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, MountTxn, TokenParams, json as record};
use holdfast_base::text::split_list;
use holdfast_config::template::{Function, Template};

const KEY: &str = "config";

/// Nodes before this cluster version would ignore `use_pre111_group_cn_behavior`, and so grant other policies.
const OLD_GROUP_NAMES_VERSION: u32 = 5;

/// The default of `userfilter`, which finds every user.
const USER_FILTER: &str = "({{.UserAttr}}={{.Username}})";

/// The default of `userattr` and `groupattr`.
const ATTRIBUTE: &str = "cn";

/// The stored configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub url: String,
    pub userdn: String,
    pub userattr: String,
    pub userfilter: String,
    pub upndomain: String,
    pub binddn: String,
    pub bindpass: String,
    /// The password that a rotation has begun to set; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_bindpass: String,
    pub password_policy: String,
    pub rotation_url: String,
    pub schema: String,
    pub discoverdn: bool,
    pub groupdn: String,
    pub groupfilter: String,
    pub groupattr: String,
    pub anonymous_group_search: bool,
    pub use_token_groups: bool,
    pub enable_samaccountname_login: bool,
    pub username_as_alias: bool,
    pub case_sensitive_names: bool,
    /// Whether only `CN` in capitals begins the name of a group. Policies depend on the resulting names.
    pub use_pre111_group_cn_behavior: bool,
    pub starttls: bool,
    pub insecure_tls: bool,
    pub certificate: String,
    pub client_tls_cert: String,
    pub client_tls_key: String,
    pub dereference_aliases: String,
    pub tls_min_version: String,
    pub tls_max_version: String,
    /// Whether a request has set `tls_max_version` to `tls12`. That is also the default which a read shows, but the default
    /// has always allowed TLS 1.3.
    pub excludes_tls13: bool,
    /// Has no effect. It is returned as it was written, since tools such as Terraform compare both.
    pub deny_null_bind: bool,
    /// Number of entries in a page of a search; 0 for pages only if the directory does not return all entries at once.
    pub max_page_size: i64,
    pub connection_timeout: Duration,
    pub request_timeout: Duration,
    pub token: TokenParams,
}

impl Default for Config {
    fn default() -> Config {
        let text = String::new;
        Config {
            url: "ldap://127.0.0.1".into(),
            userdn: text(),
            userattr: ATTRIBUTE.into(),
            userfilter: USER_FILTER.into(),
            upndomain: text(),
            binddn: text(),
            bindpass: text(),
            next_bindpass: text(),
            password_policy: text(),
            rotation_url: text(),
            schema: "openldap".into(),
            discoverdn: false,
            groupdn: text(),
            groupfilter: "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))".into(),
            groupattr: ATTRIBUTE.into(),
            anonymous_group_search: false,
            use_token_groups: false,
            enable_samaccountname_login: false,
            username_as_alias: false,
            case_sensitive_names: false,
            use_pre111_group_cn_behavior: false,
            starttls: false,
            insecure_tls: false,
            certificate: text(),
            client_tls_cert: text(),
            client_tls_key: text(),
            dereference_aliases: "never".into(),
            tls_min_version: "tls12".into(),
            tls_max_version: "tls12".into(),
            excludes_tls13: false,
            deny_null_bind: true,
            max_page_size: 0,
            connection_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(50),
            token: TokenParams::default(),
        }
    }
}

/// When searches follow aliases of the directory. The position of a name is its number in LDAP.
pub(super) const DEREFERENCE: [&str; 4] = ["never", "searching", "finding", "always"];

pub(super) const TLS_VERSIONS: [&str; 4] = ["tls10", "tls11", "tls12", "tls13"];

impl Config {
    fn text_fields_mut(&mut self) -> [(&'static str, &mut String); 19] {
        [
            ("url", &mut self.url),
            ("userdn", &mut self.userdn),
            ("userattr", &mut self.userattr),
            ("userfilter", &mut self.userfilter),
            ("upndomain", &mut self.upndomain),
            ("binddn", &mut self.binddn),
            ("bindpass", &mut self.bindpass),
            ("password_policy", &mut self.password_policy),
            ("rotation_url", &mut self.rotation_url),
            ("schema", &mut self.schema),
            ("groupdn", &mut self.groupdn),
            ("groupfilter", &mut self.groupfilter),
            ("groupattr", &mut self.groupattr),
            ("certificate", &mut self.certificate),
            ("client_tls_cert", &mut self.client_tls_cert),
            ("client_tls_key", &mut self.client_tls_key),
            ("dereference_aliases", &mut self.dereference_aliases),
            ("tls_min_version", &mut self.tls_min_version),
            ("tls_max_version", &mut self.tls_max_version),
        ]
    }

    fn flag_fields_mut(&mut self) -> [(&'static str, &mut bool); 10] {
        [
            ("deny_null_bind", &mut self.deny_null_bind),
            ("discoverdn", &mut self.discoverdn),
            ("anonymous_group_search", &mut self.anonymous_group_search),
            ("use_token_groups", &mut self.use_token_groups),
            ("enable_samaccountname_login", &mut self.enable_samaccountname_login),
            ("username_as_alias", &mut self.username_as_alias),
            ("case_sensitive_names", &mut self.case_sensitive_names),
            ("use_pre111_group_cn_behavior", &mut self.use_pre111_group_cn_behavior),
            ("starttls", &mut self.starttls),
            ("insecure_tls", &mut self.insecure_tls),
        ]
    }

    /// The search filter for a user. As for the next two, an empty setting stands for the default.
    pub(super) fn userfilter(&self) -> &str {
        non_empty_or(&self.userfilter, USER_FILTER)
    }

    pub(super) fn userattr(&self) -> &str {
        non_empty_or(&self.userattr, ATTRIBUTE)
    }

    pub(super) fn groupattr(&self) -> &str {
        non_empty_or(&self.groupattr, ATTRIBUTE)
    }

    /// Whether `userfilter` may keep out people who have a right password. The default can be written in several ways, such
    /// as `(uid={{.Username}})`.
    pub(super) fn has_restrictive_filter(&self) -> bool {
        let filled = |template: &str| {
            let values = [("UserAttr", self.userattr()), ("Username", "the name of any user")];
            let filter = fill_filter_template("userfilter", template, &values).ok()?;
            // The names of attributes are the same in capitals.
            filter::parse(&filter.to_lowercase()).ok()
        };
        filled(self.userfilter()) != filled(USER_FILTER)
    }

    /// The name of a user or group of this server in the form in which names are compared.
    pub(super) fn normalize_name(&self, name: &str) -> String {
        if self.case_sensitive_names { name.to_string() } else { name.to_lowercase() }
    }

    /// # Errors
    /// 400 for an unknown version, or a lowest version above the highest.
    fn check_tls_versions(&self) -> Result<()> {
        let number = |field: &str, name: &str| {
            let number = TLS_VERSIONS.iter().position(|known| *known == name);
            number.ok_or_else(|| Error::field(field, &format!("expected one of {}", TLS_VERSIONS.join(", "))))
        };
        let lowest = number("tls_min_version", &self.tls_min_version)?;
        match lowest <= number("tls_max_version", &self.tls_max_version)? {
            true => Ok(()),
            false => Err(Error::field("tls_max_version", "must be greater than or equal to tls_min_version")),
        }
    }

    fn check(&self) -> Result<()> {
        for (field, urls) in [("url", &self.url), ("rotation_url", &self.rotation_url)] {
            for url in split_list(urls) {
                directory::parse_url(url).map_err(|reason| Error::field(field, &reason))?;
            }
        }
        if self.url.trim().is_empty() {
            return Err(Error::field("url", "expected an address such as ldaps://ldap.example"));
        }
        for (field, template) in [("userfilter", &self.userfilter), ("groupfilter", &self.groupfilter)] {
            let filled =
                fill_filter_template(field, template, &[("UserAttr", "a"), ("Username", "a"), ("UserDN", "a")])?;
            if !template.trim().is_empty() {
                filter::parse(&filled).map_err(|reason| Error::field(field, &reason))?;
            }
        }
        match DEREFERENCE.contains(&self.dereference_aliases.as_str()) {
            true => Ok(()),
            false => Err(Error::field("dereference_aliases", "expected never, finding, searching or always")),
        }
    }
}

fn non_empty_or<'a>(given: &'a str, usual: &'a str) -> &'a str {
    if given.trim().is_empty() { usual } else { given.trim() }
}

/// Earlier releases accepted `{{Username}}` for `{{.Username}}`.
const WITHOUT_DOT: &[Function] = &[
    Function::caller_defined("UserAttr", 0, 0),
    Function::caller_defined("Username", 0, 0),
    Function::caller_defined("UserDN", 0, 0),
];

/// Fills the template of a filter, which is in this field of the configuration. The values must be escaped.
pub(super) fn fill_filter_template(field: &str, template: &str, values: &[(&str, &str)]) -> Result<String> {
    // A template may contain all three names. One without a value becomes empty.
    let value = |name: &str| values.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value);
    let fields = ["UserAttr", "Username", "UserDN"].map(|name| (name, value(name)));
    let filled = Template::parse_short(template, WITHOUT_DOT)
        .and_then(|template| template.render_short(&fields, &|name, _| Ok(value(name).into())));
    filled.map_err(|reason| Error::field(field, &reason))
}

pub(super) async fn load(txn: &mut dyn MountTxn) -> Result<Option<Config>> {
    let mut config: Option<Config> = record::get(txn, KEY).await?;
    if let Some(config) = &mut config {
        rotation::apply_outcome(txn, config).await?;
    }
    Ok(config)
}

pub(super) fn store(txn: &mut dyn MountTxn, config: &Config) {
    record::put(txn, KEY, config);
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let mut config = load(call.txn).await?.unwrap_or_default();
    let mut data = Map::new();
    for (field, text) in config.text_fields_mut() {
        if !["bindpass", "client_tls_key"].contains(&field) {
            data.insert(field.into(), text.clone().into());
        }
    }
    for (field, flag) in config.flag_fields_mut() {
        data.insert(field.into(), (*flag).into());
    }
    data.insert("connection_timeout".into(), json!(config.connection_timeout.as_secs()));
    data.insert("request_timeout".into(), json!(config.request_timeout.as_secs()));
    data.insert("max_page_size".into(), config.max_page_size.into());
    config.token.add_to_json(&mut data);
    data.values_mut().for_each(private_keys::remove_recursively);
    Ok(Response { data: Some(data), ..Response::default() })
}

pub(super) async fn write(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let mut config = load(call.txn).await?.unwrap_or_default();
    let login_before = (config.binddn.clone(), config.bindpass.clone());
    for (field, text) in config.text_fields_mut() {
        if let Some(given) = request.text(field)? {
            *text = given;
        }
    }
    for (field, flag) in config.flag_fields_mut() {
        if let Some(given) = request.flag(field)? {
            *flag = given;
        }
    }
    for (field, time) in
        [("connection_timeout", &mut config.connection_timeout), ("request_timeout", &mut config.request_timeout)]
    {
        if let Some(given) = request.duration(field)?.filter(|given| !given.is_zero()) {
            *time = given;
        }
    }
    if let Some(size) = request.integer("max_page_size")? {
        config.max_page_size = size;
    }
    if login_before != (config.binddn.clone(), config.bindpass.clone()) {
        config.next_bindpass.clear();
    }
    // As Vault shows it. The names of attributes are the same in capitals.
    config.userattr = config.userattr.to_lowercase();
    config.dereference_aliases = non_empty_or(&config.dereference_aliases, "never").to_lowercase();
    config.schema = non_empty_or(&config.schema, "openldap").to_string();
    config.token.apply_fields(request)?;
    config.check()?;
    let given = |field: &str| request.data.contains_key(field);
    if given("tls_min_version") || given("tls_max_version") {
        config.check_tls_versions()?;
    }
    if let Some(highest) = request.text("tls_max_version")? {
        if ["tls10", "tls11"].contains(&highest.as_str()) {
            return Err(Error::field("tls_max_version", "expected tls12 or tls13: older versions are not supported"));
        }
        config.excludes_tls13 = highest == "tls12";
    }
    if (given("client_tls_cert") || given("client_tls_key"))
        && config.client_tls_cert.is_empty() != config.client_tls_key.is_empty()
    {
        return Err(Error::invalid("client_tls_cert and client_tls_key must be given together"));
    }
    if config.use_pre111_group_cn_behavior {
        call.txn.need_version(OLD_GROUP_NAMES_VERSION);
    }
    store(call.txn, &config);
    let mut response = Response::empty();
    if config.enable_samaccountname_login && config.binddn.is_empty() && !config.discoverdn {
        response = response.warn("enable_samaccountname_login has no effect without a binddn or discoverdn");
    }
    Ok(response)
}
