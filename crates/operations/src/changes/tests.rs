use super::*;
use crate::declarations::{Format, read};

fn declarations(csv: &str) -> Declarations {
    read(csv.as_bytes(), Format::Csv, "").unwrap()
}

fn cluster(csv: &str) -> Vec<Interface> {
    let interface = |it: Declaration| Interface {
        name: it.name,
        config: Some(it.config),
        config_version: 7,
        ..Default::default()
    };
    declarations(csv)
        .interfaces
        .into_iter()
        .map(interface)
        .collect()
}

fn text(plan: &ChangePlan) -> String {
    plan.report(true, vec![None; plan.changes()]).text()
}

#[test]
fn equal_changes_are_shown_once_and_deletions_first() {
    let current = cluster("name,stages,paused\na,check,\nb,check,true\nc,,\nold,,\n");
    let file = declarations(
        "name,stages,window\na,\"check,lease_ms=1m\",5\nb,\"check,lease_ms=1m\",5\nc,,\nnew,route,\n",
    );
    let kept =
        ChangePlan::from_declarations(file.clone(), current.clone(), &ChangePlanOptions::default())
            .unwrap();
    assert_eq!((kept.changes(), kept.settled.undeclared), (3, 1));
    let options = ChangePlanOptions {
        prune: true,
        ..ChangePlanOptions::default()
    };
    let expected = [
        "- delete 1 interface: old",
        "~ update 2 interfaces: a, b",
        "    window: 100000 → 5",
        "    stage.check.lease_ms: 30s → 1m",
        "+ create 1 interface: new",
        "    stages: route",
        "",
        "1 to create, 2 to update, 1 to delete, 1 unchanged; nothing was changed",
    ];
    assert_eq!(
        text(&ChangePlan::from_declarations(file, current, &options).unwrap()),
        expected.join("\n")
    );
}

#[test]
fn a_managed_interface_is_not_pruned_and_keeps_its_mark() {
    let current = cluster("name,managed_by\na,\njms-bridge/wards,\nlock,jms-bridge\n");
    let options = ChangePlanOptions {
        prune: true,
        discard: true,
        ..ChangePlanOptions::default()
    };
    let plan = |file| ChangePlan::from_declarations(file, current.clone(), &options).unwrap();
    let pruned = plan(declarations("name\na"));
    assert_eq!(pruned.changes(), 0);
    assert_eq!(pruned.ignored[MANAGED], ["jms-bridge/wards", "lock"]);
    assert_eq!(plan(declarations("name\na\nlock")).changes(), 0);

    let exported = crate::declarations::export(&current, Format::Toml);
    let toml = |text: &str| read(text.as_bytes(), Format::Toml, "").unwrap();
    assert_eq!(plan(toml(&exported)).changes(), 0);
    let cleared = plan(toml(&exported.replace("\"jms-bridge\"", "\"\"")));
    let lock = current.iter().find(|it| it.name == cleared.steps[0].name);
    assert_eq!(updated(lock.unwrap(), &cleared).managed_by(), "");
}

/// The settings that a node gives `interface` for the first step of `plan`.
fn updated(interface: &Interface, plan: &ChangePlan) -> InterfaceConfig {
    let Change::Update(update) = &plan.steps[0].change else {
        panic!("not an update")
    };
    assert_eq!(update.config_version, interface.config_version);
    let mut config = interface.config.clone().unwrap();
    let given = update.config.as_ref().unwrap();
    mask::apply(update.update_mask.as_ref().unwrap(), given, &mut config).unwrap();
    settings::completed(config).unwrap()
}

#[test]
fn a_pause_ends_only_if_the_file_says_so() {
    let plan = |csv| {
        ChangePlan::from_declarations(
            declarations(csv),
            cluster("name,paused\na,true"),
            &ChangePlanOptions::default(),
        )
        .unwrap()
    };
    assert_eq!(text(&plan("name\na")), "nothing to change: 1 unchanged");
    assert!(text(&plan("name,paused\na,false")).contains("paused: true → false"));
}

