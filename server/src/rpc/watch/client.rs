//! The client that follows changes of the cluster's metadata, for the command line.

use std::time::Duration;

use pontoon_raft::NodeId;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use super::message::{Request, Response};
use super::service::PATH;
use crate::certs::Credentials;
use crate::rpc::link::error_chain;
use crate::rpc::socket;

/// Timeout for opening the watch once connected.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(3);
/// The maximum response size.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Begins a watch at a node, by its address.
///
/// # Errors
/// [`tonic::Code::Unavailable`] when it cannot be reached; another code when it refuses.
pub(crate) async fn watch(
    address: &str,
    credentials: &Credentials,
    request: Request,
) -> Result<Streaming<Response>, Status> {
    // Node id 0 accepts any node at the address.
    let connected = socket::connect(address, NodeId(0), credentials).await;
    let channel = connected.map_err(|failed| Status::unavailable(failed.reason))?;
    let mut client = Grpc::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let opening = async {
        let ready = client.ready().await;
        ready.map_err(|error| Status::unavailable(error_chain(&error)))?;
        let codec = ProstCodec::<Request, Response>::new();
        let path = PathAndQuery::from_static(PATH);
        client
            .server_streaming(tonic::Request::new(request), path, codec)
            .await
    };
    match timeout(ACCEPT_TIME_MAX, opening).await {
        Ok(opened) => Ok(opened?.into_inner()),
        Err(_) => Err(Status::unavailable("it does not answer")),
    }
}
