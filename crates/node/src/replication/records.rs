//! A cluster's records about other sites, under `Kind::Replication`. The records are plain, because sealed nodes
//! replicate too.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::role::ReignReport;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_raft::command::Write;
use holdfast_raft::grant::{PublicKey, SignatureBytes};
use holdfast_raft::sites::{Mode, Position};
use holdfast_raft::state::Site;

/// Prefix of the names of [`Secondary`] records. The operator's name for the secondary follows.
pub(super) const SECONDARIES: &[u8] = b"secondary/";

/// Name of the [`Primary`] record.
pub(super) const PRIMARY: &[u8] = b"primary";

/// Name of the [`FormerPrimary`] record.
pub(super) const FORMER: &[u8] = b"former-primary";

/// Prefix of the names of [`Predecessor`] records. The id of the cluster follows.
pub(super) const PREDECESSORS: &[u8] = b"predecessor/";

/// Name of the [`PromotionClaim`] record of a promoted cluster.
pub(super) const CLAIM: &[u8] = b"claim";

/// Name of the [`ReignReport`] record of a secondary whose primary has reported a demotion or a later reign.
pub(super) const NEWS: &[u8] = b"news";

/// Name of the [`PendingShares`] record.
pub(super) const NEW_SHARES: &[u8] = b"new-shares";

/// Name of the primary's record of a [`Voucher`](super::activation::Voucher).
pub(super) const VOUCHER: &[u8] = b"voucher";

/// Name of the [`LostWrites`] record.
pub(super) const LOST_WRITES: &[u8] = b"lost-writes";

/// On a secondary: the position of its primary when that was found to lack writes which this site has. The evidence
/// vanishes when the primary's log moves on, so it is stored. Each change of the mode or the primary deletes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LostWrites(pub Position);

impl Record for LostWrites {
    const NAME: &'static str = "record of the primary's lost writes";
}

impl Record for ReignReport {
    const NAME: &'static str = "record of the primary's last report";
}

/// On a secondary without a KMS: the records of its primary's seal, whose shares it cannot take until it has a KMS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingShares(pub Vec<(Bytes, Bytes)>);

impl Record for PendingShares {
    const NAME: &'static str = "record of the primary's new shares";
}

/// Another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PeerCluster {
    pub cluster_id: String,
    /// Public halves of its cluster key, which signs the grants of its nodes.
    pub keys: Vec<PublicKey>,
    /// `host:port` of its members' cluster ports, in the order in which they are tried.
    pub addresses: Vec<String>,
    /// API address of one member, for people.
    pub api_address: String,
}

/// On a primary: an activation token, and the cluster that has redeemed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Secondary {
    /// The token's secret, encrypted by the keyring.
    pub secret: Bytes,
    /// End of the token's validity.
    pub expires: UnixTime,
    pub peer: Option<PeerCluster>,
}

impl Record for Secondary {
    const NAME: &'static str = "record of a secondary";
}

/// On a secondary: the cluster that it follows. The record of a forgotten primary has neither keys nor addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Primary {
    pub peer: PeerCluster,
    /// The primary's name for this secondary.
    pub name: String,
    /// The address that an operator has named, such as a load balancer's. It stays when the members change.
    pub entrance: Option<String>,
    /// The primary's cluster version. Its records may need it.
    pub version: u32,
    /// The reign in which this cluster was the primary itself, right before it began to follow.
    pub own_reign: Option<u64>,
}

impl Record for Primary {
    const NAME: &'static str = "record of the primary";
}

impl Primary {
    /// Returns the record that remains of a forgotten primary. The copy still needs its version.
    pub fn into_forgotten(self) -> Primary {
        let peer = PeerCluster { keys: Vec::new(), addresses: Vec::new(), ..self.peer };
        Primary { peer, entrance: None, ..self }
    }

    pub fn is_forgotten(&self) -> bool {
        self.peer.keys.is_empty()
    }

