//! Defines the benchmark's messages: the interface, sequence, id, key and payload of each, and which ones fail.
//!
//! Messages are numbered from 0 across all steps of a run, and go to the interfaces round-robin. Everything about a
//! message is derived from its number, so the consumer can verify a delivery without a lookup table.

use bytes::{BufMut, Bytes, BytesMut};
use ordo_client::{Message, Outcome, SkipReason, Uuid};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use xxhash_rust::xxh3::xxh3_64;

/// Size of the message number at the start of each payload.
pub const NUMBER_BYTES: usize = 8;
/// Size of one allocation, from which many payloads are split off.
const SLAB_BYTES: usize = 1 << 20;
/// Number of offsets in the random filler at which a payload's bytes may start. There are enough that payloads cannot
/// be compressed against each other.
const FILLER_OFFSETS: usize = 1 << 20;
/// Number of different keys. A key stands for a patient.
const KEYS: u64 = 1_000_000;

/// The parameters of a benchmark run from which all of its messages are derived.
#[derive(Debug)]
pub struct BenchWorkload {
    /// A random, nonzero id that separates this run from others on the same cluster. The id is part of the interface
    /// names, stage names and message ids.
    run_id: u32,
    names: Vec<String>,
    payload_bytes: usize,
    fail_permille: u64,
    /// True with `--tries`: a failing message is retried instead of rejected.
    retries: bool,
}

impl BenchWorkload {
    /// Creates a workload whose payloads have `payload_bytes` bytes, and in which `fail_permille` of every thousand
    /// messages fail.
    pub fn new(run: u32, interfaces: usize, payload_bytes: usize, fail_permille: u64) -> Self {
        let names = (0..interfaces).map(|index| format!("{}{index:05}", prefix(run)));
        Self {
            run_id: run,
            names: names.collect(),
            payload_bytes,
            fail_permille,
            retries: false,
        }
    }

    /// Makes workers ask for a retry of a failing message, instead of rejecting it, if `retries` is true.
    pub fn with_retries(self, retries: bool) -> Self {
        Self { retries, ..self }
    }

    /// Returns the prefix of this run's interface and stage names.
    pub fn prefix(&self) -> String {
        prefix(self.run_id)
    }

    /// Returns the name of stage `number`, counted from 1. The name has this run's prefix, so that other programs'
    /// workers on the same cluster do not serve the stage.
    pub fn stage(&self, number: u32) -> String {
        format!("{}{number}", self.prefix())
    }

    /// Returns the names of the interfaces, by index.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the index of the interface with this name.
    pub fn index_of(&self, name: &str) -> Option<usize> {
        let index: usize = name.rsplit('/').next()?.parse().ok()?;
        (index < self.names.len()).then_some(index)
    }

    /// Returns the index of the interface to which message `number` is sent.
    pub fn interface(&self, number: u64) -> usize {
        (number % self.names.len() as u64) as usize
    }

    /// Returns the sequence that message `number` gets on its interface.
    pub fn sequence(&self, number: u64) -> u64 {
        number / self.names.len() as u64 + 1
    }

    /// Returns the number of the message that has `sequence` on the interface with this index.
    pub fn number(&self, interface: usize, sequence: u64) -> u64 {
        (sequence - 1) * self.names.len() as u64 + interface as u64
    }

    /// Returns true if message `number` is selected to fail in the failing stage. The selection uses a
    /// hash, so that failures are spread over all interfaces.
    pub fn fails(&self, number: u64) -> bool {
        xxh3_64(&number.to_le_bytes()) % 1_000 < self.fail_permille
    }

    /// Returns a worker's outcome for a message that [fails](Self::fails).
    pub fn failure(&self) -> Outcome {
        let reason = "chosen to fail";
        if self.retries {
            Outcome::retry(reason)
        } else {
            Outcome::reject(reason)
        }
    }

    /// Returns the reason in the skip marker of a message that [fails](Self::fails).
    pub fn skip_reason(&self) -> SkipReason {
        if self.retries {
            SkipReason::Attempts
        } else {
            SkipReason::Rejected
        }
    }

    /// Builds message `number` around its payload.
    pub fn message(&self, number: u64, payload: Bytes) -> Message {
        Message::new(payload)
            .with_id(self.message_id(number))
            .with_key(format!("P{}", xxh3_64(&number.to_be_bytes()) % KEYS))
    }

    /// Returns the id of message `number`.
    pub fn message_id(&self, number: u64) -> Uuid {
        // The run id is never 0, so no message id is nil. Multiplying by an odd constant scatters the ids like a hash,
        // but without collisions.
        Uuid::from_u64_pair(
            self.run_id.into(),
            number.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        )
    }

