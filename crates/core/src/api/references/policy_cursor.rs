//! Reads the policies of a namespace that may have rules on some topics.

use std::collections::btree_set;

use crate::Core;
use crate::api::identity::records::RecordCursor;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::policies::{self, StoredPolicy};
use holdfast_node::state::policy_references::{self, Topic};
use holdfast_raft::barrier::BarrierTxn;

/// The reads stay out of the request's transaction, so that a concurrent write of a policy does not delay it.
pub(super) enum PolicyCursor<'a> {
    Indexed(Box<BarrierTxn>, btree_set::IntoIter<String>),
    All(Box<RecordCursor<'a>>),
}

impl<'a> PolicyCursor<'a> {
    pub async fn new(
        core: &'a Core,
        unsealed: &'a UnsealedKeys,
        namespace: NamespaceId,
        topics: &[Topic<'_>],
    ) -> Result<PolicyCursor<'a>> {
        let mut reads = Box::new(core.state.begin_in(unsealed, namespace));
        Ok(match policy_references::find_names(&mut reads, topics).await? {
            Some(names) => PolicyCursor::Indexed(reads, names.into_iter()),
            None => {
                PolicyCursor::All(Box::new(RecordCursor::in_namespace(core, unsealed, namespace, Kind::Policy, "")?))
            }
        })
    }

    pub async fn next(&mut self) -> Result<Option<StoredPolicy>> {
        match self {
            PolicyCursor::All(records) => records.next().await,
            PolicyCursor::Indexed(reads, names) => {
                for name in names {
                    let key = policies::key(&name);
                    if let Some(stored) = reads.get_untracked(&key).await? {
                        return Ok(Some(codec::decode(&key, &stored)?));
                    }
                }
                Ok(None)
            }
        }
    }
}
