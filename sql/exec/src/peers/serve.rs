//! Answers the requests of other nodes' SQL layers.

use bytes::Bytes;
use pontoon_base::error::SqlError;
use pontoon_kv::Timestamp;

use super::sessions::{BackendsRequest, LocalSessions, SchemaNotice};
use super::wire::{DONE, PeerRequest, Reply, decode, encode};
use crate::context::NodeResources;

/// Handles a request. Fails only if that cannot be decoded, the reply cannot be encoded, or the node is starting.
pub async fn answer(
    request: &[u8],
    resources: &NodeResources,
    sessions: &impl LocalSessions,
) -> Result<Bytes, SqlError> {
    let reply = match decode(request)? {
        PeerRequest::Stage(request) => {
            match resources.task_registry()?.answer_peer(request).await {
                Ok(reply) => Reply::Stage(reply),
                Err(error) => Reply::Failed(error.into()),
            }
        }
        PeerRequest::Job(request) => match sessions.answer_job(request).await {
            Ok(reply) => Reply::Job(reply),
            Err(error) => Reply::Failed(error.into()),
        },
        PeerRequest::Sessions(request) => Reply::Sessions(sessions.count(request)),
        PeerRequest::Backends(request) => Reply::Backends(sessions.backends(request)),
        PeerRequest::Statistics(request) => Reply::Statistics(sessions.statistics(request)),
        PeerRequest::Traffic => Reply::Traffic(sessions.traffic()),
        PeerRequest::Conflicts => Reply::Conflicts(sessions.conflicts()),
        PeerRequest::ForgetSequence(request) => {
            sessions.forget_sequence(request);
            DONE
        }
        PeerRequest::ReturnSequence(request) => match sessions.return_sequence(request).await {
            Ok(()) => DONE,
            Err(error) => Reply::Failed(error.into()),
        },
        PeerRequest::ContendedTables(request) => {
            sessions
                .receive(SchemaNotice::Contended(Timestamp::ZERO, request))
                .await;
            DONE
        }
        PeerRequest::Schema(notice) => {
            sessions.receive(notice).await;
            DONE
        }
        PeerRequest::BackendsWithLogins(request) => {
            let all = sessions.backends(request).into_iter();
            Reply::BackendsWithLogins(
                all.map(|one| (one.role, one.encryption.clone(), one))
                    .collect(),
            )
        }
        PeerRequest::Progress => {
            let all = sessions.backends(BackendsRequest::default()).into_iter();
            Reply::Progress(
                all.filter_map(|one| Some((one.pid, one.activity.progress?)))
                    .collect(),
            )
        }
        // The sender then runs its query alone.
        PeerRequest::Open
        | PeerRequest::Next
        | PeerRequest::Close
        | PeerRequest::NextOfPartition
        | PeerRequest::ClosePartition
        | PeerRequest::RenewLease
        | PeerRequest::Finish
        | PeerRequest::IsAggregateSmall => {
            Reply::Refused("the nodes run different releases".into())
        }
    };
    encode(&reply)
}
