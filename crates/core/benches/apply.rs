//! Time that apply takes for the whole lives of a hundred messages, the rows that it gives out for the store included.

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use ordo_core::{Effect, Entry, Mutation, Production, Reply, State};
use ordo_test_support::traffic::{MESSAGES, TrafficGenerator};

const STAGES: u8 = 3;

/// Applies an entry as a batch of its own. What comes of it is returned, so that freeing it is not measured.
fn apply(state: &mut State, entry: Entry) -> (Vec<Reply>, Vec<Effect>, Vec<Mutation>) {
    let mut effects = Vec::new();
    let replies = state.apply(&Production, entry.position.n, entry, &mut effects);
    (replies, effects, state.take_mutations())
}

fn lives(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("apply");
    group.throughput(Throughput::Elements(MESSAGES));
    for interfaces in [1, 100, 25_000] {
        let mut state = State::default();
        let (mut traffic, first) = TrafficGenerator::over(interfaces, STAGES);
        apply(&mut state, first);
        group.bench_function(format!("{interfaces} interfaces"), |bencher| {
            bencher.iter_batched(
                || traffic.lives(),
                |entries| {
                    let applied = entries.into_iter().map(|entry| apply(&mut state, entry));
                    applied.collect::<Vec<_>>()
                },
                BatchSize::LargeInput,
            );
        });
        let finished = state.interfaces().map(|there| there.finished_through().0);
        assert_eq!(
            finished.sum::<u64>(),
            traffic.messages,
            "a refusal costs less than a life"
        );
    }
    group.finish();
}

criterion_group!(benches, lives);
criterion_main!(benches);
