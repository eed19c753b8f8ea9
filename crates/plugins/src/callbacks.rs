//! Answers the calls of a plugin to its host: for its storage, and for facts about the server.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tonic::Status;

use crate::process::{Process, Tasks, VAULT_VERSION};
use crate::request::nanos;
use crate::storage::Storage;
use crate::wire::backend::{
    Alias, BrokerAddress, ClusterReply, Entity, EntityReply, Entry, EntryMessage, EnvironmentReply, Group, GroupsReply,
    ListPage, ListReply,
};
use crate::wire::grpc::{self, ServerRequest, ServerResponse, reply};
use crate::wire::{Number, Text};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::passwords;
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::net::SocketFile;
use holdfast_node::identity::store;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_raft::barrier::BarrierTxn;

/// The number by which the plugin finds the socket of the callbacks.
pub(crate) const BROKER_ID: u32 = 1;

/// Vault's bits for "neither kind of replication is on". A DR secondary runs no plugin.
const NO_REPLICATION: i64 = 12288;

const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);

pub(crate) struct Callbacks {
    pub storage: Storage,
    /// As it was at the start.
    pub mount: Mount,
}

impl Callbacks {
    /// Serves the calls as long as the process runs.
    pub fn listen(self: Arc<Self>, process: &mut Process) -> std::io::Result<()> {
        let path = process.folder.join("host");
        let address = BrokerAddress { id: BROKER_ID, network: "unix".into(), address: path.display().to_string() };
        let (listener, tls) = (process.net.listen_unix(&SocketFile::private(path))?, process.tls.clone());
        process.tasks.spawn(async move {
            let mut connections = Tasks::default();
            loop {
                let Ok((stream, _)) = listener.accept().await else {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let (tls, callbacks) = (tls.clone(), Arc::clone(&self));
                connections.spawn(async move {
                    if let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_DEADLINE, tls.accept(stream)).await {
                        grpc::serve(stream, move |request| Arc::clone(&callbacks).answer(request)).await;
                    }
                });
            }
        });
        let channel = process.client.channel.clone();
        process.tasks.spawn(async move {
            let announcements = stream::iter([address]).chain(stream::pending());
            let replies = channel.stream::<_, ()>("/plugin.GRPCBroker/StartStream", announcements).await;
            stream::iter(replies).flatten().count().await
        });
        Ok(())
    }

    async fn answer(self: Arc<Self>, request: ServerRequest) -> ServerResponse {
        let (this, storage, uri) = (&*self, &self.storage, request.uri().clone());
        let constant = |request, number| reply(request, move |()| async move { Ok(Number { number }) });
        match uri.path() {
            "/pb.Storage/Get" => {
                reply(request, |Text { text: key }| async move {
                    let found = storage.get(&key).await;
                    let error = error_text(&found);
                    Ok(EntryMessage { entry: found.ok().flatten().map(|value| Entry { key, value }), error })
                })
                .await
            }
            "/pb.Storage/Put" => {
                reply(request, |EntryMessage { entry, .. }| async move {
                    let Entry { key, value } = entry.unwrap_or_default();
                    Ok(Text { text: error_text(&storage.write(&key, Some(&value)).await) })
                })
                .await
            }
            "/pb.Storage/Delete" => {
                reply(request, |Text { text }| async move {
                    Ok(Text { text: error_text(&storage.write(&text, None).await) })
                })
                .await
            }
            "/pb.Storage/List" => {
                reply(request, |Text { text }| this.list(ListPage { prefix: text, ..ListPage::default() })).await
            }
            "/pb.Storage/ListPage" => reply(request, |page| this.list(page)).await,
            "/pb.SystemView/DefaultLeaseTTL" => reply(request, |()| this.ttl(|bounds| bounds.default)).await,
            "/pb.SystemView/MaxLeaseTTL" => reply(request, |()| this.ttl(|bounds| bounds.max)).await,
            "/pb.SystemView/ReplicationState" => constant(request, NO_REPLICATION).await,
            "/pb.SystemView/LocalMount" => constant(request, this.mount.local.into()).await,
            "/pb.SystemView/Tainted"
            | "/pb.SystemView/CachingDisabled"
            | "/pb.SystemView/MlockEnabled"
            | "/pb.Storage/IsTransactional"
            | "/pb.Events/SendEvent"
            | "/pb.Observations/RecordObservation" => constant(request, 0).await,
            "/pb.SystemView/PluginEnv" => {
                reply(request, |()| async {
                    Ok(EnvironmentReply { version: Some(Text { text: VAULT_VERSION.into() }) })
                })
                .await
            }
            "/pb.SystemView/ClusterInfo" => reply(request, |()| with_status(this.cluster())).await,
            "/pb.SystemView/EntityInfo" => reply(request, |Text { text }| with_status(this.entity(text))).await,
            "/pb.SystemView/GroupsForEntity" => reply(request, |Text { text }| with_status(this.groups(text))).await,
            "/pb.SystemView/GeneratePasswordFromPolicy" => {
                reply(request, |Text { text }| with_status(this.password(text))).await
            }
            method => Status::unimplemented(format!("this server does not offer {method} to plugins")).into_http(),
        }
    }