    /// Returns the primary with all addresses at which it may be reached.
    pub fn with_all_addresses(&self) -> PeerCluster {
        let others = self.peer.addresses.iter().filter(|address| Some(*address) != self.entrance.as_ref());
        PeerCluster { addresses: self.entrance.iter().chain(others).cloned().collect(), ..self.peer.clone() }
    }
}

/// On a promoted cluster: the primary before it, until that becomes its secondary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerPrimary {
    pub peer: PeerCluster,
}

impl Record for FormerPrimary {
    const NAME: &'static str = "record of the former primary";
}

/// A former primary that had not become this cluster's secondary when this cluster began to follow a third one. It may
/// return and serve, and the third cluster does not know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Predecessor {
    pub peer: PeerCluster,
    /// The claim with which this cluster has replaced it.
    pub claim: PromotionClaim,
}

impl Record for Predecessor {
    const NAME: &'static str = "record of a replaced primary";
}

/// Proof that a cluster was promoted, signed by its cluster key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PromotionClaim {
    pub reign: u64,
    signature: SignatureBytes,
}

impl Record for PromotionClaim {
    const NAME: &'static str = "proof of the promotion";
}

impl PromotionClaim {
    pub fn sign(key: &ed25519_dalek::SigningKey, set: &str, reign: u64) -> PromotionClaim {
        PromotionClaim { reign, signature: SignatureBytes::sign(key, &PromotionClaim::signed_bytes(set, reign)) }
    }

    pub fn is_signed_by(&self, peer: &PeerCluster, set: &str) -> bool {
        peer.keys.iter().any(|key| self.signature.verify(key, &PromotionClaim::signed_bytes(set, self.reign)))
    }

    fn signed_bytes(set: &str, reign: u64) -> Vec<u8> {
        [b"holdfast promotion\0".as_slice(), &reign.to_be_bytes(), set.as_bytes()].concat()
    }
}

pub(super) fn key(name: &[u8]) -> Bytes {
    schema::key(Kind::Replication, name)
}

pub(super) fn secondary_key(name: &str) -> Bytes {
    key(&[SECONDARIES, name.as_bytes()].concat())
}

pub(super) fn predecessor_name(cluster_id: &str) -> Vec<u8> {
    [PREDECESSORS, cluster_id.as_bytes()].concat()
}

pub(super) fn put(name: &[u8], record: &impl Record) -> Write {
    Write::Put { key: key(name), value: codec::encode(record) }
}

/// Returns the deletions of all records whose names `goes` accepts.
pub(super) fn delete_matching(site: &Site, goes: impl Fn(&[u8]) -> bool) -> Vec<Write> {
    site.names().filter(|name| goes(name)).map(|name| Write::Delete { key: key(name) }).collect()
}

pub(super) fn primary(site: &Site) -> Result<Option<Primary>> {
    Ok(last_primary(site)?.filter(|primary| !primary.is_forgotten()))
}

/// Like [`primary`], but also returns a forgotten one.
pub(super) fn last_primary(site: &Site) -> Result<Option<Primary>> {
    Ok(site.record(PRIMARY)?)
}

pub(super) fn reign_report(site: &Site) -> Option<ReignReport> {
    site.record(NEWS).ok()?
}

pub(super) fn has_lost_writes(site: &Site) -> bool {
    site.names().any(|name| name == LOST_WRITES)
}

pub(super) fn pending_shares(site: &Site) -> Option<PendingShares> {
    site.record(NEW_SHARES).ok()?
}

/// Returns the sites that could be promoted against this one: its secondaries and its former primary.
pub(super) fn rival_sites(site: &Site) -> Vec<PeerCluster> {
    secondary_peers(site).chain(former_primary(site).map(|former| former.peer)).collect()
}

/// Returns the former primary of a demoted site, with the claim that has replaced it.
pub(super) fn last_predecessor(site: &Site) -> Option<Predecessor> {
    let former = former_primary(site).filter(|_| site.standing.mode == Mode::Secondary)?;
    Some(Predecessor { peer: former.peer, claim: promotion_claim(site)? })
}

