//! A session of the engine's own account with the directory.

use super::config::{self, Config, PASSWORD_LENGTH, ROOT_NAME};
use super::names::normalize_account;
use holdfast_backend::intent::require_undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::root_password::{self, RootPassword};
use holdfast_backend::{ExternalContext, MountTxn, deleted_settings};
use holdfast_ldap::change::EntryChange;
use holdfast_ldap::connection::{LdapConnection, LdapResult, PasswordChange, Search};
use holdfast_ldap::filter::escape;

/// Asks a search for no attribute (RFC 4511, section 4.5.1.8).
const NO_ATTRIBUTES: &str = "1.1";

pub(super) struct Directory {
    config: Config,
    connection: LdapConnection,
    /// The password that the directory has accepted for this session.
    bindpass: String,
}

impl Directory {
    /// Logs in. After an interrupted rotation, the directory may have another of the stored passwords.
    pub async fn open(outside: &mut ExternalContext<'_>) -> Result<Directory> {
        let config = config::load(outside.data).await?;
        let root = root_password::load(outside.data, ROOT_NAME).await?;
        Directory::log_in(outside, config, root).await
    }

    /// Like [`Directory::open`], also with deleted settings that leases still need.
    pub async fn open_for_revocation(outside: &mut ExternalContext<'_>) -> Result<Directory> {
        match config::load_present_or_deleted(outside.data).await? {
            Some((config, root)) => Directory::log_in(outside, config, root).await,
            None => Directory::open(outside).await,
        }
    }

    /// Logs in to the directory that the settings have named by `url`, if they name another one now and it is in service.
    pub async fn open_former(outside: &mut ExternalContext<'_>, url: &str) -> Result<Option<Directory>> {
        let present = config::load_present_or_deleted(outside.data).await?;
        let former = deleted_settings::load_former(outside, url).await?;
        let Some((config, root)) = former.filter(|_| present.is_none_or(|(it, _)| it.connection.url != url)) else {
            return Ok(None);
        };
        Ok(Directory::log_in(outside, config, root)
            .await
            .inspect_err(|_| deleted_settings::log_unreached_former(url))
            .ok())
    }

    /// Returns the setting `url`.
    pub fn url(&self) -> &str {
        &self.config.connection.url
    }

    async fn log_in(outside: &mut ExternalContext<'_>, config: Config, root: RootPassword) -> Result<Directory> {
        let mut connection = LdapConnection::connect(outside.runtime, &config.connection).await?;
        for password in [vec![&root.password], root.alternatives()].concat() {
            if connection.bind(&config.bind_name(), password).await? {
                return Ok(Directory { config, connection, bindpass: password.clone() });
            }
        }
        Err(Error::Unavailable("the LDAP directory refused binddn and bindpass of the configuration".into()))
    }

    /// Returns the distinguished name of the account with this value of `userattr`.
    pub async fn find_user(&mut self, username: &str) -> Result<Option<String>> {
        let attribute = self.config.user_attribute().to_string();
        self.search(&attribute, username).await
    }

    /// Returns the values of `userattr` in an entry.
    pub async fn user_names(&mut self, dn: &str) -> Result<Vec<String>> {
        let attribute = self.config.user_attribute().to_string();
        self.readable_values(dn, &attribute).await
    }

    /// Returns a name of the server that answers. One URL may lead to several domain controllers.
    pub async fn server_name(&mut self) -> Result<String> {
        let controller = self.readable_values("", "dsServiceName").await?.concat();
        Ok(if controller.is_empty() { self.connection.url().to_string() } else { controller })
    }

    async fn readable_values(&mut self, dn: &str, attribute: &str) -> Result<Vec<String>> {
        match self.connection.read_entry(dn, attribute, 0).await {
            Err(Error::Forbidden(_) | Error::Invalid(_)) => Ok(Vec::new()),
            found => Ok(found?.unwrap_or_default().values),
        }
    }

    pub async fn entry_id(&mut self, dn: &str) -> Result<Option<Vec<u8>>> {
        self.connection.read_id(dn, 0).await
    }

    /// Returns the present name of an entry that was created as `dn`. The engine may be allowed to search only below `userdn`.
    pub async fn find_moved_entry(&mut self, dn: &str, id: &[u8]) -> Result<Option<String>> {
        let (dn, mut bases) = (normalize_account(dn), self.readable_values("", "namingContexts").await?);
        bases.retain(|base| dn.ends_with(&normalize_account(base)));
        bases.extend(Some(self.config.userdn.clone()).filter(|base| !base.is_empty()));
        for base in bases {
            if let Some(found) = self.connection.find_by_id(&base, id).await? {
                return Ok(Some(found).filter(|found| normalize_account(found) != dn));
            }
        }
        Ok(None)
    }

    pub async fn has_entry(&mut self, dn: &str) -> Result<bool> {
        Ok(self.connection.read_entry(dn, NO_ATTRIBUTES, 0).await?.is_some())
    }

    pub async fn require_user(&mut self, username: &str) -> Result<String> {
        self.find_user(username).await?.ok_or_else(|| self.missing_user_error(username))
    }

    pub fn missing_user_error(&self, username: &str) -> Error {
        self.missing_error(self.config.user_attribute(), username)
    }