    async fn list(&self, page: ListPage) -> Result<ListReply, Status> {
        let limit = usize::try_from(page.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let keys = self.storage.list(&page.prefix, &page.after, limit).await;
        Ok(ListReply { error: error_text(&keys), keys: keys.unwrap_or_default() })
    }

    async fn ttl(&self, choose: fn(TtlBounds) -> Duration) -> Result<Number, Status> {
        with_status(async {
            let core = &self.storage.core;
            let tuned = core.mounts.mount_by_uuid(&core.node.require_unsealed().await?, &self.mount.uuid).await?;
            Ok(Number { number: nanos(choose(core.mounts.lease_bounds(tuned.as_deref().unwrap_or(&self.mount)))) })
        })
        .await
    }

    async fn cluster(&self) -> Result<ClusterReply> {
        let cluster = &self.storage.core.node.require_unsealed().await?.secrets.cluster;
        Ok(ClusterReply { name: cluster.cluster_name.clone(), id: cluster.cluster_id.clone() })
    }

    async fn begin(&self) -> Result<BarrierTxn> {
        let core = &self.storage.core;
        Ok(core.state.begin_in(&core.node.require_unsealed().await?, NamespaceId::ROOT))
    }

    async fn entity(&self, id: String) -> Result<EntityReply> {
        let Some(entity) = store::entity(&mut self.begin().await?, &id).await? else {
            return Ok(EntityReply::default());
        };
        let core = &self.storage.core;
        let mounts = core.mounts.table_of(&core.node.require_unsealed().await?, NamespaceId::ROOT).await?;
        let aliases = entity.aliases.into_iter().filter_map(|alias| {
            Some(Alias {
                mount_type: mounts.by_accessor(&alias.mount_accessor)?.record.kind.clone(),
                mount_accessor: alias.mount_accessor,
                name: alias.name,
                metadata: alias.metadata,
                id: alias.id,
                namespace_id: "root".into(),
                custom_metadata: alias.custom_metadata,
            })
        });
        let (name, metadata, is_disabled) = (entity.name, entity.metadata, entity.disabled);
        let entity =
            Entity { id, name, aliases: aliases.collect(), metadata, is_disabled, namespace_id: "root".into() };
        Ok(EntityReply { entity: Some(entity) })
    }

    async fn groups(&self, entity_id: String) -> Result<GroupsReply> {
        let (core, mut txn) = (&self.storage.core, self.begin().await?);
        let identity = core.entity_identity(&mut txn, &entity_id).await?;
        let groups = identity.groups.iter().map(|group| &group.record).map(|group| Group {
            id: group.id.clone(),
            name: group.name.clone(),
            metadata: group.metadata.clone(),
            namespace_id: "root".into(),
        });
        Ok(GroupsReply { groups: groups.collect() })
    }

    async fn password(&self, policy: String) -> Result<Text> {
        if policy.is_empty() {
            return Err(Error::invalid("missing password policy name"));
        }
        let (runtime, mut txn) = (&self.storage.core.runtime, self.begin().await?);
        let mut view = MountView::new(&mut txn, self.mount.namespace, &self.mount.uuid);
        Ok(Text { text: passwords::generate_offloaded(&mut view, &policy, &runtime.entropy, &runtime.offload).await? })
    }
}

fn error_text<T>(result: &Result<T>) -> String {
    result.as_ref().err().map(Error::to_string).unwrap_or_default()
}

async fn with_status<T>(work: impl Future<Output = Result<T>>) -> Result<T, Status> {
    work.await.map_err(|error| Status::internal(error.to_string()))
}
