//! Changes of the mode that operators ask for, except those of a switch. Each is one command.

use serde::{Deserialize, Serialize};

use super::Replication;
use super::activation::{ActivationToken, HandedKey};
use super::messages::EVIDENCE_VERSION;
use super::records::{self, Primary};
use super::seals::NEEDS_KMS;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::Record;
use holdfast_base::records::schema;
use holdfast_base::runtime::delay::hold_point;
use holdfast_raft::command::{CommandBody, Write};
use holdfast_raft::sites::{Mode, ModeChange, ModeTransition};
use holdfast_raft::state::Site;

/// Name of the [`PrimaryAddress`] record.
pub(super) const ENTRANCE: &[u8] = b"entrance";

/// On a primary: `host:port` of a load balancer in front of its cluster ports, for activation tokens.
#[derive(Serialize, Deserialize)]
pub(super) struct PrimaryAddress(pub String);

impl Record for PrimaryAddress {
    const NAME: &'static str = "record of the primary's cluster address";
}

pub(super) fn read_primary_address(site: &Site) -> Result<Option<String>> {
    Ok(site.record(ENTRANCE)?.map(|PrimaryAddress(address)| address))
}

impl Replication {
    /// Makes this cluster the primary of a new set.
    pub async fn enable_primary(&self, entrance: Option<String>) -> Result<()> {
        let site = self.site();
        self.expect_mode(&site, Mode::Disabled)?;
        let writes = entrance.map(|address| records::put(ENTRANCE, &PrimaryAddress(address))).into_iter().collect();
        self.commit_mode_change(&site, ModeTransition::Enable { set: self.runtime.entropy.uuid() }, writes).await
    }

    /// Leaves the set. The cluster, which has this mode now, then serves the data that it has.
    pub async fn disable(&self, mode: Mode) -> Result<()> {
        let site = self.site();
        self.expect_mode(&site, mode)?;
        if let Some(reason) = self.role_inputs(&site, &self.own_view(), true)?.version_obstacle() {
            return Err(Error::invalid(format!("this secondary cannot serve its copy: {reason}")));
        }
        self.commit_mode_change(&site, ModeTransition::Disable, records::delete_matching(&site, |_| true)).await
    }

    /// Makes this cluster, which has this mode now, a secondary of the token's primary.
    pub async fn join_as_secondary(&self, unsealed: &UnsealedKeys, mode: Mode, token: &str) -> Result<()> {
        let (site, token) = (self.site(), ActivationToken::parse(token)?);
        self.expect_mode(&site, mode)?;
        if token.primary.cluster_id == unsealed.secrets.cluster.cluster_id {
            return Err(Error::field("token", "this cluster has made the token itself: use it at the other site"));
        }
        let lacks_kms = token.has_kms && !self.node.has_auto_seal().await?;
        if lacks_kms && !site.standing.has_copy {
            return Err(Error::invalid(NEEDS_KMS));
        }
        let (welcome, HandedKey { root, voucher }) = self.redeem_token(unsealed, &token).await?;
        // Until the turn a copy from the present primary could replace the keyring.
        let _keys_stay = self.keys_stay.lock().await;
        let (now, keyring) = (self.site(), self.node.require_unsealed().await?.keyring);
        self.expect_mode(&now, mode)?;
        let is_same_set = now.standing.set == welcome.set;
        let mut primary =
            Primary { peer: token.primary, name: token.name, entrance: token.entrance, version: 0, own_reign: None };
        // After a rekey, the copy asks for the root key. On this disk, the old keys would decrypt it.
        let has_same_root = self.has_root_key(&root).await?
            || is_same_set
                && now.standing.has_copy
                && self.new_primary_has_own_keys(primary.with_all_addresses()).await?;
        let keeps_copy = now.standing.has_copy && is_same_set && has_same_root;
        // Until the first copy from that primary, `disable` would serve the present one without a check.
        if let Some(reason) = self.role_inputs(&now, &self.own_view(), true)?.version_obstacle().filter(|_| !keeps_copy)
        {
            return Err(Error::invalid(format!("this secondary cannot change to a primary with other data: {reason}")));
        }
        // The operation tokens from shares end too: the holders of the new primary's shares have not created them.
        let joined = records::predecessor_name(&primary.peer.cluster_id);
        let keeps_predecessor = |name: &[u8]| is_same_set && name.starts_with(records::PREDECESSORS) && name != joined;
        let stays = |name: &[u8]| keeps_predecessor(name) || keeps_copy && name == records::NEW_SHARES;
        let mut writes = records::delete_matching(&now, |name| !stays(name));
        if let Some(predecessor) = records::last_predecessor(&now)
            && let name = records::predecessor_name(&predecessor.peer.cluster_id)
            && keeps_predecessor(&name)
        {
            writes.push(records::put(&name, &predecessor));
        }
        if !has_same_root {
            if lacks_kms {
                return Err(Error::invalid(NEEDS_KMS));
            }
            // The copy retires this site's keys, and they would decrypt a stored root key on any image of the disk.
            let voucher = voucher.filter(|_| welcome.version.min(self.raft.cluster_version()) >= EVIDENCE_VERSION);
            let (stored, entropy) = (voucher.as_ref().map_or(&root, |voucher| &voucher.key), &self.runtime.entropy);
            writes.push(records::put(schema::HANDED_ROOT_KEY, &stored.wrap_under(&keyring, entropy)));
            if let Some(voucher) = voucher {
                writes.push(records::put(records::VOUCHER, &voucher.record));
                self.state.keep_offered_root_key(root.wrap_under(&keyring, entropy));
            }
        }
        let earlier = records::last_primary(&now)?.filter(|_| keeps_copy);
        primary.own_reign = match (now.standing.source, now.standing.followed) {
            (Some(source), _) => is_same_set.then_some(source.start.position.reign),
            (None, None) => earlier.as_ref().and_then(|earlier| earlier.own_reign),
            (None, Some(_)) => None,
        };
        primary.version = welcome.version.max(earlier.map_or(0, |earlier| earlier.version));
        writes.push(records::put(records::PRIMARY, &primary));
        self.commit_mode_change(
            &now,
            ModeTransition::Join { set: welcome.set, reign: welcome.reign, has_same_root },
            writes,
        )
        .await
    }

