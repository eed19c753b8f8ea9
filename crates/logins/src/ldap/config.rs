//! The configuration of `ldap`: the directory, and how it is searched.

use serde::{Deserialize, Serialize};
use serde_json::Map;

use crate::private_keys;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::root_password::RootPassword;
use holdfast_backend::{Call, MountTxn, TokenParams, json as record};
use holdfast_config::template::{Function, Template};
use holdfast_ldap::connection::LdapConnection;
use holdfast_ldap::filter;
use holdfast_ldap::settings::{ConnectionSettings, check_urls};

pub(super) const KEY: &str = "config";

/// Key of the password of the last rotation. By this record, a restore sees that it loses a password.
pub(super) const ACCEPTED: &str = "accepted-bindpass";

/// The default of `userfilter`, which finds every user.
const USER_FILTER: &str = "({{.UserAttr}}={{.Username}})";

/// The default of `userattr` and `groupattr`.
const ATTRIBUTE: &str = "cn";

/// The stored configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    #[serde(flatten)]
    pub connection: ConnectionSettings,
    pub userdn: String,
    pub userattr: String,
    pub userfilter: String,
    pub upndomain: String,
    pub binddn: String,
    pub bindpass: String,
    /// The password that a rotation has begun to set; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_bindpass: String,
    /// See [`RootPassword::unconfirmed`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_bindpasses: Vec<String>,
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
    pub dereference_aliases: String,
    /// Has no effect. It is returned as it was written, since tools such as Terraform compare both.
    pub deny_null_bind: bool,
    pub token: TokenParams,
}

impl Default for Config {
    fn default() -> Config {
        let text = String::new;
        Config {
            connection: ConnectionSettings::default(),
            userdn: text(),
            userattr: ATTRIBUTE.into(),
            userfilter: USER_FILTER.into(),
            upndomain: text(),
            binddn: text(),
            bindpass: text(),
            next_bindpass: text(),
            unconfirmed_bindpasses: Vec::new(),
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
            dereference_aliases: "never".into(),
            deny_null_bind: true,
            token: TokenParams::default(),
        }
    }
}

/// When searches follow aliases of the directory. The position of a name is its number in LDAP.
pub(super) const DEREFERENCE: [&str; 4] = ["never", "searching", "finding", "always"];

impl Config {
    fn text_fields_mut(&mut self) -> [(&'static str, &mut String); 13] {
        [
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
            ("dereference_aliases", &mut self.dereference_aliases),
        ]
    }

    fn flag_fields_mut(&mut self) -> [(&'static str, &mut bool); 8] {
        [
            ("deny_null_bind", &mut self.deny_null_bind),
            ("discoverdn", &mut self.discoverdn),
            ("anonymous_group_search", &mut self.anonymous_group_search),
            ("use_token_groups", &mut self.use_token_groups),
            ("enable_samaccountname_login", &mut self.enable_samaccountname_login),
            ("username_as_alias", &mut self.username_as_alias),
            ("case_sensitive_names", &mut self.case_sensitive_names),
            ("use_pre111_group_cn_behavior", &mut self.use_pre111_group_cn_behavior),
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

    /// Logs in as `binddn`, or anonymously without one. Returns whether the directory accepts that.
    pub(super) async fn bind_as_server(&self, directory: &mut LdapConnection) -> Result<bool> {
        // The password may be left from a former binddn. Directories refuse it without a name.
        if self.binddn.is_empty() {
            return directory.bind("", "").await;
        }
        Ok(self.find_bindpass(directory).await?.is_some())
    }

    /// Logs in as `binddn`, and returns the stored password that the directory has accepted.
    pub(super) async fn find_bindpass(&self, directory: &mut LdapConnection) -> Result<Option<String>> {
        let root = self.root_password();
        for password in [vec![&root.password], root.alternatives()].concat() {
            if directory.bind(&self.binddn, password).await? {
                return Ok(Some(password.clone()));
            }
        }
        Ok(None)
    }

    pub(super) fn root_password(&self) -> RootPassword {
        RootPassword {
            password: self.bindpass.clone(),
            next: Some(self.next_bindpass.clone()).filter(|next| !next.is_empty()),
            unconfirmed: self.unconfirmed_bindpasses.clone(),
            ..RootPassword::default()
        }
    }

    fn check(&self) -> Result<()> {
        check_urls("rotation_url", &self.rotation_url)?;
        for (field, template) in [("userfilter", &self.userfilter), ("groupfilter", &self.groupfilter)] {
            let filled =
                fill_filter_template(field, template, &[("UserAttr", "a"), ("Username", "a"), ("UserDN", "a")])?;
            if !template.trim().is_empty() {
                filter::parse(&filled).map_err(|reason| Error::field(field, &reason))?;
            }
        }
        Ok(())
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
    // Releases up to 0.5.0 end a rotation without a write of the configuration.
    if let Some(config) = config.as_mut().filter(|config| !config.next_bindpass.is_empty())
        && record::get::<String>(txn, ACCEPTED).await?.as_ref() == Some(&config.next_bindpass)
    {
        config.bindpass = std::mem::take(&mut config.next_bindpass);
    }
    Ok(config)
}

pub(super) async fn read(call: Call<'_>) -> Result<Response> {
    let mut config = load(call.txn).await?.unwrap_or_default();
    let mut data = Map::new();
    for (field, text) in config.text_fields_mut() {
        if field != "bindpass" {
            data.insert(field.into(), text.clone().into());
        }
    }
    for (field, flag) in config.flag_fields_mut() {
        data.insert(field.into(), (*flag).into());
    }
    config.connection.add_to_json(&mut data);
    data.insert("client_tls_cert".into(), config.connection.client_tls_cert.into());
    config.token.add_to_json(&mut data);
    data.values_mut().for_each(private_keys::remove_recursively);
    Ok(Response { data: Some(data), ..Response::default() })
}

pub(super) async fn write(call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let mut config = load(call.txn).await?.unwrap_or_default();
    let before = config.clone();
    for (field, text) in config.text_fields_mut() {
        if let Some(given) = request.text(field)? {
            *text = given;
        }
    }
    for (field, flag) in config.flag_fields_mut() {
        *flag = request.flag(field)?.unwrap_or(*flag);
    }
    config.connection.apply_fields(request)?;
    if (&before.binddn, &before.bindpass) != (&config.binddn, &config.bindpass) {
        config.next_bindpass.clear();
        // Another account or server must not get the passwords of this one.
        if (&before.binddn, &before.connection.url) != (&config.binddn, &config.connection.url) {
            config.unconfirmed_bindpasses.clear();
        }
    }
    // As Vault shows it. The names of attributes are the same in capitals.
    config.userattr = config.userattr.to_lowercase();
    config.dereference_aliases = non_empty_or(&config.dereference_aliases, "never").to_lowercase();
    config.schema = non_empty_or(&config.schema, "openldap").to_string();
    config.token.apply_fields(request)?;
    config.check()?;
    record::put(call.txn, KEY, &config);
    let mut response = Response::empty();
    if config.enable_samaccountname_login && config.binddn.is_empty() && !config.discoverdn {
        response = response.warn("enable_samaccountname_login has no effect without a binddn or discoverdn");
    }
    Ok(response)
}
