//! Templates that build an interface name from a message's MSH header, such as `{MSH-4}.{MSH-6}`.
//!
//! Two senders must never end up on one interface because different field values produced the same name. So no value is
//! rewritten, truncated or omitted. A value with characters that a name cannot have is refused. So is a value that
//! contains one of the template's separators, because `A.B` and `C` would look like `A` and `B.C`.

use ordo_hl7::ack::{AckRefusal, ErrorCondition};
use ordo_hl7::msh::Msh;

pub(crate) use ordo_wire::limits::INTERFACE_NAME_BYTES_MAX as NAME_BYTES_MAX;

/// The MSH fields that a template may use. MSH-25 is the last field in HL7 2.9.
const FIELDS: std::ops::RangeInclusive<usize> = 3..=25;
const ALLOWED: &str = "fields of MSH from {MSH-3} to {MSH-25} or their components, such as {MSH-4.1}, and text of \
                       A-Z a-z 0-9 . _ / -, with at least one character between any two fields";

/// Returns true if an interface name may contain this byte.
pub(crate) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._/-".contains(&byte)
}

/// A template that turns an MSH header into an interface name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template {
    parts: Vec<TemplatePart>,
    /// The bytes of the literal text between the template's fields. Field values must not contain them, or the name
    /// would be ambiguous.
    separators: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum TemplatePart {
    Text(String),
    Field(TemplateField),
}

/// A reference to a field of MSH, or to one of its components, such as `MSH-4.1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TemplateField {
    number: usize,
    component: Option<usize>,
}

impl TemplateField {
    fn parse(text: &str) -> Option<Self> {
        let numbers = text.strip_prefix("MSH-")?;
        let (number, component) = match numbers.split_once('.') {
            Some((number, component)) => (number, Some(component)),
            None => (numbers, None),
        };
        let parse = |digits: &str| {
            let plain = digits.bytes().all(|byte| byte.is_ascii_digit());
            digits
                .parse::<usize>()
                .ok()
                .filter(|number| plain && *number > 0)
        };
        let number = parse(number).filter(|number| FIELDS.contains(number))?;
        let component = match component {
            Some(digits) => Some(parse(digits)?),
            None => None,
        };
        Some(Self { number, component })
    }

    fn value<'a>(self, msh: &Msh<'a>) -> &'a [u8] {
        let whole = msh.field(self.number);
        let Some(component) = self.component else {
            return whole;
        };
        let separator = msh.encoding_characters().component;
        let mut components = whole.split(|byte| *byte == separator);
        components.nth(component - 1).unwrap_or_default()
    }

    fn refusal(self, condition: ErrorCondition, why: &str) -> AckRefusal {
        AckRefusal {
            condition,
            msh_field: Some(self.number),
            text: format!("{self} can't name an interface: it {why}"),
        }
    }
}

impl std::fmt::Display for TemplateField {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MSH-{}", self.number)?;
        match self.component {
            Some(component) => write!(f, ".{component}"),
            None => Ok(()),
        }
    }
}

impl Template {
    /// Returns true if a listener's `interface` setting is meant as a template, valid or not, and not as a plain name.
    pub(crate) fn is_template_syntax(text: &str) -> bool {
        text.contains(['{', '}'])
    }

