//! A receiver loses commits, and the operator does what the status says.

use crate::support::shell::Shell;
use ordo_client::{Answer, Cluster, Delivery, Position};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};

/// The table of a receiver that stores every position.
#[derive(Default)]
struct Table {
    rows: RefCell<Vec<(Position, u64)>>,
    refuses_once: Cell<bool>,
}

impl Table {
    /// Receives until `script` ends. Before each message, it loses as many rows as `losses` says, but not the first.
    async fn receive(
        &self,
        shell: &Shell,
        mut losses: impl FnMut() -> usize,
        script: impl Future<Output = ()>,
    ) {
        let cluster =
            Cluster::connect(shell.ok("echo $ORDO_CLUSTER").await.trim().split(',')).unwrap();
        let consumer = cluster.consumer().start().unwrap();
        let mut subscription = consumer.subscribe("I");
        let handler = async |delivery: &Delivery| {
            let Some(message) = delivery.message() else {
                return Answer::Ack;
            };
            self.lose(losses());
            let mut rows = self.rows.borrow_mut();
            if let Some(hold) = rows.last().and_then(|row| delivery.answer_if_behind(row.0)) {
                return hold;
            }
            let number: u64 = str::from_utf8(&message.payload).unwrap().parse().unwrap();
            if number % 10 == 7 || self.refuses_once.take() {
                return Answer::reject("unlucky");
            }
            rows.push((delivery.position(), number));
            Answer::Ack
        };
        tokio::select! {
            ended = subscription.run(handler) => panic!("{ended:?}"),
            () = script => {}
        }
        consumer.close().await;
    }

    fn lose(&self, count: usize) {
        let mut rows = self.rows.borrow_mut();
        let left = rows.len().saturating_sub(count).max(1);
        rows.truncate(left);
    }

    fn numbers(&self) -> Vec<u64> {
        self.rows.borrow().iter().map(|row| row.1).collect()
    }
}

/// Waits until everything is delivered or the receiver is behind. Returns true in the second case.
async fn is_behind(shell: &Shell) -> bool {
    ordo_tests::eventually("the delivery to come to rest", async || {
        let interface = shell.json("ordo interface show I").await;
        let state = &interface["destinations"][0];
        let is_behind = !state["behind"].is_null();
        (is_behind || state["checkpoint"] == interface["last_sequence"]).then_some(is_behind)
    })
    .await
}

