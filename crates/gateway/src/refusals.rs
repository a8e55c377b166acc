//! A bounded list of refused messages for operators, which is backed by a file if the gateway has a state directory.
//!
//! A sender that asks for no reply, or ignores the reply, never learns of a refusal. So each refusal adds a row with
//! the time, interface, sender, control id and reason. The message itself is never recorded here.
//!
//! `ordo gateway refusals` reads the file. A background thread appends without syncing, so a machine crash can lose
//! the last rows, but no messages. Rows that arrive faster than the disk can take them are kept only in memory.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{SystemTime, UNIX_EPOCH};

use ordo_hl7::msh::printable;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum number of rows in the list of refusals. The oldest row is evicted first.
pub const ROWS_MAX: usize = 1_000;
/// Name of the file with the list of refusals, in the gateway's state directory. Each line is one JSON object.
pub const FILE_NAME: &str = "refusals.jsonl";
/// Number of lines at which the file is rewritten with only the newest `ROWS_MAX` rows.
const LINES_MAX: usize = 2 * ROWS_MAX;
/// Maximum number of rows queued for the writer thread.
const QUEUED_MAX: usize = 256;
/// Length at which a recorded control id is truncated. This is the longest MSH-10 that HL7 allows.
const CONTROL_ID_SHOWN: usize = 199;

/// One row in the list of refusals: when, from whom and why a message was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// Time of the refusal, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The interface for which the message was meant.
    pub interface: String,
    /// The network address of the message's sender.
    pub peer: String,
    /// The message's MSH-10 as printable ASCII, truncated if too long. Empty if the message has none.
    pub control_id: String,
    /// Reason for the refusal.
    pub reason: String,
}

impl Refused {
    pub(crate) fn now(interface: &str, peer: &str, control_id: &[u8], reason: &str) -> Self {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self {
            unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
            interface: interface.to_owned(),
            peer: peer.to_owned(),
            control_id: printable(control_id, CONTROL_ID_SHOWN),
            reason: reason.to_owned(),
        }
    }
}

/// The list of a gateway's latest refusals. Clones are cheap and share the list.
#[derive(Clone)]
pub struct RefusalList(Arc<RefusalsInner>);

struct RefusalsInner {
    rows: Mutex<VecDeque<Refused>>,
    file: Option<SyncSender<Refused>>,
}

impl RefusalList {
    /// Creates a list that is kept only in memory.
    #[must_use]
    pub fn in_memory() -> Self {
        Self(Arc::new(RefusalsInner {
            rows: Mutex::default(),
            file: None,
        }))
    }

    /// Opens the list of the gateway whose state is in `directory`, and creates the directory with mode 0700 if it is
    /// missing.
    ///
    /// # Errors
    /// The directory or the file can't be read or written.
    pub fn open(directory: &Path) -> io::Result<Self> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;
        let rows: VecDeque<_> = read(directory)?.into();
        let mut store = RefusalFileWriter {
            path: directory.join(FILE_NAME),
            lines: 0,
            rows: rows.clone(),
            failed: false,
        };
        store.rewrite()?;
        let (sender, receiver) = sync_channel(QUEUED_MAX);
        std::thread::Builder::new()
            .name("ordo-refusals".to_owned())
            .spawn(move || store.run(&receiver))?;
        Ok(Self(Arc::new(RefusalsInner {
            rows: Mutex::new(rows),
            file: Some(sender),
        })))
    }

    /// Adds a row without blocking on the disk.
    pub fn add(&self, refused: Refused) {
        if let Some(file) = &self.0.file {
            // If the writer's queue is full, the row is kept only in memory.
            let _ = file.try_send(refused.clone());
        }
        push(&mut self.0.rows.lock(), refused);
    }

    /// Returns all rows, oldest first.
    #[must_use]
    pub fn list(&self) -> Vec<Refused> {
        self.0.rows.lock().iter().cloned().collect()
    }
}

fn push(rows: &mut VecDeque<Refused>, refused: Refused) {
    if rows.len() == ROWS_MAX {
        rows.pop_front();
    }
    rows.push_back(refused);
}

