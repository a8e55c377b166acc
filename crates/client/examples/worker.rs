//! Processes the stage "validate" of every interface until Ctrl-C.
use ordo_client::{Assignment, Cluster, Outcome};

async fn validate(assignment: Assignment) -> Outcome {
    match std::str::from_utf8(assignment.payload()) {
        Ok(text) if text.trim().is_empty() => Outcome::filter("nothing in it"),
        Ok(_) => Outcome::complete().with_header("validated", "yes"),
        Err(_) => Outcome::reject("not UTF-8"),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Connect to any node: the client finds the leader and follows leader changes.
    let cluster = Cluster::connect(["127.0.0.1:7400"])?;
    let worker = cluster
        .worker()
        .name("validator")
        .stage("validate", validate);
    // Ctrl-C drains the worker: it finishes and reports the work in flight, so nothing counts as lost.
    worker.run_until(tokio::signal::ctrl_c()).await?;
    Ok(())
}

#[cfg(test)]
#[tokio::test]
async fn a_blank_message_is_filtered() {
    let assignment = Assignment::for_test(ordo_client::proto::WorkAssignment {
        payload: " ".into(),
        ..Default::default()
    });
    assert_eq!(validate(assignment).await, Outcome::filter("nothing in it"));
}
