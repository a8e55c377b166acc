//! Replaces files atomically: a reader sees the old contents or the new ones, never a part.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tempfile::NamedTempFile;

/// The mode of an ordinary file, before the umask is applied.
pub const DEFAULT_MODE: u32 = 0o666;

/// Creates or replaces the file `name` in `directory` atomically and durably, with [`DEFAULT_MODE`].
///
/// # Errors
/// If the file cannot be written, or the directory cannot be synced.
pub fn replace(directory: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    stage(directory, name, contents, DEFAULT_MODE)?.persist(directory.join(name))?;
    File::open(directory)?.sync_all()
}

/// Writes and syncs the temporary file `.NAME.part` in `directory`, with `mode` less the umask. The caller renames it
/// with `persist`; otherwise it is removed on drop.
///
/// The temporary file is hidden from programs that watch the directory. Its name is not random, so that the next attempt
/// removes what a crash has left.
///
/// # Errors
/// If the file cannot be written.
pub fn stage(
    directory: &Path,
    name: &str,
    contents: &[u8],
    mode: u32,
) -> io::Result<NamedTempFile> {
    let temporary = format!(".{name}.part");
    // If a leftover cannot be removed, the creation reports the error.
    let _ = fs::remove_file(directory.join(&temporary));
    let mut file = tempfile::Builder::new()
        .prefix(&temporary)
        .rand_bytes(0)
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(directory)?;
    file.write_all(contents)?;
    file.as_file().sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_file_is_replaced_with_the_ordinary_mode_and_a_leftover_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        fs::write(&path, "old").unwrap();
        let ordinary = mode(&path);
        let crashed = stage(directory.path(), "a", b"unfinished", 0o400).unwrap();
        crashed.keep().unwrap();
        replace(directory.path(), "a", b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(mode(&path), ordinary);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[test]
    fn a_staged_file_is_hidden_and_has_its_mode_from_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let staged = stage(directory.path(), "key", b"secret", 0o600).unwrap();
        assert_eq!(mode(&directory.path().join(".key.part")), 0o600);
        drop(staged);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }
}