async fn run_from_status(shell: &Shell, command: &str) {
    shell
        .until(&format!(
            "{{ ordo status >status; grep -o '{command}.*' status >command; }}"
        ))
        .await;
    shell.ok("grep -i critical status && sh command").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_random_failovers_the_receiver_has_each_message_once_and_in_order() {
    let shell = Shell::new().await;
    shell.ok("ordo interface create I --stage check --keep-payload 1h --destination default --destination other").await;
    let _worker =
        shell.start("ordo work --stage check --filter-status 9 --exec '! grep -q 3$ || exit 9'");
    let table = Table::default();
    let mut random = StdRng::seed_from_u64(79);
    let losses = || {
        if random.random_ratio(1, 12) {
            random.random_range(1..9)
        } else {
            0
        }
    };
    let repairs = Cell::new(0);
    let script = async {
        for round in 0..4 {
            let key = ["", "--key ann"][round % 2];
            shell
                .ok(&format!(
                    "seq {} {} | ordo produce I {key}",
                    round * 20 + 1,
                    round * 20 + 20
                ))
                .await;
            while is_behind(&shell).await {
                shell
                    .says("ordo delivery resume --all", 0, "left alone")
                    .await;
                run_from_status(&shell, "ordo resend I --missing").await;
                repairs.set(repairs.get() + 1);
            }
        }
    };
    table.receive(&shell, losses, script).await;
    let expected: Vec<u64> = (1..=80)
        .filter(|number| number % 10 != 3 && number % 10 != 7)
        .collect();
    assert_eq!(table.numbers(), expected);
    assert!(repairs.get() > 1);
    let _other = shell.start("ordo consume I --destination other >other");
    shell.until("grep -x 80 other").await;
    let other = shell.read("other");
    assert!(
        other
            .lines()
            .map(|line| line.parse::<u64>().unwrap())
            .eq((1..=80).filter(|number| number % 10 != 3)),
        "{other}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_decision_about_the_missing_messages_ends_the_hold() {
    let shell = Shell::new().await;
    let table = Table::default();
    let send = async |range: &str| {
        shell.ok(&format!("seq {range} | ordo produce I")).await;
        is_behind(&shell).await
    };
    shell.ok("ordo interface create I --keep-payload 0").await;
    let script = async {
        assert!(!send("1 2").await);
        shell.ok("ordo interface update I --keep-payload 1h").await;
        assert!(!send("3 4").await);
        table.lose(3);
        shell.ok("ordo delivery resume I").await;
        assert!(send("5 6").await);
        shell
            .says(
                "ordo held",
                0,
                "2 to 4, and the payloads through 2 are not kept",
            )
            .await;
        assert_ne!(shell.run("ordo resend I --missing").await.0, 0);
        shell
            .ok("ordo resolve I 5 skip --destination default && ordo resend I 4")
            .await;
        shell
            .says("ordo delivery received I --through 2", 0, "stays held")
            .await;
        shell.ok("ordo resend --missing").await;
        assert!(!is_behind(&shell).await);
        assert_eq!(table.numbers(), [1, 3, 4, 6]);
        shell
            .says("ordo resend --missing", 3, "nothing was sent")
            .await;

        // A second failover during the hold loses more.
        table.lose(1);
        assert!(send("10 10").await);
        table.lose(1);
        for is_behind_again in [true, false] {
            shell.ok("ordo resend I --missing").await;
            assert_eq!(is_behind(&shell).await, is_behind_again);
        }
        // One of two lost commits comes back during the hold, which has filled the backlog.
        table.lose(1);
        let regained = table.rows.borrow().clone();
        table.lose(1);
        assert!(send("11 11").await);
        table.rows.replace(regained);
        shell
            .ok("ordo interface update I --window 1 --backlog 1 && ordo resend I --missing")
            .await;
        assert!(!is_behind(&shell).await);
        assert_eq!(table.numbers(), [1, 3, 4, 6, 10, 11]);
        // It goes back to that database once more, and still needs no copy of 6.
        table.lose(2);
        assert!(send("17 17").await);
        shell.ok("ordo resend I --missing").await;
        assert!(!is_behind(&shell).await);
        // The receiver refuses a copy, and loses what came after it.
        table.lose(1);
        assert!(send("12 12").await);
        table.refuses_once.set(true);
        shell.ok("ordo resend I --missing").await;
        assert!(!is_behind(&shell).await);
        table.lose(1);
        assert!(send("13 13").await);
        shell.ok("ordo resend I --missing").await;
        assert!(!is_behind(&shell).await);
        assert_eq!(shell.json("ordo interface show I").await["dead_letters"], 2);

        table.lose(1);
        assert!(send("8 8").await);
        let advice = "ordo resend I --missing";
        shell.says("ordo delivery resume I", 4, advice).await;
        assert!(is_behind(&shell).await);
        run_from_status(&shell, "ordo delivery resume I").await;
        assert!(!is_behind(&shell).await);
        table.lose(1);
        assert!(send("9 9").await);
        shell.ok("ordo delivery resume --all --behind").await;
        assert!(!is_behind(&shell).await);
    };
    table.receive(&shell, || 0, script).await;
    assert_eq!(table.numbers(), [1, 3, 4, 6, 10, 11, 12, 9]);
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_come_back_are_not_doubled_behind_a_redrive_or_a_stored_skip_marker() {
    let shell = Shell::new().await;
    let table = Table::default();
    table.refuses_once.set(true);
    shell.ok("ordo interface create I --keep-payload 1h && seq 4 | ordo produce I && ordo cancel I 4 --destination default").await;
    let script = async {
        assert!(!is_behind(&shell).await);
        let mut regained = table.rows.borrow().clone();
        regained[1].0.sequence = 4;
        table.lose(1);
        shell
            .ok("echo 5 | ordo produce I && ordo dlq redrive I --all --out-of-order")
            .await;
        assert!(is_behind(&shell).await);
        table.rows.replace(regained);
        shell.ok("ordo resend I --missing").await;
        assert!(!is_behind(&shell).await);
        shell.ok("ordo audit verify I").await;
    };
    table.receive(&shell, || 0, script).await;
    assert_eq!(table.numbers(), [2, 3, 1, 5]);
}
