//! Recovery from an admin lockout. Anyone who can write to a running node's data directory can request a temporary
//! admin token by leaving a file there.

use ordo_core::access::{TOKEN_PREFIX, TokenHash};
use ordo_wire::token::Secret;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time for which a recovery token is valid.
pub const VALID_FOR: Duration = Duration::from_secs(3_600);
/// Name of the request file in the data directory. The node removes the file once the token is committed.
const FILE: &str = "RECOVER";
/// Mode of the request file, which is world-readable because the node may run as another user.
const MODE: u32 = 0o644;

/// A request for a temporary admin token. Holds only the hash of the token's secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The identity under which the token authenticates, `token:recovery-` followed by the time of the request.
    pub identity: String,
    /// When the token expires, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    pub(crate) hash: TokenHash,
}

impl Request {
    /// Creates a request for a token with this `secret`, valid for `VALID_FOR` from `now_ms`.
    #[must_use]
    pub fn new(secret: &Secret, now_ms: u64) -> Self {
        Self {
            identity: format!("{TOKEN_PREFIX}recovery-{now_ms}"),
            expires_at_ms: now_ms + VALID_FOR.as_secs() * 1_000,
            hash: secret.hash(),
        }
    }

    /// Writes the request to a node's data directory, replacing any earlier request. Returns the file's path. The node
    /// removes the file once the token is valid; removing the file earlier withdraws the request.
    ///
    /// # Errors
    /// If `data_dir` is not a node's data directory, or cannot be written.
    pub fn submit(&self, data_dir: &Path) -> io::Result<PathBuf> {
        if !data_dir.join(crate::identity::IDENTITY).try_exists()? {
            let text = "it is not the data directory of a node";
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        let json = serde_json::to_vec(self)?;
        let file = ordo_wire::file::stage(data_dir, FILE, &json, MODE)?;
        // Undo the umask.
        file.as_file()
            .set_permissions(std::fs::Permissions::from_mode(MODE))?;
        let path = path(data_dir);
        file.persist(&path)?;
        Ok(path)
    }

    /// Reads the pending request from a data directory, if there is one.
    pub(crate) async fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        match tokio::fs::read(path(data_dir)).await {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Removes the request file, unless another request has replaced this one.
    pub(crate) async fn remove(&self, data_dir: &Path) -> io::Result<()> {
        if Self::read(data_dir).await?.as_ref() == Some(self) {
            tokio::fs::remove_file(path(data_dir)).await
        } else {
            Ok(())
        }
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}