/// Returns the primaries that this site has replaced before its last demotion, and that do not follow it.
pub(super) fn predecessors(site: &Site) -> Vec<Predecessor> {
    let stored =
        site.names().filter(|name| name.starts_with(PREDECESSORS)).filter_map(|name| site.record(name).ok()?);
    stored.chain(last_predecessor(site)).collect()
}

pub(super) fn former_primary(site: &Site) -> Option<FormerPrimary> {
    site.record(FORMER).ok()?
}

pub(super) fn promotion_claim(site: &Site) -> Option<PromotionClaim> {
    site.record(CLAIM).ok()?
}

/// Returns the secondaries by name. A malformed record admits nobody.
pub(super) fn secondaries(site: &Site) -> impl Iterator<Item = (String, Secondary)> {
    site.names().filter_map(|name| {
        let shown = String::from_utf8_lossy(name.strip_prefix(SECONDARIES)?).into_owned();
        Some((shown, site.record(name).ok()??))
    })
}

/// Returns the clusters that have redeemed an activation token, and were not revoked.
pub(super) fn secondary_peers(site: &Site) -> impl Iterator<Item = PeerCluster> {
    secondaries(site).filter_map(|(_, secondary)| secondary.peer)
}

/// Returns the secondary with this cluster id, unless it was revoked.
pub(super) fn secondary(site: &Site, cluster_id: &str) -> Option<PeerCluster> {
    secondary_peers(site).find(|peer| peer.cluster_id == cluster_id)
}

/// Returns the cluster with this id if it may connect: a secondary, or the former primary.
pub(super) fn admitted_peer(site: &Site, cluster_id: &str) -> Option<PeerCluster> {
    secondary(site, cluster_id)
        .or_else(|| Some(former_primary(site)?.peer).filter(|peer| peer.cluster_id == cluster_id))
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::SigningKey;

    use super::*;

    fn peer(key: [u8; 32]) -> PeerCluster {
        PeerCluster { cluster_id: "c".into(), keys: vec![key], addresses: vec!["h:1".into()], api_address: "a".into() }
    }

    #[test]
    fn golden_bytes() {
        let of_peer = format!("016301{}0103683a310161", "07".repeat(32));
        let secondary = Secondary { secret: Bytes::from_static(b"s"), expires: UnixTime(1), peer: Some(peer([7; 32])) };
        codec::assert_stored_as(&secondary, &format!("0101730201{of_peer}"));
        let primary = Primary { peer: peer([7; 32]), name: "n".into(), entrance: None, version: 3, own_reign: Some(2) };
        codec::assert_stored_as(&primary, &format!("01{of_peer}016e00030102"));
        codec::assert_stored_as(&ReignReport { reign: 2, is_demoted: true }, "010201");
        codec::assert_stored_as(&LostWrites(Position { reign: 1, term: 2, index: 3 }), "01010203");
        codec::assert_stored_as(&PendingShares(vec![("k".into(), "v".into())]), "0101016b0176");
        let claim = PromotionClaim::sign(&SigningKey::from_bytes(&[1; 32]), "set", 2);
        let signature = hex::encode(postcard::to_allocvec(&claim.signature).unwrap());
        codec::assert_stored_as(&Predecessor { peer: peer([7; 32]), claim }, &format!("01{of_peer}02{signature}"));
    }

    #[test]
    fn a_claim_holds_only_for_its_cluster_set_and_reign() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let (claim, own) = (PromotionClaim::sign(&key, "set", 2), peer(key.verifying_key().to_bytes()));
        assert!(claim.is_signed_by(&own, "set"));
        assert!(!claim.is_signed_by(&own, "other") && !claim.is_signed_by(&peer([7; 32]), "set"));
        assert!(!PromotionClaim { reign: 3, ..claim }.is_signed_by(&own, "set"));
    }
}
