//! A connection to an LDAP directory: bind, search and changes (RFC 4511).

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::ber::{self, BerReader, encode_integer, encode_sequence, encode_value};
use super::change::EntryChange;
use super::settings::ConnectionSettings;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::{Runtime, Stream};
use holdfast_base::text::split_list;
use holdfast_base::url::{UrlParts, split_port};
use holdfast_outbound::budget::ListBudget;
use holdfast_outbound::{TlsFiles, tls};

/// Maximum length of a message of the directory, in bytes.
const MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// Maximum number of entries that a search may find.
const ENTRIES_MAX: usize = 10_000;

/// Maximum number of values in one entry. An empty value has 2 bytes in the message, and 48 in memory.
const VALUES_MAX: usize = 100_000;

/// Number of entries that a page has, if the configuration sets none. Many directories have limits of 500 or 1,000.
const PAGE_ENTRIES: u32 = 500;

const SUCCESS: u8 = 0;
const TOO_MANY: u8 = 4;
const INVALID_CREDENTIALS: u8 = 49;
pub(crate) const NO_SUCH_OBJECT: u8 = 32;
const MAY_NOT: u8 = 50;
const BUSY: u8 = 51;
const UNAVAILABLE: u8 = 52;
const REFERRAL: u8 = 10;

/// Results with which directories refuse a filter, such as one with an attribute that they do not know: noSuchAttribute,
/// undefinedAttributeType, inappropriateMatching and unwillingToPerform.
const UNFIT_FILTER: [u8; 4] = [16, 17, 18, 53];

/// The entries that a search looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SearchScope {
    Entry = 0,
    Below = 2,
}

/// The control for a search in pages (RFC 2696).
const PAGES: &[u8] = b"1.2.840.113556.1.4.319";

/// StartTLS (RFC 4511, section 4.14).
const START_TLS: &[u8] = b"1.3.6.1.4.1.1466.20037";

/// The operation that changes a password (RFC 3062).
const MODIFY_PASSWORD: &[u8] = b"1.3.6.1.4.1.4203.1.11.1";

/// Results of directories that lack this operation, or offer it only with TLS: protocolError and confidentialityRequired.
const NO_MODIFY_PASSWORD: [u8; 2] = [2, 13];

/// A new password for an entry.
pub struct PasswordChange<'a> {
    pub dn: &'a str,
    /// The present password, if the entry is that of the connection's own user.
    pub own_password: Option<&'a str>,
    pub new_password: &'a str,
    pub is_active_directory: bool,
}

/// The ids of OpenLDAP, Active Directory and 389 Directory Server, which outlast a rename.
const ID_ATTRIBUTES: &str = "entryUUID objectGUID nsUniqueId";

pub struct LdapConnection {
    stream: Stream,
    url: String,
    /// Id of the last message that was sent.
    last: u32,
    unread: Vec<u8>,
    deadline: Duration,
    /// Maximum number of entries in a page of a search; `None` to search without pages as long as the directory allows it.
    page: Option<u32>,
}

/// A message of the directory.
struct Message {
    /// Id of the request.
    request_id: u32,
    tag: u8,
    content: Vec<u8>,
    controls: Vec<u8>,
}

/// An entry that a search found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchEntry {
    pub dn: String,
    /// The values of the requested attribute that are UTF-8.
    pub values: Vec<String>,
    /// All its values.
    pub bytes: Vec<Vec<u8>>,
}

pub struct Search<'a> {
    pub base: &'a str,
    pub filter: &'a str,
    /// The attribute to return, or several with spaces between them.
    pub attribute: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindResult {
    Accepted,
    /// Some directories also say this of a locked account.
    WrongPassword,
    Refused,
}

