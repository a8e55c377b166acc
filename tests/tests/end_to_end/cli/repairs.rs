//! Repairs, as their receivers see them.

mod advice;
mod ledger;
mod procedure;
mod property;
mod rejections;
mod results;
mod ward;
