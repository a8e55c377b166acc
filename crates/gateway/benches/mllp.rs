//! Time that a connection's bytes take to become messages.
#![allow(
    clippy::unwrap_used,
    reason = "a benchmark may stop at the first surprise"
)]

use bytes::BytesMut;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use ordo_demo::orders::OrderGenerator;
use ordo_gateway::mllp::{MllpCodec, PAYLOAD_BYTES_MAX};
use tokio_util::codec::{Decoder, Encoder};

/// Bytes that arrive at once.
const READ_BYTES: usize = 8 * 1024;

fn framed(payloads: impl IntoIterator<Item = impl AsRef<[u8]>>) -> BytesMut {
    let mut stream = BytesMut::new();
    for payload in payloads {
        MllpCodec::default().encode(payload, &mut stream).unwrap();
    }
    stream
}

/// Decodes everything that a connection brings, and returns the number of messages.
fn decode(stream: &[u8]) -> usize {
    let mut codec = MllpCodec::default();
    let mut buffer = BytesMut::new();
    let mut messages = 0;
    for read in stream.chunks(READ_BYTES) {
        buffer.extend_from_slice(read);
        while codec.decode(&mut buffer).unwrap().is_some() {
            messages += 1;
        }
    }
    messages
}

fn streams(criterion: &mut Criterion) {
    let mut generator = OrderGenerator::new("LAB", 1);
    let orders = framed((0..100).map(|_| generator.next_order().payload));
    let largest = framed([vec![b'x'; PAYLOAD_BYTES_MAX]]);
    let mut group = criterion.benchmark_group("mllp");
    for (name, stream, messages) in [("100 orders", orders, 100), ("the largest", largest, 1)] {
        assert_eq!(decode(&stream), messages);
        group.throughput(Throughput::Bytes(stream.len() as u64));
        group.bench_function(name, |bencher| bencher.iter(|| decode(&stream)));
    }
    group.finish();
}

criterion_group!(benches, streams);
criterion_main!(benches);
