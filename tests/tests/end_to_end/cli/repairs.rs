//! Repairs, as their receivers see them.

mod ledger;
mod procedure;
mod property;
mod results;
mod ward;
