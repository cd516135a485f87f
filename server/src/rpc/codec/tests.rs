//! Tests that frames are read from HTTP/2 bodies of any chunking. Also has a tonic codec for test clients.

use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::*;

/// Sends and receives frames through tonic, as nodes of earlier releases do. A test client that uses it
/// checks that the hand-written gRPC framing is compatible.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::rpc) struct FrameCodec;

impl Codec for FrameCodec {
    type Encode = Frame;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for FrameCodec {
    type Item = Frame;
    type Error = Status;

    fn encode(&mut self, Frame(messages): Frame, dst: &mut EncodeBuf<'_>) -> Result<(), Status> {
        dst.reserve(messages.iter().map(Bytes::len).sum());
        for message in &messages {
            dst.put_slice(message);
        }
        Ok(())
    }
}

impl Decoder for FrameCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, src: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(src.copy_to_bytes(src.remaining())))
    }
}

/// A reader of frames of at most 9 bytes, over a body that arrives in chunks of `chunk_bytes`. In the body, a
/// compression flag (1 byte) and a length (4 bytes, big endian) precede each frame.
fn reader(bytes: &'static [u8], chunk_bytes: usize) -> FrameReader {
    let chunks = bytes.chunks(chunk_bytes).map(Bytes::from_static);
    let chunks = chunks.map(|chunk| Ok::<_, Status>(HttpFrame::data(chunk)));
    FrameReader::new(Body::new(StreamBody::new(stream::iter(chunks))), 9)
}

#[tokio::test]
async fn a_frame_owns_its_buffer_at_any_chunk_size() {
    let body = b"\0\0\0\0\x09ninebytes\0\0\0\0\0\0\0\0\0\x02ab";
    for chunk_bytes in 1..=body.len() {
        let mut reader = reader(body, chunk_bytes);
        for expected in ["ninebytes", "", "ab"] {
            let frame = reader.next().await.unwrap().unwrap();
            assert_eq!(frame, expected);
            assert!(frame.is_empty() || frame.is_unique());
            assert_eq!(reader.frame.capacity(), 0);
        }
        assert_eq!(reader.next().await.unwrap(), None);
    }
}

#[tokio::test]
async fn long_compressed_and_truncated_frames_are_errors() {
    for (body, code) in [
        (&b"\0\0\0\0\x0a"[..], Code::OutOfRange),
        (b"\x01\0\0\0\0", Code::Unimplemented),
        (b"\0\0\0\0\x02a", Code::Internal),
        (b"\0\0", Code::Internal),
    ] {
        assert_eq!(reader(body, 3).next().await.unwrap_err().code(), code);
    }
}

#[tokio::test]
async fn a_response_ends_with_its_first_error() {
    let frame = || Ok(Frame(vec!["a".into(), "b".into()]));
    let frames = stream::iter([frame(), Err(Status::unavailable("stopping")), frame()]);
    let mut reader = FrameReader::of_response(response(frames)).unwrap();
    assert_eq!(reader.next().await.unwrap().unwrap(), "ab");
    assert_eq!(reader.next().await.unwrap_err().message(), "stopping");
    assert_eq!(reader.next().await.unwrap(), None);
}
