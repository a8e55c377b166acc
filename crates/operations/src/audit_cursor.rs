//! The cursor of `ordo audit export`.

use std::fmt;
use std::str::FromStr;

use ordo_wire::incarnation::FIRST;
use serde::{Serialize, Serializer};
use utoipa::openapi::{ObjectBuilder, OneOfBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

/// A position in the audit log: the row number, written as `INCARNATION:NUMBER` after the first restore. The
/// incarnation is needed because a restored cluster reuses the numbers of lost rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditCursor {
    /// The cluster's incarnation; 1 until the first restore.
    pub incarnation: u32,
    /// The row's number in the audit log.
    pub number: u64,
}

impl AuditCursor {
    /// Creates a cursor.
    pub fn new(incarnation: u32, number: u64) -> Self {
        Self {
            incarnation,
            number,
        }
    }
}

impl FromStr for AuditCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (incarnation, number) = text.split_once(':').unwrap_or(("1", text));
        match (incarnation.parse(), number.parse()) {
            (Ok(incarnation @ 1..), Ok(number)) => Ok(Self::new(incarnation, number)),
            _ => Err("expected a row's number, or INCARNATION:NUMBER"),
        }
    }
}

impl fmt::Display for AuditCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation {
            FIRST => write!(f, "{}", self.number),
            incarnation => write!(f, "{incarnation}:{}", self.number),
        }
    }
}

impl Serialize for AuditCursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.incarnation {
            FIRST => serializer.serialize_u64(self.number),
            _ => serializer.collect_str(self),
        }
    }
}

impl PartialSchema for AuditCursor {
    fn schema() -> RefOr<Schema> {
        let of = |kind: Type| ObjectBuilder::new().schema_type(kind);
        let either = OneOfBuilder::new()
            .item(of(Type::Integer))
            .item(of(Type::String));
        RefOr::T(Schema::OneOf(either.build()))
    }
}

impl ToSchema for AuditCursor {}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cursor_is_a_plain_number_until_the_first_restore() {
        for (incarnation, text, json) in [(1, "7", json!(7)), (9, "9:7", json!("9:7"))] {
            let cursor = AuditCursor::new(incarnation, 7);
            assert_eq!(cursor.to_string(), text);
            assert_eq!(text.parse(), Ok(cursor));
            assert_eq!(json!(cursor), json);
        }
        for wrong in ["", "x", "-1", ":7", "9:", "0:7", "1:2:3"] {
            assert!(wrong.parse::<AuditCursor>().is_err(), "{wrong}");
        }
    }
}
