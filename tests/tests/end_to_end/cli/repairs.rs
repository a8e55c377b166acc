//! Repairs, as their receivers see them.

mod ledger;
mod property;
mod ward;
