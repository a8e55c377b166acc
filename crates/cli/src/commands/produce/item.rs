//! The item type that the input readers of `ordo produce` yield.

use bytes::Bytes;
use ordo_client::Uuid;

/// A unit of input: a payload with the message id (if derived from the contents), or the reason why the input is
/// invalid.
pub struct InputItem {
    /// Identifies the input in output and errors: a line number or a file name.
    pub label: String,
    pub message: Result<(Option<Uuid>, Bytes), String>,
}

impl InputItem {
    pub fn id(&self) -> Option<Uuid> {
        self.message.as_ref().ok()?.0
    }
}
