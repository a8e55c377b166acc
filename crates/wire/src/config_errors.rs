//! Configuration errors, in a format shared by all of Ordo's programs.

use std::fmt;

/// One invalid value in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSetting {
    /// The setting's key as written in the file, such as `raft.heartbeat_ms`.
    pub key: String,
    /// The invalid value.
    pub value: String,
    /// A description of the allowed values.
    pub allowed: String,
    /// The file, environment variable or flag that set the value; `None` for a default, a missing value or a
    /// combination of values.
    pub place: Option<String>,
}

impl InvalidSetting {
    /// Creates an error for a value whose source is unknown, so that `place` is `None`.
    #[must_use]
    pub fn new(
        key: impl Into<String>,
        value: impl Into<String>,
        allowed: impl Into<String>,
    ) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
            allowed: allowed.into(),
            place: None,
        }
    }
}

impl fmt::Display for InvalidSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {}", self.key, self.value)?;
        if let Some(place) = &self.place {
            write!(f, " ({place})")?;
        }
        write!(f, "; allowed: {}", self.allowed)
    }
}

/// All invalid values of a configuration, displayed one per line. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors(pub Vec<InvalidSetting>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}
