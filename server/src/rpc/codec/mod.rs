//! Writes frames to the HTTP/2 bodies of a gRPC stream and reads them back. A frame is a batch of messages
//! between two nodes, and travels as one gRPC message; it is not an HTTP/2 frame.
//!
//! tonic's codec is not used here: its buffers keep the size of the longest frame for as long as the stream
//! lives.

#[cfg(test)]
pub(super) mod tests;

use std::task::{Poll, ready};

use bytes::{Buf, BufMut, Bytes};
use futures::stream::{self, Stream, StreamExt};
use http_body::Frame as HttpFrame;
use http_body_util::{BodyExt, StreamBody};
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{self, HeaderMap, HeaderValue, Method, Uri, Version};
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap};
use tonic::{Code, Status};

/// The service and its one method.
pub(super) const PATH: &str = "/pontoon.Node/Exchange";
/// The maximum frame size. The largest Raft command is 64 MiB; a frame holds more than one message only up to
/// [`super::outbox::BATCH_BYTES_MAX`].
pub(super) const FRAME_BYTES_MAX: usize = 256 << 20;
/// gRPC's prefix of a message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// A frame to be sent: encoded messages, each with its length before it.
#[derive(Debug)]
pub(super) struct Frame(pub(super) Vec<Bytes>);

impl Frame {
    fn encode(self) -> Result<HttpFrame<Bytes>, Status> {
        let length: usize = self.0.iter().map(Bytes::len).sum();
        let mut encoded = Vec::with_capacity(PREFIX_BYTES + length);
        encoded.put_u8(0);
        encoded.put_u32(u32::try_from(length).map_err(|_| too_long(length, FRAME_BYTES_MAX))?);
        for message in &self.0 {
            encoded.extend_from_slice(message);
        }
        Ok(HttpFrame::data(encoded.into()))
    }
}

fn too_long(length: usize, bytes_max: usize) -> Status {
    Status::out_of_range(format!(
        "a frame of {length} bytes exceeds the limit of {bytes_max}"
    ))
}

/// The request that opens a stream and sends `frames`.
pub(super) fn request(
    metadata: MetadataMap,
    frames: impl Stream<Item = Frame> + Send + 'static,
) -> http::Request<Body> {
    let body = Body::new(StreamBody::new(frames.map(Frame::encode)));
    let mut request = http::Request::new(body);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::from_static(PATH);
    let headers = request.headers_mut();
    *headers = metadata.into_headers();
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    request
}

/// The response that accepts a stream and sends `frames`. The first error among them ends the stream and
/// becomes its gRPC status.
pub(super) fn response(
    mut frames: impl Stream<Item = Result<Frame, Status>> + Send + Unpin + 'static,
) -> http::Response<Body> {
    let mut has_ended = false;
    let body = stream::poll_fn(move |cx| {
        if has_ended {
            return Poll::Ready(None);
        }
        let status = match ready!(frames.poll_next_unpin(cx)) {
            Some(Ok(frame)) => return Poll::Ready(Some(frame.encode())),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        has_ended = true;
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| HttpFrame::trailers(trailers))))
    });
    let mut response = http::Response::new(Body::new(StreamBody::new(body)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    let failed = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok);
    failed.map_or(Ok(()), Err)
}

/// Reads the frames of a stream, each into an allocation of its own.
pub(super) struct FrameReader {
    body: Body,
    bytes_max: usize,
    /// The rest of the body's last chunk.
    unread: Bytes,
    /// The prefix of the next frame, as far as it has arrived.
    prefix: Vec<u8>,
    /// That frame, as far as it has arrived.
    frame: Vec<u8>,
}

impl FrameReader {
    /// Reads frames of at most `bytes_max` from `body`.
    pub(super) fn new(body: Body, bytes_max: usize) -> Self {
        Self {
            body,
            bytes_max,
            unread: Bytes::new(),
            prefix: Vec::new(),
            frame: Vec::new(),
        }
    }

    /// Reads the frames of a response, unless it refuses the stream.
    pub(super) fn of_response(response: http::Response<Body>) -> Result<Self, Status> {
        check_status(response.headers())?;
        match response.status() {
            http::StatusCode::OK => Ok(Self::new(response.into_body(), FRAME_BYTES_MAX)),
            other => Err(Status::unknown(format!("it answers HTTP {other}"))),
        }
    }

    /// The next frame; `None` at the end of the stream. A cancelled call loses nothing.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(frame) = self.assemble()? {
                return Ok(Some(frame));
            }
            let Some(chunk) = self.body.frame().await.transpose()? else {
                return match self.prefix.is_empty() {
                    true => Ok(None),
                    false => Err(Status::internal("the stream ends within a frame")),
                };
            };
            chunk.trailers_ref().map_or(Ok(()), check_status)?;
            self.unread = chunk.into_data().unwrap_or_default();
        }
    }

    /// Adds unread bytes to the next frame, and returns it once it is complete.
    fn assemble(&mut self) -> Result<Option<Bytes>, Status> {
        if !fill(&mut self.prefix, PREFIX_BYTES, &mut self.unread) {
            return Ok(None);
        }
        let mut prefix = self.prefix.as_slice();
        if prefix.get_u8() != 0 {
            return Err(Status::unimplemented("frames must not be compressed"));
        }
        let length = prefix.get_u32() as usize;
        if length > self.bytes_max {
            return Err(too_long(length, self.bytes_max));
        }
        if !fill(&mut self.frame, length, &mut self.unread) {
            return Ok(None);
        }
        self.prefix.clear();
        Ok(Some(std::mem::take(&mut self.frame).into()))
    }
}

/// Moves bytes from `source` until `target` has `length` of them; returns whether it has.
fn fill(target: &mut Vec<u8>, length: usize, source: &mut Bytes) -> bool {
    let missing = length - target.len();
    target.reserve_exact(missing);
    target.extend_from_slice(&source.split_to(missing.min(source.len())));
    target.len() == length
}
