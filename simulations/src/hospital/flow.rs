//! Checks that the gateway never keeps a healthy laboratory waiting. After the faults, and across one planned change
//! and a restart of the gateways, orders must be filed at the laboratory's own speed, wards must be served fairly, and
//! the status must show no new problem.

use super::lab::FILING_MS_MAX;
use super::link::SLOW_BYTES_PER_MS;
use super::plan::{ACK_MS_MAX, HospitalChange, LabReplyStyle, SILENCE_MS, UNASKED};
use super::{Hospital, Order, WARDS, interface_of, until};
use ordo_client::proto::ProblemKind;
use ordo_client::{Admin, CallError, Cluster, Message, Producer};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The number of lab orders in each of the two wards' backlogs.
const BACKLOG: u64 = 10;
/// The time allowed per lab order on top of the laboratory's filing time: the wait for an optional reply, round trips
/// and commits.
const OVERHEAD_MS: u64 = SILENCE_MS + 300;
/// The maximum time between two lab orders being filed, which allows for one wait for a reply that never comes. This is
/// well below `affinity_ms`.
const PAUSE_MS_MAX: u64 = 10 * SILENCE_MS + 1_500;
/// The time that a large lab order takes on the slow link, which exceeds `ack_ms`.
const LARGE_MS: u64 = 5_000;
const LOST: Order = (0, 1_500);

struct Flow<'a> {
    hospital: &'a Hospital,
    producer: Producer,
}

pub(super) async fn check_flow(hospital: &Hospital, cluster: &Cluster) -> turmoil::Result {
    let admin = cluster.admin();
    let flow = Flow {
        hospital,
        producer: cluster.producer().start()?,
    };
    let change = hospital.plan.change;
    if hospital.plan.loses_packets {
        // Restart the gateways, because the faults may have left connections half open.
        flow.restart_gateways().await;
    }
    let mut allowed = problems(&admin).await?;
    let mut extra_ms = 0;
    match change {
        HospitalChange::Resend => {
            hospital.lab.loses.set(Some(LOST));
            flow.send(LOST).await?;
            sleep(Duration::from_millis(ACK_MS_MAX + 2_000)).await;
            let with_loss = problems(&admin).await?;
            hospital.check("a_lost_order_is_overdue", with_loss != allowed, &with_loss);
            allowed = with_loss;
            flow.send(LOST).await?;
            let is_filed = until(|| hospital.lab.filed.borrow()[LOST.0].contains(&LOST.1));
            let waited =
                timeout(Duration::from_millis(FILING_MS_MAX + OVERHEAD_MS), is_filed).await;
            hospital.check("a_resend_does_not_wait", waited.is_ok(), LOST);
        }
        HospitalChange::DeadConnections => {
            flow.carry_backlogs(1_600, 0).await?;
            hospital.lab.dead_through.set(hospital.lab.accepted.get());
            // Allow for one reply timeout, because a sender cannot tell the first dead connection from a slow
            // laboratory.
            extra_ms = ACK_MS_MAX;
        }
        HospitalChange::Move { .. } | HospitalChange::Archive | HospitalChange::SlowLink => {
            hospital.is_changed.set(true);
            flow.restart_gateways().await;
            extra_ms = if matches!(change, HospitalChange::SlowLink) {
                LARGE_MS
            } else {
                0
            };
        }
    }
    flow.carry_backlogs(2_000, extra_ms).await?;
    flow.restart_gateways().await;
    flow.carry_backlogs(3_000, 0).await?;
    sleep(Duration::from_millis(ACK_MS_MAX + 2_000)).await;
    let found = problems(&admin).await?;
    let is_old =
        |(problem, count): (&(ProblemKind, String), &u64)| allowed.get(problem) >= Some(count);
    hospital.check(
        "no_new_problem",
        found.iter().all(is_old),
        (&allowed, &found),
    );
    if matches!(change, HospitalChange::Archive) {
        let archived = hospital.lab.archived.borrow();
        let is_whole = |ward: usize| {
            let filed = &hospital.lab.filed.borrow()[ward];
            archived[ward].is_sorted()
                && archived[ward].last() >= filed.last().filter(|number| **number >= 2_000)
        };
        hospital.check(
            "the_archive_gets_every_order",
            (0..WARDS).all(is_whole),
            &archived,
        );
    }
    Ok(())
}