#[test]
fn an_omitted_optional_setting_is_switched_off() {
    let current =
        cluster("name,expect_every,destination.default.max_losses,keep_headers\na,1h,2,MSH-9");
    let plan = ChangePlan::from_declarations(
        declarations("name\na"),
        current.clone(),
        &ChangePlanOptions::default(),
    )
    .unwrap();
    let config = updated(&current[0], &plan);
    assert_eq!(config.silence_ms(), 0);
    assert_eq!(config.destinations[0].max_losses(), 0);
    assert!(settings::kept_headers(&config).is_empty());
}

#[test]
fn a_default_of_the_node_is_no_difference_at_either_feature_level() {
    let file = |breaker: &str, losses: &str| {
        format!("name,breaker_failures,destination.default.max_losses\na,{breaker},{losses}")
    };
    let at_level_9 = file("", "");
    let at_level_10 = file("5", "3");
    let off = file("0", "0");
    for (current, declared, changes, warnings) in [
        (&at_level_9, file("", ""), "", 0),
        (&at_level_9, file("0", "0"), "", 1),
        (&at_level_9, file("5", "3"), "0 → 5, 0 → 3", 0),
        (&at_level_10, file("", ""), "", 0),
        (&at_level_10, file("5", "3"), "", 0),
        (&at_level_10, file("0", "0"), "5 → 0, 3 → 0", 0),
        (&off, file("0", "0"), "", 0),
        (&off, file("", ""), "0 → 5, 0 → 3", 0),
    ] {
        let report = report(current, 0, &declared, &ChangePlanOptions::default());
        let lines = report.groups.iter().flat_map(|group| &group.changes);
        let shown: Vec<_> = lines
            .filter_map(|line| Some(line.split_once(": ")?.1))
            .collect();
        assert_eq!(shown.join(", "), changes, "{current} {declared}");
        assert_eq!(report.groups.is_empty(), changes.is_empty());
        assert_eq!(report.warnings.len(), warnings, "{current} {declared}");
    }
}

#[test]
fn a_stage_is_chained_only_while_the_file_says_so() {
    let chained = "name,stages,stage.b.chained\na,a b,TRUE";
    let plan = |csv| {
        ChangePlan::from_declarations(
            declarations(csv),
            cluster(chained),
            &ChangePlanOptions::default(),
        )
    };
    assert_eq!(plan(chained).unwrap().changes(), 0);
    let plan = plan("name,stages\na,a b").unwrap();
    assert!(text(&plan).contains("stage.b.chained: true → false"));
    assert!(!updated(&cluster(chained)[0], &plan).stages[1].chained());
}

#[test]
fn an_interface_in_use_is_pruned_only_with_discard_and_only_within_the_prefix() {
    let mut current = cluster("name\nlab/a\nlab/used\nrad/other");
    current[1].last_sequence = 3;
    let plan = |discard| {
        let options = ChangePlanOptions {
            prefix: "lab/".to_owned(),
            prune: true,
            discard,
            ..ChangePlanOptions::default()
        };
        text(
            &ChangePlan::from_declarations(declarations("name\nlab/a"), current.clone(), &options)
                .unwrap(),
        )
    };
    assert!(plan(false).starts_with("! cannot delete lab/used"));
    assert!(plan(true).starts_with("- delete 1 interface: lab/used\n    discards"));
}

#[test]
fn the_text_of_many_different_changes_and_failures_is_bounded() {
    let rows: Vec<_> = (1..=200)
        .map(|number| format!("i{number},{number}"))
        .collect();
    let current = cluster(&format!("name,window\n{}", rows.join("\n")));
    let plan = ChangePlan::from_edit(current, &ChangePlanOptions::default(), |config| {
        // Half of them exceed the limit.
        config.window *= 100_000;
        Ok(())
    });
    let report = plan.report(false, vec![None; plan.changes()]);
    assert_eq!((report.groups.len(), report.failures.len()), (100, 100));
    assert_eq!(report.text().lines().count(), 41 + 21 + 2);
    assert_eq!(report.summary(), "100 updated, 100 failed");
}