impl LdapConnection {
    /// Connects to the first of the configured servers that answers.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn connect(runtime: &Runtime, config: &ConnectionSettings) -> Result<LdapConnection> {
        let mut reasons = Vec::new();
        for url in split_list(&config.url) {
            match tokio::time::timeout(config.connection_timeout, LdapConnection::open(runtime, config, url)).await {
                Ok(Ok(directory)) => return Ok(directory),
                Ok(Err(reason)) => reasons.push(format!("{url}: {reason}")),
                Err(_) => reasons.push(format!("{url}: no answer in time")),
            }
        }
        Err(Error::Unavailable(format!("error connecting to the LDAP directory: {}", reasons.join("; "))))
    }

    async fn open(runtime: &Runtime, config: &ConnectionSettings, url: &str) -> Result<LdapConnection, String> {
        let (host, port, secure) = parse_url(url)?;
        let stream = runtime.net.connect(&format!("{host}:{port}")).await.map_err(|error| error.to_string())?;
        let page = u32::try_from(config.max_page_size).ok().filter(|size| *size > 0);
        let mut directory = LdapConnection {
            stream,
            url: url.into(),
            last: 0,
            unread: Vec::new(),
            deadline: config.request_timeout,
            page,
        };
        if !secure && !config.starttls {
            return Ok(directory);
        }
        if !secure {
            let answer =
                directory.send_and_receive(encode_sequence(0x77, &[encode_value(0x80, START_TLS)]), 0x78).await?;
            if answer.code != SUCCESS {
                return Err(format!("the server refused StartTLS: {}", answer.text));
            }
            // An attacker could have sent these bytes, which would be taken for an encrypted answer of the directory.
            if !directory.unread.is_empty() {
                return Err("the server sent more than its answer to StartTLS".into());
            }
        }
        let pem = |text: &str| text.as_bytes().to_vec();
        let files = TlsFiles {
            ca_cert_bytes: Some(&config.certificate).filter(|text| !text.is_empty()).map(|text| pem(text)),
            client_pem: Some((pem(&config.client_tls_cert), pem(&config.client_tls_key)))
                .filter(|(certificate, _)| !certificate.is_empty()),
            skip_verify: config.insecure_tls,
            ..TlsFiles::default()
        };
        let settings = match config.excludes_tls13 {
            true => tls::build_tls12_config(runtime, &files).await?,
            false => tls::build_config(runtime, &files).await?,
        };
        let secured = tls::handshake(settings, host.trim_matches(['[', ']']), directory.stream).await?;
        if config.tls_min_version == "tls13" && !secured.is_tls13 {
            return Err("the server does not support TLS 1.3, which tls_min_version requires".into());
        }
        Ok(LdapConnection { stream: secured.stream, ..directory })
    }

    /// Returns the one of the configured URLs that has answered.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Logs in at the directory. Returns whether the password is right. An empty password is never sent: a directory
    /// treats it as an anonymous login, which succeeds (RFC 4513, section 5.1.2).
    pub async fn bind(&mut self, dn: &str, password: &str) -> Result<bool> {
        Ok(self.try_password(dn, password).await? == BindResult::Accepted)
    }

    /// Like [`LdapConnection::bind`], but tells a wrong password from other refusals.
    pub async fn try_password(&mut self, dn: &str, password: &str) -> Result<BindResult> {
        if password.is_empty() && !dn.is_empty() {
            return Ok(BindResult::WrongPassword);
        }
        let request = encode_sequence(
            0x60,
            &[encode_integer(2, 3), encode_value(4, dn.as_bytes()), encode_value(0x80, password.as_bytes())],
        );
        let answer = self.send_and_receive(request, 0x61).await.map_err(unavailable_error)?;
        match answer.code {
            SUCCESS => Ok(BindResult::Accepted),
            // The same result for an unknown name, so that it does not reveal which users exist.
            INVALID_CREDENTIALS | NO_SUCH_OBJECT => Ok(BindResult::WrongPassword),
            // The directory has not checked the password, so the login must not count for the lockout.
            code @ (BUSY | UNAVAILABLE) => {
                Err(Error::Unavailable(format!("the LDAP bind failed with code {code}: {}", answer.text)))
            }
            code => {
                // The line keeps the logger that releases have given it.
                tracing::warn!(target: "holdfast_logins::ldap::directory", code, "login refused by the LDAP directory: {}", answer.text);
                Ok(BindResult::Refused)
            }
        }
    }

    /// Sends a change. Returns the directory's refusal, or `None` after a success.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the directory is busy; [`Error::Unknown`] if it does not answer.
    pub async fn apply(&mut self, change: &EntryChange) -> Result<Option<LdapResult>> {
        let (request, answer_tag) = change.encode();
        self.send_change(request, answer_tag).await
    }

    /// # Errors
    /// [`Error::Invalid`] if the directory refuses; otherwise as [`LdapConnection::apply`].
    pub async fn set_password(&mut self, change: &PasswordChange<'_>) -> Result<()> {
        let PasswordChange { dn, new_password, .. } = *change;
        let refusal = if change.is_active_directory {
            let value = format!("\"{new_password}\"").encode_utf16().flat_map(u16::to_le_bytes).collect();
            self.apply(&EntryChange::replacement(dn, "unicodePwd", value)).await?
        } else {
            // This operation makes the directory store a hash. A replaced attribute often stays plain text.
            let (tag, text) = change.own_password.map_or((0x80, dn), |old| (0x81, old));
            let value = encode_sequence(
                0x30,
                &[encode_value(tag, text.as_bytes()), encode_value(0x82, new_password.as_bytes())],
            );
            let request = encode_sequence(0x77, &[encode_value(0x80, MODIFY_PASSWORD), encode_value(0x81, &value)]);
            match self.send_change(request, 0x78).await? {
                Some(refusal) if NO_MODIFY_PASSWORD.contains(&refusal.code) => {
                    self.apply(&EntryChange::replacement(dn, "userPassword", new_password.into())).await?
                }
                refusal => refusal,
            }
        };
        let Some(LdapResult { code, text }) = refusal else { return Ok(()) };
        Err(Error::invalid(format!("the LDAP directory refuses the new password with code {code}: {text}")))
    }

    async fn send_change(&mut self, request: Vec<u8>, answer_tag: u8) -> Result<Option<LdapResult>> {
        match self.send_and_receive(request, answer_tag).await {
            Ok(LdapResult { code: SUCCESS, .. }) => Ok(None),
            Ok(LdapResult { code: code @ (BUSY | UNAVAILABLE), text }) => {
                Err(Error::Unavailable(format!("the LDAP change failed with code {code}: {text}")))
            }
            Ok(refusal) => Ok(Some(refusal)),
            Err(reason) => Err(Error::Unknown(format!("no valid answer from the LDAP directory: {reason}"))),
        }
    }

    /// All entries below `base` that match the filter.
    ///
    /// # Errors
    /// [`Error::Forbidden`] if the user of this connection may not search there; [`Error::Invalid`] if the directory refuses
    /// the filter.
    pub async fn search(&mut self, search: &Search<'_>, dereference: u32) -> Result<Vec<SearchEntry>> {
        self.search_all_pages(search, SearchScope::Below, dereference).await
    }

    /// The entry `base`, if it matches the filter.
    ///
    /// # Errors
    /// As [`LdapConnection::search`].
    pub async fn search_entry(&mut self, search: &Search<'_>, dereference: u32) -> Result<Vec<SearchEntry>> {
        self.search_all_pages(search, SearchScope::Entry, dereference).await
    }

    /// One entry with one attribute; `None` if the directory does not have the entry.
    ///
    /// # Errors
    /// As [`LdapConnection::search`].
    pub async fn read_entry(&mut self, dn: &str, attribute: &str, dereference: u32) -> Result<Option<SearchEntry>> {
        let search = Search { base: dn, filter: "(objectClass=*)", attribute };
        Ok(self.search_all_pages(&search, SearchScope::Entry, dereference).await?.pop())
    }

    /// Returns the id of an entry, if the directory shows one.
    pub async fn read_id(&mut self, dn: &str, dereference: u32) -> Result<Option<Vec<u8>>> {
        match self.read_entry(dn, ID_ATTRIBUTES, dereference).await {
            Err(Error::Forbidden(_) | Error::Invalid(_)) => Ok(None),
            found => Ok(found?.unwrap_or_default().bytes.into_iter().min()),
        }
    }

    /// Returns the name of the entry below `base` that has this id, if the directory shows it.
    pub async fn find_by_id(&mut self, base: &str, id: &[u8]) -> Result<Option<String>> {
        let value = id.iter().map(|byte| format!("\\{byte:02x}")).collect::<Vec<_>>().concat();
        let choices = ID_ATTRIBUTES.split(' ').map(|name| format!("({name}={value})")).collect::<Vec<_>>().concat();
        match self.search(&Search { base, filter: &format!("(|{choices})"), attribute: ID_ATTRIBUTES }, 0).await {
            Err(Error::Forbidden(_) | Error::Invalid(_)) => Ok(None),
            found => Ok(found?.into_iter().find(|entry| entry.bytes.iter().any(|own| own == id)).map(|entry| entry.dn)),
        }
    }

    /// Searches, in pages if the configuration has a page size or the directory does not return all entries at once.
    async fn search_all_pages(
        &mut self,
        search: &Search<'_>,
        scope: SearchScope,
        dereference: u32,
    ) -> Result<Vec<SearchEntry>> {
        let (mut found, mut budget) = (Vec::new(), ListBudget::default());
        let mut page = self.page.map(|entries| PageRequest { entries, cookie: Vec::new() });
        loop {
            match self.search_page(search, scope, dereference, page.as_ref(), &mut found, &mut budget).await? {
                PageEnd::Complete => return Ok(found),
                PageEnd::More(cookie) => page = page.map(|page| PageRequest { cookie, ..page }),
                PageEnd::TooMany => {
                    found.clear();
                    page = Some(PageRequest { entries: PAGE_ENTRIES, cookie: Vec::new() });
                }
            }
        }
    }

    async fn search_page(
        &mut self,
        search: &Search<'_>,
        scope: SearchScope,
        dereference: u32,
        page: Option<&PageRequest>,
        found: &mut Vec<SearchEntry>,
        budget: &mut ListBudget,
    ) -> Result<PageEnd> {
        let filter = super::filter::parse(search.filter)
            .map_err(|reason| Error::invalid(format!("the LDAP filter {:?}: {reason}", search.filter)))?;
        let request = encode_sequence(
            0x63,
            &[
                encode_value(4, search.base.as_bytes()),
                encode_integer(0x0a, scope as u32),
                encode_integer(0x0a, dereference),
                encode_integer(2, 0),
                encode_integer(2, u32::try_from(self.deadline.as_secs()).unwrap_or(0)),
                encode_value(1, &[0]),
                filter,
                encode_sequence(
                    0x30,
                    &Vec::from_iter(search.attribute.split(' ').map(|it| encode_value(4, it.as_bytes()))),
                ),
            ],
        );
        let id = self.send(request, page.map(PageRequest::paging_control)).await.map_err(unavailable_error)?;
        loop {
            let Message { request_id: of, tag, content, controls } = self.receive().await.map_err(unavailable_error)?;
            match tag {
                _ if of != id => return Err(unavailable_error("the answer belongs to another request".into())),
                0x64 if found.len() < ENTRIES_MAX => {
                    let entry = parse_entry(&content).ok_or_else(|| unavailable_error(MALFORMED.into()))?;
                    // An entry has each value twice.
                    let mut sizes = entry.bytes.iter().map(|value| 2 * value.len()).chain([entry.dn.len()]);
                    sizes
                        .try_for_each(|bytes| budget.spend(bytes))
                        .map_err(|error| Error::invalid(format!("LDAP: {error}")))?;
                    found.push(entry);
                }
                0x64 => return Err(Error::invalid(format!("the LDAP search finds more than {ENTRIES_MAX} entries"))),
                // References to other directories are not followed.
                0x73 => {}
                0x65 => {
                    let answer = LdapResult::parse(&content).ok_or_else(|| unavailable_error(MALFORMED.into()))?;
                    return match answer.code {
                        SUCCESS => Ok(match next_page_cookie(&controls).filter(|_| page.is_some()) {
                            Some(cookie) => PageEnd::More(cookie),
                            None => PageEnd::Complete,
                        }),
                        NO_SUCH_OBJECT => Ok(PageEnd::Complete),
                        TOO_MANY if page.is_none() => Ok(PageEnd::TooMany),
                        // Another directory may have the entry.
                        REFERRAL if scope == SearchScope::Entry => Ok(PageEnd::Complete),
                        MAY_NOT => Err(Error::Forbidden(format!(
                            "the LDAP directory does not allow this user to search {:?}: configure a binddn with that \
                             right",
                            search.base
                        ))),
                        code if UNFIT_FILTER.contains(&code) => Err(Error::invalid(format!(
                            "the LDAP directory refuses the filter {:?} with code {code}: {}",
                            search.filter, answer.text
                        ))),
                        code => {
                            Err(Error::Unavailable(format!("the LDAP search failed with code {code}: {}", answer.text)))
                        }
                    };
                }
                _ => return Err(unavailable_error(MALFORMED.into())),
            }
        }
    }

    async fn send_and_receive(&mut self, request: Vec<u8>, expected: u8) -> Result<LdapResult, String> {
        let id = self.send(request, None).await?;
        let Message { request_id: of, tag, content, .. } = self.receive().await?;
        match of == id && tag == expected {
            true => LdapResult::parse(&content).ok_or_else(|| MALFORMED.to_string()),
            false => Err(MALFORMED.into()),
        }
    }

    async fn send(&mut self, request: Vec<u8>, control: Option<Vec<u8>>) -> Result<u32, String> {
        self.last += 1;
        let controls = control.map(|control| encode_sequence(0xa0, &[control])).unwrap_or_default();
        let message = encode_sequence(0x30, &[encode_integer(2, self.last), request, controls]);
        let sent = tokio::time::timeout(self.deadline, async {
            self.stream.write_all(&message).await?;
            self.stream.flush().await
        });
        match sent.await {
            Ok(Ok(())) => Ok(self.last),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("no answer in time".into()),
        }
    }

    /// The next message.
    async fn receive(&mut self) -> Result<Message, String> {
        let deadline = self.deadline;
        match tokio::time::timeout(deadline, self.next_message()).await {
            Ok(message) => {
                let message = message?;
                let mut outer = BerReader(&message);
                let mut parts = BerReader(outer.expect(0x30).ok_or(MALFORMED)?);
                let id = parts.expect(2).ok_or(MALFORMED)?;
                let of = id.iter().fold(0_u32, |id, byte| id << 8 | u32::from(*byte));
                let (tag, content) = parts.next().ok_or(MALFORMED)?;
                let controls = parts.expect(0xa0).unwrap_or_default().to_vec();
                Ok(Message { request_id: of, tag, content: content.to_vec(), controls })
            }
            Err(_) => Err("no answer in time".into()),
        }
    }

    async fn next_message(&mut self) -> Result<Vec<u8>, String> {
        loop {
            match ber::first_value_length(&self.unread).map_err(|_| MALFORMED)? {
                Some(length) if length > MESSAGE_BYTES => return Err("the answer is too long".into()),
                Some(length) if self.unread.len() >= length => {
                    let rest = self.unread.split_off(length);
                    return Ok(std::mem::replace(&mut self.unread, rest));
                }
                _ => {}
            }
            let read = self.stream.read_buf(&mut self.unread).await.map_err(|error| error.to_string())?;
            if read == 0 {
                return Err("the server closed the connection".into());
            }
        }
    }
}

