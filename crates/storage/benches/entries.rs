//! Time that log entries with a hundred commands of one kind take to be encoded and decoded.

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use ordo_storage::entry::{decode, encode};
use ordo_test_support::traffic::{MESSAGES, TrafficGenerator};

fn entries(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("entry");
    group.throughput(Throughput::Elements(MESSAGES));
    let (mut traffic, _) = TrafficGenerator::over(1, 1);
    for (kind, entry) in ["ingest", "report", "answer"].iter().zip(traffic.lives()) {
        let encoded = encode(&entry);
        group.bench_function(BenchmarkId::new("encode", kind), |bencher| {
            bencher.iter(|| encode(&entry));
        });
        group.bench_function(BenchmarkId::new("decode", kind), |bencher| {
            bencher.iter(|| decode(encoded.clone()));
        });
    }
    group.finish();
}

criterion_group!(benches, entries);
criterion_main!(benches);
