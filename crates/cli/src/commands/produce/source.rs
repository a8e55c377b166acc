//! The input sources of `ordo produce`: lines, whole files, or a directory of HL7 files.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Seek};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ordo_cli_support::files::{check_numeric_order, list_hl7_files};
use ordo_client::Uuid;
use ordo_hl7::msh::Msh;
use tokio::sync::mpsc;

use super::file_ids::FileIds;
use super::item::InputItem;
use super::{Args, encoding, hl7_file, lines};
use crate::{input, output};

/// Maximum size of an HL7 input file, in bytes.
const HL7_FILE_BYTES_MAX: usize = 256 << 20;

/// The input of `ordo produce`.
pub enum InputSource {
    /// A file with one message per line (`None` for standard input), its name for error messages, and its ids unless
    /// they are random.
    Lines(Option<File>, String, Option<FileIds>),
    Files(Vec<PathBuf>, Option<FileIds>),
    Hl7(VecDeque<PathBuf>),
}

impl InputSource {
    pub fn open(args: &Args) -> Result<Self> {
        if let Some(directory) = &args.hl7_dir {
            return Ok(Self::Hl7(list_hl7_files(directory)?));
        }
        let ids = FileIds::of_command(args);
        if !args.whole.is_empty() {
            check_numeric_order(&args.whole)?;
            return Ok(Self::Files(args.whole.clone(), ids));
        }
        if let Some(path) = &args.file {
            let name = path.display().to_string();
            let file = File::open(path).context(name.clone())?;
            let ids = ids.and_then(|ids| ids.for_file(path));
            return Ok(Self::Lines(Some(file), name, ids));
        }
        if io::stdin().is_terminal() {
            output::note("reading one message per line from the terminal; Ctrl-D ends the input");
        }
        Ok(Self::Lines(None, "standard input".to_owned(), None))
    }

    /// Returns true if the ids come from the input, so that a rerun repeats them.
    pub fn has_own_ids(&self) -> bool {
        match self {
            Self::Lines(.., ids) => ids.is_some(),
            Self::Files(files, ids) => ids.is_some() && files.iter().all(|file| file.is_file()),
            Self::Hl7(_) => true,
        }
    }

    /// Returns the number of messages, if it is known before reading.
    pub fn count(&self) -> Option<u64> {
        match self {
            Self::Lines(..) | Self::Hl7(_) => None,
            Self::Files(files, _) => Some(files.len() as u64),
        }
    }

    /// Returns the files of `--hl7-dir`, or an empty list for other sources.
    pub fn files(&self) -> Vec<PathBuf> {
        match self {
            Self::Hl7(files) => files.clone().into(),
            Self::Lines(..) | Self::Files(..) => Vec::new(),
        }
    }

    /// Reads the input on a dedicated thread, which prefetches up to 64 items. The thread is detached, because a read
    /// from standard input may block forever.
    pub fn read(self, raw: bool) -> mpsc::Receiver<Result<InputItem>> {
        let (found, items) = mpsc::channel(64);
        std::thread::spawn(move || {
            if let Err(error) = self.each(raw, |item| found.blocking_send(Ok(item)).is_ok()) {
                // The send fails only if the command has already ended for another reason.
                let _ = found.blocking_send(Err(error));
            }
        });
        items
    }

