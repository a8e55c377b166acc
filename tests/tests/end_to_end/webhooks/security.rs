//! Secrets and TLS.

use super::{CANARY, NEW, OLD, World};
use ordo_tests::eventually;
use serde_json::json;

pub async fn secrets_rotate_without_a_restart(world: &World) {
    const NAME: &str = "rotation";
    let directory = world.nodes.directory();
    let write = |name: &str, text: &str| {
        std::fs::write(directory.join("next"), text).unwrap();
        std::fs::rename(directory.join("next"), directory.join(name)).unwrap();
    };
    write("rotated", OLD);
    write("bearer", &format!("Bearer {CANARY}\n"));
    world.create(NAME, &[]).await;
    let settings = world.send_table(NAME).replace("'secret'", "'rotated'");
    let gateway = world.gateway(&(settings + "authorization_file = 'bearer'"));
    let mut sequence = 0;
    for (secrets, verified) in [
        (OLD.to_owned(), json!(["old"])),
        (format!("{NEW}\n{OLD}\n"), json!(["old", "new"])),
        (NEW.to_owned(), json!(["new"])),
    ] {
        write("rotated", &secrets);
        let request = eventually("the secrets to be used", async || {
            sequence += 1;
            world.send_statuses(NAME, &[204]).await;
            world.delivered(NAME, sequence).await;
            world
                .requests(NAME)
                .pop()
                .filter(|it| it["verified"] == verified)
        })
        .await;
        assert_eq!(request["authorization"], "Bearer CANARY");
    }
    write("rotated", CANARY);
    eventually("the damage to be noticed", async || {
        let line = "ordo_gateway_tls_reload_failed{table=\"send[0]\"} 1";
        gateway.metrics().await.contains(line).then_some(())
    })
    .await;
    world.send_statuses(NAME, &[204]).await;
    world.delivered(NAME, sequence + 1).await;
    gateway.stop().await;
}

pub async fn https_needs_a_trusted_endpoint_and_a_client_certificate(world: &World) {
    let own = "certificate = 'gateway.crt'\nkey = 'gateway.key'\n";
    let mut settings = String::new();
    for (name, tls) in [
        ("system-ca", own.to_owned()),
        ("given-ca", format!("{own}ca = 'ca.crt'\n")),
        ("other-ca", format!("{own}ca = 'other.crt'\n")),
        ("other-name", format!("{own}server_name = 'lab.example'\n")),
        ("anonymous", String::new()),
    ] {
        world.create(name, &[]).await;
        world.send_statuses(name, &[204]).await;
        let http = format!("http://{}", world.http);
        let https = format!("https://{}", world.https);
        settings += &format!(
            "{}[send.tls]\n{tls}",
            world.send_table(name).replace(&http, &https)
        );
    }
    let gateway = world.gateway(&settings);
    world.delivered("system-ca", 1).await;
    world.delivered("given-ca", 1).await;
    for (name, cause) in [("other-ca", "unknown CA"), ("other-name", "lab.example")] {
        let state = world
            .destination(name, cause, |it| it.reason.contains(cause))
            .await;
        assert_eq!((state.attempts, state.repeats), (0, 0));
    }
    // The endpoint's alert races with the reset of the connection, so the reason may be either.
    let state = world
        .destination("anonymous", "a failure", |it| !it.reason.is_empty())
        .await;
    assert_eq!(state.attempts, 0);
    for name in ["other-ca", "other-name", "anonymous"] {
        assert!(world.requests(name).is_empty());
    }
    gateway.stop().await;
}

pub async fn check_names_an_unusable_secret_without_showing_it(world: &World) {
    std::fs::write(world.nodes.directory().join("short"), "whsec_CANARYCANARY").unwrap();
    let stage = format!("[[stage]]\nname = 'a'\n{}", world.endpoint());
    for (file, code, expected) in [
        ("'secret'", 0, "stage[0] 127.0.0.1"),
        ("'secret'", 0, "0 [[send]], 1 [[stage]]"),
        ("'short'", 2, "has a secret of 9 bytes"),
        ("'CANARY'", 2, "stage[0].secret_file is unusable"),
    ] {
        let (mut command, _) = world.command(&["check"], &stage.replace("'secret'", file));
        let output = command.output().await.unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert!(said.contains(expected) && !said.contains(CANARY), "{said}");
    }
}
