//! MLLP out. Each `[[send]]` is one [state machine](machine) without I/O or clocks. Its [driver](sender) feeds it from the
//! subscriptions and the [socket tasks](socket), and carries out what it decides. Replies to messages that are already
//! settled go to [`late_replies`], which all senders and listeners share. `docs/internals/gateway.md` explains the design.

mod address;
pub(crate) mod budget;
pub(crate) mod dial;
pub(crate) mod directory;
mod header;
mod late_replies;
mod machine;
mod reply;
pub(crate) mod resubscribe;
mod sender;
mod socket;
mod transit;

use std::time::Duration;

use ordo_client::Delivery;

use crate::backoff::PROBE_EVERY;

pub(crate) use self::address::Address;
pub(crate) use self::late_replies::{LateReplies, Reporter};
pub(crate) use self::sender::{Sender, Shared, answer};

/// Time after its pause for which an unsettled message is still counted as waiting here.
const COMES_AGAIN_WITHIN: Duration = Duration::from_secs(10);
/// Pause before a delivery that could not be begun is tried again.
pub(crate) const BEGIN_AGAIN: Duration = Duration::from_millis(200);

/// Reason given when the cluster has been silent for so long that another consumer may hold the grant.
pub(crate) const REVOKED: &str = "given up: the grant may have been assigned to another consumer";
/// Reason given when the gateway has stopped and its time for messages in flight is over.
pub(crate) const CUT_OFF: &str = "given up: the gateway stopped before the receiver answered";

/// Makes the reason of an outage name the receiver: `ordo status` groups interfaces by that address.
pub(crate) fn with_address(address: &str, reason: &str) -> String {
    if reason.contains(address) {
        reason.to_owned()
    } else {
        format!("{address}: {reason}")
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// Returns true if a message needs no answer from this gateway any more.
pub(crate) fn is_withdrawn(
    standing: &ordo_client::Standing,
    message: ordo_client::Position,
) -> bool {
    standing.done_through.is_some_and(|done| {
        done.interface_id != message.interface_id
            || done.incarnation != message.incarnation
            || done.sequence >= message.sequence
    })
}

/// The time within which a message is expected again after an answer with this pause.
pub(crate) fn comes_again_within(delivery: &Delivery, pause: Duration) -> Duration {
    let wait = if delivery.has_breaker() {
        pause.max(PROBE_EVERY)
    } else {
        pause
    };
    wait + COMES_AGAIN_WITHIN
}
