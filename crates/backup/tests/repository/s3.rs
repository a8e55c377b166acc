//! The S3 client, against a mock on loopback.

use std::sync::{Arc, Mutex};

use ordo_backup::*;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::support::*;

const CREDENTIALS: &str =
    "AWS_ACCESS_KEY_ID=the-id\nAWS_SECRET_ACCESS_KEY=the-secret\nAWS_SESSION_TOKEN=the-token";

/// The heads of the requests that a mock has received.
type Requests = Arc<Mutex<Vec<String>>>;

/// A repository on a server that answers each request with a status and an error code, or hangs up for `None`.
async fn mock(
    answer: impl Fn(&str) -> Option<(u16, &'static str)> + Send + 'static,
) -> (Repository, Requests) {
    mock_for(Repository::open, answer).await
}

async fn mock_for(
    open: fn(&Location, &S3Settings) -> Result<Repository>,
    answer: impl Fn(&str) -> Option<(u16, &'static str)> + Send + 'static,
) -> (Repository, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credentials, CREDENTIALS).unwrap();
    let settings = S3Settings {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        credentials_file: Some(credentials.path().to_owned()),
        ..S3Settings::default()
    };
    let requests = Requests::default();
    let seen = Arc::clone(&requests);
    tokio::spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();
            seen.lock().unwrap().push(head.clone());
            if let Some((status, code)) = answer(&head) {
                let body = format!(
                    "<Error><Code>{code}</Code><Message>No\u{1b} for the-token</Message><Request>echo</Request></Error>"
                );
                let response = format!(
                    "HTTP/1.1 {status} X\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    let location = "s3://bucket/site/a".parse().unwrap();
    (open(&location, &settings).unwrap(), requests)
}

#[tokio::test]
async fn a_refusal_is_repeated_without_secrets() {
    let is_denied: fn(&Error) -> bool = |it| matches!(it, Error::Denied { .. });
    for (status, code, is_expected) in [
        (403, "SignatureDoesNotMatch", is_denied),
        (400, "ExpiredToken", is_denied),
        (404, "NoSuchBucket", |it| matches!(it, Error::NotFound(_))),
        (400, "QuotaExceeded", |it| matches!(it, Error::Full { .. })),
        (400, "InvalidRequest", |it| matches!(it, Error::Io { .. })),
    ] {
        let (repository, requests) = mock(move |_| Some((status, code))).await;
        let (writer, _) = plain(&repository);
        for error in [
            writer.append(entries(1, 1), 1).await.unwrap_err(),
            repository.clusters().await.unwrap_err(),
        ] {
            assert!(is_expected(&error), "{error:?}");
            let answer = format!("answered {status}");
            assert_says(
                &error,
                &["s3://bucket/site/a", &answer, code, "No  for [secret]"],
            );
            let shown = format!("{error:?} {repository:?}");
            assert!(
                !shown.contains("the-") && !shown.contains("echo"),
                "{shown}"
            );
        }
        let requests = requests.lock().unwrap();
        assert_eq!(requests.len(), 2);
        assert!(requests[0].starts_with(&format!("PUT /bucket/site/a/{CLUSTER}/log/")));
        assert!(requests[0].contains("Credential=the-id/"));
    }
}

#[tokio::test]
async fn uploads_have_a_checksum() {
    let (repository, requests) = mock(|_| Some((200, ""))).await;
    let (writer, _) = plain(&repository);
    writer.append(entries(1, 1), 1).await.unwrap();
    let requests = requests.lock().unwrap();
    assert!(requests[0].contains("\nx-amz-checksum-sha256: "));
}

#[tokio::test]
async fn a_failing_server_is_tried_a_few_times() {
    let error_of = async |answer| {
        let (repository, requests) = mock(move |_| answer).await;
        let error = plain(&repository)
            .0
            .append(entries(1, 1), 1)
            .await
            .unwrap_err();
        assert!((1..=5).contains(&requests.lock().unwrap().len()));
        error
    };
    let (busy, full, gone) = tokio::join!(
        error_of(Some((503, "SlowDown"))),
        error_of(Some((507, "StorageFull"))),
        error_of(None)
    );
    assert!(matches!(busy, Error::Unavailable { .. }), "{busy:?}");
    assert!(matches!(full, Error::Full { .. }), "{full:?}");
    assert!(matches!(gone, Error::Unavailable { .. }), "{gone:?}");
}

#[tokio::test]
async fn a_claim_is_conditional_unless_the_server_cannot_do_that() {
    let claim = IncarnationClaim {
        incarnation: 5,
        old_cluster_id: CLUSTER,
        new_cluster_id: OTHER_CLUSTER,
        claimed_ms: 1,
    };
    for (refusal, is_claimed) in [(412, false), (501, true)] {
        let (repository, _) = mock(move |head| match head {
            _ if head.contains("if-none-match: *") => Some((refusal, "No")),
            _ if head.starts_with("HEAD") => Some((404, "NoSuchKey")),
            _ => Some((200, "")),
        })
        .await;
        assert_eq!(repository.claim(&claim).await.unwrap(), is_claimed);
    }
}

#[tokio::test]
async fn a_command_outlasts_throttling() {
    let statuses = Mutex::new(vec![503; 5]);
    let answer = move |_: &str| Some((statuses.lock().unwrap().pop().unwrap_or(200), "SlowDown"));
    let (repository, requests) = mock_for(Repository::open_for_command, answer).await;
    archive(&plain(&repository).0, &[(1, 1)]).await;
    assert_eq!(requests.lock().unwrap().len(), 6);
}
