//! The server side of a watch: authorizes the caller and streams pages of changes of the cluster's metadata.

use std::sync::Arc;
use std::time::Duration;

use futures::future;
use futures::stream::{self, BoxStream, StreamExt};
use pontoon_kv::cluster::Topic;
use pontoon_kv::{Error, Timestamp};
use tokio::sync::{OwnedSemaphorePermit, TryAcquireError};
use tonic::server::ServerStreamingService;
use tonic::{Status, body::Body, codegen::http, server::Grpc};
use tonic_prost::ProstCodec;

use super::message::{Request, Response};
use crate::certs::Credentials;
use crate::rpc::handshake::decommissioned_status;
use crate::rpc::server::{RpcListener, wait_until_set};
use crate::rpc::socket::{Caller, PeerAuthentication};

/// The service and its one method.
pub(in crate::rpc) const PATH: &str = "/pontoon.Watch/Watch";
/// The maximum request size.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// The interval of empty responses, which advance the revision when nothing changes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Serves watches.
#[derive(Clone)]
pub(in crate::rpc) struct Service(pub(in crate::rpc) Arc<RpcListener>);

/// The state of a watch between pages.
struct WatchCursor {
    rpc_listener: Arc<RpcListener>,
    caller: Option<Caller>,
    topics: Vec<Topic>,
    /// The revision (a commit timestamp) up to which changes have been delivered; 0 requests all current
    /// rows.
    since: Timestamp,
    /// An error has been sent, which ends the stream.
    ended: bool,
    /// Counts against the node's limit on concurrent watches.
    _permit: OwnedSemaphorePermit,
}

impl Service {
    /// Serves one watch.
    pub(in crate::rpc) async fn serve(self, request: http::Request<Body>) -> http::Response<Body> {
        let codec = ProstCodec::<Response, Request>::new();
        let mut grpc = Grpc::new(codec).max_decoding_message_size(REQUEST_BYTES_MAX);
        grpc.server_streaming(self, request).await
    }

    fn begin(&self, request: &tonic::Request<Request>) -> Result<WatchCursor, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        authorize(&self.0, caller)?;
        let Request { topics, since } = request.get_ref();
        let topic = |name: &String| {
            let unknown = || Status::invalid_argument(format!("{name} cannot be watched"));
            Topic::from_name(name).ok_or_else(unknown)
        };
        let topics: Vec<_> = topics.iter().map(topic).collect::<Result<_, _>>()?;
        let watchers = Arc::clone(&self.0.watchers).try_acquire_owned();
        let permit = watchers.map_err(|error| match error {
            TryAcquireError::NoPermits => {
                Status::resource_exhausted("too many watches on this node: use another")
            }
            TryAcquireError::Closed => Status::unavailable("the node is shutting down"),
        })?;
        Ok(WatchCursor {
            rpc_listener: Arc::clone(&self.0),
            caller,
            topics: match topics.is_empty() {
                true => Topic::ALL.to_vec(),
                false => topics,
            },
            since: Timestamp(*since),
            ended: false,
            _permit: permit,
        })
    }
}

/// Authorizes a watch: a secure cluster requires the certificate of one of its current nodes.
fn authorize(rpc_listener: &RpcListener, caller: Option<Caller>) -> Result<(), Status> {
    if let Credentials::Insecure = rpc_listener.network.identity().credentials() {
        return Ok(());
    }
    match caller.map_or(PeerAuthentication::Plain, |caller| caller.proof) {
        PeerAuthentication::Node(name)
            if name.cluster != rpc_listener.network.identity().cluster() =>
        {
            Err(Status::permission_denied(
                "the caller's certificate belongs to another cluster",
            ))
        }
        PeerAuthentication::Node(name) if rpc_listener.network.view_cache().is_gone(name.node) => {
            Err(decommissioned_status(name.node))
        }
        PeerAuthentication::Node(_) => Ok(()),
        PeerAuthentication::NoCertificate | PeerAuthentication::Plain => Err(
            Status::unauthenticated("the caller has no certificate of this cluster"),
        ),
    }
}

impl WatchCursor {
    async fn next(mut self) -> Option<(Result<Response, Status>, Self)> {
        if self.ended {
            return None;
        }
        let response = tokio::select! {
            response = self.ask() => response,
            () = wait_until_set(self.rpc_listener.shutdown.clone()) => {
                Err(Status::unavailable("the node is shutting down: use another"))
            }
        };
        match &response {
            Ok(response) => self.since = Timestamp(response.revision),
            Err(_) => self.ended = true,
        }
        Some((response, self))
    }

    /// Fetches the next page, waiting up to [`PROGRESS_INTERVAL`] for a change.
    async fn ask(&self) -> Result<Response, Status> {
        // The caller may have been decommissioned since the last page.
        authorize(&self.rpc_listener, self.caller)?;
        let handler = &self.rpc_listener.handler;
        let watched = handler.watch(self.topics.clone(), self.since, PROGRESS_INTERVAL);
        let watched = watched.await.and_then(Response::try_from);
        watched.map_err(|error| match error {
            Error::Unavailable { .. } => Status::unavailable(error.to_string()),
            error => Status::internal(error.to_string()),
        })
    }
}

impl ServerStreamingService<Request> for Service {
    type Response = Response;
    type ResponseStream = BoxStream<'static, Result<Response, Status>>;
    type Future = future::Ready<Result<tonic::Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: tonic::Request<Request>) -> Self::Future {
        let begun = self.begin(&request);
        future::ready(begun.map(|cursor| {
            let pages = stream::unfold(cursor, WatchCursor::next);
            tonic::Response::new(pages.boxed())
        }))
    }
}
