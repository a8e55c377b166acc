//! Searches for dead letters and messages, and accounts for sequences.
//!
//! A call about one interface and a call across interfaces use the same parts: `filter` and `scan` for dead letters,
//! `query` for messages. They differ in how they page. The first continues after a sequence, and goes on until its page
//! is full. The second takes a `walk` over the interfaces, and returns a cursor when it has done enough work.
//! `browse` lists messages in the order of their `times` instead of interface by interface.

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
