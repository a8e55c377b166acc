//! Repairs, as their receivers see them.

mod advice;
mod ledger;
mod order;
pub mod procedure;
mod property;
mod rejections;
mod results;
mod ward;
