//! Waits for gateways to confirm an operator hold.

use crate::names::InterfaceNameSet;
use crate::resume::CALLS_MAX;
use futures_util::future::join_all;
use ordo_client::proto::{DestinationState, HoldConfirmation, Interface};
use ordo_client::{Admin, CallError, Reason};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long to wait for confirmation. A gateway that is silent for this long has lost its grants, so it cannot deliver
/// anyway.
const CONFIRMED_WITHIN: Duration = ordo_wire::lease::SILENCE_MAX;
const PAUSE: Duration = Duration::from_millis(100);
/// The consumer name that gateways use. Other consumers do not confirm holds.
const GATEWAY: &str = "gateway";

/// A held destination whose receiver may still get a message, because the gateway has not yet stopped delivering.
#[derive(Clone, Debug, Serialize)]
pub struct NotStopped {
    /// Name of the interface.
    pub interface: String,
    /// Name of the destination.
    pub destination: String,
    /// The sequence of the destination's first unacknowledged message.
    pub sequence: u64,
    /// True if the gateway has confirmed the hold but still has the message `sequence` in flight; false if the hold is
    /// unconfirmed.
    pub is_confirmed: bool,
}

impl NotStopped {
    /// Describes what the gateway may still send despite the hold.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self {
            interface,
            destination,
            sequence,
            ..
        } = self;
        if self.is_confirmed {
            format!(
                "{interface}: #{sequence} is under way to {destination}; no further message is begun"
            )
        } else {
            format!(
                "{interface}: the hold of {destination} is unconfirmed; its gateway may still send"
            )
        }
    }

    fn of(interface: &Interface, state: &DestinationState) -> Option<Self> {
        let may_send = state.operator_hold.is_some()
            && state.holder == GATEWAY
            && state.checkpoint < interface.watermark
            && state.hold_confirmation() != HoldConfirmation::Stopped;
        may_send.then(|| Self {
            interface: interface.name.clone(),
            destination: state.name.clone(),
            sequence: state.checkpoint + 1,
            is_confirmed: state.hold_confirmation() == HoldConfirmation::UnderWay,
        })
    }
}

/// Waits up to 6 s for gateways to stop delivering to the held destinations of these interfaces. Returns the
/// destinations that have not stopped by then.
///
/// # Errors
/// If the interfaces cannot be read.
pub async fn wait(
    admin: &Admin,
    mut names: InterfaceNameSet,
) -> Result<Vec<NotStopped>, CallError> {
    let deadline = Instant::now() + CONFIRMED_WITHIN;
    while !names.0.is_empty() {
        let mut interfaces = if names.0.len() <= CALLS_MAX {
            let mut found = join_all(names.0.iter().map(|name| admin.get_interface(name))).await;
            found.retain(|result| !matches!(result, Err(error) if error.refusal().reason == Reason::UnknownInterface));
            found.into_iter().collect::<Result<_, _>>()?
        } else {
            admin.all_interfaces(&names.prefix()).await?
        };
        interfaces.retain(|interface| names.0.contains(&interface.name));
        let open: Vec<NotStopped> = interfaces
            .iter()
            .flat_map(|interface| {
                interface
                    .destinations
                    .iter()
                    .filter_map(|state| NotStopped::of(interface, state))
            })
            .collect();
        if open.is_empty() || Instant::now() + PAUSE >= deadline {
            return Ok(open);
        }
        names.0 = open
            .into_iter()
            .map(|destination| destination.interface)
            .collect();
        sleep(PAUSE).await;
    }
    Ok(Vec::new())
}
