//! Sequence numbers: MSH-13 and MSA-4.

use std::sync::Mutex;

use futures_util::future::BoxFuture;
use ordo_client::CallError;

use super::super::numbers::SequenceNumberStore;
use super::super::route::InterfaceLookup;
use super::many::many_into;
use super::*;

/// In the place of the cluster: numbers are dense, and the last one's message is known.
#[derive(Clone, Default)]
struct Cluster(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    last: u64,
    message: Option<Uuid>,
    /// The numbers of what was stored; 0 for what had none.
    stored: Vec<u64>,
}

impl IngestSink for Cluster {
    type Receipt = std::future::Ready<IngestResult>;

    async fn enqueue(&self, message: ordo_client::Message) -> Result<Self::Receipt, SendError> {
        let mut kept = self.0.lock().unwrap();
        let number = message.producer_sequence.unwrap_or(0);
        let duplicate = number > 0 && number == kept.last && kept.message == message.message_id;
        if number > 0 && number != kept.last + 1 && !duplicate {
            let Err(SendError::Refused(mut refusal)) = refused(Reason::ProducerGap, "a gap") else {
                unreachable!("it is a refusal");
            };
            refusal.expected_producer_sequence = Some(kept.last + 1);
            return Ok(std::future::ready(Err(SendError::Refused(refusal))));
        }
        if !duplicate {
            kept.stored.push(number);
        }
        if number > 0 {
            (kept.last, kept.message) = (number, message.message_id);
        }
        let sequence = kept.stored.len() as u64;
        Ok(std::future::ready(Ok(IngestConfirmation {
            sequence,
            duplicate,
            ..IngestConfirmation::default()
        })))
    }
}

impl SequenceNumberStore for Cluster {
    fn last<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<u64, CallError>> {
        Box::pin(async { Ok(self.0.lock().unwrap().last) })
    }

    fn compare_and_set<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        from: u64,
        to: u64,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(async move {
            let mut kept = self.0.lock().unwrap();
            assert_eq!(kept.last, from);
            (kept.last, kept.message) = (to, None);
            Ok(())
        })
    }
}

fn numbered(control_id: &str, number: &str, text: &str) -> Bytes {
    let header = format!("MSH|^~\\&|HIS|A|LIS|LAB|20240101||ORM^O01|{control_id}|P|2.5|{number}");
    format!("{header}\rPID|1||{text}\r").into()
}

/// A listener that looks at sequence numbers, or one that does not.
struct Listener {
    inbound: InboundListener<Cluster>,
    cluster: Cluster,
}

impl Listener {
    fn new(looks: bool) -> Self {
        let cluster = Cluster::default();
        let sink = cluster.clone();
        let mut inbound = many_into(&[], |_| InterfaceLookup::Exists, move || sink.clone()).inbound;
        if looks {
            inbound.numbers = Some(Box::new(cluster.clone()));
        }
        Self { inbound, cluster }
    }

    /// MSA-1 and MSA-4 of the reply.
    async fn send(&self, message: &Bytes) -> (String, String) {
        let replies = self.inbound.answer(message, &FrameArrival::now(PEER)).await;
        let reply = String::from_utf8(replies.frames[0].to_vec()).unwrap();
        let msa = reply.split('\r').nth(1).unwrap();
        let field = |number| msa.split('|').nth(number).unwrap_or_default().to_owned();
        (field(1), field(4))
    }

    async fn sees(&self, (control_id, number): (&str, &str), code: &str, expected: &str) {
        let reply = self.send(&numbered(control_id, number, "x")).await;
        assert_eq!(reply, (code.into(), expected.into()), "{number}");
    }
}

#[tokio::test]
async fn numbers_begin_anywhere_and_go_on_one_by_one() {
    let listener = Listener::new(true);
    listener.sees(("-", "0"), "AA", "-1").await;
    listener.sees(("A", "4711"), "AA", "4711").await;
    listener.sees(("B", "4712"), "AA", "4712").await;
    listener.sees(("B", "4712"), "AA", "4712").await;
    listener.sees(("D", "4714"), "AE", "4713").await;
    listener.sees(("D", "4710"), "AE", "4713").await;
    listener.sees(("-", "0"), "AA", "4713").await;
    // Refused for good, it is used up.
    let broken = numbered("C", "4713", "\u{1}");
    for _ in 0..2 {
        assert_eq!(listener.send(&broken).await, ("AR".into(), "4713".into()));
    }
    listener.sees(("D", " 04714"), "AA", "4714").await;
    listener.sees(("-", "-1"), "AA", "-1").await;
    listener.sees(("-", "0"), "AA", "-1").await;
    listener.sees(("E", "7"), "AA", "7").await;
    listener.sees(("F", ""), "AA", "").await;
    assert_eq!(
        listener.cluster.0.lock().unwrap().stored,
        [4711, 4712, 4714, 7, 0]
    );
}

#[tokio::test]
async fn what_is_no_number_is_refused_by_its_name() {
    let listener = Listener::new(true);
    for (number, shown) in [
        ("-2", "-2"),
        ("1.5", "1.5"),
        ("one", "3 bytes that are not a number"),
        ("1000000000000000", "1000000000000000"),
    ] {
        listener.sees(("A", number), "AR", "").await;
        let row = listener.inbound.refusals.list().pop().unwrap();
        let expected = format!(
            "MSH-13 sequence number is {shown}; allowed: -1, 0 and numbers up to 999999999999999"
        );
        assert_eq!(row.reason, expected);
    }
    assert!(listener.cluster.0.lock().unwrap().stored.is_empty());
}

#[tokio::test]
async fn where_nothing_was_agreed_numbers_are_not_looked_at() {
    let listener = Listener::new(false);
    for number in ["0", "-1", "one", "7", "7"] {
        listener.sees(("A", number), "AA", "").await;
    }
    assert_eq!(listener.cluster.0.lock().unwrap().stored, [0; 5]);
}

#[tokio::test]
async fn a_link_that_starts_again_waits_for_what_is_on_its_way() {
    let mut bench = Bench::new(InboundConfig::default());
    let cluster = Cluster::default();
    let inbound = Arc::get_mut(&mut bench.inbound).unwrap();
    inbound.numbers = Some(Box::new(cluster.clone()));
    let (mut bench, address) = bench.open().await;
    let mut first = connect(address).await;
    let mut second = connect(address).await;
    first.send(numbered("A", "1", "x")).await.unwrap();
    let request = bench.request().await;
    for number in ["0", "-1"] {
        second.send(numbered("-", number, "x")).await.unwrap();
        assert!(is_silent(&mut second).await);
        if number == "0" {
            second = connect(address).await;
        }
    }
    request.accept(1);
    assert_eq!(code(&mut first).await.0, AckCode::ApplicationAccept);
    assert_eq!(code(&mut second).await.0, AckCode::ApplicationAccept);
}