    /// Reads the message number from the start of a payload; `None` if the payload does not have this workload's size.
    pub fn number_in(&self, payload: &[u8]) -> Option<u64> {
        let number = payload.first_chunk::<NUMBER_BYTES>()?;
        (payload.len() == self.payload_bytes).then(|| u64::from_be_bytes(*number))
    }

    /// Creates the generator of this workload's payloads.
    pub fn payloads(&self) -> PayloadGenerator {
        let mut filler = vec![0; FILLER_OFFSETS + self.payload_bytes];
        StdRng::seed_from_u64(self.run_id.into()).fill_bytes(&mut filler);
        PayloadGenerator {
            filler,
            slab: BytesMut::new(),
            payload_bytes: self.payload_bytes,
        }
    }
}

fn prefix(run: u32) -> String {
    format!("bench-{run:08x}/")
}

/// Generates payloads, splitting many of them off one allocation.
pub struct PayloadGenerator {
    filler: Vec<u8>,
    slab: BytesMut,
    payload_bytes: usize,
}

impl PayloadGenerator {
    /// Generates the payload of message `number`: the number, followed by random bytes.
    pub fn make(&mut self, number: u64) -> Bytes {
        if self.slab.capacity() < self.payload_bytes {
            self.slab = BytesMut::with_capacity(SLAB_BYTES.max(self.payload_bytes));
        }
        let from = xxh3_64(&number.to_be_bytes()) as usize % FILLER_OFFSETS;
        self.slab.put_u64(number);
        let rest = self.payload_bytes - NUMBER_BYTES;
        self.slab.extend_from_slice(&self.filler[from..from + rest]);
        self.slab.split().freeze()
    }
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn messages_go_to_the_interfaces_in_turn_and_have_dense_sequences_there() {
        let workload = BenchWorkload::new(7, 3, 16, 0);
        let places = (0..7).map(|number| (workload.interface(number), workload.sequence(number)));
        let expected = [(0, 1), (1, 1), (2, 1), (0, 2), (1, 2), (2, 2), (0, 3)];
        assert_eq!(places.collect::<Vec<_>>(), expected);
        for (number, (interface, sequence)) in (0..).zip(expected) {
            assert_eq!(workload.number(interface, sequence), number);
        }
    }

    #[test]
    fn interfaces_are_known_by_their_names() {
        let workload = BenchWorkload::new(7, 100_000, 16, 0);
        for index in [0, 42, 99_999] {
            let name = &workload.names()[index];
            assert!(name.starts_with(&workload.prefix()));
            assert_eq!(workload.index_of(name), Some(index));
        }
        let beyond = format!("{}100000", workload.prefix());
        assert_eq!(workload.index_of(&beyond), None);
    }

    #[test]
    fn payloads_have_their_size_say_their_number_and_differ_in_the_rest() {
        for payload_bytes in [NUMBER_BYTES, 256, 3 << 20] {
            let workload = BenchWorkload::new(7, 3, payload_bytes, 0);
            let mut payloads = workload.payloads();
            let made = [0, 1, 1 << 40].map(|number| (number, payloads.make(number)));
            for (number, payload) in &made {
                assert_eq!(workload.number_in(payload), Some(*number));
                assert_eq!(workload.number_in(&payload[1..]), None);
            }
            let rests = made.iter().map(|(_, payload)| &payload[NUMBER_BYTES..]);
            let different: BTreeSet<_> = rests.collect();
            assert_eq!(different.len(), if payload_bytes > 8 { 3 } else { 1 });
        }
    }

    #[test]
    fn as_many_fail_as_were_asked_for_on_all_interfaces_alike() {
        // As many interfaces as would let every message of some fail if each thousandth one did.
        let workload = BenchWorkload::new(7, 1_000, 16, 10);
        let failing: Vec<u64> = (0..1_000_000)
            .filter(|number| workload.fails(*number))
            .collect();
        assert!(
            (9_000..11_000).contains(&failing.len()),
            "{}",
            failing.len()
        );
        let interfaces = failing.iter().map(|number| workload.interface(*number));
        assert!(interfaces.collect::<BTreeSet<_>>().len() > 990);
        let none = BenchWorkload::new(7, 3, 16, 0);
        let all = BenchWorkload::new(7, 3, 16, 1_000);
        assert!((0..1_000).all(|number| !none.fails(number) && all.fails(number)));
    }
}
