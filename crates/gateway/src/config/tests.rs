use ordo_wire::units::{SIZE_EXAMPLES, milliseconds};

use super::*;

const WHOLE: &str = r#"
cluster = ["127.0.0.1:7400", "localhost:7410"]
allow_plaintext = true
shutdown_ms = 500
state = "/var/lib/ordo-gateway"
http = "127.0.0.1:9120"

[[listen]]
address = "0.0.0.0:2575"
interface = "RAD"
charset = "ISO IR87"
batch = "split"
identity = "control_id_and_time"
ignored = ["MSH-7", "NTE-3"]
sequence_numbers = true
reply_codes = "standard"
replies = "always"
headers = ["MSH-10"]
key = "PID-3.1"
reply_after = "validate"
reply_within_ms = "5s"

[[listen]]
address = "127.0.0.1:2576"
interface = "lab/CHEM"

[[listen]]
address = "127.0.0.1:2577"
interface = "in/{MSH-4.1}.{MSH-6}"
unknown = { template = "in/like", cap = 500 }
key = "none"

[listen.names]
"in/WARD 3.LAB" = "in/ward-3"

[[send]]
interface = "RAD"
address = "lab.example:2577"

[[send]]
interface = "RAD"
destination = "archive"
address = "[::1]:2578"
charset = "Shift_JIS"
match = "lenient"
await = "application"
on_ae = "reject"
replies = "always"
application_replies = false
files_in_commit_order = true
answers = ["ORL"]
on_ar = "unavailable"
connection = "per_message"

[[send]]
interface = "in/*"
address = "[::1]:2579"
connections = "shared"

[inbound]
connections = 3
payload_bytes = 4096
idle_ms = 1000
frame_ms = 200
frame_end_ms = 30
refused_interface = "refused"
refused_bytes_per_hour = "2KiB"

[outbound]
connect_ms = 100
ack_ms = 300
ack_ms_max = 900
silence_ms = 50
pause_ms_min = 20
pause_ms_max = 40
repeats_max = 3
hold_after_repeats = true
frame_end_ms = 40
"#;

fn problems(text: &str) -> Vec<String> {
    let errors = GatewayConfig::parse(text).unwrap_err();
    errors.to_string().lines().map(str::to_owned).collect()
}