/// Reads the list of refusals from a gateway's state directory, oldest first. A missing file gives an empty list, and
/// an incomplete line is skipped.
///
/// # Errors
/// The file can't be read.
pub fn read(directory: &Path) -> io::Result<Vec<Refused>> {
    let text = match fs::read(directory.join(FILE_NAME)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let lines = text.split(|byte| *byte == b'\n');
    let mut rows: Vec<_> = lines
        .filter_map(|line| serde_json::from_slice(line).ok())
        .collect();
    rows.drain(..rows.len().saturating_sub(ROWS_MAX));
    Ok(rows)
}

/// The state of the thread that writes the list of refusals to its file.
struct RefusalFileWriter {
    path: PathBuf,
    /// The newest rows, from which the file is rewritten when it has grown too long.
    rows: VecDeque<Refused>,
    /// The number of lines in the file, including old rows that are no longer in `rows`.
    lines: usize,
    /// True if the last write failed, so that a series of failures is logged only once.
    failed: bool,
}

impl RefusalFileWriter {
    fn run(mut self, rows: &Receiver<Refused>) {
        while let Ok(refused) = rows.recv() {
            push(&mut self.rows, refused.clone());
            let written = if self.lines < LINES_MAX {
                self.append(&refused)
            } else {
                self.rewrite()
            };
            match written {
                Ok(()) => self.failed = false,
                Err(error) if !self.failed => {
                    self.failed = true;
                    tracing::error!(file = %self.path.display(), %error, "the list of refusals could not be written");
                }
                Err(_) => {}
            }
        }
    }

    fn append(&mut self, refused: &Refused) -> io::Result<()> {
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(&self.path)?;
        self.lines += 1;
        file.write_all(&line(refused))
    }

    fn rewrite(&mut self) -> io::Result<()> {
        let directory = self
            .path
            .parent()
            .expect("the file is in the state directory");
        let text: Vec<u8> = self.rows.iter().flat_map(line).collect();
        ordo_wire::file::replace(directory, FILE_NAME, &text)?;
        self.lines = self.rows.len();
        Ok(())
    }
}

fn line(refused: &Refused) -> Vec<u8> {
    let mut line = serde_json::to_vec(refused).expect("strings and a number are JSON");
    line.push(b'\n');
    line
}

impl std::fmt::Debug for RefusalList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Refusals")
            .field("rows", &self.0.rows.lock().len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {

    use std::time::{Duration, Instant};

    use super::*;

    fn refused(number: usize) -> Refused {
        Refused {
            unix_ms: number as u64,
            interface: "RAD".to_owned(),
            peer: "127.0.0.1:1".to_owned(),
            control_id: format!("R{number}"),
            reason: "no".to_owned(),
        }
    }

    /// Waits until the file ends with row `number`.
    fn written(directory: &Path, number: usize) -> Vec<Refused> {
        let begun = Instant::now();
        loop {
            let rows = read(directory).unwrap();
            if rows.last() == Some(&refused(number)) {
                return rows;
            }
            assert!(begun.elapsed() < Duration::from_secs(30), "{}", rows.len());
            std::thread::yield_now();
        }
    }

    #[test]
    fn rows_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        assert_eq!(read(&state).unwrap(), []);
        let refusals = RefusalList::open(&state).unwrap();
        refusals.add(refused(1));
        refusals.add(refused(2));
        written(&state, 2);
        // Writes a line that a crash of the machine has cut.
        let mut file = OpenOptions::new()
            .append(true)
            .open(state.join(FILE_NAME))
            .unwrap();
        file.write_all(b"{\"unix_ms\":3,").unwrap();
        drop(refusals);
        let refusals = RefusalList::open(&state).unwrap();
        assert_eq!(refusals.list(), [refused(1), refused(2)]);
        refusals.add(refused(4));
        assert_eq!(written(&state, 4).len(), 3);
    }

    #[test]
    fn the_list_and_its_file_are_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let refusals = RefusalList::open(directory.path()).unwrap();
        let last = 3 * LINES_MAX;
        for number in 1..=last {
            refusals.add(refused(number));
            // Gives the writer time, so that no row is left out of the file.
            if number % QUEUED_MAX == 0 || number == last {
                written(directory.path(), number);
            }
        }
        assert_eq!(refusals.list().len(), ROWS_MAX);
        let rows = read(directory.path()).unwrap();
        assert_eq!(rows, refusals.list());
        let text = fs::read(directory.path().join(FILE_NAME)).unwrap();
        let lines = text.iter().filter(|byte| **byte == b'\n').count();
        assert!(lines <= LINES_MAX, "{lines} lines");
    }

    #[test]
    fn without_a_directory_it_is_kept_in_memory() {
        let refusals = RefusalList::in_memory();
        refusals.add(refused(1));
        assert_eq!(refusals.list(), [refused(1)]);
    }
}
