//! Public HL7 data for tests, which is not part of the repository.
//!
//! Tests that read it are ignored and have `public_data` in their path, so that `--ignored public_data` runs them.

mod orders;

use std::path::{Path, PathBuf};

/// The directory of a data set, in `ORDO_TEST_DATA`. Panics if it is missing.
pub(crate) fn directory(set: &str) -> PathBuf {
    let root = std::env::var_os("ORDO_TEST_DATA").expect("ORDO_TEST_DATA must be set");
    let directory = Path::new(&root).join(set);
    let advice = format!("set ORDO_TEST_DATA to the directory that contains {set}");
    assert!(directory.is_dir(), "{directory:?} is missing; {advice}");
    directory
}
