//! Repairs, as their receivers see them.

mod advice;
mod ledger;
pub mod procedure;
mod property;
mod rejections;
mod results;
mod ward;
