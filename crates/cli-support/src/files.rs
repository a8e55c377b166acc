//! Finds the HL7 input files in a directory.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::output;

/// Lists the `.hl7` files of a directory, ordered by name. Hidden entries are skipped silently, and other entries with
/// a note on standard error. Fails if there is no `.hl7` file.
pub fn list_hl7_files(directory: &Path) -> Result<VecDeque<PathBuf>> {
    let entries = std::fs::read_dir(directory).with_context(|| directory.display().to_string())?;
    let mut files = Vec::new();
    let mut others = Vec::new();
    for entry in entries {
        let entry = entry.with_context(|| directory.display().to_string())?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let is_hl7 = entry
            .path()
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("hl7"));
        if !is_hidden && is_hl7 && entry.path().is_file() {
            files.push(entry.path());
        } else if !is_hidden {
            others.push(entry.file_name());
        }
    }
    ensure!(
        !files.is_empty(),
        "{} contains no .hl7 files",
        directory.display()
    );
    if let Some(first) = others.iter().min() {
        output::note(&format!(
            "entries skipped because they are not .hl7 files: {}, the first is {}",
            others.len(),
            first.display()
        ));
    }
    files.sort();
    Ok(files.into())
}
