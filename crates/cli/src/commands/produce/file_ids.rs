//! Derives the ids of messages that come from a file, so that running a command again stores nothing twice.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use ordo_client::Uuid;

use super::Args;
use super::item::InputItem;

/// UUID v5 namespace of these ids.
const NAMESPACE: Uuid = Uuid::from_u128(0x6f3b_91d4_0c27_4e85_b1a6_52e9_7d08_c3f1);

/// A hash of everything so far that tells a message from others: the command's key and headers, the file's path, size
/// and time of change, and its earlier messages.
#[derive(Clone, Copy)]
pub struct FileIds(Uuid);

impl FileIds {
    /// Returns `None` with `--producer`, whose ids come from the numbers.
    pub fn of_command(args: &Args) -> Option<Self> {
        let mut ids = Self(NAMESPACE);
        ids.add(args.key.as_deref().unwrap_or_default());
        for header in &args.headers {
            ids.add(header.name.as_bytes());
            ids.add(header.value.as_bytes());
        }
        args.producer.is_empty().then_some(ids)
    }

    /// Returns `None` unless `path` is a regular file. Equal input from a pipe is not known to be a repeat.
    pub fn for_file(mut self, path: &Path) -> Option<Self> {
        let path = path.canonicalize().ok()?;
        let file = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        self.add(path.as_os_str().as_encoded_bytes());
        self.add(format!("{} {}.{}", file.len(), file.mtime(), file.mtime_nsec()).as_bytes());
        Some(self)
    }

    /// Gives the file's next message its id.
    pub fn assign(&mut self, item: &mut InputItem) {
        if let Ok((id, payload)) = &mut item.message {
            self.add(payload);
            *id = Some(self.0);
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.0 = Uuid::new_v5(&self.0, bytes);
    }
}
