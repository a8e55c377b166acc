//! Messages on their way from producers through stages to consumers.

mod bad_input;
mod decisions;
mod key_order;
mod ordering;
mod prefixes;
