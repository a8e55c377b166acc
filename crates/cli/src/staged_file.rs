//! Atomic file creation: a file appears with its complete contents or not at all.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use tempfile::NamedTempFile;

use crate::exit::{ConflictError, UsageError};

/// Bytes written up front to reserve disk space, so that a full disk is detected early. This is more than a token or
/// cursor needs.
const RESERVED_BYTES: usize = 512;

/// A small file with mode 0600 that has a temporary name until committed. Dropping this value without a commit deletes
/// the file.
#[derive(Debug)]
pub struct StagedFile {
    temporary: NamedTempFile,
    directory: File,
    path: PathBuf,
    replace: bool,
}

impl StagedFile {
    /// Creates the temporary file in the directory of `path`. Fails if `path` already exists, unless `replace` is set.
    pub fn create(path: &Path, replace: bool) -> Result<Self> {
        let is_other = path.exists() && !path.is_file();
        if is_other || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            bail!(UsageError(format!("{path:?} is not a regular file")));
        }
        if !replace {
            ensure_absent(path)?;
        }
        let create = || -> io::Result<Self> {
            // Resolve symlinks, so that a link's target is replaced and not the link.
            let path = std::fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
            let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
            let mut temporary = NamedTempFile::new_in(directory)?;
            temporary.write_all(&[0; RESERVED_BYTES])?;
            Ok(Self {
                temporary,
                directory: File::open(directory)?,
                path,
                replace,
            })
        };
        Ok(create().map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::NotFound => "its directory does not exist".to_owned(),
                kind => kind.to_string(),
            };
            UsageError(format!("cannot create {path:?}: {why}"))
        })?)
    }

    /// Writes `line` as the file's contents, syncs the file, and atomically renames it to its final path.
    pub fn commit(self, line: &str) -> Result<()> {
        let file = self.temporary.as_file();
        let text = format!("{line}\n");
        let failed = || format!("writing {:?}", self.path);
        file.write_all_at(text.as_bytes(), 0)
            .and_then(|()| file.set_len(text.len() as u64))
            .and_then(|()| file.sync_all())
            .with_context(failed)?;
        let renamed = if self.replace {
            self.temporary.persist(&self.path)
        } else {
            self.temporary.persist_noclobber(&self.path)
        };
        if let Err(refused) = renamed {
            let (_, kept) = refused.file.keep().with_context(failed)?;
            return Err(
                anyhow!("{}; the contents are in {kept:?}", refused.error).context(failed())
            );
        }
        self.directory.sync_all().with_context(failed)
    }
}

/// Fails if anything exists at `path`, even a dangling symlink.
pub fn ensure_absent(path: &Path) -> Result<(), ConflictError> {
    match path.symlink_metadata() {
        Ok(_) => Err(ConflictError(format!(
            "{path:?} already exists; use --force to replace it"
        ))),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {

    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::exit::Exit;

    #[test]
    fn a_file_is_replaced_only_on_request_and_only_once_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        fs::write(&path, "old").unwrap();
        let refused = StagedFile::create(&path, false).unwrap_err();
        assert_eq!(Exit::of(&refused), Exit::Conflict);
        drop(StagedFile::create(&path, true).unwrap());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);

        let staged = StagedFile::create(&path, true).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        staged.commit("new").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new\n");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_path_that_cannot_be_written_is_refused_in_advance() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["", "missing/token", "missing/"] {
            let refused = StagedFile::create(&directory.path().join(name), true).unwrap_err();
            assert_eq!(Exit::of(&refused), Exit::Usage, "{name}");
        }
    }

    #[test]
    fn the_contents_are_kept_if_the_name_was_taken_meanwhile() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let staged = StagedFile::create(&path, false).unwrap();
        let temporary = staged.temporary.path().to_owned();
        fs::write(&path, "other").unwrap();
        let error = format!("{:#}", staged.commit("mine").unwrap_err());
        assert!(error.contains(temporary.to_str().unwrap()), "{error}");
        assert_eq!(fs::read_to_string(temporary).unwrap(), "mine\n");
        assert_eq!(fs::read_to_string(path).unwrap(), "other");
    }
}
