//! Certificates, tokens and roles.

use super::watch::{first_events, require_events};
use crate::actors::all_accepted;
use crate::case::{Case, poll, require, with_stages};
use crate::protocol::{Command, CredentialFiles, Message, Outcome};
use anyhow::{Context, Result};
use ordo_client::Reason;
use ordo_tests::secure::DAY;
use ordo_tls::issue::{Authority, valid_for};
use std::time::Duration;

/// A client certificate identifies an admin, a token is confined to its roles, and an unknown CA is not trusted.
pub async fn credentials(case: &Case) -> Result<()> {
    let interface = format!("{}0", case.prefix);
    let admin = case.client_with(case.site.admin_files()).await?;
    let driver = &case.client.driver;
    let create = |client: &str| Command::CreateInterface {
        client: client.to_owned(),
        interface: interface.clone(),
        stages: vec!["first".to_owned(), "second".to_owned()],
    };
    let denied = driver.call(create(&case.client.name)).await?;
    denied.refused(Reason::PermissionDenied)?;
    driver.ok(create(&admin.name)).await?;
    let again = driver.call(create(&admin.name)).await?;
    again.refused(Reason::InterfaceExists)?;
    let config = case.interface(&interface).await?.config.unwrap_or_default();
    let stages: Vec<_> = config.stages.iter().map(|it| &it.name).collect();
    require!(
        stages == ["first", "second"],
        "calls_succeed",
        "the interface was created with the stages {stages:?}"
    );

    let producer = case.client.producer().await?;
    let outside = Message::new("outside/0", "denied");
    let outside = producer.send_unrecorded(outside).await?;
    outside.refused(Reason::PermissionDenied)?;
    all_accepted(producer.send_many(&interface, 2)).await?;
    let read = admin.get_interface(&interface).await?;
    require!(
        read.last_sequence == Some(2),
        "calls_succeed",
        "an interface with 2 messages was read as {read:?}"
    );

    let (_, other) = Authority::create("Other CA", valid_for(DAY))?;
    other.write(&case.site.directory, "other-ca")?;
    let files = CredentialFiles {
        ca: Some(case.site.directory.join("other-ca.crt")),
        ..case.token_files()
    };
    let untrusting = case.client_with(files).await?;
    require!(
        untrusting.get_interface(&interface).await?.error.is_some(),
        "certificates_are_verified",
        "the client accepted a node whose certificate its CA has not signed"
    );
    Ok(())
}

/// When its token is revoked, every kind of client reports that as an error.
pub async fn revoked_token(case: &Case) -> Result<()> {
    let interface = case.declare("0", with_stages(&["work"])).await?;
    let producer = case.client.producer().await?;
    let mut worker = case.client.worker(&["work"], 1).await?;
    let mut consumer = case.client.consumer(&[&interface]).await?;
    let mut watch = case.client.watch("0").await?;
    all_accepted(producer.send_many(&interface, 1)).await?;
    let work = worker.next().await?;
    worker.answer(&work, Outcome::complete());
    let delivery = consumer.next().await?;
    consumer.answer(&delivery, Outcome::Ack);
    watch.next().await?;

    case.admin.revoke_token(&case.name).await?;
    let mut errors = vec![
        ("worker", Some(worker.error().await?)),
        ("consumer", Some(consumer.error().await?)),
        ("watch", Some(watch.error().await?)),
    ];
    let sent = producer.send(Message::new(&interface, "refused"));
    errors.push(("producer", sent.reply().await?.error));
    errors.push(("call", case.client.get_interface(&interface).await?.error));
    let reasons = [Reason::CredentialsRevoked, Reason::Unauthenticated];
    for (kind, error) in errors {
        let error = error.with_context(|| format!("the {kind} succeeded with a revoked token"))?;
        require!(
            reasons.iter().any(|it| it.as_str_name() == error.reason()),
            "failures_are_reported",
            "with a revoked token, the {kind} ended with: {error}"
        );
    }
    let secret = std::fs::read_to_string(case.token_file())?;
    require!(
        !case.client.driver.log().contains(secret.trim()),
        "tokens_are_private",
        "the driver's log has the token"
    );
    Ok(())
}

/// Clients read a replaced token file when the old token is revoked, and continue.
pub async fn rotated_token(case: &Case) -> Result<()> {
    continue_after(case, async || {
        renew_token(case, "new", DAY).await?;
        Ok(case.admin.revoke_token(&case.name).await.map(drop)?)
    })
    .await
}

/// Clients whose token has expired log that, wait for the next one in their file, and continue.
pub async fn late_token(case: &Case) -> Result<()> {
    continue_after(case, async || {
        renew_token(case, "short", Duration::from_secs(1)).await?;
        case.admin.revoke_token(&case.name).await?;
        let logged = async || case.client.driver.log().find("waiting for a new token");
        poll(
            "failures_are_reported",
            "a log line about the expired token",
            logged,
        )
        .await?;
        renew_token(case, "new", DAY).await
    })
    .await
}

async fn renew_token(case: &Case, suffix: &str, lifetime: Duration) -> Result<()> {
    let name = format!("{}-{suffix}", case.name);
    case.site
        .create_token(&name, &case.prefix, &case.token_file(), lifetime)
        .await
}

/// Every kind of client works before and after `change`.
async fn continue_after(case: &Case, change: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
    let interface = case.declare("0", with_stages(&["work"])).await?;
    let producer = case.client.producer().await?;
    case.client.worker(&["work"], 4).await?.complete_all();
    case.client.consumer(&[&interface]).await?.ack_all();
    let mut watch = case.client.watch("0").await?;
    all_accepted(producer.send_many(&interface, 3)).await?;
    case.acknowledged(&interface, 3).await?;

    change().await?;
    all_accepted(producer.send_many(&interface, 3)).await?;
    require_events(&mut watch, &first_events(case, 6).await?).await
}
