#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use ordo_cli_support::values::on_failure;
use ordo_client::proto::{DestinationConfig, Interface, StageConfig};

use super::*;

fn configs(text: impl AsRef<[u8]>, format: Format) -> Vec<(String, InterfaceConfig)> {
    let file = read(text.as_ref(), format, "").unwrap_or_else(|errors| panic!("{errors}"));
    file.interfaces
        .into_iter()
        .map(|it| (it.name, it.config))
        .collect()
}

/// Checks that a file has exactly these errors, each given by how it begins.
fn assert_errors(text: &str, format: Format, expected: &[&str]) {
    let errors = read(text.as_bytes(), format, "").unwrap_err().to_string();
    let lines = errors.lines().skip(usize::from(expected.len() > 1));
    let lines: Vec<&str> = lines.map(str::trim).collect();
    assert_eq!(lines.len(), expected.len(), "{errors}");
    for (line, expected) in lines.iter().zip(expected) {
        assert!(line.starts_with(expected), "{expected:?} in {errors}");
    }
}

/// No setting has its default. There is no `..Default::default()`, so a new setting has to be added here.
fn unusual() -> InterfaceConfig {
    InterfaceConfig {
        stages: vec![
            StageConfig {
                name: "-check.v2".into(),
                max_attempts: 4,
                max_losses: 5,
                lease_ms: 1_001,
                backoff_ms: 120_000,
                backoff_ms_max: 120_000,
                work_ms_max: 3_600_000,
                deadline_ms: 86_400_000,
                pause_ms_max: 7,
            },
            StageConfig {
                name: "2".into(),
                ..Default::default()
            },
        ],
        destinations: vec![DestinationConfig {
            name: "lis".into(),
            max_attempts: 6,
            max_in_flight: 1,
            on_failure: Some(on_failure("hold key").unwrap()),
            max_losses: Some(2),
            halt_after_failures: Some(3),
        }],
        window: 9,
        backlog: u64::MAX,
        dedup_messages: 11,
        paused: true,
        payload_bytes_max: 4_097,
        dead_letters_max: 12,
        dead_letter_bytes_max: 5 << 20,
        draining: true,
        on_failure: Some(on_failure("hold 90m then halt").unwrap()),
        halt_after_failures: 13,
        hold_key: true,
        keep_payload_hours: 36,
        keep_record_hours: 720,
        indexed_headers: vec!["=a, \"b\"\n".into(), "é".into()],
        index_message_ids: true,
        silence_ms: Some(1_800_000),
    }
}

#[test]
fn every_setting_survives_an_export_in_both_formats() {
    let single = InterfaceConfig {
        window: 5,
        indexed_headers: vec!["ward".into(), "bed".into()],
        ..Default::default()
    };
    let expected = [
        ("-A1", unusual()),
        ("Total", InterfaceConfig::default()),
        (
            "lab/a",
            InterfaceConfig {
                paused: false,
                ..unusual()
            },
        ),
        ("name", single),
    ]
    .map(|(name, config)| (name.to_owned(), settings::completed(config).unwrap()));
    let interfaces = expected.clone().map(|(name, config)| Interface {
        name,
        config: Some(config),
        ..Default::default()
    });
    for format in [Format::Toml, Format::Csv] {
        assert_eq!(configs(export(&interfaces, format), format), expected);
        assert!(configs(export(&[], format), format).is_empty());
    }
    let toml = export(&interfaces, Format::Toml);
    assert_eq!(toml.matches("[template.").count(), 1, "{toml}");
    assert_eq!(toml.matches("template = \"A\"").count(), 2, "{toml}");
    let csv = export(&interfaces, Format::Csv);
    assert!(csv.contains("\n'-A1,\"'-check.v2,"), "{csv}");
}

#[test]
fn an_interface_overrides_its_template() {
    let text = r#"
        [template.base]
        expect_every = "30m"

        [template.lab]
        template = "base"
        stages = ["check,max_attempts=5", { name = "route", lease_ms = "1m" }]
        window = 10

        [[interface]]
        name = "lab/a"
        template = "lab"
        stage.check.max_losses = 9
        destination.default.max_in_flight = 1
        window = 20
        paused = false

        [[interface]]
        name = "lab/b"
        template = "lab"
        stages = []
    "#;
    let all = read(text.as_bytes(), Format::Toml, "lab/")
        .unwrap()
        .interfaces;
    let (a, b) = (&all[0].config, &all[1].config);
    assert_eq!(
        (a.window, b.window, b.silence_ms),
        (20, 10, Some(1_800_000))
    );
    assert_eq!(
        (
            a.stages[0].max_attempts,
            a.stages[0].max_losses,
            a.stages[1].lease_ms
        ),
        (5, 9, 60_000)
    );
    assert_eq!((a.destinations[0].max_in_flight, b.stages.len()), (1, 0));
    assert_eq!(
        (all[0].line, all[0].names_paused, all[1].names_paused),
        (11, true, false)
    );
    let outside = read(text.as_bytes(), Format::Toml, "lab/a").unwrap_err();
    assert!(
        outside
            .to_string()
            .starts_with("line 19: name \"lab/b\" does not start with")
    );
}