    /// Makes this secondary forget its primary. It keeps its copy, and all that it knows about the copy.
    pub async fn forget_primary(&self) -> Result<()> {
        let site = self.site();
        self.expect_mode(&site, Mode::Secondary)?;
        let mut writes =
            records::delete_matching(&site, |name| name == records::FORMER || name.starts_with(records::PREDECESSORS));
        writes
            .extend(records::primary(&site)?.map(|primary| records::put(records::PRIMARY, &primary.into_forgotten())));
        self.commit_mode_change(&site, ModeTransition::Demote { reign: site.standing.reign }, writes).await
    }

    /// Replaces the addresses at which this secondary looks for its primary.
    pub async fn set_primary_addresses(&self, addresses: Vec<String>) -> Result<()> {
        let site = self.site();
        self.expect_mode(&site, Mode::Secondary)?;
        let none =
            || Error::field("update_primary_addrs", "this secondary has no primary yet: send an activation token");
        let mut primary = records::primary(&site)?.ok_or_else(none)?;
        (primary.entrance, primary.peer.addresses) = (addresses.first().cloned(), addresses);
        self.commit_if_same_mode(&site, vec![records::put(records::PRIMARY, &primary)]).await
    }

    /// # Errors
    /// 400 if the cluster has another mode.
    pub(super) fn expect_mode(&self, site: &Site, expected: Mode) -> Result<()> {
        match (site.standing.mode, expected) {
            (mode, _) if mode == expected => Ok(()),
            (mode, Mode::Disabled) => Err(Error::invalid(format!("this cluster is already a DR {}", mode.name()))),
            _ => Err(Error::invalid(format!("this cluster is not a DR {}", expected.name()))),
        }
    }

    /// Commits a change of the mode, unless there was another since `site` was read.
    pub(super) async fn commit_mode_change(
        &self,
        site: &Site,
        change: ModeTransition,
        writes: Vec<Write>,
    ) -> Result<()> {
        let turn = ModeChange { epoch: site.epoch, turn: site.standing.turn, change, writes };
        hold_point("mode-change").await;
        self.state.propose(CommandBody::Turn(Box::new(turn))).await?;
        let standing = self.site().standing;
        tracing::warn!(mode = standing.mode.name(), reign = standing.reign, "replication: the mode was set");
        Ok(())
    }
}