#[test]
fn every_key_is_read() {
    let config = GatewayConfig::parse(WHOLE).unwrap();
    assert_eq!(config.cluster, ["127.0.0.1:7400", "localhost:7410"]);
    assert_eq!(config.listen[1].interface, "lab/CHEM");
    assert_eq!(config.listen[0].address.port(), 2575);
    let names = ["MSH-7", "NTE-3"].map(|name| FieldName::parse(name).unwrap());
    let messages = MessageConfig {
        reply_codes: ReplyCodes::Standard,
        replies: ListenerReplies::Always,
        charset: Charset::named(b"ISO IR87"),
        batch: BatchPolicy::Split,
        identity: MessageIdentity::ControlIdAndTime,
        ignored: Some(names.into()),
        sequence_numbers: true,
        key: KeySource::Field(KeyField::parse("PID-3.1").unwrap()),
        headers: vec![KeyField::parse("MSH-10").unwrap()],
    };
    assert_eq!(config.listen[0].messages, messages);
    assert_eq!(config.listen[1].messages.key, KeySource::Patient);
    assert_eq!(config.listen[2].messages.key, KeySource::None);
    assert_eq!(config.listen[0].reply_after.as_deref(), Some("validate"));
    assert_eq!(config.listen[0].reply_within, Duration::from_secs(5));
    assert_eq!(config.listen[1].reply_after, None);
    assert_eq!(config.listen[1].messages, MessageConfig::default());
    assert_eq!(config.state, Some("/var/lib/ordo-gateway".into()));
    assert_eq!(config.send[0].destination, "default");
    let archive = SendConfig {
        on_ae: Some(OnReply::Reject),
        replies: Some(ReplyPolicy::Always),
        application_replies: Some(false),
        files_in_commit_order: Some(true),
        answers: Some(vec!["ORL".to_owned()]),
        on_ar: Some(OnReply::Unavailable),
        interface: "RAD".to_owned(),
        destination: "archive".to_owned(),
        address: "[::1]:2578".to_owned(),
        charset: Charset::named(b"Shift_JIS"),
        matching: ReplyMatching::Lenient,
        awaits: Some(SettlingReply::Application),
        connection: ConnectionUse::PerMessage,
        connections: Connections::Each,
        tls: None,
        webhook: None,
    };
    assert_eq!(config.send[1], archive);
    assert_eq!(config.shutdown, Duration::from_millis(500));
    assert_eq!(config.http, "127.0.0.1:9120".parse().ok());
    let many = &config.listen[2];
    assert_eq!(many.interface, "in/{MSH-4.1}.{MSH-6}");
    let name = ("in/WARD 3.LAB".to_owned(), "in/ward-3".to_owned());
    assert_eq!(many.names, BTreeMap::from([name]));
    let unknown = OnUnknownInterface::Create {
        template: "in/like".to_owned(),
        cap: 500,
    };
    assert_eq!(many.unknown, unknown);
    assert_eq!(config.listen[1].unknown, OnUnknownInterface::Refuse);
    assert_eq!(config.send[2].prefix(), Some("in/"));
    assert_eq!(config.send[2].connections, Connections::Shared);
    assert_eq!(config.send[1].connections, Connections::Each);
    let inbound = InboundConfig {
        connections: Some(3),
        payload_bytes: 4096,
        idle: Duration::from_secs(1),
        frame: Duration::from_millis(200),
        frame_end: Duration::from_millis(30),
        refused_interface: Some("refused".to_owned()),
        refused_bytes_per_hour: 2048,
    };
    assert_eq!(config.inbound, inbound);
    let outbound = OutboundConfig {
        connect: Duration::from_millis(100),
        ack: Duration::from_millis(300),
        ack_max: Duration::from_millis(900),
        silence: Duration::from_millis(50),
        pause_min: Duration::from_millis(20),
        pause_max: Duration::from_millis(40),
        repeats_max: 3,
        hold_after_repeats: true,
        frame_end: Duration::from_millis(40),
        affinity: Duration::from_secs(30),
    };
    assert_eq!(config.outbound, outbound);
}

#[test]
fn the_defaults_are_those_the_documentation_shows() {
    let documented: String = include_str!("../config.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("//!"))
        .skip_while(|line| !line.contains("```toml"))
        .skip(1)
        .take_while(|line| !line.contains("```"))
        .map(|line| format!("{line}\n"))
        .collect();
    let config = GatewayConfig::parse(&documented).unwrap();
    assert_eq!(config.inbound, InboundConfig::default());
    assert_eq!(config.listen[0].messages, MessageConfig::default());
    assert_eq!(config.outbound, OutboundConfig::default());
    assert_eq!(config.shutdown, Duration::from_secs(35));
    assert_eq!(
        (config.cluster.len(), config.listen.len(), config.send.len()),
        (3, 1, 1)
    );
}

#[test]
fn the_example_file_is_right_and_its_comments_name_the_defaults() {
    let text = include_str!("../../../../cluster/gateway.toml");
    GatewayConfig::parse(text).unwrap();
    let (head, tail) = text.split_once("# The defaults:\n").unwrap();
    let values = tail
        .lines()
        .map(|line| line.trim_start_matches("# ").trim_start_matches('#'));
    let (top, sections): (Vec<_>, Vec<_>) =
        values.partition(|line| line.starts_with("shutdown_ms"));
    let config =
        GatewayConfig::parse(&[&top.join("\n"), head, &sections.join("\n")].join("\n")).unwrap();
    assert_eq!(config, GatewayConfig::parse(text).unwrap());
}

#[test]
fn a_file_reads_the_same_however_an_editor_saved_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("gateway.toml");
    let windows = WHOLE.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    };
    for saved in [
        windows.clone().into_bytes(),
        marked.clone().into_bytes(),
        utf_16(&marked, u16::to_le_bytes),
        utf_16(&marked, u16::to_be_bytes),
    ] {
        std::fs::write(&path, saved).unwrap();
        let loaded = GatewayConfig::load(&path, |_| {});
        assert_eq!(loaded.unwrap(), GatewayConfig::parse(WHOLE).unwrap());
    }
    std::fs::write(&path, b"\n# Pr\xfcfung\n").unwrap();
    let error = GatewayConfig::load(&path, |_| {}).unwrap_err().to_string();
    assert!(error.contains("line 2 is not valid UTF-8"), "{error}");
}

