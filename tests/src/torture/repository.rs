//! The backup repository, a directory on a share, and what happens to it behind the nodes' backs.

use super::until;
use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

/// The repository, from the site's directory.
pub const LOCATION: &str = "mnt/ordo";

pub struct Repository {
    directory: PathBuf,
}

impl Repository {
    /// Creates the mount point, the key pair `backup`, and the key pair `other`.
    pub fn create(directory: &Path, program: &Path) -> Result<Self> {
        fs::create_dir(directory.join("mnt"))?;
        for name in ["backup", "other"] {
            let made = std::process::Command::new(program)
                .args(["backup", "keygen", "--out", &format!("{name}.key")])
                .current_dir(directory)
                .output()?;
            ensure!(made.status.success(), "ordo backup keygen: {made:?}");
            fs::write(directory.join(format!("{name}.pub")), made.stdout)?;
        }
        let directory = directory.to_owned();
        Ok(Self { directory })
    }

    /// The last section of every node's configuration.
    pub fn section(&self, backs_up_often: bool) -> String {
        let to = self.path();
        let key = self.directory.join("backup.pub");
        let interval = if backs_up_often { "20s" } else { "24h" };
        format!(
            "[backup]\nto = {to:?}\narchive_interval_ms = \"1s\"\ninterval_ms = \"{interval}\"\n\
             keep_for_ms = \"1d\"\nrecipients_file = {key:?}\n"
        )
    }

    fn path(&self) -> PathBuf {
        self.directory.join(LOCATION)
    }

    /// The finished objects in the directories with this name, in the order of their names.
    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        let mut objects = files(&self.path());
        objects.retain(|it| {
            it.parent()
                .is_some_and(|directory| directory.ends_with(kind))
        });
        objects
    }

    pub fn manifests(&self) -> Vec<PathBuf> {
        self.objects("backups")
    }

    /// The manifest of the backup from which a restore starts.
    fn newest(&self) -> Result<Value> {
        let manifests = self.manifests().into_iter();
        let read = manifests.filter_map(|it| serde_json::from_slice(&fs::read(it).ok()?).ok());
        let newest = read.max_by_key(|it: &Value| it["snapshot"]["index"].as_u64());
        newest.context("the repository has no backup")
    }

    /// Waits until the archive has two segments that it does not have now.
    async fn grows(&self) -> Result<()> {
        let before = self.objects("log");
        until("the archive to grow", async || {
            let now = self.objects("log");
            ensure!(now.iter().filter(|it| !before.contains(it)).count() >= 2);
            Ok(())
        })
        .await
    }

    /// Leaves the bare mount point, or a file in its place so that nothing can be written.
    pub fn unmount(&self, is_writable: bool) -> Result<()> {
        let mount = self.directory.join("mnt");
        fs::rename(&mount, self.directory.join("share"))?;
        if is_writable {
            fs::create_dir(mount)?;
        } else {
            fs::write(mount, "")?;
        }
        Ok(())
    }

    /// Mounts the share again, which hides what was written to the mount point.
    pub fn mount(&self) -> Result<()> {
        self.replace("mnt", "share")
    }

    /// Puts `new` in the place of `name`. A node may create `name` again between the two steps.
    fn replace(&self, name: &str, new: &str) -> Result<()> {
        let hidden = tempfile::tempdir_in(&self.directory)?;
        let path = self.directory.join(name);
        let new = self.directory.join(new);
        let is_replaced = (0..10).any(|attempt: u32| {
            let _ = fs::rename(&path, hidden.path().join(attempt.to_string()));
            fs::rename(&new, &path).is_ok()
        });
        ensure!(is_replaced, "cannot rename {new:?} to {path:?}");
        Ok(())
    }

    /// Replaces the repository with an empty one.
    pub fn empty(&self) -> Result<()> {
        fs::create_dir(self.directory.join("empty"))?;
        self.replace(LOCATION, "empty")
    }

    /// Goes back to a snapshot of the file server.
    pub async fn roll_back(&self) -> Result<()> {
        for file in files(&self.path()) {
            let copy = (self.directory.join("snapshot")).join(file.strip_prefix(self.path())?);
            fs::create_dir_all(copy.parent().context("a file is in a directory")?)?;
            // Objects never change, but a pending record or a pruned object may be gone by now.
            let _ = fs::hard_link(file, copy);
        }
        self.grows().await?;
        self.replace(LOCATION, "snapshot")
    }

    /// Deletes a segment after the newest backup, and those that overlap it. Returns its name.
    pub async fn lose_segment(&self, rng: &mut impl RngExt) -> Result<String> {
        let share: f64 = rng.random();
        let range = |path: &PathBuf| {
            let mut numbers = path
                .file_name()?
                .to_str()?
                .split('-')
                .map(str::parse::<u64>);
            let last = numbers.next()?.ok()?;
            Some(numbers.next()?.ok()?..=last)
        };
        let index = until("segments after the newest backup", async || {
            let backed_up = self.newest()?["snapshot"]["index"].as_u64();
            let segments = self.objects("log");
            let lasts = segments.iter().filter_map(range).map(|it| *it.end());
            let needed: Vec<_> = lasts.filter(|last| Some(*last) > backed_up).collect();
            ensure!(!needed.is_empty());
            Ok(needed[(share * needed.len() as f64) as usize])
        });
        let index = index.await?;
        for segment in self.objects("log") {
            if range(&segment).is_some_and(|it| it.contains(&index)) {
                fs::remove_file(segment)?;
            }
        }
        Ok(format!("the segment with entry {index}"))
    }

    /// Deletes or truncates a file of the newest backup, and says which.
    pub fn lose_file(&self, rng: &mut impl RngExt) -> Result<String> {
        let is_truncated = rng.random();
        let manifest = self.newest()?;
        let listed = manifest["files"].as_array().into_iter().flatten();
        let listed: Vec<_> = listed.filter(|it| it["stored_bytes"] != 0).collect();
        let file = listed.choose(rng).context("a backup has files")?;
        let text = |field: &str| file[field].as_str().context("a manifest names its files");
        let begin = format!("{}-", text("name")?);
        let end = text("uploaded_by")?;
        let is_it = |path: &PathBuf| name(path).starts_with(&begin) && name(path).ends_with(end);
        let object = self.objects("files").into_iter().find(is_it);
        let object = object.with_context(|| format!("the repository lacks {file}"))?;
        if is_truncated {
            fs::write(&object, "")?;
        } else {
            fs::remove_file(&object)?;
        }
        let how = if is_truncated { "emptied" } else { "deleted" };
        Ok(format!("{} is {how}", name(&object)))
    }

    /// Finds an object in which `text` can be read.
    pub fn find(&self, text: &str) -> Option<PathBuf> {
        let has_it = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(text);
        let mut objects = files(&self.path()).into_iter();
        objects.find(|object| fs::read(object).is_ok_and(has_it))
    }
}

fn name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

/// The files below a directory, except those that are being written.
fn files(directory: &Path) -> Vec<PathBuf> {
    crate::file_damage::files(directory, |name| !name.starts_with('.')).unwrap_or_default()
}
