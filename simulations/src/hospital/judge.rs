//! Compares the cluster's record of each lab order with what the wards sent and what the laboratory filed.

use super::clerk::COPY;
use super::plan::{ACK_MS_MAX, IGNORED, LabReplyRoute, LabReplyStyle, order_in};
use super::{Hospital, LATE_REJECTIONS, Order, REPEATS, WARDS, interface_of};
use ordo_client::proto::{DeliveryResult, DeliveryState, DestinationState, ReplyKind};
use ordo_client::{Cluster, MessageSelector, SubscribeTo};
use std::time::Duration;

pub(super) async fn judge(hospital: &Hospital, cluster: &Cluster) -> turmoil::Result {
    let admin = cluster.admin();
    let consumer = cluster.consumer().start()?;
    if matches!(hospital.plan.lab.manner, LabReplyStyle::CommitsFirst(_)) {
        // Wait until every missing reply is overdue.
        tokio::time::sleep(Duration::from_millis(ACK_MS_MAX)).await;
    }
    let interfaces = admin.all_interfaces("in/").await?;
    let states: Vec<&DestinationState> = interfaces
        .iter()
        .map(|interface| &interface.destinations[0])
        .collect();
    let is_flagged =
        |state: &&DestinationState| state.overdue_replies + state.unmatched_rejections > 0;
    let mut has_cancels = false;
    for ward in 0..WARDS {
        let name = interface_of(ward);
        let mut copies = consumer.subscribe(SubscribeTo::interface(&name).destination(COPY));
        let mut stored = Vec::new();
        let mut filed = hospital.lab.filed.borrow()[ward].clone();
        let mut arrived = hospital.lab.arrived.borrow()[ward].clone();
        let mut latest_start = None;
        let mut results = Vec::new();
        for sequence in 1..=interfaces[ward].last_sequence {
            let copy = copies.next().await.ok_or("the subscription has ended")??;
            let order = order_in(copy.payload()).ok_or("a stored message is no order")?;
            copy.ack();
            let start = hospital.unasked.borrow().get(&order).copied();
            if start < latest_start {
                // The network delayed the last packet of an earlier gateway process until after a later lab order. The
                // ward asked for no reply, so the two may arrive either way round. Exclude this lab order from the
                // checks.
                filed.retain(|number| *number != order.1);
                arrived.retain(|number| *number != order.1);
            } else {
                latest_start = start;
                stored.push(order.1);
            }
            let result = admin
                .get_message(&name, MessageSelector::Sequence(sequence))
                .await?
                .results
                .remove(0);
            if result.state() == DeliveryState::Cancelled {
                // Require the cluster to have counted a send only for the lab order that the laboratory never answers.
                // The gateway may have begun to send any other order while the cancellation was being committed.
                let has_arrived = arrived.contains(&order.1) && order.1 == IGNORED;
                hospital.check(
                    "every_copy_is_counted",
                    !has_arrived || result.times_sent > 0,
                    (order, &result),
                );
                // Later orders do not wait for one that was cancelled in flight, so exclude it from the check of the
                // filing order.
                has_cancels = true;
                filed.retain(|number| *number != order.1);
                continue;
            }
            let is_reported = if hospital.plan.is_ambiguous() {
                states.iter().any(is_flagged)
            } else if hospital.plan.lab.manner == LabReplyStyle::CommitsFirst(LabReplyRoute::Own) {
                // A reply that a gateway's listener has acknowledged (CA) cannot be lost. But if the laboratory sends a
                // reply again and the reply names no ward, it counts as an unmatched rejection.
                !hospital.plan.addresses_replies && states[ward].unmatched_rejections > 0
            } else {
                states[ward].overdue_replies > 0
            };
            results.push((order, result, is_reported));
        }
        for (at, (order, result, is_reported)) in results.iter().enumerate() {
            // A look-ahead fails what it has stepped over in the entry that accepts a later order.
            let was_stepped_over = results[at + 1..].iter().any(|(_, later, _)| {
                later.state() == DeliveryState::Delivered
                    && later.decided_at_ms == result.decided_at_ms
            });
            judge_order(hospital, *order, result, *is_reported, was_stepped_over);
            // A look-ahead may have tried an order that the laboratory refused, and then gone back to the head.
            if was_stepped_over && result.state() == DeliveryState::Failed {
                arrived.retain(|number| *number != order.1);
            }
        }
        hospital.check(
            "orders_are_stored_in_order",
            stored.is_sorted_by(|one, next| one < next),
            (&name, &stored),
        );
        hospital.check(
            "only_the_last_order_arrives_again",
            arrived.is_sorted(),
            (&name, &arrived),
        );
        hospital.check(
            "orders_are_filed_in_order",
            filed.is_sorted(),
            (&name, &filed),
        );
        for order in hospital
            .acknowledged
            .borrow()
            .range((ward, 0)..(ward + 1, 0))
        {
            hospital.check("acknowledged_is_stored", stored.contains(&order.1), order);
        }
    }
    if hospital.plan.is_calm && !hospital.plan.is_ambiguous() {
        let is_false_alarm = |state: &&DestinationState| {
            state.overdue_replies > 0 || (is_flagged(state) && !has_cancels)
        };
        hospital.check(
            "no_false_alarm",
            !states.iter().any(is_false_alarm),
            &states,
        );
    }
    Ok(())
}

/// Checks the cluster's `result` for one lab order against the laboratory's record. `is_reported` is true if the status
/// shows a problem that could account for a lost reply to this order.
fn judge_order(
    hospital: &Hospital,
    order: Order,
    result: &DeliveryResult,
    is_reported: bool,
    was_stepped_over: bool,
) {
    let (ward, number) = order;
    let lab = &hospital.lab;
    let check = |name, holds| hospital.check(name, holds, (order, result));
    let copies = lab.arrived.borrow()[ward]
        .iter()
        .filter(|arrived| **arrived == number)
        .count();
    if copies > 1 {
        hospital.notes.count(REPEATS);
    }
    check(
        "every_copy_is_counted",
        copies <= result.times_sent as usize,
    );
    let shows_rejected = result.reply() == ReplyKind::Rejected;
    // Tolerate a lost or mismatched reply if it looks exactly like the reply to another lab order. Guarantee 21 lists
    // this as a case that no sender can prevent.
    let is_confusable = lab.confusable.borrow().contains(&number);
    if lab.rejected.borrow().contains(&order) {
        // The last reply to an order that has failed may be that of an outage.
        let has_failed = result.state() == DeliveryState::Failed;
        check(
            "no_reply_is_lost",
            shows_rejected || has_failed || is_reported || is_confusable,
        );
        if shows_rejected && result.state() == DeliveryState::Delivered {
            hospital.notes.count(LATE_REJECTIONS);
        }
    } else if result.state() == DeliveryState::Delivered || shows_rejected {
        check("no_reply_is_misfiled", !shows_rejected || is_confusable);
        check(
            "delivered_is_filed",
            lab.filed.borrow()[ward].contains(&number),
        );
    } else {
        // Guarantee 8 excepts a recovery during a look-ahead.
        check("an_outage_fails_no_order", was_stepped_over);
    }
}