    /// Parses a template. The error describes the allowed syntax.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut parts = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (before, after) = match rest.split_once('{') {
                Some((before, after)) => (before, Some(after)),
                None => (rest, None),
            };
            if !before.bytes().all(is_name_byte) {
                return Err(ALLOWED);
            }
            if !before.is_empty() {
                parts.push(TemplatePart::Text(before.to_owned()));
            }
            let Some(after) = after else { break };
            let (field, behind) = after.split_once('}').ok_or(ALLOWED)?;
            if let Some(TemplatePart::Field(_)) = parts.last() {
                return Err(ALLOWED);
            }
            parts.push(TemplatePart::Field(
                TemplateField::parse(field).ok_or(ALLOWED)?,
            ));
            rest = behind;
        }
        let is_field = |part: &TemplatePart| matches!(part, TemplatePart::Field(_));
        let (Some(first), Some(last)) = (
            parts.iter().position(is_field),
            parts.iter().rposition(is_field),
        ) else {
            return Err(ALLOWED);
        };
        let between = parts[first..last].iter().filter_map(|part| match part {
            TemplatePart::Text(text) => Some(text.bytes()),
            TemplatePart::Field(_) => None,
        });
        let separators = between.flatten().collect();
        Ok(Self { parts, separators })
    }

    /// Returns the literal text with which every generated name begins, which may be empty.
    pub(crate) fn prefix(&self) -> &str {
        match self.parts.first() {
            Some(TemplatePart::Text(text)) => text,
            _ => "",
        }
    }

    /// Returns a human-readable list of the fields that the template uses, such as `MSH-4 and MSH-6`.
    pub(crate) fn fields(&self) -> String {
        let names: Vec<_> = self
            .values()
            .into_iter()
            .map(|field| field.to_string())
            .collect();
        names.join(" and ")
    }

    /// Returns the MSH field number of the template's first field.
    pub(crate) fn first_field(&self) -> Option<usize> {
        self.values().first().map(|field| field.number)
    }

    fn values(&self) -> Vec<TemplateField> {
        let field = |part: &TemplatePart| match part {
            TemplatePart::Field(field) => Some(*field),
            TemplatePart::Text(_) => None,
        };
        self.parts.iter().filter_map(field).collect()
    }

    /// Substitutes the header's raw field values into the template. Refuses an empty value or one that contains a
    /// separator, so that the result is unambiguous. The result is not necessarily a valid interface name.
    pub(crate) fn fill(&self, msh: &Msh<'_>) -> Result<Vec<u8>, AckRefusal> {
        let mut made = Vec::new();
        for part in &self.parts {
            let field = match part {
                TemplatePart::Text(text) => {
                    made.extend_from_slice(text.as_bytes());
                    continue;
                }
                TemplatePart::Field(field) => *field,
            };
            let value = field.value(msh);
            if value.is_empty() {
                return Err(field.refusal(ErrorCondition::RequiredFieldMissing, "is empty"));
            }
            if value.iter().any(|byte| self.separators.contains(byte)) {
                let why = "contains a character that separates the fields of the template";
                return Err(field.refusal(ErrorCondition::DataType, why));
            }
            made.extend_from_slice(value);
        }
        Ok(made)
    }

    /// Checks that `made`, the result of `fill` for this header, is a valid interface name. The refusal names the
    /// offending fields.
    pub(crate) fn check(&self, msh: &Msh<'_>, made: &[u8]) -> Result<(), AckRefusal> {
        for field in self.values() {
            if !field.value(msh).iter().copied().all(is_name_byte) {
                let why = "contains a character other than A-Z a-z 0-9 . _ / -";
                return Err(field.refusal(ErrorCondition::DataType, why));
            }
        }
        if made.len() > NAME_BYTES_MAX {
            let text = format!(
                "{} give an interface name of {} bytes; the limit is {NAME_BYTES_MAX}",
                self.fields(),
                made.len()
            );
            return Err(AckRefusal {
                msh_field: self.first_field(),
                ..AckRefusal::new(ErrorCondition::TooLong, text)
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    fn name(template: &str, header: &str) -> Result<String, String> {
        let template = Template::parse(template).unwrap();
        let msh = Msh::scan(header.as_bytes()).unwrap();
        let made = template.fill(&msh).and_then(|made| {
            template.check(&msh, &made)?;
            Ok(made)
        });
        match made {
            Ok(made) => Ok(String::from_utf8(made).unwrap()),
            Err(refusal) => Err(refusal.text),
        }
    }

    #[test]
    fn fields_and_components_make_a_name() {
        let header = "MSH|^~\\&|HIS|SITE^1.2.3^ISO|LIS|LAB-7|20240101||ORM^O01|1|P|2.5\r";
        assert_eq!(name("{MSH-4.1}.{MSH-6}", header).unwrap(), "SITE.LAB-7");
        assert_eq!(name("in/{MSH-3}-hl7", header).unwrap(), "in/HIS-hl7");
        assert_eq!(
            name("{MSH-4.2}_{MSH-9.2}", header).unwrap(),
            "1.2.3_O01",
            "only what separates is not allowed"
        );
    }

    #[test]
    fn what_is_no_part_of_a_name_is_refused_and_named() {
        let refused = [
            ("||LAB", "MSH-4 can't name an interface: it is empty"),
            (
                "|A.B|LAB",
                "MSH-4 can't name an interface: it contains a character that separates the fields of the template",
            ),
            (
                "|A B|LAB",
                "MSH-4 can't name an interface: it contains a character other than A-Z a-z 0-9 . _ / -",
            ),
            (
                "|A^B|LAB",
                "MSH-4 can't name an interface: it contains a character other than A-Z a-z 0-9 . _ / -",
            ),
            (
                "|A|LÄB",
                "MSH-6 can't name an interface: it contains a character other than A-Z a-z 0-9 . _ / -",
            ),
            (
                "|A|\"\"",
                "MSH-6 can't name an interface: it contains a character other than A-Z a-z 0-9 . _ / -",
            ),
        ];
        for (fields, expected) in refused {
            let fields = fields.replacen("|LAB", "|LIS|LAB", 1);
            let fields = if fields.contains("LIS") {
                fields
            } else {
                fields.replacen("|A|", "|A|LIS|", 1)
            };
            let header = format!("MSH|^~\\&|HIS{fields}|20240101||ORM^O01|1|P|2.5\r");
            assert_eq!(name("{MSH-4}.{MSH-6}", &header).unwrap_err(), expected);
        }
        let long = format!("MSH|^~\\&|HIS|{}|LIS|LAB||\r", "A".repeat(252));
        assert_eq!(
            name("{MSH-4}.{MSH-6}", &long).unwrap_err(),
            "MSH-4 and MSH-6 give an interface name of 256 bytes; the limit is 255"
        );
    }

    #[test]
    fn a_template_that_is_none_is_refused() {
        let wrong = [
            "{MSH-4}{MSH-6}",
            "{MSH-2}",
            "{MSH-26}",
            "{PID-3}",
            "{MSH-4.0}",
            "{MSH-+4}",
            "{MSH-4",
            "MSH-4}",
            "a b{MSH-4}",
            "{}",
            "RAD",
        ];
        for text in wrong {
            assert!(Template::parse(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn two_senders_never_make_one_name(
            fields in prop::collection::vec("[AB.-]{1,4}", 4),
            separator in "[.-]{1,3}",
        ) {
            let template = format!("x{{MSH-4}}{separator}{{MSH-6}}-y");
            let made = |site: &str, lab: &str| {
                name(&template, &format!("MSH|^~\\&|HIS|{site}|LIS|{lab}|\r"))
            };
            let one = made(&fields[0], &fields[1]);
            let other = made(&fields[2], &fields[3]);
            if let (Ok(one), Ok(other)) = (one, other) {
                prop_assert_eq!(one == other, fields[0] == fields[2] && fields[1] == fields[3]);
            }
        }
    }
}
