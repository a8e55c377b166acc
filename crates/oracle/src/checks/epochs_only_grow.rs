//! Checks that each epoch belongs to one consumer, and that nothing is delivered under an old epoch after a newer one
//! was seen (guarantee 6).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::{InterfaceHistory, InterfaceStep};
use crate::name::Name;

pub(super) const SENTENCE: &str = "An epoch is one consumer's, and nothing is delivered under an old one after a newer was seen (guarantee 6).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut holders: BTreeMap<(&Name, u64), (&Name, usize)> = BTreeMap::new();
    // The highest epoch seen so far, with its event index: `own` for each (consumer, destination), and `any` for each
    // destination.
    let mut own: BTreeMap<(&Name, &Name), (u64, usize)> = BTreeMap::new();
    let mut any: BTreeMap<&Name, (u64, usize)> = BTreeMap::new();
    for step in &history.steps {
        let (actor, destination, epoch, at, raw) = match *step {
            InterfaceStep::Granted(number) => {
                let g = &history.grants[number];
                (g.actor, g.destination, g.epoch, g.at, g.raw)
            }
            InterfaceStep::Delivered(number) => {
                let d = &history.deliveries[number];
                (d.actor, d.destination, d.epoch, d.at, d.raw)
            }
            _ => continue,
        };
        let (holder, first) = *holders.entry((destination, epoch)).or_insert((actor, at));
        ensure!(
            holder == actor,
            [first, at],
            "epoch {epoch} of {destination} is held by {holder} and by {actor}"
        );
        let own = own.entry((actor, destination)).or_insert((epoch, at));
        let any = any.entry(destination).or_insert((epoch, at));
        // A raw gRPC consumer does not enforce the grant's deadline, so it may read a delivery long after a valid send.
        // Compare it only with its own earlier epochs.
        let (newest, seen) = if raw { *own } else { *any };
        ensure!(
            newest <= epoch,
            [seen, at],
            "{actor} was served {destination} under epoch {epoch} after epoch {newest} was seen"
        );
        *own = (*own).max((epoch, at));
        *any = (*any).max((epoch, at));
    }
    Ok(())
}