/// A part of a search.
struct PageRequest {
    /// Maximum number of entries.
    entries: u32,
    /// The directory's mark for the place where the page begins; empty for the first page.
    cookie: Vec<u8>,
}

impl PageRequest {
    fn paging_control(&self) -> Vec<u8> {
        let value = encode_sequence(0x30, &[encode_integer(2, self.entries), ber::encode_value(4, &self.cookie)]);
        encode_sequence(0x30, &[ber::encode_value(4, PAGES), ber::encode_value(4, &value)])
    }
}

/// The end of a page.
enum PageEnd {
    /// There are no more entries.
    Complete,
    /// The mark for the next page.
    More(Vec<u8>),
    /// The directory does not return so many entries at once.
    TooMany,
}

/// The mark for the next page in the controls of an answer; `None` if there are no more entries.
fn next_page_cookie(controls: &[u8]) -> Option<Vec<u8>> {
    let mut controls = BerReader(controls);
    while let Some((0x30, control)) = controls.next() {
        let mut parts = BerReader(control);
        if parts.expect(4)? != PAGES {
            continue;
        }
        // The value may follow a flag.
        let value = parts.find(|(tag, _)| *tag == 4)?.1;
        let mut parts = BerReader(BerReader(value).expect(0x30)?);
        parts.expect(2)?;
        return parts.expect(4).filter(|cookie| !cookie.is_empty()).map(<[u8]>::to_vec);
    }
    None
}

