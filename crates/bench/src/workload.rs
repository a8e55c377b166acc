//! The messages of a measurement: which interface and which place there each one has, what is in it, and which ones fail.
//!
//! Messages are numbered from 0 on, over all steps of a measurement, and go to the interfaces in turn. So everything about
//! a message follows from its number, and whoever receives one can tell without a table whether it is the right one.

use bytes::{BufMut, Bytes, BytesMut};
use ordo_client::Uuid;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use xxhash_rust::xxh3::xxh3_64;

/// Bytes of the number with which a payload begins.
pub const NUMBER_BYTES: usize = 8;
/// Bytes that are allocated for many payloads together.
const SLAB_BYTES: usize = 1 << 20;
/// Places in the random bytes at which a payload's may begin: as many as there are, nothing can compress them.
const FILLER_PLACES: usize = 1 << 20;

/// Everything that is the same for all messages.
#[derive(Debug)]
pub struct Workload {
    /// Draws a line between this measurement and others on the same cluster: in the names of interfaces and stages, and in
    /// the messages' ids.
    run: u32,
    names: Vec<String>,
    payload_bytes: usize,
    fail_permille: u64,
}

impl Workload {
    /// Describes messages of `payload_bytes`, of which `fail_permille` in a thousand fail.
    pub fn new(run: u32, interfaces: usize, payload_bytes: usize, fail_permille: u64) -> Self {
        let names = (0..interfaces).map(|index| format!("{}{index:05}", prefix(run)));
        Self {
            run,
            names: names.collect(),
            payload_bytes,
            fail_permille,
        }
    }

    /// What the names of all interfaces begin with.
    pub fn prefix(&self) -> String {
        prefix(self.run)
    }

    /// Name of a stage, from 1 on. Workers of other programs on the same cluster don't serve it.
    pub fn stage(&self, number: u32) -> String {
        format!("{}{number}", self.prefix())
    }

    /// Names of the interfaces, by index.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Index of the interface with this name.
    pub fn index_of(&self, name: &str) -> Option<usize> {
        let index: usize = name.rsplit('/').next()?.parse().ok()?;
        (index < self.names.len()).then_some(index)
    }

    /// Index of the interface that a message goes to.
    pub fn interface(&self, number: u64) -> usize {
        (number % self.names.len() as u64) as usize
    }

    /// Sequence that a message gets there.
    pub fn sequence(&self, number: u64) -> u64 {
        number / self.names.len() as u64 + 1
    }

    /// Number of the message with this sequence on an interface.
    pub fn number(&self, interface: usize, sequence: u64) -> u64 {
        (sequence - 1) * self.names.len() as u64 + interface as u64
    }

    /// Returns true if a message fails in its stage for ever. Those that do are spread over all interfaces.
    pub fn fails(&self, number: u64) -> bool {
        xxh3_64(&number.to_le_bytes()) % 1_000 < self.fail_permille
    }

    /// Id of a message.
    pub fn message_id(&self, number: u64) -> Uuid {
        // The run is never 0, so no id is nil. The odd factor scatters the ids as a hash would, and keeps them distinct.
        Uuid::from_u64_pair(self.run.into(), number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Reads which message a payload belongs to; `None` if it is none of this size.
    pub fn number_in(&self, payload: &[u8]) -> Option<u64> {
        let number = payload.first_chunk::<NUMBER_BYTES>()?;
        (payload.len() == self.payload_bytes).then(|| u64::from_be_bytes(*number))
    }

    /// Creates the source of payloads.
    pub fn payloads(&self) -> Payloads {
        let mut filler = vec![0; FILLER_PLACES + self.payload_bytes];
        StdRng::seed_from_u64(self.run.into()).fill_bytes(&mut filler);
        Payloads {
            filler,
            slab: BytesMut::new(),
            payload_bytes: self.payload_bytes,
        }
    }
}

fn prefix(run: u32) -> String {
    format!("bench-{run:08x}/")
}

/// Makes payloads, many out of one allocation.
pub struct Payloads {
    filler: Vec<u8>,
    slab: BytesMut,
    payload_bytes: usize,
}

impl Payloads {
    /// Makes a message's payload: its number, and random bytes.
    pub fn make(&mut self, number: u64) -> Bytes {
        if self.slab.capacity() < self.payload_bytes {
            self.slab = BytesMut::with_capacity(SLAB_BYTES.max(self.payload_bytes));
        }
        let from = xxh3_64(&number.to_be_bytes()) as usize % FILLER_PLACES;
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
        let workload = Workload::new(7, 3, 16, 0);
        let places = (0..7).map(|number| (workload.interface(number), workload.sequence(number)));
        let expected = [(0, 1), (1, 1), (2, 1), (0, 2), (1, 2), (2, 2), (0, 3)];
        assert_eq!(places.collect::<Vec<_>>(), expected);
        for (number, (interface, sequence)) in (0..).zip(expected) {
            assert_eq!(workload.number(interface, sequence), number);
        }
    }

    #[test]
    fn interfaces_are_known_by_their_names() {
        let workload = Workload::new(7, 100_000, 16, 0);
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
            let workload = Workload::new(7, 3, payload_bytes, 0);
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
        let workload = Workload::new(7, 1_000, 16, 10);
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
        let none = Workload::new(7, 3, 16, 0);
        let all = Workload::new(7, 3, 16, 1_000);
        assert!((0..1_000).all(|number| !none.fails(number) && all.fails(number)));
    }
}