#[test]
fn durations_and_sizes_may_have_units() {
    let config = GatewayConfig::parse(
        r#"
        cluster = ["127.0.0.1:7400"]
        shutdown_ms = "1m30s"
        send = [{ interface = "RAD", address = "127.0.0.1:2576" }]
        inbound = { payload_bytes = "2MiB", idle_ms = "1.5h" }
        outbound = { ack_ms = "2500", ack_ms_max = "2 H" }
        "#,
    )
    .unwrap();
    let inbound = config.inbound;
    let outbound = config.outbound;
    assert_eq!(inbound.payload_bytes, 2 << 20);
    let times = [
        config.shutdown,
        inbound.idle,
        outbound.ack,
        outbound.ack_max,
    ];
    let ms = times.map(|time| time.as_millis());
    assert_eq!(ms, [90_000, 5_400_000, 2_500, 7_200_000]);
}

#[test]
fn a_wait_for_a_stage_needs_a_name_and_a_time_within_the_limit() {
    let listen = "cluster = ['a:1']\n[[listen]]\naddress = '127.0.0.1:1'\ninterface = 'RAD'\nreply_within_ms = '2m'";
    assert_eq!(
        problems(listen),
        ["listen[0].reply_within_ms is 120000; allowed: a number of milliseconds from 10 to 60000"]
    );
    assert_eq!(
        problems(&format!("{listen}\nreply_after = ''")),
        [
            "listen[0].reply_after is \"\"; allowed: 1 to 255 bytes of A-Z a-z 0-9 . _ / -",
            "listen[0].reply_within_ms is 120000; allowed: a number of milliseconds from 10 to 60000",
        ]
    );
}

