//! Connections, and limits on the requests that arrive over them.

pub mod net;
pub(crate) mod request_limiter;
