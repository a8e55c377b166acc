//! Parses the options for stages and destinations (together called parts), and edits an interface's lists of parts.

use std::marker::PhantomData;

pub use ordo_operations::settings::InterfacePartConfig;

use crate::exit::{ConflictError, NotFoundError, UsageError};

/// A parsed `NAME[,KEY=VALUE…]` argument: the name of a stage or destination, and the validated settings given for it.
#[derive(Clone, Debug)]
pub struct PartSpec<T> {
    name: String,
    settings: Vec<(String, String)>,
    kind: PhantomData<T>,
}

impl<T: InterfacePartConfig> PartSpec<T> {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parts = text.split(',');
        let name = parts.next().unwrap_or_default().trim();
        if name.is_empty() || name.contains('=') {
            return Err("expected a name first: NAME[,KEY=VALUE…]".to_owned());
        }
        let mut settings: Vec<(String, String)> = Vec::new();
        for part in parts {
            let (key, value) = part
                .split_once('=')
                .ok_or_else(|| format!("{part:?} is not KEY=VALUE"))?;
            let key = key.trim();
            let value = value.trim();
            if settings.iter().any(|(known, _)| known == key) {
                return Err(format!("{key} is given twice"));
            }
            T::default().set(key, value)?;
            settings.push((key.to_owned(), value.to_owned()));
        }
        Ok(Self {
            name: name.to_owned(),
            settings,
            kind: PhantomData,
        })
    }

    /// Returns a copy of the stage or destination in `list` that has this spec's name, or a new one if there is none,
    /// with this spec's settings applied.
    fn build_part(&self, list: &[T]) -> T {
        let existing = list.iter().find(|part| part.name() == self.name);
        let mut part = existing
            .cloned()
            .unwrap_or_else(|| T::named(self.name.clone()));
        for (key, value) in &self.settings {
            part.set(key, value).expect("checked when parsed");
        }
        part
    }
}

/// Applies the `--stage` or `--destination` options to `list`.
///
/// If every spec names an existing entry and has at least one setting, only those entries change. Otherwise the specs
/// replace the list. In both cases, a remaining entry keeps the settings that are not given. For example, with the list
/// `a, b`, the spec `b,max_attempts=5` changes only `b`, whereas the bare spec `b` removes `a`.
pub fn configure<T: InterfacePartConfig>(
    list: &mut Vec<T>,
    specs: &[PartSpec<T>],
) -> Result<(), UsageError> {
    for (index, spec) in specs.iter().enumerate() {
        if specs[..index]
            .iter()
            .any(|earlier| earlier.name == spec.name)
        {
            return Err(UsageError(format!(
                "{} {:?} is given twice",
                T::KIND,
                spec.name
            )));
        }
    }
    let place = |spec: &PartSpec<T>| {
        if spec.settings.is_empty() {
            None
        } else {
            position(list, &spec.name)
        }
    };
    match specs.iter().map(place).collect::<Option<Vec<_>>>() {
        Some(places) => {
            for (place, spec) in places.into_iter().zip(specs) {
                list[place] = spec.build_part(list);
            }
        }
        None => *list = specs.iter().map(|spec| spec.build_part(list)).collect(),
    }
    Ok(())
}

pub fn all_have_settings<T>(specs: &[PartSpec<T>]) -> bool {
    !specs.is_empty() && specs.iter().all(|spec| !spec.settings.is_empty())
}

/// Fails if every spec has settings but some spec names no entry of `list`. In that case [`configure`] would replace
/// the whole list, although the user probably meant to change settings only.
pub fn check_exist<T: InterfacePartConfig>(
    list: &[T],
    specs: &[PartSpec<T>],
) -> Result<(), NotFoundError> {
    if !all_have_settings(specs) {
        return Ok(());
    }
    match specs
        .iter()
        .find(|spec| position(list, &spec.name).is_none())
    {
        Some(PartSpec { name, .. }) => Err(NotFoundError(format!(
            "the interface has no {0} {name:?}; use --add-{0} to add it",
            T::KIND
        ))),
        None => Ok(()),
    }
}