#[test]
fn every_wrong_value_is_named_with_what_is_allowed() {
    let found = problems(
        r#"
        cluster = ["nowhere"]
        cluste = 1
        shutdown_ms = "soon"
        [[listen]]
        address = "127.0.0.1"
        interface = "RAD"
        [[listen]]
        address = "10.0.0.1:2575"
        interface = "R D"
        charset = "UTF-16"
        batch = "join"
        identity = 1
        key = "PID-3.0"
        ignored = ["MSH-7", "MSH-2", "PID"]
        [[send]]
        adress = "127.0.0.1:2576"
        interface = "RAD"
        [[send]]
        interface = "CHEM"
        address = "mllp://lab:2576"
        [[send]]
        interface = "RAD"
        destination = ""
        address = "lab:2576"
        match = "loose"
        await = "CA"
        connection = 1
        [inbound]
        connections = 0
        payload_bytes = -1
        frame_ms = 1
        [outbound]
        ack_ms = 500
        ack_ms_max = 400
        pause_ms_min = 500
        pause_ms_max = 100
        repeats_max = 0
        hold_after_repeats = 1
        frame_end_ms = 1
        "#,
    );
    let name = "1 to 255 bytes of A-Z a-z 0-9 . _ / -";
    let charset = "the name of a character set other than UTF-16, such as \"ISO IR87\", \"8859/1\" or \"Shift_JIS\"";
    let fields = "a list of fields, such as [\"MSH-7\"], except MSH-1 and MSH-2";
    let key = "\"none\", or a field or a component of one, such as \"PID-3\" or \"PID-3.1\", except MSH-1 and MSH-2";
    let plaintext = "a loopback address, any address that requires TLS, or allow_plaintext = true on a trusted network";
    let expected = [
        format!("shutdown_ms is \"soon\"; allowed: a number of milliseconds, or a string with a unit ({})", milliseconds("soon").unwrap_err()),
        "cluste is not a key of the configuration; allowed: cluster, min_incarnation, allow_plaintext, shutdown_ms, state, http, listen, send, stage, inbound, outbound, credentials, http_tls".to_owned(),
        "listen[0].address is \"127.0.0.1\"; allowed: an IP address and port, such as \"127.0.0.1:2575\"".to_owned(),
        format!("listen[1].charset is \"UTF-16\"; allowed: {charset}"),
        "listen[1].batch is \"join\"; allowed: \"refuse\" or \"split\"".to_owned(),
        "listen[1].identity is 1; allowed: \"control_id\", \"control_id_and_time\", \"content\" or \"none\"".to_owned(),
        format!("listen[1].key is \"PID-3.0\"; allowed: {key}"),
        format!("listen[1].ignored is \"MSH-2\"; allowed: {fields}"),
        format!("listen[1].ignored is \"PID\"; allowed: {fields}"),
        "send[0].address is missing; allowed: \"host:port\", or url instead".to_owned(),
        "send[0].adress is not a key of the configuration; allowed: interface, destination, address, charset, match, await, replies, application_replies, files_in_commit_order, answers, on_ae, on_ar, connection, connections, tls, url, secret_file, authorization_file, content_type, timeout_ms, concurrency, retry_after_ms_max, rejects_max, status, require_outcome, orders_as_json".to_owned(),
        "send[2].match is \"loose\"; allowed: \"strict\", \"lenient\" or \"any\"".to_owned(),
        "send[2].await is \"CA\"; allowed: \"commit\" or \"application\"".to_owned(),
        "send[2].connection is 1; allowed: \"keep\" or \"per_message\"".to_owned(),
        format!("inbound.payload_bytes is -1; allowed: a number of bytes, or a string such as {SIZE_EXAMPLES}"),
        "outbound.hold_after_repeats is 1; allowed: true or false".to_owned(),
        "cluster[0] is \"nowhere\"; allowed: host:port, such as \"127.0.0.1:7400\"".to_owned(),
        format!("listen[1].interface is \"R D\"; allowed: {name}"),
        format!("listen[1].address is 10.0.0.1:2575; allowed: {plaintext}"),
        "send[1].address is \"mllp://lab:2576\"; allowed: host:port, such as \"127.0.0.1:2576\"".to_owned(),
        format!("send[2].destination is \"\"; allowed: {name}"),
        format!("send[2].address is \"lab:2576\"; allowed: {plaintext}"),
        "inbound.connections is 0; allowed: a number from 1 to 10000".to_owned(),
        "outbound.repeats_max is 0; allowed: a number from 1 to 1000000".to_owned(),
        "inbound.frame_ms is 1; allowed: a number of milliseconds from 100 to 600000".to_owned(),
        "outbound.frame_end_ms is 1; allowed: a number of milliseconds from 10 to 10000".to_owned(),
        "outbound.pause_ms_min is 500; allowed: at most outbound.pause_ms_max, 100".to_owned(),
        "outbound.ack_ms is 500; allowed: at most outbound.ack_ms_max, 400".to_owned(),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_send_must_not_lead_back_to_itself() {
    let loops = |listens: &[&str], sends: &[(&str, &str)]| {
        let mut text = "allow_plaintext = true\n".to_owned();
        for (port, interface) in (2575..).zip(listens) {
            text +=
                &format!("[[listen]]\naddress = \"0.0.0.0:{port}\"\ninterface = \"{interface}\"\n");
        }
        for (interface, address) in sends {
            text += &format!("[[send]]\ninterface = \"{interface}\"\naddress = \"{address}\"\n");
        }
        text += "[[send]]\ninterface = \"Z\"\naddress = \"not an address\"\n";
        problems(&text)
            .iter()
            .filter(|it| it.contains("leads back"))
            .count()
    };
    assert_eq!(loops(&["A"], &[("A", "localhost:2575")]), 1);
    assert_eq!(
        loops(
            &["A", "B"],
            &[("A", "127.0.0.1:2576"), ("B", "127.0.0.1:2575")]
        ),
        2
    );
    assert_eq!(loops(&["in/{MSH-4}"], &[("in/*", "127.0.0.1:2575")]), 1);
    assert_eq!(
        loops(
            &["A", "B"],
            &[("A", "127.0.0.1:2576"), ("B", "lab.example:2575")]
        ),
        0
    );
}

#[test]
fn addresses_and_destinations_are_not_shared() {
    let found = problems(
        r#"
        cluster = ["127.0.0.1:7400"]
        allow_plaintext = true
        http = "0.0.0.0:2574"
        [[listen]]
        address = "127.0.0.1:2575"
        interface = "A"
        [[listen]]
        address = "127.0.0.1:2575"
        interface = "B"
        [[listen]]
        address = "127.0.0.1:2574"
        interface = "C"
        [[listen]]
        address = "0.0.0.0:2575"
        interface = "D"
        [[send]]
        interface = "A"
        address = "127.0.0.1:2576"
        [[send]]
        interface = "A"
        address = "127.0.0.1:2577"
        "#,
    );
    assert_eq!(
        found,
        [
            "listen[1].address is 127.0.0.1:2575, which another [[listen]] uses; allowed: a different address for each [[listen]]",
            "listen[3].address is 0.0.0.0:2575, which another [[listen]] uses; allowed: a different address for each [[listen]]",
            "http is 0.0.0.0:2574, which a [[listen]] uses; allowed: an address that no other listener uses",
            "send[1].destination is \"default\", which another [[send]] uses for this interface; allowed: one address for each (interface, destination)",
        ]
    );
}

#[test]
fn what_is_no_configuration_at_all_is_reported_as_such() {
    assert!(problems("cluster = [")[0].starts_with("the configuration file is not valid TOML: "));
    assert_eq!(
        problems("listen = 1\ninbound = 2"),
        [
            "listen[0] is 1; allowed: a table: [[listen]]",
            "inbound is 2; allowed: a table: [inbound]",
            "the configuration is missing [[listen]], [[send]] and [[stage]]; allowed: at least one of them",
            "cluster is empty; allowed: addresses of the cluster's nodes, such as [\"127.0.0.1:7400\"]",
        ]
    );
    let error = GatewayConfig::load(Path::new("no/such/gateway.toml"), |_| {}).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("(no/such/gateway.toml); allowed: a readable TOML file"),
        "{error}"
    );
}

#[test]
fn what_is_added_to_a_file_is_checked_with_it() {
    let text = "cluster = [\"127.0.0.1:7400\"]";
    assert_eq!(problems(text).len(), 1, "it has nothing to do");
    let config = GatewayConfig::read(Layer::text(text).unwrap(), |config| {
        let address = SocketAddr::from(([10, 0, 0, 1], 2575));
        config.listen.push(ListenConfig::new(address, "RAD"));
        config.allow_plaintext = true;
    });
    assert_eq!(config.unwrap().listen.len(), 1);
}

#[test]
fn a_program_may_listen_on_free_ports() {
    let listen =
        |interface: &str| ListenConfig::new(SocketAddr::from(([127, 0, 0, 1], 0)), interface);
    let config = GatewayConfig {
        listen: vec![listen("A"), listen("B")],
        ..GatewayConfig::default()
    };
    assert_eq!(config.check(), Ok(()));
}

#[test]
fn a_key_without_a_name_is_shown_as_empty_quotes() {
    let errors = GatewayConfig::parse("\"\" = 1").unwrap_err();
    assert!(
        errors
            .to_string()
            .contains("\"\" is not a key of the configuration")
    );
}

#[test]
fn names_and_creation_are_for_templates_and_templates_have_a_form() {
    let found = problems(
        r#"
        cluster = ["127.0.0.1:7400"]
        http = "here"
        [[listen]]
        address = "127.0.0.1:2575"
        interface = "RAD"
        unknown = { template = "like", cap = 1 }
        [listen.names]
        A = "B"
        [[listen]]
        address = "127.0.0.1:2576"
        interface = "{MSH-4}{MSH-6}"
        unknown = "create"
        [[listen]]
        address = "127.0.0.1:2577"
        interface = "{MSH-4}"
        unknown = { template = "", cap = 0 }
        [listen.names]
        A = "B C"
        [[send]]
        interface = "R*D"
        address = "127.0.0.1:2578"
        connections = "some"
        [[send]]
        interface = "in/*"
        address = "127.0.0.1:2579"
        [[send]]
        interface = "in/A"
        address = "127.0.0.1:2580"
        "#,
    );
    let name = "1 to 255 bytes of A-Z a-z 0-9 . _ / -";
    let template = "only if interface is a template, such as \"{MSH-4}.{MSH-6}\"";
    let expected = [
        "http is \"here\"; allowed: an IP address and port, such as \"127.0.0.1:2575\"".to_owned(),
        "listen[1].unknown is \"create\"; allowed: \"refuse\" or { template = \"the name of an interface\", cap = a number }".to_owned(),
        "send[0].connections is \"some\"; allowed: \"each\", \"shared\" or a number".to_owned(),
        format!("listen[0].names is set; allowed: {template}"),
        format!("listen[0].unknown is set; allowed: {template}"),
        "listen[1].interface is \"{MSH-4}{MSH-6}\"; allowed: fields of MSH from {MSH-3} to {MSH-25} or their components, such as {MSH-4.1}, and text of A-Z a-z 0-9 . _ / -, with at least one character between any two fields".to_owned(),
        format!("listen[2].names.\"A\" is \"B C\"; allowed: {name}"),
        format!("listen[2].unknown.template is \"\"; allowed: {name}"),
        "listen[2].unknown.cap is 0; allowed: a number from 1 to 1000000".to_owned(),
        format!("send[0].interface is \"R*D\"; allowed: {name}"),
        "send[2].destination is \"default\", which another [[send]] uses for this interface; allowed: one address for each (interface, destination)".to_owned(),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_key_is_a_field_or_a_component() {
    for name in ["PID-3", "PID-3.1", "MSH-4.2", "ZX1-12"] {
        assert_eq!(KeyField::parse(name).unwrap().to_string(), name);
    }
    for name in [
        "",
        "PID",
        "PID-0",
        "PID-3.0",
        "PID-3.",
        "PID-3.1.2",
        "pid-3",
        "MSH-1",
        "MSH-2.1",
    ] {
        assert_eq!(KeyField::parse(name), None, "{name}");
    }
}

#[test]
fn the_lowest_incarnation_is_1_unless_a_higher_one_is_given() {
    let lowest = |line: &str| {
        let config = GatewayConfig::parse(&format!("{line}{WHOLE}"));
        config.map(|config| config.min_incarnation).ok()
    };
    assert_eq!(lowest(""), Some(1));
    assert_eq!(lowest("min_incarnation = 77"), Some(77));
    assert_eq!(lowest("min_incarnation = 0"), None);
    assert_eq!(lowest("min_incarnation = 4294967296"), None);
}
