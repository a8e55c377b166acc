//! Locates public HL7 data sets for tests. The data is not part of the repository.
//!
//! Tests that read the data are ignored by default, and have `public_data` in their path, so that
//! `--ignored public_data` runs them.

mod orders;

use std::path::{Path, PathBuf};

/// Returns the directory of the data set `set` under `ORDO_TEST_DATA`. Panics if the directory is missing.
pub(crate) fn directory(set: &str) -> PathBuf {
    let root = std::env::var_os("ORDO_TEST_DATA").expect("ORDO_TEST_DATA must be set");
    let directory = Path::new(&root).join(set);
    let advice = format!("set ORDO_TEST_DATA to the directory that contains {set}");
    assert!(directory.is_dir(), "{directory:?} is missing; {advice}");
    directory
}
