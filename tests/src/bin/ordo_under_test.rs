//! The program that the end-to-end tests run: all of `ordo`, and a setting that `ordo` must not have.

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Ok(text) = std::env::var(ordo_tests::HOUR_VARIABLE) {
        ordo_core::shorten_retention_hour(text.parse().expect("the hour is a positive number"));
    }
    ordo::main()
}
