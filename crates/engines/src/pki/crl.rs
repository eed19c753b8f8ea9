//! CRLs (certificate revocation lists): a complete and a delta CRL per issuer. A revocation marks both as outdated, and
//! the next request rebuilds them. A long CRL does not fit into a log entry, so it is only in the memory of the active
//! node. The next active node builds it again, with the next number.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use x509_cert::Certificate;
use x509_cert::crl::{RevokedCert, TbsCertList};
use x509_cert::der::asn1::Uint;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BaseCrlNumber, CrlNumber};
use x509_cert::serial_number::SerialNumber;

use super::authority::{Authority, Issuer, format_serial, subject_key_id};
use super::certificate::{encode_extension, encode_octets, encode_time, encoding_error};
use super::encoded::{self, CRL_ISSUER, OriginalDer};
use super::{key_pair, store};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::timing::unless_future;
use holdfast_backend::{Call, MountTxn, json};
use holdfast_base::limits;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{TaskLock, UnixTime};

/// Maximum size of a stored CRL in bytes: about 1,500 entries. `crl/rotate` stores the CRLs of all issuers together.
const STORED_BYTES_MAX: usize = 64 * 1024;

/// Number of revocations in a mount up to which reading them takes about as long as a signature.
const SHORT_ENTRIES: usize = 200;

/// State of an issuer's complete and delta CRL.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct IssuerCrls {
    /// Number of revocations. Each revocation changes this record, so that a CRL that is built at the same
    /// time cannot miss it.
    revocations: u64,
    /// Number of revocations that tidy had removed when they were last counted.
    removed: u64,
    /// Number of the latest CRL. Both kinds share the counter.
    number: u64,
    complete: CrlInfo,
    delta: CrlInfo,
    /// Number of the complete CRL that the delta CRL extends.
    base: u64,
}

/// A CRL that was built. Its bytes are a separate record, so that a revocation does not rewrite them.
#[derive(Clone, Default, Serialize, Deserialize)]
struct CrlInfo {
    /// Number of the CRL; 0 if none was built yet.
    number: u64,
    /// Time when the next CRL is due, in seconds since 1970.
    next: i64,
    /// Number of revocations when the CRL was built.
    seen: u64,
    /// Hash of a CRL that is only in memory; empty for a stored one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    hash: String,
    /// Whether CRLs were disabled, so that it has no entries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_disabled: bool,
}

/// The last long CRL of one kind that this node has built for an issuer. Its commit may have failed.
struct CachedCrl {
    list: CrlInfo,
    der: Vec<u8>,
    /// The issuer, the settings and the base with which it was built.
    inputs: String,
    /// Id of the request that built it.
    request: String,
}

#[derive(Serialize, Deserialize)]
struct Revocation {
    issuer: String,
    time: UnixTime,
    not_after: i64,
    /// Value of [`IssuerCrls::revocations`] after this revocation.
    count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrlKind {
    /// All revocations.
    Complete,
    /// Revocations since the complete CRL.
    Delta,
}

impl CrlKind {
    /// Returns the storage key of the CRL in DER; `issuer` is the id from [`Authority::crl_id`].
    fn storage_key(self, issuer: &str) -> String {
        let name = if self == CrlKind::Delta { "delta" } else { "complete" };
        format!("{TEXTS}{issuer}/{name}")
    }

