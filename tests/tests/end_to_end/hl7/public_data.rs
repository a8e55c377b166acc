//! Tests of public HL7 data, which is not in the repository. They fail without it, and so are ignored by default:
//!
//!     cargo test --workspace --test end_to_end -- --ignored public_data

mod orders;

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Reads the files of a data set that have this extension, by name.
fn files(set: &str, extension: &str) -> BTreeMap<String, Bytes> {
    let root = std::env::var_os("ORDO_TEST_DATA").expect("ORDO_TEST_DATA must be set");
    let directory = PathBuf::from(root).join(set);
    let entries = fs::read_dir(&directory)
        .unwrap_or_else(|error| panic!("{directory:?}: {error}; set ORDO_TEST_DATA"));
    let mut files = BTreeMap::new();
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.extension().is_some_and(|found| found == extension) {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            files.insert(name, fs::read(path).unwrap().into());
        }
    }
    files
}
