//! Errors that abort a disaster drill.

use ordo_client::ConfigError;

use crate::name::Name;

/// Why a step of a disaster drill failed.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The client library rejects the plan's settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A step did not finish within the plan's timeout (`patience`).
    #[error("timed out while {step}: {last}")]
    TimedOut {
        /// The step that timed out, such as "stopping the senders".
        step: &'static str,
        /// The last error or observed state before the timeout.
        last: String,
    },
    /// The restore's loss report contradicts what a sender sent, so the sender cannot tell what to resend.
    #[error("the loss report is wrong about {interface}: {text}")]
    Report {
        /// The sender's interface.
        interface: Name,
        /// A description of the contradiction.
        text: String,
    },
}