/// The report of a file for a cluster whose interfaces have each had so many messages.
fn report(current: &str, messages: u64, file: &str, options: &ChangePlanOptions) -> Report {
    let mut current = cluster(current);
    for interface in &mut current {
        interface.last_sequence = messages;
    }
    let plan = ChangePlan::from_declarations(declarations(file), current, options).unwrap();
    plan.report(true, vec![None; plan.changes()])
}

#[test]
fn an_omitted_setting_deletes_data_only_with_its_own_option() {
    let discard = ChangePlanOptions {
        discard: true,
        ..ChangePlanOptions::default()
    };
    let reset = ChangePlanOptions {
        reset_omitted: true,
        ..ChangePlanOptions::default()
    };
    for (key, value, loss) in [
        (
            "keep_payload",
            "7d",
            "keep_payload 7d → 1d deletes the payloads",
        ),
        (
            "keep_records",
            "30d",
            "keep_records 30d → 7d deletes the history",
        ),
        (
            "dedup_messages",
            "5000",
            "dedup_messages 5000 → 1000 deletes the ids",
        ),
        (
            "destinations",
            "lis",
            "destinations without lis deletes their backlog",
        ),
    ] {
        let current = format!("name,{key}\na,{value}");
        for file in [
            "name,expect_every\na,1h".to_owned(),
            format!("name,{key}\na,"),
        ] {
            let refused = report(&current, 2_000, &file, &discard);
            assert!(
                refused.has_omitted_setting() && refused.updated == 0,
                "{file}"
            );
            assert!(
                refused.failures[0].error.contains(loss),
                "{}",
                refused.text()
            );
            assert_eq!(report(&current, 2_000, &file, &reset).updated, 1, "{file}");
            assert_eq!(report(&current, 0, &file, &discard).updated, 1, "{file}");
        }
    }
    let few = report("name,dedup_messages\na,5000", 1_000, "name\na", &discard);
    assert_eq!((few.updated, few.warnings.len()), (1, 0));
}

#[test]
fn what_a_change_takes_away_is_a_warning() {
    let current = "name,keep_payload,index_headers\na,7d,\nb,7d,\nc,7d,MSH-10\nd,1d,";
    let file = "name,keep_payload\na,2d\nb,2d\nc,30d";
    let options = ChangePlanOptions {
        prune: true,
        discard: true,
        ..ChangePlanOptions::default()
    };
    assert_eq!(
        report(current, 5, file, &options).warning_lines(),
        [
            "warning: a, b: keep_payload 7d → 2d deletes the payloads of messages delivered more than 2d ago",
            "warning: c: index_headers without \"MSH-10\" ends the search by this header",
            "warning: d: pruning deletes all records and kept payloads",
        ]
    );
}

#[test]
fn records_that_followed_the_payloads_are_shortened_with_them() {
    let file = "name,keep_payload\na,10d";
    let options = ChangePlanOptions::default();
    let followed = report("name,keep_payload\na,30d", 5, file, &options);
    assert_eq!((followed.updated, followed.warnings.len()), (1, 2));
    let own = report(
        "name,keep_payload,keep_records\na,30d,60d",
        5,
        file,
        &options,
    );
    assert!(own.has_omitted_setting());
}

#[test]
fn key_holds_that_leave_out_a_destination_are_a_warning() {
    let file = "name,hold_key,destination.default.on_failure\na,true,\nb,true,hold key\nc,,\nd,true,hold 1s\n";
    for current in ["name\nc\n", file] {
        assert_eq!(
            report(current, 0, file, &ChangePlanOptions::default()).warning_lines(),
            [format!("warning: a, d: {KEYS_HELD_IN_STAGES_ONLY}")]
        );
    }
}
