use ordo_client::proto::{DestinationConfig, Interface, StageConfig};
use ordo_format::escape::is_special;
use ordo_format::values::on_failure;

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
                chained: None,
                on_reject: Some(ordo_client::proto::OnReject::Final.into()),
            },
            StageConfig {
                name: "2".into(),
                chained: Some(true),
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
            on_reject: Some(ordo_client::proto::OnReject::Final.into()),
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
        keep_id_hours: None,
        breaker_failures: Some(7),
        indexed_headers: vec![
            "=a, \"b\"\n;=c".into(),
            "é\u{202e}\u{200f}\u{9b}\x1b".into(),
        ],
        index_message_ids: true,
        silence_ms: Some(1_800_000),
        keep_original: Some(true),
        kept_headers: Some(ordo_client::proto::KeptHeaders {
            names: vec!["PID-3.1".into(), "name".into()],
        }),
        managed_by: Some("007".into()),
    }
}

#[test]
fn every_setting_survives_an_export_in_both_formats() {
    let single = InterfaceConfig {
        window: 5,
        breaker_failures: Some(0),
        keep_original: Some(false),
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
        ("Radiology", InterfaceConfig::default()),
        ("sub-total", InterfaceConfig::default()),
        (
            "window",
            InterfaceConfig {
                stages: vec![StageConfig {
                    name: "stages".into(),
                    ..Default::default()
                }],
                indexed_headers: vec!["name".into()],
                ..Default::default()
            },
        ),
    ]
    .map(|(name, mut config)| {
        config.keep_by_default();
        (name.to_owned(), settings::completed(config).unwrap())
    });
    let interfaces = expected.clone().map(|(name, config)| Interface {
        name,
        config: Some(config),
        ..Default::default()
    });
    for format in [Format::Toml, Format::Csv] {
        assert_eq!(configs(export(&interfaces, format), format), expected);
        assert!(configs(export(&[], format), format).is_empty());
        assert!(!export(&interfaces, format).contains(|c| c != '\n' && is_special(c)));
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
    let a = &all[0].config;
    let b = &all[1].config;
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
        (
            all[0].line,
            all[0].sets_field("paused"),
            all[1].sets_field("paused")
        ),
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
    let unquoted = read(b"[[interface]]\nkeep_payload = 30d", Format::Toml, "").unwrap_err();
    assert!(unquoted.to_string().contains("need quotes"), "{unquoted}");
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
    assert_eq!(titled.notes, ["ignored 1 row above the header (line 1)"]);
    assert_eq!(titled.interfaces[0].line, 4);
}

#[test]
fn a_cell_that_is_not_utf8_is_refused_only_if_it_is_used() {
    let titled = b"R\xf6ntgen,,\nname,window,# gepr\xfcft\na,5,M\xfcller\n";
    assert_eq!(
        configs(titled, Format::Csv),
        configs("name,window\na,5", Format::Csv)
    );
    let cases: [(&[u8], &str); 5] = [
        (b"name,window\nr\xf6ntgen,5", "line 2, column name: "),
        (b"name,window\na,1\xa0000", "line 2, column window: "),
        (
            b"name,index_headers\na,'gr\xf6\xdfe",
            "line 2, column index_headers: ",
        ),
        (b"name,window\xa0\na,5", "line 1, column window"),
        (b"name\xa0,window\na,5", "none of the first"),
    ];
    for (bytes, start) in cases {
        let error = read(bytes, Format::Csv, "").unwrap_err().to_string();
        assert!(
            error.starts_with(start) && error.contains(SAVE_AS_UTF8),
            "{error}"
        );
    }
    let mut errors = FileErrors::default();
    let list = listed::read(b"ward,interface\nR\xf6ntgen,a\nx,r\xf6ntgen", &mut errors);
    let error = errors.to_string();
    assert_eq!(list.rows.len(), 1);
    assert!(
        error.starts_with("line 3: ") && error.contains(SAVE_AS_UTF8),
        "{error}"
    );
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
        "line 4, column expect_every: expect_every is 500ms; allowed: 0, or 1s to 366d",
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

#[test]
fn headings_may_have_any_case_and_columns_for_people_are_ignored() {
    let plain =
        "name,stages,stage.validate.max_attempts,destination.default.max_in_flight\na,validate,5,1";
    let loud = "#,NAME,STAGES,STAGE.VALIDATE.MAX_ATTEMPTS,Destination.Default.Max In Flight,Remarks,Notes (IT),# Owner\n\
                1,a,validate,5,1,x,y,z";
    assert_eq!(configs(loud, Format::Csv), configs(plain, Format::Csv));
    for (text, expected) in [
        (
            "name,keep_paylod\na,1d",
            "line 1, column keep_paylod: unknown setting",
        ),
        (
            "name,stage.notes.max_atempts\na,1",
            "line 1, column stage.notes.max_atempts: unknown setting",
        ),
        (
            "name,stages,stage.AB.lease_ms\na,ab Ab,1m",
            "line 2, column stage.AB.lease_ms: there is no stage",
        ),
        (
            "name,stages,stage.s.lease_ms,STAGE.S.LEASE_MS\na,s,1m,2m",
            "line 2, column STAGE.S.LEASE_MS: another column",
        ),
        (
            "name,index_headers\na,MSH-10\u{200e}",
            r#"line 2, column index_headers: "MSH-10\u{200e}" has an invisible"#,
        ),
    ] {
        assert_errors(text, Format::Csv, &[expected]);
    }
}

#[test]
fn an_omitted_setting_follows_one_that_it_may_not_be_below() {
    let text = "name,keep_payload,stages\na,30d,\"s,backoff_ms=2m\"\nb,1d,";
    let all = configs(text, Format::Csv);
    let a = &all[0].1;
    let b = &all[1].1;
    assert_eq!(
        (
            a.keep_record_hours,
            a.stages[0].backoff_ms_max,
            b.keep_record_hours
        ),
        (720, 120_000, 168)
    );
    assert_errors(
        "name,keep_payload,keep_records\na,30d,7d\nb,91d,",
        Format::Csv,
        &[
            "line 2, column keep_records: keep_records is 7d; allowed: 1d to 90d, and at least keep_payload (30d)",
            "line 3, column keep_payload: keep_payload is 91d; allowed: 0 to 90d",
        ],
    );
}

#[test]
fn each_of_several_pasted_sheets_is_read_by_its_own_header() {
    let expected = configs("name,stages,window\na,,\nb,s,\nc,t,5", Format::Csv);
    for text in [
        "name,stages\na,\nb,s\nWindow,Name,Stages\n5,c,t",
        "name\na\n\n\u{feff}\"name\",stages\nb,s\nname,stages,window\nc,t,5",
        "name,stages,window,notes\na,,,\nNAME,STAGES,WINDOW,NOTES\nb,s,,\n\nc,t,5,\n,,,Checked by Anna",
    ] {
        assert_eq!(configs(text, Format::Csv), expected, "{text}");
    }
    let file = read(b"name,notes\na,\nname,notes\n,x\nb,\n,y", Format::Csv, "").unwrap();
    assert_eq!(
        file.notes,
        [
            "read 1 row as the header of the rows below (line 3)",
            "ignored 2 rows with only a comment (lines 4, 6)",
        ]
    );
    assert_eq!(file.interfaces.len(), 2);
}

#[test]
fn a_title_a_sum_or_a_note_never_becomes_an_interface() {
    for (rows, expected) in [
        (
            "Subtotal,,300",
            "line 3, column name: \"Subtotal\" looks like",
        ),
        (
            "grand_total,,300",
            "line 3, column name: \"grand_total\" looks like",
        ),
        (",,300", "line 3: the interface has no name; if the row is"),
        (
            "Radiology,,\nrad/a,s,",
            "line 3: \"Radiology\" looks like a title",
        ),
        (
            "RAD,,\nname,stages\nrad/a,s",
            "line 3: \"RAD\" looks like a title",
        ),
        (",,\ndraft,,", "line 4: \"draft\" looks like a title"),
        ("2026-01-05,,", "line 3: \"2026-01-05\" looks like a title"),
        ("\nChecked by Anna,,", "line 4: name is \"Checked by Anna\""),
        (
            "Interface,Stages,",
            "line 3, column stages: \"Stages\" looks like a part",
        ),
        (
            "name,stage,",
            "line 3, column name: \"name\" looks like a part",
        ),
    ] {
        let text = format!("name,stages,window\nlab/a,s,5\n{rows}");
        assert_errors(&text, Format::Csv, &[expected]);
    }
    let sorted = "lab/a,5\nname,window\nrad/a,6";
    assert_errors(
        sorted,
        Format::Csv,
        &["line 1: \"lab/a\" looks like an interface"],
    );
    for text in [
        "name,window\nlab/a,5\n'Radiology,\nRAD,\n\nlab/total,",
        "name,window\nSurgery,5\nRadiology,\n\nPharmacy,\nb,1",
    ] {
        assert_eq!(configs(text, Format::Csv).len(), 4, "{text}");
    }
}

#[test]
fn an_unusual_name_is_read_with_a_note_unless_the_layout_shows_a_title() {
    for (text, interfaces, noted) in [
        ("name,window\n4711,\nRadiology,\nlab/a,5", 3, "(lines 2, 3)"),
        ("name,index_headers\nTotal-2,name\nsum1,name", 2, ""),
        ("name,window\nadt,5\nRadiology,", 2, "(line 3)"),
        ("name,window\nlab/a,5\n\nRadiology,7", 2, "(line 4)"),
        ("name,window\nlab/a,5\n\nrad/a,\nADT,", 3, ""),
        ("name,window\nlab/a,5\nlab/subtotal,5", 2, "(line 3)"),
        ("name,window\nlab/a,5\nAverage,5", 2, "(line 3)"),
        ("RIS/PACS,\nname,window\nlab/a,5", 1, "(line 1)"),
        ("Updated,2026-01-05\nname,window\nSurgery,5", 1, "(line 1)"),
    ] {
        let file = read(text.as_bytes(), Format::Csv, "").unwrap();
        let notes = file.notes.concat();
        assert_eq!(file.interfaces.len(), interfaces, "{text}");
        assert!(notes.ends_with(noted), "{text}: {notes}");
        assert_eq!(notes.is_empty(), noted.is_empty(), "{text}: {notes}");
    }
}

#[test]
fn a_long_list_row_or_key_is_refused_before_it_is_parsed() {
    let list = "a ".repeat(20_000) + "a";
    let too_long = "the value has 40001 bytes; allowed: at most 32768";
    for key in ["stages", "destinations", "keep_headers", "index_headers"] {
        let expected = format!("line 2, column {key}: {too_long}");
        assert_errors(
            &format!("name,{key}\nlab,{list}"),
            Format::Csv,
            &[&expected],
        );
        let text = format!("[[interface]]\nname = 'lab'\n{key} = '{list}'");
        let expected = format!("line 3, key {key}: {too_long}");
        assert_errors(&text, Format::Toml, &[&expected]);
    }
    let wide = format!("name\nlab{}", ",a".repeat(20_000));
    let expected = "line 2: the row has 20001 columns; allowed: at most 16384";
    assert_errors(&wide, Format::Csv, &[expected]);
    // Each setting below a key gets a copy of it.
    let stage = "s".repeat(600);
    let text = format!("[template.t.stage.{stage}]\na.lease_ms = 1\nb.lease_ms = 1");
    let error = read(text.as_bytes(), Format::Toml, "").unwrap_err();
    let too_long = "the key has 606 bytes; allowed: at most 512";
    assert!(error.to_string().ends_with(too_long), "{error}");
}

#[test]
fn the_longest_list_of_stages_fits_in_a_cell() {
    let stage = |number| StageConfig {
        name: format!("{number:0>255}"),
        ..unusual().stages.remove(0)
    };
    let config = InterfaceConfig {
        stages: (0..ordo_core::limits::STAGES_MAX).map(stage).collect(),
        ..settings::defaults()
    };
    let (_, cell) = settings::non_defaults(&config).remove(0);
    let read = configs(format!("name,stages\nlab,\"{cell}\""), Format::Csv);
    assert_eq!(read[0].1.stages, config.stages);
}