const MALFORMED: &str = "the answer is not LDAP";

fn unavailable_error(reason: String) -> Error {
    Error::Unavailable(format!("no valid answer from the LDAP directory: {reason}"))
}

/// The result of a request.
pub struct LdapResult {
    pub code: u8,
    pub text: String,
}

impl LdapResult {
    fn parse(content: &[u8]) -> Option<LdapResult> {
        let mut parts = BerReader(content);
        let code = *parts.expect(0x0a)?.last()?;
        let _matched = parts.expect(4)?;
        Some(LdapResult { code, text: String::from_utf8_lossy(parts.expect(4)?).into_owned() })
    }
}

fn parse_entry(content: &[u8]) -> Option<SearchEntry> {
    let text = |bytes: &[u8]| str::from_utf8(bytes).ok().map(String::from);
    let mut parts = BerReader(content);
    let mut found = SearchEntry { dn: text(parts.expect(4)?)?, ..SearchEntry::default() };
    let mut attributes = BerReader(parts.expect(0x30)?);
    while let Some((0x30, attribute)) = attributes.next() {
        let mut attribute = BerReader(attribute);
        attribute.expect(4)?;
        let mut values = BerReader(attribute.expect(0x31)?);
        while let Some((4, value)) = values.next() {
            if found.bytes.len() == VALUES_MAX {
                return None;
            }
            found.values.extend(text(value));
            found.bytes.push(value.to_vec());
        }
    }
    Some(found)
}

