//! Why a drill could not go on.

use ordo_client::ConfigError;

use crate::name::Name;

/// A step of a drill that failed.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The client library rejects the plan.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A step did not end within the plan's patience.
    #[error("timed out while {step}: {last}")]
    TimedOut {
        /// What the drill was doing.
        step: &'static str,
        /// The last error or observation.
        last: String,
    },
    /// A sender cannot tell from the loss report what to resend.
    #[error("the loss report is wrong about {interface}: {text}")]
    Report {
        /// The sender's interface.
        interface: Name,
        /// What is wrong.
        text: String,
    },
}