    /// Passes each input item to `give`, until `give` returns false.
    fn each(self, raw: bool, mut give: impl FnMut(InputItem) -> bool) -> Result<()> {
        match self {
            Self::Lines(file, name, mut ids) => {
                let give = |mut item| {
                    if let Some(ids) = &mut ids {
                        ids.assign(&mut item);
                    }
                    give(item)
                };
                let read = check_lines(file, raw).and_then(|input| lines::read(input, raw, give));
                let blank = read.context(name)?;
                if blank > 0 {
                    output::note(&format!("blank lines skipped: {blank} (--raw sends them)"));
                }
            }
            Self::Files(files, ids) => {
                for path in files {
                    let mut item = whole(&path, raw)?;
                    if let Some(mut ids) = ids.and_then(|ids| ids.for_file(&path)) {
                        ids.assign(&mut item);
                    }
                    if !give(item) {
                        break;
                    }
                }
            }
            Self::Hl7(files) => {
                for path in files {
                    if !hl7(&path, raw)?.into_iter().all(&mut give) {
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Returns a reader of `file`, or else of standard input. A regular file is read through first, so that nothing is stored
/// from one that is not in lines: once corrected, it would be stored again from its beginning.
fn check_lines(file: Option<File>, raw: bool) -> Result<Box<dyn BufRead + Send>> {
    let Some(mut file) = file else {
        return Ok(Box::new(BufReader::new(io::stdin())));
    };
    if file.metadata()?.is_file() {
        let start = file.stream_position()?;
        lines::read(Box::new(BufReader::new(file.try_clone()?)), raw, |_| true)?;
        file.seek(io::SeekFrom::Start(start))?;
    }
    Ok(Box::new(BufReader::new(file)))
}

fn label_of(path: &Path) -> String {
    path.file_name()
        .unwrap_or(path.as_os_str())
        .to_string_lossy()
        .into_owned()
}

fn whole(path: &Path, raw: bool) -> Result<InputItem> {
    let payload = input::file(path, input::PAYLOAD_BYTES_MAX)?;
    let message = match encoding::convert(&payload).map_or(0, |text| hl7_file::count(&text)) {
        count @ 2.. if !raw => Err(format!(
            "it contains {count} HL7 messages; use --hl7-dir to split it, or --raw to send it as one"
        )),
        _ => Ok((None, payload)),
    };
    Ok(InputItem {
        label: label_of(path),
        message,
    })
}

pub(super) fn hl7(path: &Path, raw: bool) -> Result<Vec<InputItem>> {
    let bytes = input::file(path, HL7_FILE_BYTES_MAX)?;
    let label = label_of(path);
    let messages = if raw {
        match hl7_file::count(&bytes) {
            0 | 1 => Ok(vec![bytes.to_vec()]),
            count => Err(format!(
                "it contains {count} HL7 messages; omit --raw to split it"
            )),
        }
    } else {
        encoding::convert(&bytes)
            .map_err(|error| error.to_string())
            .and_then(|text| hl7_file::split(&text))
    };
    let messages = match messages {
        Ok(messages) => messages,
        Err(reason) => {
            return Ok(vec![InputItem {
                label,
                message: Err(reason),
            }]);
        }
    };
    // HL7 text starts with an ASCII character, so a zero among the first four bytes indicates UTF-16.
    let was_utf16 = bytes.iter().take(4).any(|byte| *byte == 0);
    let is_single = messages.len() == 1;
    let items = (1..)
        .zip(messages)
        .map(|(number, payload): (u64, _)| InputItem {
            label: if is_single {
                label.clone()
            } else {
                format!("{label}, message {number}")
            },
            message: id_of(&payload, was_utf16).map(|id| (Some(id), payload.into())),
        });
    Ok(items.collect())
}

fn id_of(message: &[u8], was_utf16: bool) -> Result<Uuid, String> {
    let msh = Msh::scan(message).map_err(|error| error.to_string())?;
    let fits = match msh.character_set() {
        b"" | b"UNICODE UTF-8" => true,
        b"UNICODE" | b"UNICODE UTF-16" => false,
        _ => message.is_ascii(),
    };
    if was_utf16 && !fits {
        return Err(
            "the file is UTF-16 and would be sent as UTF-8, but MSH-18 names another character set"
                .to_owned(),
        );
    }
    msh.check_alignment().map_err(|error| error.to_string())?;
    msh.message_id().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn hl7_files_are_taken_by_name_and_identified_by_their_header() {
        let directory = tempfile::tempdir().unwrap();
        let message = |id: &str| format!("MSH|^~\\&|A|B|C|D|2026||ORM^O01|{id}|P|2.3\r");
        for (name, text) in [
            ("b.hl7", message("2")),
            ("a.hl7", message("")),
            ("README.md", String::new()),
        ] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let mut items = InputSource::Hl7(list_hl7_files(directory.path()).unwrap()).read(false);
        let first = items.blocking_recv().unwrap().unwrap();
        assert_eq!(first.label, "a.hl7");
        assert!(first.message.unwrap_err().contains("MSH-10"));
        let second = items.blocking_recv().unwrap().unwrap();
        assert_eq!(second.label, "b.hl7");
        assert!(second.message.unwrap().0.is_some());
        assert!(items.blocking_recv().is_none());
    }

    #[test]
    fn names_are_misordered_where_text_and_numbers_disagree() {
        for (first, second, expected) in [
            ("a10.hl7", "a2.hl7", true),
            ("7/10-smith", "7/9-jones", true),
            // These may be times.
            ("20260101115959", "202601011200", false),
            ("a02.hl7", "a10.hl7", false),
            ("a009.hl7", "a10.hl7", false),
            ("a10.hl7", "b2.hl7", false),
            // No sorting gives this order, so it was chosen.
            ("a2.hl7", "a1.hl7", false),
        ] {
            let found = check_numeric_order(&[first.into(), second.into()]).is_err();
            assert_eq!(found, expected, "{first} {second}");
        }
    }

    #[test]
    fn files_are_taken_by_their_numbers_unless_those_look_hexadecimal() {
        for (names, is_clear) in [
            (["9", "10", "11"], true),
            (["a-2", "a-10", "b-1"], true),
            (["0a", "0b", "10"], true),
            (["9", "a", "10"], false),
            (["1_09", "1_0a", "2_0b"], false),
            (["20260101115959", "202601011200", "202601011201"], false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let files = names.map(|name| directory.path().join(format!("{name}.hl7")));
            files
                .iter()
                .for_each(|file| std::fs::write(file, "").unwrap());
            match list_hl7_files(directory.path()) {
                Ok(listed) => assert!(is_clear && listed == files, "{listed:?}"),
                Err(error) => assert!(!is_clear && error.to_string().contains("hexadecimal")),
            }
        }
    }

    #[test]
    fn a_directory_without_messages_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert!(
            list_hl7_files(directory.path())
                .unwrap_err()
                .to_string()
                .contains("no .hl7 files")
        );
    }
}