/// Reads a URL: the host, the port, and whether the connection begins with TLS (`ldaps://`).
///
/// # Errors
/// If the URL is malformed, or neither `ldap://` nor `ldaps://`.
pub(crate) fn parse_url(url: &str) -> Result<(String, u16, bool), String> {
    let parts = UrlParts::split(url).ok_or_else(|| format!("{url:?} is not a URL such as ldaps://host"))?;
    let (secure, usual) = match parts.scheme.to_ascii_lowercase().as_str() {
        "ldap" => (false, 389),
        "ldaps" => (true, 636),
        _ => return Err(format!("{url:?} is neither ldap:// nor ldaps://")),
    };
    let (host, port) = split_port(parts.authority);
    let port = port.map_or(Ok(usual), str::parse).map_err(|_| format!("{url:?} has an invalid port"))?;
    match host.is_empty() {
        true => Err(format!("{url:?} names no host")),
        false => Ok((host.to_string(), port, secure)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        let read = |url: &str| parse_url(url).ok();
        assert_eq!(read("ldap://a"), Some(("a".into(), 389, false)));
        assert_eq!(read("ldaps://a:1/x"), Some(("a".into(), 1, true)));
        assert_eq!(read("ldaps://[::1]"), Some(("[::1]".into(), 636, true)));
        assert_eq!(read("ldap://[::1]:7"), Some(("[::1]".into(), 7, false)));
        for unfit in ["a", "http://a", "ldap://", "ldap://a:b"] {
            assert_eq!(read(unfit), None, "{unfit}");
        }
    }
}