    /// Returns the distinguished name for `binddn` or for the `dn` of a role. Both may be the name of a principal.
    pub async fn resolve(&mut self, name: &str) -> Result<String> {
        if name.contains('=') {
            return Ok(name.to_string());
        }
        let (attribute, value) = match name.split_once('\\') {
            Some((_domain, user)) => ("sAMAccountName", user.to_string()),
            None => ("userPrincipalName", self.config.qualified_name(name)),
        };
        self.search(attribute, &value).await?.ok_or_else(|| self.missing_error(attribute, &value))
    }

    /// Refuses the engine's own account, which must keep the stored `bindpass`.
    pub async fn check_other_account(&mut self, dn: &str) -> Result<()> {
        match self.resolve(&self.config.bind_name()).await {
            Ok(own) if normalize_account(&own) == normalize_account(dn) => {
                Err(Error::invalid(format!("the engine logs in as {dn:?}, and would lose its access: use rotate-root")))
            }
            // The own account may be outside `userdn`.
            Ok(_) | Err(Error::Invalid(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Sets the password of another account, unless this node has lost its leadership or the `reads` are outdated.
    pub async fn set_password(&mut self, reads: &mut dyn MountTxn, dn: &str, password: &str) -> Result<()> {
        self.check_other_account(dn).await?;
        reads.confirm_reads().await?;
        self.send_password(dn, password, false).await
    }

    pub async fn set_own_password(&mut self, reads: &mut dyn MountTxn, password: &str) -> Result<()> {
        if self.bindpass == password {
            return Ok(());
        }
        let dn = self.resolve(&self.config.bind_name()).await?;
        reads.confirm_reads().await?;
        self.send_password(&dn, password, true).await
    }

    /// Gives an account a password that nobody knows.
    pub async fn discard_password(&mut self, outside: &mut ExternalContext<'_>, dn: &str) -> Result<()> {
        self.check_other_account(dn).await?;
        let password = self.unknown_password(outside).await?;
        self.send_password(dn, &password, false).await?;
        // Active Directory accepts the password before the last change for a while.
        if self.config.is_active_directory {
            let password = self.unknown_password(outside).await?;
            self.send_password(dn, &password, false).await.map_err(require_undo)?;
        }
        Ok(())
    }

    /// Ends the session, because the login replaces that of the engine.
    pub async fn accepts_login(mut self, dn: &str, password: &str) -> Result<bool> {
        self.connection.bind(dn, password).await
    }

    /// Returns [`Error::Invalid`] if the directory refuses.
    pub async fn apply(&mut self, change: &EntryChange) -> Result<()> {
        self.connection.apply(change).await?.map_or(Ok(()), |refusal| Err(refusal_error(change, &refusal)))
    }

    /// Like [`Directory::apply`], for a change that may have been made before, wholly or in part. Returns whether
    /// anything has changed.
    pub async fn apply_again(&mut self, change: &EntryChange) -> Result<bool> {
        if self.apply_unless_redundant(change).await? {
            return Ok(true);
        }
        let mut has_changed = false;
        for action in change.parts() {
            has_changed |= self.apply_unless_redundant(&EntryChange { dn: change.dn.clone(), action }).await?;
        }
        Ok(has_changed)
    }

    async fn apply_unless_redundant(&mut self, change: &EntryChange) -> Result<bool> {
        match self.connection.apply(change).await? {
            None => Ok(true),
            Some(refusal) if change.is_redundant(&refusal) => Ok(false),
            Some(refusal) => Err(refusal_error(change, &refusal)),
        }
    }

    /// A deleted password policy must not keep an account usable.
    async fn unknown_password(&mut self, outside: &mut ExternalContext<'_>) -> Result<String> {
        let runtime = outside.runtime;
        match self.config.new_password(outside.data, &runtime.entropy, &runtime.offload).await {
            Err(Error::Invalid(_)) => Ok(config::mixed_password(&runtime.entropy, PASSWORD_LENGTH)),
            generated => generated,
        }
    }

    async fn send_password(&mut self, dn: &str, new_password: &str, is_own: bool) -> Result<()> {
        let own_password = is_own.then_some(self.bindpass.as_str());
        let is_active_directory = self.config.is_active_directory;
        self.connection.set_password(&PasswordChange { dn, own_password, new_password, is_active_directory }).await
    }

    async fn search(&mut self, attribute: &str, value: &str) -> Result<Option<String>> {
        if self.config.userdn.is_empty() {
            return Err(Error::invalid(format!("cannot search for the account {value:?}: set userdn in config")));
        }
        let filter = format!("({attribute}={})", escape(value));
        let search = Search { base: &self.config.userdn, filter: &filter, attribute: NO_ATTRIBUTES };
        match self.connection.search(&search, 0).await {
            Ok(found) if found.len() > 1 => Err(Error::invalid(format!("several LDAP entries match {filter}"))),
            Ok(mut found) => Ok(found.pop().map(|entry| entry.dn)),
            // The engine lacks the permission, not its client.
            Err(Error::Forbidden(reason)) => Err(Error::invalid(reason)),
            Err(error) => Err(error),
        }
    }

    fn missing_error(&self, attribute: &str, value: &str) -> Error {
        Error::invalid(format!("no LDAP entry below {:?} has the {attribute} {value:?}", self.config.userdn))
    }
}

fn refusal_error(change: &EntryChange, LdapResult { code, text }: &LdapResult) -> Error {
    Error::invalid(format!("the LDAP directory refuses the change of {:?} with code {code}: {text}", change.dn))
}