    /// Returns the long CRL in memory. Its lock makes requests wait for one build, instead of each starting its own.
    fn cache_slot(self, call: &Call<'_>, issuer: &str) -> Arc<TaskLock<Option<CachedCrl>>> {
        call.kept.get_or_default(&self.storage_key(issuer))
    }
}

/// Checks that the CRL of an issuer has space for another entry; `issuer` is the id from [`Authority::crl_id`]. Only
/// the server's limit counts, not `max_crl_entries`: a refusal leaves the certificate valid for OCSP too.
///
/// # Errors
/// 400 if the CRL has the maximum number of entries.
pub(super) async fn check_entry_limit(txn: &mut dyn MountTxn, authority: &Authority, issuer: &str) -> Result<()> {
    let path = format!("{LISTS}{issuer}");
    let mut lists: IssuerCrls = json::get(txn, &path).await?.unwrap_or_default();
    let most = limits::PKI_REVOKED as u64;
    if authority.crl.disable || lists.revocations.saturating_sub(lists.removed) < most {
        return Ok(());
    }
    let count = load_entries(txn, authority, issuer, 0).await?.len() as u64;
    if count >= most {
        return Err(Error::invalid(format!(
            "the certificate was not revoked: the CRL has {count} entries, and the limit is {most}. Run tidy with \
             tidy_revoked_certs, or disable the CRL and use OCSP"
        )));
    }
    lists.removed = lists.revocations.saturating_sub(count);
    json::put(txn, &path, &lists);
    Ok(())
}

/// Stores a revocation; `issuer` is the id from [`Authority::crl_id`].
pub(super) async fn add_revocation(
    txn: &mut dyn MountTxn,
    issuer: &str,
    serial: &str,
    now: UnixTime,
    not_after: i64,
) -> Result<()> {
    let path = format!("{LISTS}{issuer}");
    let mut lists: IssuerCrls = json::get(txn, &path).await?.unwrap_or_default();
    lists.revocations += 1;
    let revoked = Revocation { issuer: issuer.into(), time: now, not_after, count: lists.revocations };
    json::put(txn, &format!("{REVOKED}{serial}"), &revoked);
    json::put(txn, &path, &lists);
    Ok(())
}

/// Makes the next CRL have a number above `number`; `issuer` is the id from [`Authority::crl_id`].
pub(super) async fn raise_number(txn: &mut dyn MountTxn, issuer: &str, number: u64) -> Result<()> {
    let path = format!("{LISTS}{issuer}");
    let lists: IssuerCrls = json::get(txn, &path).await?.unwrap_or_default();
    json::put(txn, &path, &IssuerCrls { number: lists.number.max(number), ..lists });
    Ok(())
}

/// Gives the CRLs of an imported issuer the revocations that were made without it: of certificates, and of issuers.
pub(super) async fn adopt_revocations(txn: &mut dyn MountTxn, authority: &Authority, id: &str) -> Result<()> {
    let (own, issuer) = (authority.crl_id(id)?, authority.issuer(id)?.1);
    for (lower, revoked) in
        authority.issuers.iter().filter_map(|(other, lower)| Some((lower, lower.revoked.filter(|_| other != id)?)))
    {
        let certificate = lower.encoded_certificate()?;
        let serial = format_serial(&certificate);
        if is_issued_by(&certificate, issuer)? && listed_since(txn, &serial).await?.is_none() {
            let end = certificate.tbs_certificate.validity.not_after.to_unix_duration().as_secs();
            let time = UnixTime(revoked.saturating_mul(1_000_000_000));
            add_revocation(txn, &own, &serial, time, i64::try_from(end).unwrap_or(i64::MAX)).await?;
        }
    }
    let path = format!("{LISTS}{own}");
    if let Some(lists) = json::get::<IssuerCrls>(txn, &path).await? {
        json::put(txn, &path, &IssuerCrls { complete: CrlInfo::default(), ..lists });
    }
    Ok(())
}

/// Returns when a certificate was added to any CRL of the mount.
pub(super) async fn listed_since(txn: &mut dyn MountTxn, serial: &str) -> Result<Option<UnixTime>> {
    Ok(json::get::<Revocation>(txn, &format!("{REVOKED}{serial}")).await?.map(|revoked| revoked.time))
}

/// Returns when a certificate was revoked; `issuer` is the id from [`Authority::crl_id`].
pub(super) async fn revocation_time(
    txn: &mut dyn MountTxn,
    authority: &Authority,
    issuer: &str,
    serial: &str,
) -> Result<Option<UnixTime>> {
    let revoked: Option<Revocation> = json::get(txn, &format!("{REVOKED}{serial}")).await?;
    let Some(revoked) = revoked else { return Ok(None) };
    Ok((crl_id_of_revocation(txn, authority, serial, &revoked).await? == issuer).then_some(revoked.time))
}

/// Returns the id from [`Authority::crl_id`] of the CRLs to which a revocation belongs.
async fn crl_id_of_revocation(
    txn: &mut dyn MountTxn,
    authority: &Authority,
    serial: &str,
    revoked: &Revocation,
) -> Result<String> {
    // A revocation after its issuer was deleted may be stored under the id of the issuer, a UUID. The ids of CRLs are
    // hashes, without dashes.
    if revoked.issuer.contains('-')
        && let Some(stored) = store::get(txn, serial).await?
    {
        return authority.crl_id(stored.find_issuer_id(authority)?);
    }
    Ok(revoked.issuer.clone())
}

/// Returns a CRL of an issuer in DER. Rebuilds it if it is due or if `is_forced`.
pub(super) async fn load_or_rebuild(
    call: &mut Call<'_>,
    reference: &str,
    which: CrlKind,
    is_forced: bool,
) -> Result<Vec<u8>> {
    let authority = Authority::cached(call).await?;
    let (id, issuer) = authority.issuer(reference)?;
    let own = authority.crl_id(id)?;
    let path = format!("{LISTS}{own}");
    let mut lists = load_lists(call, &own).await?;
    let settings = &authority.crl;
    let time_of = |text: &str| holdfast_base::duration::parse(text).unwrap_or_default();
    let grace = if settings.auto_rebuild { time_of(&settings.auto_rebuild_grace_period) } else { Duration::ZERO };
    let soon = call.now.plus(grace).seconds();
    let complete = &lists.complete;
    // With `auto_rebuild`, the complete CRL stays until it expires, and the delta CRL has the new revocations.
    let has_new =
        complete.seen != lists.revocations && !settings.auto_rebuild || complete.is_disabled != settings.disable;
    let mut text = call.txn.get(&which.storage_key(&own)).await?.map(Vec::from);
    if text.is_none() {
        let hash = if which == CrlKind::Delta { &lists.delta.hash } else { &complete.hash };
        let memory = which.cache_slot(call, &own);
        let built = memory.lock().await;
        text = built.as_ref().filter(|built| built.list.hash == *hash).map(|built| built.der.clone());
    }
    let mut is_changed = false;
    let is_missing = complete.number == 0 || which == CrlKind::Complete && text.is_none();
    // A list from a clock that was far ahead is not valid yet.
    let begins = UnixTime(
        complete.next.saturating_sub_unsigned(time_of(&settings.expiry).as_secs()).saturating_mul(1_000_000_000),
    );
    let is_expiring = !is_missing && (soon >= complete.next || unless_future(begins, call.now) != begins);
    plant!("expired-crl-served", let is_expiring = false);
    if is_missing || has_new || is_expiring || is_forced && which == CrlKind::Complete {
        let (list, made) = build(call, &authority, id, issuer, &lists, CrlKind::Complete).await?;
        (lists.number, lists.complete) = (list.number, list);
        if which == CrlKind::Complete {
            text = Some(made);
        }
        is_changed = true;
    }
    let (delta, base) = (&lists.delta, &lists.complete);
    let is_over = text.is_none() || delta.seen != lists.revocations || call.now.seconds() >= delta.next;
    if which == CrlKind::Delta && (is_over || lists.base != base.number || is_forced) {
        let (list, made) = build(call, &authority, id, issuer, &lists, CrlKind::Delta).await?;
        (lists.number, lists.base, lists.delta) = (list.number, lists.complete.number, list);
        text = Some(made);
        is_changed = true;
    }
    if is_changed {
        json::put(call.txn, &path, &lists);
    }
    text.ok_or_else(|| Error::Internal("the CRL was not built".into()))
}

/// Rebuilds an issuer's complete CRL after a revocation, if that costs little. Every node then serves it without a commit.
/// A burst of revocations builds one CRL a second, because each of its conflicts would repeat the signature.
pub(super) async fn rebuild_if_short(call: &mut Call<'_>, authority: &Authority, id: &str) -> Result<()> {
    if authority.crl.auto_rebuild
        || load_lists(call, &authority.crl_id(id)?).await?.complete.next == next_update(authority, call.now).seconds()
        || call.txn.list(REVOKED, "", SHORT_ENTRIES + 1).await?.len() > SHORT_ENTRIES
    {
        return Ok(());
    }
    match load_or_rebuild(call, id, CrlKind::Complete, false).await {
        // The revocation also counts if the issuer is deleted, or cannot sign.
        Ok(_) | Err(Error::Invalid(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn next_update(authority: &Authority, now: UnixTime) -> UnixTime {
    now.plus(holdfast_base::duration::parse(&authority.crl.expiry).unwrap_or(Duration::from_secs(72 * 3600)))
}

async fn load_lists(call: &mut Call<'_>, crl_id: &str) -> Result<IssuerCrls> {
    Ok(json::get(call.txn, &format!("{LISTS}{crl_id}")).await?.unwrap_or_default())
}

/// Content of a CRL, except for its issuer.
pub(super) struct CrlContent {
    pub number: u64,
    /// Number of the complete CRL that a delta CRL extends.
    pub base: Option<u64>,
    pub revoked: Vec<RevokedCert>,
    pub now: UnixTime,
    /// Time when the next CRL is due.
    pub next: UnixTime,
    pub more: Vec<Extension>,
}

/// Builds and signs the next CRL, stores it or keeps it in memory, and returns it with its DER.
async fn build(
    call: &mut Call<'_>,
    authority: &Authority,
    id: &str,
    issuer: &Issuer,
    lists: &IssuerCrls,
    which: CrlKind,
) -> Result<(CrlInfo, Vec<u8>)> {
    // Certificates still have the URL of a retired issuer's CRL.
    let (id, issuer) = authority.crl_signer(id)?.unwrap_or((id, issuer));
    let (own, settings, now) = (authority.crl_id(id)?, &authority.crl, call.now);
    let (base, after) = match which {
        CrlKind::Complete => (None, 0),
        CrlKind::Delta => (Some(lists.complete.number), lists.complete.seen),
    };
    let number = lists.number + 1;
    let inputs = format!("{id} {settings:?} {base:?} {after}");
    let memory = which.cache_slot(call, &own);
    let mut built = memory.lock().await;
    // A request that runs again after a conflict with a revocation keeps its CRL, which has all revocations from before
    // the request. Otherwise, frequent revocations would let no long CRL be committed.
    let is_own = |built: &CachedCrl| !built.request.is_empty() && built.request == call.request.id;
    let is_current =
        |built: &CachedCrl| (built.list.seen == lists.revocations || is_own(built)) && now.seconds() < built.list.next;
    if let Some(built) =
        built.as_ref().filter(|built| built.list.number == number && built.inputs == inputs && is_current(built))
    {
        call.txn.delete(&which.storage_key(&own));
        return Ok((built.list.clone(), built.der.clone()));
    }
    *built = None;
    let revoked = if settings.disable { Vec::new() } else { load_entries(call.txn, authority, &own, after).await? };
    if usize::try_from(settings.max_crl_entries).is_ok_and(|most| revoked.len() > most) {
        tracing::warn!(
            mount = call.mount,
            entries = revoked.len(),
            "the CRL has more entries than max_crl_entries: serving all of them. Run tidy, or raise the setting"
        );
    }
    let next = next_update(authority, now);
    let mut signed = Ok(Vec::new());
    call.offload.run_on_this_thread(revoked.len() > 1000, || {
        signed = sign(authority, id, issuer, CrlContent { number, base, revoked, now, next, more: Vec::new() });
    });
    let der = signed?;
    let mut list = CrlInfo {
        number,
        next: next.seconds(),
        seen: lists.revocations,
        hash: String::new(),
        is_disabled: settings.disable,
    };
    if der.len() <= STORED_BYTES_MAX {
        call.txn.put(&which.storage_key(&own), &der);
    } else {
        call.txn.delete(&which.storage_key(&own));
        list.hash = blake3::hash(&der).to_string();
        *built = Some(CachedCrl { list: list.clone(), der: der.clone(), inputs, request: call.request.id.clone() });
    }
    Ok((list, der))
}

/// Signs a CRL and returns it in DER.
///
/// # Errors
/// If the issuer has no key here, or may not sign CRLs.
pub(super) fn sign(authority: &Authority, id: &str, issuer: &Issuer, content: CrlContent) -> Result<Vec<u8>> {
    let CrlContent { number, base, revoked, now, next, more } = content;
    // `vault pki health-check` ignores issuers whose error has the first three words.
    let missing = || Error::invalid(format!("unable to find the private key of the issuer {id}, which signs its CRL"));
    let key = authority.keys.get(&issuer.key).ok_or_else(missing)?;
    if !issuer.allows_usage("crl-signing") {
        return Err(Error::invalid(format!("the issuer {id} may not sign CRLs: its usage lacks crl-signing")));
    }
    let own = issuer.certificate()?.tbs_certificate;
    let form = issuer.crl_signature_form();
    let signature = key.pair.algorithm(form)?;
    let key_id =
        AuthorityKeyIdentifier { key_identifier: Some(encode_octets(&subject_key_id(&own))?), ..Default::default() };
    let counted = |number: u64| Uint::new(&number.to_be_bytes()).map_err(encoding_error);
    let mut extensions =
        vec![encode_extension(&key_id, false)?, encode_extension(&CrlNumber(counted(number)?), false)?];
    if let Some(base) = base {
        extensions.push(encode_extension(&BaseCrlNumber(counted(base)?), true)?);
    }
    extensions.extend(more);
    let tbs_cert_list = TbsCertList {
        version: x509_cert::Version::V2,
        signature,
        issuer: own.subject,
        this_update: encode_time(now)?,
        next_update: Some(encode_time(next)?),
        revoked_certificates: (!revoked.is_empty()).then_some(revoked),
        crl_extensions: Some(extensions),
    };
    encoded::sign(&tbs_cert_list, &[(CRL_ISSUER, &issuer.encoded_certificate()?.subject()?)], &key.pair, form)
}

/// Returns the revocations of an issuer, without the first `after`. `issuer` is the same id as in [`add_revocation`]. The records do
/// not join the read set: the caller has read [`IssuerCrls`], which each revocation changes.
async fn load_entries(
    txn: &mut dyn MountTxn,
    authority: &Authority,
    issuer: &str,
    after: u64,
) -> Result<Vec<RevokedCert>> {
    let (mut entries, mut last) = (Vec::new(), String::new());
    loop {
        let page = txn.records(REVOKED, &last, limits::LIST_PAGE).await?;
        for (serial, stored) in &page {
            let revoked: Revocation = json::decode(REVOKED, stored)?;
            // The count of a revocation under a deleted issuer's id is not comparable, so every CRL has it.
            let is_old = revoked.issuer == issuer && revoked.count <= after;
            if is_old || crl_id_of_revocation(txn, authority, serial, &revoked).await? != issuer {
                continue;
            }
            let bytes = hex::decode(serial.replace(':', ""))
                .map_err(|_| Error::Internal("the serial number of a revoked certificate is invalid".into()))?;
            entries.push(RevokedCert {
                serial_number: SerialNumber::new(&bytes).map_err(encoding_error)?,
                revocation_date: encode_time(revoked.time)?,
                crl_entry_extensions: None,
            });
        }
        // Revocations have no limit while CRLs are disabled. Those of issuers never have one.
        if entries.len() > limits::PKI_REVOKED + limits::PKI_ISSUERS {
            return Err(Error::invalid("too many revoked certificates for a CRL: run tidy, or use OCSP"));
        }
        match page.into_iter().nth(limits::LIST_PAGE - 1) {
            Some((serial, _)) => last = serial,
            None => return Ok(entries),
        }
    }
}

/// Returns whether the issuer signed the certificate.
pub(super) fn is_issued_by(certificate: &OriginalDer<Certificate>, issuer: &Issuer) -> Result<bool> {
    let own = issuer.certificate()?.tbs_certificate;
    let text = encoded::signed_part(certificate.der())?;
    let (algorithm, signature) = (certificate.signature_algorithm.oid, certificate.signature.raw_bytes());
    let is_signed = || key_pair::is_signed(&own.subject_public_key_info, algorithm, text, signature);
    Ok(certificate.tbs_certificate.issuer == own.subject && is_signed())
}

/// Removes a page of the certificates or revocations that expired more than `buffer` ago. Returns the number removed,
/// and the start of the next page.
pub(super) async fn tidy(
    call: &mut Call<'_>,
    root: &str,
    after: &str,
    buffer: Duration,
) -> Result<(usize, Option<String>)> {
    #[derive(Deserialize)]
    struct ExpiryField {
        not_after: i64,
    }
    let serials = call.txn.list(root, after, call.limits.tidy_page).await?;
    let before = call.now.seconds().saturating_sub(i64::try_from(buffer.as_secs()).unwrap_or(i64::MAX));
    let mut removed = 0;
    for serial in &serials {
        let path = format!("{root}{serial}");
        if json::get::<ExpiryField>(call.txn, &path).await?.is_some_and(|stored| stored.not_after < before) {
            call.txn.delete(&path);
            removed += 1;
        }
    }
    Ok((removed, serials.into_iter().nth(call.limits.tidy_page - 1)))
}

/// Storage prefix of the revocations.
pub(super) const REVOKED: &str = "revoked/";
pub(super) const LISTS: &str = "crls/";
pub(super) const TEXTS: &str = "crl-texts/";