/// Appends the stages or destinations in `added` to `list`, then removes those named in `removed`. Fails if an added
/// name already exists, or a removed name does not.
pub fn add_and_remove<T: InterfacePartConfig>(
    list: &mut Vec<T>,
    added: &[PartSpec<T>],
    removed: &[String],
) -> anyhow::Result<()> {
    let kind = T::KIND;
    for spec in added {
        if position(list, &spec.name).is_some() {
            let text = format!(
                "{kind} {:?} already exists; use --{kind} NAME,KEY=VALUE to change it",
                spec.name
            );
            return Err(ConflictError(text).into());
        }
        list.push(spec.build_part(&[]));
    }
    for name in removed {
        let place = position(list, name)
            .ok_or_else(|| NotFoundError(format!("the interface has no {kind} {name:?}")))?;
        list.remove(place);
    }
    Ok(())
}

/// Returns the names of the stages or destinations that are in `before` but not in `after`.
pub fn missing<'a, T: InterfacePartConfig>(before: &'a [T], after: &[T]) -> Vec<&'a str> {
    before
        .iter()
        .map(InterfacePartConfig::name)
        .filter(|name| position(after, name).is_none())
        .collect()
}

fn position<T: InterfacePartConfig>(list: &[T], name: &str) -> Option<usize> {
    list.iter().position(|part| part.name() == name)
}

#[cfg(test)]
mod tests {

    use ordo_client::proto::{DestinationConfig, StageConfig};

    use super::*;
    use crate::values;

    fn configured<T: InterfacePartConfig>(mut list: Vec<T>, specs: &[&str]) -> Vec<T> {
        let specs: Vec<_> = specs
            .iter()
            .map(|text| PartSpec::parse(text).unwrap())
            .collect();
        configure(&mut list, &specs).unwrap();
        list
    }

    fn stages(specs: &[&str]) -> Vec<StageConfig> {
        configured(Vec::new(), specs)
    }

    #[test]
    fn a_stage_is_a_name_with_settings() {
        let expected = StageConfig {
            name: "track".into(),
            max_attempts: 5,
            lease_ms: 60_000,
            deadline_ms: 1_209_600_000,
            pause_ms_max: 5_400_000,
            ..StageConfig::default()
        };
        assert_eq!(
            stages(&["track,max_attempts=5, lease_ms=60000,deadline_ms=14d,pause_ms_max=1.5 H"]),
            [expected]
        );
        for (wrong, part) in [
            ("", "a name"),
            ("a,lease_ms=50d", "\"50d\""),
            ("lease_ms=1", "a name"),
            ("a,lease", "KEY=VALUE"),
            ("a,lease_ms=0", "at least 1"),
            ("a,lease_ms=x", "\"x\""),
            ("a,lease_ms=1s,lease_ms=2s", "twice"),
            ("a,chained=2", "allowed: true or false"),
            ("a,colour=2", "allowed: max_attempts"),
        ] {
            let error = PartSpec::<StageConfig>::parse(wrong).unwrap_err();
            assert!(error.contains(part), "{wrong}: {error}");
        }
    }

    #[test]
    fn a_destination_keeps_the_settings_that_are_not_named() {
        let before: Vec<DestinationConfig> = configured(
            Vec::new(),
            &["lab,on_failure=hold 2h then halt,max_losses=2,halt_after_failures=9"],
        );
        let expected = DestinationConfig {
            on_reject: None,
            name: "lab".into(),
            max_attempts: 5,
            max_in_flight: 0,
            on_failure: Some(values::on_failure("hold 2h then halt").unwrap()),
            max_losses: Some(0),
            halt_after_failures: Some(9),
        };
        assert_eq!(
            configured(before, &["lab,max_attempts=5,max_losses=0"]),
            [expected]
        );
    }

    #[test]
    fn existing_names_with_settings_change_in_place_and_any_other_list_replaces() {
        let before = stages(&["a,max_attempts=9", "b,work_ms_max=1s"]);
        let cases: [(&[&str], &[&str]); 6] = [
            (&[], &["a,max_attempts=9", "b,work_ms_max=1s"]),
            (
                &["a,lease_ms=1m"],
                &["a,max_attempts=9,lease_ms=1m", "b,work_ms_max=1s"],
            ),
            (&["b,work_ms_max=0", "a,max_attempts=default"], &["a", "b"]),
            (&["b", "a"], &["b,work_ms_max=1s", "a,max_attempts=9"]),
            (&["a"], &["a,max_attempts=9"]),
            (&["c,max_losses=1"], &["c,max_losses=1"]),
        ];
        for (given, expected) in cases {
            assert_eq!(
                configured(before.clone(), given),
                stages(expected),
                "{given:?}"
            );
        }
        let twice = ["a,max_losses=1", "a,lease_ms=1s"].map(|text| PartSpec::parse(text).unwrap());
        assert!(configure(&mut before.clone(), &twice).is_err());
    }
}
