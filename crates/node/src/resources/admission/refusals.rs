//! Records that an interface is refusing a sender's messages, for `ordo status`. The replicated state does not show
//! such refusals.

use super::{InterfaceView, TransientRefusal};
use ordo_wire::v1::Reason;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long after its last attempt a sender still counts as waiting for a paused or draining interface.
const WAITS_FOR: Duration = Duration::from_secs(600);
/// How long after its last attempt a sender still counts as waiting for capacity. This is short, because capacity
/// returns without any change of the interface that would clear the record.
const WAITS_FOR_CAPACITY: Duration = Duration::from_secs(30);
/// How long the refusal of an oversized message stays in the status. The sender may never try again.
const OVERSIZED_FOR: Duration = Duration::from_secs(3_600);
/// Refusals for lack of capacity count as ordinary back-pressure, and are not reported, until they have lasted this
/// long.
const BACK_PRESSURE: Duration = Duration::from_secs(5);

/// A series of refusals by one interface for the same reason.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefusalStreak {
    reason: Reason,
    first: Instant,
    latest: Instant,
    /// The interface's last sequence at the time of the latest refusal.
    sequence: u64,
    /// For an oversized message, the size limit in bytes of the gateway that refused it.
    gateway_bytes_max: u32,
}

/// An interface's two records of refusals: first those that make a sender wait, then those of oversized messages. The
/// status shows the first record that is still ongoing.
pub(super) type RefusalRecords = [Option<RefusalStreak>; 2];
const OVERSIZED: usize = 1;

impl InterfaceView {
    /// Records that a sender was refused. Reasons that the replicated state already shows, such as a full window or a
    /// restore hold, are ignored.
    pub(crate) fn note_refusal(&self, refusal: &TransientRefusal) {
        let reason = refusal.reason;
        let is_noted = matches!(reason, Reason::Paused | Reason::NodeFull);
        if is_noted && !self.is_ingest_held.load(Ordering::Relaxed) {
            self.note(reason, 0);
        }
    }

    /// Records that a gateway with this size limit has refused an oversized message.
    pub(crate) fn note_oversized(&self, gateway_bytes_max: u32) {
        self.note(Reason::TooLarge, gateway_bytes_max);
    }

    pub(crate) fn gateway_bytes_max(&self) -> u32 {
        self.refusals.lock()[OVERSIZED].map_or(0, |refusals| refusals.gateway_bytes_max)
    }

    fn note(&self, reason: Reason, gateway_bytes_max: u32) {
        let now = Instant::now();
        let place = if reason == Reason::TooLarge {
            OVERSIZED
        } else {
            0
        };
        let record = &mut self.refusals.lock()[place];
        let before =
            record.filter(|refusals| refusals.reason == reason && self.is_ongoing(refusals));
        *record = Some(RefusalStreak {
            reason,
            first: before.map_or(now, |refusals| refusals.first),
            latest: now,
            sequence: self.last.load(Ordering::Acquire),
            gateway_bytes_max,
        });
    }

    /// Returns why and for how long a sender has been refused, if that is still ongoing and worth reporting.
    pub(crate) fn ongoing_refusal(&self) -> Option<(Reason, Duration)> {
        let records = *self.refusals.lock();
        let shown = records.into_iter().flatten().find(|refusals| {
            self.is_ongoing(refusals)
                && (refusals.reason != Reason::NodeFull
                    || refusals.latest - refusals.first >= BACK_PRESSURE)
        })?;
        Some((shown.reason, shown.first.elapsed()))
    }

    /// Clears the recorded refusals after a change of the interface. If a sender was waiting for a pause to end, the
    /// record of oversized messages is kept, because ending a pause does not fix a size limit.
    pub(super) fn end_refusals(&self) {
        let [waiting, oversized] = &mut *self.refusals.lock();
        if waiting
            .take()
            .is_none_or(|refusals| refusals.reason != Reason::Paused)
        {
            *oversized = None;
        }
    }

    fn is_ongoing(&self, refusals: &RefusalStreak) -> bool {
        let quiet = refusals.latest.elapsed();
        match refusals.reason {
            // Do not compare the interface's last sequence to see whether the refusals have ended, because messages
            // admitted before the pause may still get their sequences.
            Reason::Paused => quiet < WAITS_FOR,
            Reason::TooLarge => quiet < OVERSIZED_FOR,
            _ => {
                quiet < WAITS_FOR_CAPACITY && refusals.sequence == self.last.load(Ordering::Acquire)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Admission, node_full};
    use super::*;
    use crate::test_state::{TestState, id};
    use ordo_core::InterfaceConfig;
    use std::sync::Arc;
    use tokio::time::advance;

    fn view() -> Arc<InterfaceView> {
        let mut cluster = TestState::default();
        cluster.create("lab", InterfaceConfig::default());
        let interface = cluster.state.interface(id("lab"));
        Admission::new(1).register(interface.expect("it was created"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_waits_for_a_paused_interface_until_it_has_long_given_up() {
        let view = view();
        assert_eq!(view.ongoing_refusal(), None);
        for waited in [WAITS_FOR / 2, WAITS_FOR] {
            view.note_refusal(&view.paused("paused"));
            advance(WAITS_FOR / 2).await;
            assert_eq!(view.ongoing_refusal(), Some((Reason::Paused, waited)));
        }
        advance(WAITS_FOR / 2).await;
        assert_eq!(view.ongoing_refusal(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_for_size_outlasts_back_pressure_and_a_pause() {
        let view = view();
        let reason = || view.ongoing_refusal().map(|(reason, _)| reason);
        view.note_oversized(1_000);
        view.note_refusal(&node_full("the disk is slow".to_owned()));
        assert_eq!(reason(), Some(Reason::TooLarge));
        view.note_refusal(&view.paused("paused"));
        assert_eq!(reason(), Some(Reason::Paused));
        view.end_refusals();
        assert_eq!(reason(), Some(Reason::TooLarge));
        assert_eq!(view.gateway_bytes_max(), 1_000);
        view.end_refusals();
        assert_eq!(reason(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lack_of_capacity_counts_only_while_it_lets_nothing_through() {
        let view = view();
        let full = node_full("the disk is slow".to_owned());
        view.note_refusal(&full);
        advance(BACK_PRESSURE).await;
        assert_eq!(view.ongoing_refusal(), None);
        view.note_refusal(&full);
        assert_eq!(
            view.ongoing_refusal(),
            Some((Reason::NodeFull, BACK_PRESSURE))
        );
        view.last.fetch_add(1, Ordering::AcqRel);
        assert_eq!(view.ongoing_refusal(), None);
        view.note_refusal(&full);
        assert_eq!(view.ongoing_refusal(), None);
    }
}
