//! Parses interface configurations in scenarios.

use super::scenario::Words;
use ordo_core::{DestinationConfig, InterfaceConfig, OnFailure, OnReject, StageConfig};

/// Parses an interface's configuration from the words of a scenario line. The circuit breaker and the destinations'
/// limit on losses are off, unless the line sets them or has the word `defaults`.
pub fn config(words: &Words<'_>) -> InterfaceConfig {
    let mut config = InterfaceConfig::default();
    let on_reject = if words.has("final") {
        OnReject::Final
    } else {
        OnReject::Fail
    };
    for name in words.list("stages") {
        let mut stage = StageConfig::named(name);
        stage.max_attempts = words.value_number("attempts").unwrap_or(stage.max_attempts);
        stage.max_losses = words.value_number("losses").unwrap_or(stage.max_losses);
        stage.backoff_ms = words.value_number("backoff").unwrap_or(stage.backoff_ms);
        stage.backoff_ms_max = words
            .value_number("backoff_max")
            .unwrap_or(stage.backoff_ms_max);
        stage.deadline_ms = words.value_number("deadline").unwrap_or(stage.deadline_ms);
        stage.pause_ms_max = words
            .value_number("pause_max")
            .unwrap_or(stage.pause_ms_max);
        stage.chained = words.list("chained").contains(&name);
        stage.on_reject = on_reject;
        config.stages.push(stage);
    }
    if words.value("to").is_some() {
        config.destinations = words
            .list("to")
            .into_iter()
            .map(DestinationConfig::named)
            .collect();
    }
    for destination in &mut config.destinations {
        let attempts = words.value_number("delivery_attempts");
        destination.max_attempts = attempts.unwrap_or(destination.max_attempts);
        destination.on_failure = on_failure(words.value("delivery_on_failure"));
        destination.max_losses = words.value_number("delivery_losses").unwrap_or(0);
        destination.halt_after_failures = words.value_number("delivery_halt_after").unwrap_or(0);
        destination.on_reject = on_reject;
    }
    config.dedup_messages = words.value_number("dedup").unwrap_or(config.dedup_messages);
    config.dead_letters_max = words
        .value_number("dead_letters")
        .unwrap_or(config.dead_letters_max);
    config.dead_letter_bytes_max = words
        .value_number("dead_letter_bytes")
        .unwrap_or(config.dead_letter_bytes_max);
    config.on_failure = on_failure(words.value("on_failure"));
    config.halt_after_failures = words.value_number("halt_after").unwrap_or(0);
    config.keep_payload_hours = words.value_number("keep_payload").unwrap_or(0);
    config.keep_record_hours = words
        .value_number("keep_records")
        .unwrap_or(config.keep_record_hours);
    config.indexed_headers = words.list("index").into_iter().map(str::to_owned).collect();
    config.kept_headers = words.list("keep").into_iter().map(str::to_owned).collect();
    config.index_message_ids = words.has("index_ids");
    config.silence_ms = words.value_number("silence").unwrap_or(0);
    config.backlog = words.value_number("backlog").unwrap_or(config.backlog);
    config.breaker_failures = words.value_number("breaker").unwrap_or(0);
    config.hold_key = words.has("hold_key");
    config.keep_original = words.has("final");
    config.paused = words.has("paused");
    config.draining = words.has("draining");
    if !words.has("defaults") {
        config.take_zeros_as_off();
    }
    config
        .validate()
        .expect("a scenario's configuration is valid");
    config
}

fn on_failure(words: Option<&str>) -> OnFailure {
    let words: Vec<&str> = words.map_or_else(Vec::new, |words| words.split(':').collect());
    let ms = |ms: &str| ms.parse().expect("milliseconds");
    match words[..] {
        [] | ["skip"] => OnFailure::Skip,
        ["halt"] => OnFailure::Halt,
        ["hold", "key"] => OnFailure::HoldKey,
        ["hold", time] => OnFailure::Hold { ms: ms(time) },
        ["hold", time, "halt"] => OnFailure::HoldThenHalt { ms: ms(time) },
        _ => panic!("{words:?}: no such on_failure"),
    }
}
