//! Hand-written protobuf encoding for hot paths.
//!
//! The generated types allocate for every id and name, and compute all lengths several times. That overhead would
//! dominate the cost of messages that are sent tens of thousands of times a second.

pub mod delivery;
pub mod work;

use crate::codec::FrameDecoder;
use crate::tags::v1 as tags;
use bytes::BufMut;
use ordo_core::Header;
use prost::{Message, encode_length_delimiter, length_delimiter_len};
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{Codec, EncodeBuf, Encoder};

/// A buffer into which a protobuf message is encoded field by field. Fields are identified by their numbers, and
/// omitted when they have the default value.
#[derive(Default)]
pub struct EncodedMessage(pub Vec<u8>);

impl EncodedMessage {
    /// Appends a varint field, unless the value is 0.
    #[inline]
    pub fn number(&mut self, field: u32, value: impl Into<u64>) {
        let value = value.into();
        if value != 0 {
            self.varint(u64::from(field << 3));
            self.varint(value);
        }
    }

    /// Appends a `fixed64` field, unless the value is 0.
    pub fn fixed(&mut self, field: u32, value: u64) {
        if value != 0 {
            self.varint(u64::from(field << 3 | 1));
            self.0.extend_from_slice(&value.to_le_bytes());
        }
    }

    /// Appends a `bytes` or `string` field, unless the value is empty.
    #[inline]
    pub fn bytes(&mut self, field: u32, value: &[u8]) {
        if !value.is_empty() {
            self.optional_bytes(field, value);
        }
    }

    /// Appends a `bytes` field even if the value is empty, for optional fields in which empty differs from absent.
    #[inline]
    pub fn optional_bytes(&mut self, field: u32, value: &[u8]) {
        self.varint(u64::from(field << 3 | 2));
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }

    /// Appends a nested message whose fields `write` adds. `payload_bytes` is a lower bound on the nested message's
    /// length, used to reserve space for the length prefix.
    #[inline]
    pub fn message<T>(
        &mut self,
        field: u32,
        payload_bytes: usize,
        write: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.varint(u64::from(field << 3 | 2));
        // The length prefix goes here, but the length is known only at the end. Reserve as many bytes as
        // `payload_bytes` needs. If that is too few, the nested message is shifted afterward.
        let place = self.0.len();
        self.varint(payload_bytes as u64);
        let begin = self.0.len();
        let written = write(self);
        let end = self.0.len();
        let length = end - begin;
        let missing = length_delimiter_len(length) - (begin - place);
        if missing > 0 {
            self.0.resize(end + missing, 0);
            self.0.copy_within(begin..end, begin + missing);
        }
        encode_length_delimiter(length, &mut &mut self.0[place..]).expect("space was reserved");
        written
    }

    /// Appends headers as a repeated field.
    pub fn headers(&mut self, field: u32, headers: &[Header]) {
        for header in headers {
            self.message(field, 0, |to| {
                to.bytes(tags::header::NAME, header.name.as_bytes());
                to.bytes(tags::header::VALUE, header.value.as_bytes());
            });
        }
    }

    /// Appends all fields of a prost message.
    pub fn fields_of(&mut self, message: &impl Message) {
        message.encode(&mut self.0).expect("a Vec takes everything");
    }

    /// Appends a bare varint without a field key, such as an element of a packed repeated field.
    #[inline]
    pub fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

/// A gRPC codec that sends [`EncodedMessage`] buffers and receives messages of type `Q`.
pub struct EncodedCodec<Q>(PhantomData<Q>);

impl<Q> Default for EncodedCodec<Q> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Q: Message + Default + 'static> Codec for EncodedCodec<Q> {
    type Encode = EncodedMessage;
    type Decode = Q;
    type Encoder = CopyingEncoder;
    type Decoder = FrameDecoder<Q>;

    fn encoder(&mut self) -> CopyingEncoder {
        CopyingEncoder
    }

    fn decoder(&mut self) -> FrameDecoder<Q> {
        FrameDecoder::default()
    }
}

/// The encoder of [`EncodedCodec`], which copies the already encoded bytes into the frame.
pub struct CopyingEncoder;

impl Encoder for CopyingEncoder {
    type Item = EncodedMessage;
    type Error = Status;

    fn encode(
        &mut self,
        message: EncodedMessage,
        buffer: &mut EncodeBuf<'_>,
    ) -> Result<(), Status> {
        buffer.put_slice(&message.0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1;

    #[test]
    fn it_is_what_the_generated_types_encode_to() {
        // Messages whose lengths take one, two and three bytes, and those that take more than their payload's.
        for payload_bytes in [0, 1, 100, 127, 300, 16_380, 20_000] {
            let header = Header {
                name: "source".to_owned(),
                value: "lab".to_owned(),
            };
            let payload = vec![7; payload_bytes];
            let mut encoded = EncodedMessage::default();
            encoded.message(2, payload_bytes, |to| {
                to.bytes(2, b"orders");
                to.number(3, 0_u32);
                to.number(4, 300_u64);
                to.headers(9, &[header.clone(), header.clone()]);
                to.bytes(10, &payload);
                to.number(12, u64::MAX);
                to.number(16, 1_u16);
            });
            // The space for its length is too small by two bytes.
            encoded.message(2, 0, |to| to.bytes(10, &[8; 20_000]));
            encoded.message(2, 0, |_| {});
            let rest = v1::WorkResponse {
                heartbeat: 9,
                ..Default::default()
            };
            encoded.fields_of(&rest);

            let assignment = v1::WorkAssignment {
                interface: "orders".to_owned(),
                sequence: 300,
                headers: crate::convert::headers_to_proto(&[header.clone(), header]),
                payload: payload.into(),
                origin: u64::MAX,
                stage_generation: 1,
                ..Default::default()
            };
            let large = v1::WorkAssignment {
                payload: vec![8; 20_000].into(),
                ..Default::default()
            };
            let response = v1::WorkResponse {
                assignments: vec![assignment, large, v1::WorkAssignment::default()],
                ..rest
            };
            assert!(encoded.0 == response.encode_to_vec(), "{payload_bytes}");
        }
    }
}
