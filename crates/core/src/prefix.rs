//! The key that identifies what a prefix subscription owns.

use std::borrow::Borrow;

/// Identifies one destination name across all interfaces whose names begin with a prefix.
///
/// The key's text is the destination, a space and the prefix, as in `lab in/`. Names contain no spaces, so the keys
/// that cover an interface are string prefixes of the key that has the interface's full name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PrefixKey(pub String);

impl PrefixKey {
    /// Creates a key from a valid destination name and an interface name prefix, which may be empty.
    #[must_use]
    pub fn new(destination: &str, prefix: &str) -> Self {
        Self([destination, prefix].join(" "))
    }

    /// The destination and the prefix.
    #[must_use]
    pub fn parts(&self) -> (&str, &str) {
        self.0.split_once(' ').unwrap_or_default()
    }

    /// Iterates over the texts of all keys that cover this key, from the longest (the key itself) to the key with the
    /// empty prefix.
    pub fn covering(&self) -> impl Iterator<Item = &str> {
        let shortest = self.parts().0.len() + 1;
        (shortest..=self.0.len())
            .rev()
            .filter_map(|length| self.0.get(..length))
    }
}

impl Borrow<str> for PrefixKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}
