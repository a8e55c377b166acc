//! Connections, their TLS, and limits on the requests that arrive over them.

mod insecure_clients;
pub(crate) mod keep_alive;
pub mod net;
pub(crate) mod peer_dialer;
pub(crate) mod request_limiter;
pub(crate) mod security;
pub(crate) mod service;
