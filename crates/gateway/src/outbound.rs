//! Outbound MLLP: delivers messages to receivers. The `[[send]]` tables with one address and the same TLS settings
//! share one [state machine](machine) without I/O or clocks. A [driver](sender) feeds the machine with events from the
//! subscriptions and the [socket tasks](socket), and carries out its decisions.
//!
//! A message is *settled* when the receiver's reply, or its silence, decides the gateway's answer to the cluster.
//! Replies to messages that are already settled go to [`late_replies`], which all `[[send]]` tables and listeners
//! share. `docs/internals/gateway.md` explains the design.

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

pub(crate) use self::address::AddressState;
pub(crate) use self::late_replies::{LateReplies, Reporter};
pub(crate) use self::sender::{MllpSender, SendContext, answer_as};

/// Time after the end of a retry pause for which the metrics still count the message as waiting at this gateway. A
/// message that is not redelivered by then is assumed to have gone to another gateway.
const REDELIVERY_GRACE: Duration = Duration::from_secs(10);
/// Pause before retrying a delivery that the client library did not allow to begin, for example during a hold.
pub(crate) const BEGIN_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Prefixes the reason for an outage with the receiver's address, unless the reason already contains it. `ordo status`
/// groups interfaces by that address.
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

/// Returns true if the cluster no longer needs an answer for a message: the destination has passed it, or now belongs
/// to another interface id or incarnation.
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

/// Returns the time within which the cluster is expected to redeliver a message after an answer that asks for `pause`.
pub(crate) fn redelivery_timeout(delivery: &Delivery, pause: Duration) -> Duration {
    let wait = if delivery.has_breaker() {
        pause.max(PROBE_EVERY)
    } else {
        pause
    };
    wait + REDELIVERY_GRACE
}