#[test]
fn all_errors_of_a_toml_file_name_their_line_and_key() {
    let text = r#"[template.t]
window = 99999999
[[interface]]
name = "a"
template = "t"
dedup_messages = 1
expect_every = 30
[[interface]]
name = "a"
template = "u"
windw = 1
backlog = 1.000
stages = [{ name = "s", lease_ms = 5 }]
stage.other.lease_ms = "1s"
"#;
    let expected = [
        "line 2, key window: window is 99999999; allowed: 1 to 10000000",
        "line 6, key dedup_messages: dedup_messages is 1",
        "line 7, key expect_every: \"30\" is not a valid duration",
        "line 9: interface \"a\" is already declared in line 4",
        "line 10, key template: no template \"u\"",
        "line 11, key windw: unknown setting",
        "line 12, key backlog: expected a whole number",
        "line 13, key stage.s.lease_ms: stages[0].lease_ms is 5",
        "line 14, key stage.other.lease_ms: there is no stage \"other\"",
    ];
    assert_errors(text, Format::Toml, &expected);
    assert_errors("\n[[interface]\n", Format::Toml, &["line 2: invalid TOML"]);
    assert_errors(
        "[interface]\nname = 'a'",
        Format::Toml,
        &["line 1, key interface: expected"],
    );
    assert_errors(" \n", Format::Toml, &["the file is empty"]);
}

#[test]
fn csv_is_read_as_spreadsheets_save_it() {
    let plain = "name,window,hold_key,on_failure\na,1000,true,halt\nb,,,\n";
    let expected = configs(plain, Format::Csv);
    assert_eq!(
        (expected[0].1.window, expected[0].1.hold_key),
        (1_000, true)
    );
    assert_eq!(expected[1].1, settings::defaults());
    let utf16 = format!("\u{feff}{}", plain.replace(',', "\t"));
    let forms: [Vec<u8>; 6] = [
        format!("\u{feff}{}", plain.replace('\n', "\r\n")).into(),
        plain.replace('\n', "\r").into(),
        utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("sep=;\n{}", plain.replace(',', ";")).into(),
        b"name;window;hold_key;on_failure;notes\na;1000,0;yes;halt;R\xf6ntgen\nb;;;\n".to_vec(),
        "Interfaces,,\n\n,On Failure, Hold Key ,WINDOW,Name,\n,Halt,TRUE,1000.0, a ,\n,,,,,\n  \n,,,,\"b\",".into(),
    ];
    for form in forms {
        assert_eq!(
            configs(&form, Format::Csv),
            expected,
            "{}",
            String::from_utf8_lossy(&form)
        );
    }
    let titled = read(b"Interfaces\n\nname\na\n", Format::Csv, "").unwrap();
    assert_eq!((titled.ignored_rows, titled.interfaces[0].line), (1, 4));
}

#[test]
fn all_errors_of_a_csv_file_name_their_line_and_column() {
    let text = "name,owner,window,expect_every,silence_ms\n\n\
                a,x,1.000,,\n\
                a,,,500ms,\n\
                b c,,,,\n\
                d,,1,,,000\n\
                e\n\
                ,,5,,\n\
                Total,,1006,,\n\
                f,\"x,,,\ng,,,,\n";
    let expected = [
        "line 1, column owner: unknown setting",
        "line 1, column silence_ms: an earlier column",
        "line 3, column window: \"1.000\" is ambiguous",
        "line 4, column expect_every: silence_ms is 500",
        "line 4: interface \"a\" is already declared in line 3",
        "line 5: name is \"b c\"",
        "line 6, column 6: \"000\" is in a column without a heading",
        "line 7: the row ends after column 1",
        "line 8: the interface has no name",
        "line 9, column name: \"Total\" looks like",
        "line 10: a quotation mark is not closed",
    ];
    assert_errors(text, Format::Csv, &expected);
    assert_errors(
        "a,1\nb,2\n",
        Format::Csv,
        &["none of the first 20 rows is a header"],
    );
}

#[test]
fn the_errors_of_a_large_file_are_bounded() {
    let text = "name\n".to_owned() + &"not a name\n".repeat(2_000);
    let errors = read(text.as_bytes(), Format::Csv, "")
        .unwrap_err()
        .to_string();
    assert_eq!(errors.lines().count(), 52);
    assert!(errors.ends_with("and at least 950 more"), "{errors}");
}

#[test]
fn a_stray_quotation_mark_hides_no_rows() {
    for third in ["\"hello\"", "\"hello"] {
        let text = format!("name,comment\np/1,\"big lab\np/2,x\np/3,{third}\np/4,y\n");
        assert_errors(
            &text,
            Format::Csv,
            &["line 2: a quotation mark is not closed"],
        );
    }
    let valid = "name,comment,notes\np/1,\"a \"\"big\"\"\nlab\" ,5\" disk\np/2,\"\",\"x\ny\"";
    assert_eq!(configs(valid, Format::Csv).len(), 2);
}
