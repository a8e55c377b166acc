//! Helpers that the services, queries, searches and repairs share: parsing request fields, waiting for leadership,
//! proposing commands on behalf of a caller, and converting the state to protocol types within the response size limit.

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
