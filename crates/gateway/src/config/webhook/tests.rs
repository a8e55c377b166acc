use super::*;

const CLUSTER: &str = "cluster = ['127.0.0.1:7400']\n";
const SEND: &str = "[[send]]\ninterface = 'RAD'\nsecret_file = 's'\n";
const STAGE: &str = "[[stage]]\nname = 'check'\nsecret_file = 's'\nurl = 'http://[::1]:81'\n";
const URL: &str = "url = 'https://lab.example/in?token=CANARY'\n";

#[test]
fn a_url_gives_the_address_and_turns_tls_on() {
    let config = GatewayConfig::parse(&format!("{CLUSTER}{SEND}{URL}{STAGE}")).unwrap();
    let shown: Vec<_> = config.endpoints().iter().map(ToString::to_string).collect();
    let expected = [
        "send[0] lab.example:443: TLS, peer verified by CA",
        "stage[0] [::1]:81: plaintext",
    ];
    assert_eq!(shown[1..], expected);
    assert!(!format!("{config:?}").contains("CANARY"));
    let url = &config.send[0].webhook.as_ref().unwrap().url;
    assert_eq!(url.host, "lab.example");
    assert_eq!(url.target, "/in?token=CANARY");
    assert_eq!(config.stage[0].webhook.url.target, "/");
    GatewayConfig::parse(&format!("{CLUSTER}{STAGE}")).unwrap();
}

#[test]
fn allowed_plaintext_is_a_warning() {
    let stage = STAGE.replace("[::1]", "lab.example");
    let config = GatewayConfig::parse(&format!("{CLUSTER}allow_plaintext = true\n{stage}"));
    let warnings = config.unwrap().warnings();
    assert!(warnings[0].starts_with("stage[0]: "), "{warnings:?}");
}

#[test]
fn statuses_have_defaults_that_a_class_and_then_a_status_override() {
    for (meaning, statuses) in [
        (OnStatus::Ack, &[200, 202, 204, 299][..]),
        (
            OnStatus::Unavailable,
            &[
                101, 301, 308, 401, 403, 404, 405, 407, 408, 425, 429, 501, 503, 599, 600,
            ],
        ),
        (OnStatus::Hold, &[302, 303, 410]),
        (OnStatus::Retry, &[500]),
        (OnStatus::Reject, &[400, 402, 409, 413, 422, 499]),
    ] {
        for status in statuses {
            assert_eq!(
                StatusRules::default().meaning_of(*status, true),
                meaning,
                "{status}"
            );
        }
    }
    let text = format!("{CLUSTER}{STAGE}status = {{ 409 = 'ack', 4xx = 'retry' }}");
    let rules = &GatewayConfig::parse(&text).unwrap().stage[0].webhook.status;
    let expected = [OnStatus::Ack, OnStatus::Retry, OnStatus::Unavailable];
    assert_eq!(
        [409, 404, 500].map(|status| rules.meaning_of(status, false)),
        expected
    );
}

#[test]
fn invalid_settings_are_reported_under_their_keys_without_secrets() {
    let url = |url: &str| format!("{SEND}url = {url}");
    let send = |more: &str| format!("{SEND}{URL}{more}");
    let secret = |value: &str| STAGE.replace("'s'", value);
    for (text, key) in [
        (url("''"), "send[0].url"),
        (url("['CANARY']"), "send[0].url"),
        (url("'lab.example:80/CANARY'"), "send[0].url"),
        (url("'https://me:CANARY@lab.example'"), "send[0].url"),
        (url("'https://lab.example/#CANARY'"), "send[0].url"),
        (url("'http://lab.example/CANARY'"), "send[0].url"),
        (send("address = '127.0.0.1:1'"), "send[0].address"),
        (send("on_ae = 'reject'"), "send[0].on_ae"),
        (send("timeout_ms = '11m'"), "send[0].timeout_ms"),
        (send("literal_bodies = true"), "send[0].literal_bodies"),
        (
            format!("{STAGE}literal_bodies = 1"),
            "stage[0].literal_bodies",
        ),
        (send("concurrency = 0"), "send[0].concurrency"),
        (send("content_type = ''"), "send[0].content_type"),
        (send("status = { 99 = 'ack' }"), "send[0].status"),
        (send("status = { 409 = 'fine' }"), "send[0].status"),
        (
            send("authorization_file = 'Bearer CANARY'"),
            "send[0].authorization_file",
        ),
        (
            send("tls = { denied_serials = ['01'] }"),
            "send[0].tls.denied_serials",
        ),
        (
            format!("{SEND}address = '127.0.0.1:1'"),
            "send[0].secret_file",
        ),
        (
            "[[send]]\ninterface = 'RAD'\naddress = 'https://lab.example/?CANARY'".to_owned(),
            "send[0].address",
        ),
        (send(&send("")), "send[1].destination"),
        (secret("'whsec_CANARY'"), "stage[0].secret_file"),
        (secret("['whsec_CANARY']"), "stage[0].secret_file"),
        (
            STAGE.replace("secret_file = 's'", ""),
            "stage[0].secret_file",
        ),
        (STAGE.replace("check", ""), "stage[0].name"),
        (format!("{STAGE}tls = {{ ca = 'c' }}"), "stage[0].tls"),
        (
            format!("{STAGE}interface_prefix = 'in/*'"),
            "stage[0].interface_prefix",
        ),
        (
            format!("{STAGE}{STAGE}interface_prefix = 'in/'"),
            "stage[1].name",
        ),
    ] {
        let errors = GatewayConfig::parse(&format!("{CLUSTER}{text}")).unwrap_err();
        let keys: Vec<_> = errors.0.iter().map(|problem| &problem.key[..]).collect();
        assert_eq!(keys, [key], "{text}");
        assert!(!errors.to_string().contains("CANARY"), "{errors}");
    }
}

#[test]
fn the_name_of_a_receiver_hides_the_path_and_the_query() {
    let url = super::WebhookUrl::parse("https://lab.example/orders?token=secret").unwrap();
    assert_eq!(url.receiver_name(), "lab.example:443#22c984264d878457");
}
