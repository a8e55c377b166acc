//! Tests of the repository: in a temporary directory, in memory with injected failures, and against a mock of S3.
#![allow(clippy::unwrap_used, reason = "tests")]

mod archive;
mod backups;
mod check;
mod damage;
mod faulty_store;
mod locations;
mod marks;
mod prune;
mod s3;
mod support;
