//! Searches for dead letters and messages, and accounts for the outcome of every sequence.
//!
//! Calls about one interface and calls across interfaces share their parts: `filter` and `scan` for dead letters, and
//! `query` for messages. They differ in pagination. A call about one interface resumes after a sequence, and continues
//! until its page is full. A call across interfaces iterates over them with a `walk`, and returns a cursor once its
//! work budget is spent. `browse` lists messages in time order (see `times`) instead of interface by interface.

pub(crate) mod accounts;
pub(crate) mod browse;
pub(crate) mod counts;
pub(crate) mod dead_letters;
mod filter;
mod find;
mod gaps;
pub(crate) mod messages;
mod query;
mod scan;
pub(crate) mod summary;
mod times;
pub(crate) mod walk;
