//! The unary calls of `ordo.v1`, with their messages passed as bytes.
//!
//! tonic's generated clients and servers monomorphize the whole gRPC stack for each pair of message types, in every
//! crate that makes or serves the call. With this module the stack is compiled once, for bytes, and each message's
//! encoding is compiled once, in this crate. The price is one more copy of each message, so streams do not use this
//! module.

use bytes::{Buf, BufMut, Bytes};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// A request or response of a unary call. Unlike the methods of [`prost::Message`], these methods are not generic, so
/// they are compiled only once.
pub trait Frame: Sized {
    /// Encodes the message.
    fn to_frame(&self) -> Bytes;

    /// Decodes a message.
    ///
    /// # Errors
    /// If `frame` is not a valid encoding of this type.
    fn from_frame(frame: Bytes) -> Result<Self, Status>;
}

/// The request of a unary call. Each call has its own request type, so the type identifies the call.
pub trait Rpc: Frame {
    /// The path of the call, such as `/ordo.v1.AdminService/GetInterface`.
    const PATH: &'static str;
    /// The call's response type.
    type Response: Frame;
}

fn undecodable(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

macro_rules! calls {
    ($($path:literal: $request:ident -> $response:ident;)*) => {$(
        calls!($request);
        calls!($response);
        impl Rpc for crate::v1::$request {
            const PATH: &'static str = $path;
            type Response = crate::v1::$response;
        }
    )*};
    ($message:ident) => {
        impl Frame for crate::v1::$message {
            #[inline(never)]
            fn to_frame(&self) -> Bytes {
                prost::Message::encode_to_vec(self).into()
            }

            #[inline(never)]
            fn from_frame(frame: Bytes) -> Result<Self, Status> {
                prost::Message::decode(frame).map_err(undecodable)
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/unary.rs"));

/// A gRPC codec that passes encoded messages through unchanged.
#[derive(Clone, Copy, Debug)]
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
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

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, frame: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&frame);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