/// Counts the problems in the cluster's status, by kind and destination name.
async fn problems(admin: &Admin) -> Result<BTreeMap<(ProblemKind, String), u64>, CallError> {
    let mut counts = BTreeMap::new();
    for problem in admin.list_problems(Default::default()).await?.problems {
        // A missing consumer is expected: nothing consumes the laboratory's replies or, without an archive, the `copy`
        // destination.
        if problem.kind() != ProblemKind::NoConsumer {
            *counts
                .entry((problem.kind(), problem.destination))
                .or_default() += problem.count.max(1);
        }
    }
    Ok(counts)
}

impl Flow<'_> {
    async fn send(&self, order: Order) -> turmoil::Result {
        let plan = &self.hospital.plan;
        let change = self.hospital.change();
        let mut text = match change {
            Some(HospitalChange::Move { wards, to }) if order.0 < wards => plan.text_in(
                if to.manner == LabReplyStyle::AsRequested {
                    UNASKED
                } else {
                    "AL|AL"
                },
                order,
            ),
            _ => plan.text(order),
        };
        if matches!(change, Some(HospitalChange::SlowLink)) && order == (0, 2_000) {
            text += "\rOBX|";
            text += &"A".repeat(LARGE_MS as usize * SLOW_BYTES_PER_MS);
        }
        self.producer
            .send(&interface_of(order.0), Message::new(text))
            .await?;
        Ok(())
    }

    async fn restart_gateways(&self) {
        let starts = || self.hospital.starts.each_ref().map(|count| count.get());
        let before = starts();
        for restart in &self.hospital.restarts {
            restart.notify_waiters();
        }
        until(|| {
            starts()
                .iter()
                .zip(before)
                .all(|(now, before)| *now > before)
        })
        .await;
    }

    /// Sends a backlog for each of two wards and then one order for a third, all numbered from `first`. Checks that the
    /// orders are filed promptly, fairly and in order. `extra_ms` is an additional allowance for delays.
    async fn carry_backlogs(&self, first: u64, extra_ms: u64) -> turmoil::Result {
        let hospital = self.hospital;
        let filed = |ward: usize| -> Vec<u64> {
            let all = &hospital.lab.filed.borrow()[ward];
            all.iter()
                .copied()
                .filter(|number| *number >= first)
                .collect()
        };
        let total = || (0..3).map(|ward| filed(ward).len() as u64).sum::<u64>();
        let orders = (first..first + BACKLOG).flat_map(|number| [(0, number), (1, number)]);
        let began = Instant::now();
        futures_util::future::try_join_all(orders.map(|order| self.send(order))).await?;
        self.send((2, first)).await?;
        let before_third = total();
        let mut passed = 0;
        let mut left_ms = extra_ms;
        while total() <= 2 * BACKLOG {
            let count = total();
            if filed(2).is_empty() {
                passed = count - before_third;
            }
            let since = Instant::now();
            let waited = timeout(
                Duration::from_millis(PAUSE_MS_MAX + left_ms),
                until(|| total() > count),
            )
            .await;
            hospital.check(
                "a_healthy_laboratory_does_not_wait",
                waited.is_ok(),
                (first, count),
            );
            waited?;
            left_ms = left_ms
                .saturating_sub((since.elapsed().as_millis() as u64).saturating_sub(PAUSE_MS_MAX));
        }
        let bound_ms = (2 * BACKLOG + 1) * (FILING_MS_MAX + OVERHEAD_MS) + PAUSE_MS_MAX + extra_ms;
        let took = began.elapsed();
        hospital.check(
            "orders_flow_at_full_speed",
            took <= Duration::from_millis(bound_ms),
            (first, took),
        );
        hospital.check(
            "no_ward_waits_for_a_backlog",
            extra_ms > 0 || passed < 2 * BACKLOG - 4,
            (first, passed),
        );
        for ward in 0..2 {
            let is_right = filed(ward).into_iter().eq(first..first + BACKLOG);
            hospital.check(
                "orders_are_filed_once_and_in_order",
                is_right,
                (ward, filed(ward)),
            );
        }
        // Let the last answers be committed and the last replies arrive.
        sleep(Duration::from_millis(OVERHEAD_MS)).await;
        Ok(())
    }
}
