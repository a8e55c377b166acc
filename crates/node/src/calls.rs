//! What the services, queries, searches and repairs share: reading a request's fields, waiting for the lead, proposing
//! in a caller's name, and converting the state to the protocol's types within the size of a response.

pub(crate) mod arguments;
pub(crate) mod audit;
pub(crate) mod change;
pub(crate) mod convert;
pub(crate) mod cursors;
pub(crate) mod ids;
pub(crate) mod leadership;
pub(crate) mod reasons;
pub(crate) mod response_size;
pub(crate) mod scope;
pub(crate) mod store;
