//! Marks the passwords of static roles that a restore in place has rewound. Their services have later ones, so the roles
//! withhold them until their next rotation. The restore starts none, because its undo would then lack the new password.

use bytes::Bytes;

use crate::Node;
use crate::mounts::table::MountClass;
use crate::namespace::keys;
use holdfast_backend::json;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::static_password::{STATIC_PASSWORDS, StaticPassword};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;

/// Number of roles in one commit.
const PAGE: usize = 100;

/// Attempts for one commit. Only a request for one of its roles can make it conflict.
const ATTEMPTS: usize = 5;

/// The stored key of each static role's password, and the time of its last known rotation.
#[derive(Default)]
pub struct LatestRotations(Vec<(Bytes, UnixTime)>);

impl Node {
    /// Call this before a restore. A failure is only logged, because the restore may be the remedy for an unreadable state.
    pub async fn latest_rotations(&self) -> LatestRotations {
        self.find_latest_rotations().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "could not read the static roles before a restore: rotate them afterwards");
            LatestRotations::default()
        })
    }

    /// Call this after the restore.
    pub async fn mark_rewound_passwords(&self, latest: &LatestRotations) {
        for page in latest.0.chunks(PAGE) {
            let mut marked = Err(Error::Conflict);
            for _ in 0..ATTEMPTS {
                if marked == Err(Error::Conflict) {
                    marked = self.mark_rewound_page(page).await;
                }
            }
            if let Err(error) = marked {
                tracing::warn!(%error, "could not mark the passwords that a restore has rewound: rotate the static roles");
                return;
            }
        }
    }

    async fn find_latest_rotations(&self) -> Result<LatestRotations> {
        let (unsealed, state) = (self.require_unsealed().await?, self.raft.state());
        let root = self.mounts.table_of(&unsealed, NamespaceId::ROOT).await?;
        let mut mounts = Vec::from_iter(root.all(MountClass::Secret).map(|it| (it.record.namespace, it.record.uuid)));
        for key in state.all_keys(&keys::mount_prefix()).await? {
            let Some(uuid) = key.last_chunk() else { continue };
            let namespace = self.mounts.namespaces.of_mount(&unsealed, uuid).await?;
            mounts.extend(namespace.map(|namespace| (namespace.number(), *uuid)));
        }
        let mut latest = Vec::new();
        for (namespace, uuid) in mounts {
            let folder = [schema::mount_prefix(namespace, &uuid).as_slice(), STATIC_PASSWORDS.as_bytes()].concat();
            let mut pages = state.pages(&folder);
            while let Some(page) = pages.records().await? {
                for (key, stored) in page {
                    let held: StaticPassword =
                        json::decode(STATIC_PASSWORDS, &unsealed.keyring.open(&key, &stored.value)?)?;
                    if !held.password.is_empty() || held.discarded_rotation.is_some() {
                        latest.push((key, held.discarded_rotation.unwrap_or(held.rotated)));
                    }
                }
            }
        }
        Ok(LatestRotations(latest))
    }

    async fn mark_rewound_page(&self, page: &[(Bytes, UnixTime)]) -> Result<()> {
        let mut txn = self.state.begin_in(&self.require_unsealed().await?, NamespaceId::ROOT);
        for (key, latest) in page {
            let Some(stored) = txn.get(key).await? else { continue };
            let held: StaticPassword = json::decode(STATIC_PASSWORDS, &stored)?;
            if held.discarded_rotation.unwrap_or(held.rotated) < *latest {
                txn.put(key.clone(), &json::encode(&StaticPassword { discarded_rotation: Some(*latest), ..held }));
            }
        }
        self.state.commit(txn).await
    }
}
