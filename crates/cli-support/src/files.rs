//! Finds the HL7 input files in a directory, and creates directories for private output.

use std::collections::VecDeque;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::output;

/// The number of digits in a date such as 20260131.
const DATE_DIGITS: usize = 8;

/// Creates a directory and its parents for this user only. An existing one keeps its permissions.
pub fn create_private_directory(directory: &Path) -> std::io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

/// Returns a key that sorts paths as text, but runs of digits as numbers, so that `a9` comes before `a10`.
fn numeric_order(path: &Path) -> Vec<(u8, usize, Vec<u8>)> {
    let name = path.as_os_str().as_encoded_bytes();
    let runs = name.chunk_by(|left, right| left.is_ascii_digit() && right.is_ascii_digit());
    runs.map(|run| {
        if run[0].is_ascii_digit() {
            let digits = &run[run.iter().take_while(|byte| **byte == b'0').count()..];
            (b'0', digits.len(), digits.to_vec())
        } else {
            (run[0], 0, Vec::new())
        }
    })
    .collect()
}

/// Returns true if the names differ only in hexadecimal digits, some of which are letters.
fn have_hex_counters(files: &[PathBuf]) -> bool {
    let names: Vec<_> = files
        .iter()
        .map(|file| file.as_os_str().as_encoded_bytes())
        .collect();
    let common = |length: fn(&[u8], &[u8]) -> usize| {
        names
            .iter()
            .map(|name| length(name, names[0]))
            .min()
            .unwrap_or(0)
    };
    let prefix = common(|one, other| one.iter().zip(other).take_while(|(a, b)| a == b).count());
    let suffix = common(|one, other| {
        let pairs = one.iter().rev().zip(other.iter().rev());
        pairs.take_while(|(a, b)| a == b).count()
    });
    let mut counters = names
        .iter()
        .flat_map(|name| name.get(prefix..name.len() - suffix).unwrap_or_default());
    counters.clone().all(u8::is_ascii_hexdigit) && counters.any(u8::is_ascii_alphabetic)
}

/// Returns true if two names have one width, or differ first in numbers that are long enough to be times.
fn may_sort_as_text(one: &Path, other: &Path) -> bool {
    let mut parts = numeric_order(one).into_iter().zip(numeric_order(other));
    let difference = parts.find(|(left, right)| left != right);
    one.as_os_str().len() == other.as_os_str().len()
        || difference.is_some_and(|((_, left, _), (_, right, _))| left.min(right) >= DATE_DIGITS)
}

/// Fails if `files` are sorted as text, as a shell sorts them, and that puts a decimal counter's 10 before its 9.
pub fn check_numeric_order(files: &[PathBuf]) -> Result<()> {
    if !files.is_sorted() || have_hex_counters(files) {
        return Ok(());
    }
    for [first, second] in files.array_windows() {
        ensure!(
            numeric_order(first) <= numeric_order(second) || may_sort_as_text(first, second),
            "nothing was sent: {first:?} would come before {second:?}, because the names are sorted as text; list the \
             files with `ls -v`, or send them with one command each"
        );
    }
    Ok(())
}

/// Lists the `.hl7` files of a directory in `numeric_order`. Hidden entries are skipped silently, and other entries
/// with a note on standard error. Fails if there is no `.hl7` file, or if the names may be meant in another order.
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
    files.sort_by_cached_key(|file| numeric_order(file));
    let is_hex = have_hex_counters(&files);
    for [first, second] in files.array_windows() {
        ensure!(
            first < second || !(is_hex || may_sort_as_text(first, second)),
            "it is unclear whether {first:?} comes before {second:?}, because their numbers may be hexadecimal or \
             times; give the files decimal numbers of one width"
        );
    }
    Ok(files.into())
}
