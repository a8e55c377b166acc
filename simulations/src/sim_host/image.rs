//! Simulates a hypervisor's snapshot of a machine's disk, and reverting to it.

use super::SimHost;
use ordo_storage::engine::EngineFactory;
use ordo_storage::{EntryPayload, StoppedStorage};
use ordo_test_support::{MemDisk, MemoryState};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A copy of everything that a machine had written at one moment.
pub struct Image {
    disk: MemDisk,
    memory: MemoryState,
    files: Vec<(PathBuf, Vec<u8>)>,
}

impl SimHost {
    /// Takes an image of the machine's disk, even while the node is running.
    pub(crate) fn image(&self) -> Image {
        let state = self.lock();
        Image {
            disk: state.disk.crash(|| true),
            memory: state.memory.after_crash(),
            files: files_in(&self.directory).expect("the run's temporary directory can be read"),
        }
    }

    /// Reverts the disk to `image`. The machine must be switched off.
    pub(crate) fn revert(&self, image: Image) {
        self.wipe();
        let mut state = self.lock();
        state.disk = image.disk;
        state.memory = image.memory;
        for (path, bytes) in image.files {
            let parent = path.parent().expect("the file was in a directory");
            let written = fs::create_dir_all(parent).and_then(|()| fs::write(&path, bytes));
            written.expect("the run's temporary directory can be written");
        }
    }

    /// Returns the state's rows and the unapplied log entries as lossy text, which the caller can search for payloads.
    /// This is the data that a recovery would keep.
    pub(crate) fn contents(&self) -> anyhow::Result<String> {
        let image = self.image();
        let mut text = String::new();
        let engine = image.memory.open_current()?;
        let mut rows = engine.cursor();
        rows.seek(&[]);
        while let Some((_, value)) = rows.item() {
            text += &String::from_utf8_lossy(value);
            rows.next();
        }
        let storage = StoppedStorage::open_with(&image.disk, &image.memory, &self.directory)?;
        for entries in storage.unapplied() {
            for entry in entries? {
                if let EntryPayload::Normal(data) = entry.payload {
                    text += &String::from_utf8_lossy(&data.0);
                }
            }
        }
        Ok(text)
    }
}

fn files_in(directory: &Path) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(files_in(&path)?);
        } else {
            files.push((path.clone(), fs::read(path)?));
        }
    }
    Ok(files)
}
