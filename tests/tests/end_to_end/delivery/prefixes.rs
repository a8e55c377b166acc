//! Consumers and holds of a prefix.

use futures_util::future::{join_all, select_all};
use ordo_client::proto::{DestinationConfig, InterfaceConfig};
use ordo_client::{Answer, Consumer, Delivery, Position, PositionStore, SubscribeTo, Uuid};
use ordo_operations::changes::{ChangePlan, ChangePlanOptions};
use ordo_operations::controls::{self, Control, ControlSelection};
use ordo_operations::resume::{self, ResumeSelection};
use ordo_tests::clients::{create, message};
use ordo_tests::{Nodes, eventually, until};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_served_in_order_across_new_and_deleted_interfaces_an_election_and_a_takeover()
{
    let mut nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let consumers = [(); 2].map(|()| cluster.consumer().start().unwrap());
    let arrived = Mutex::new(Vec::new());
    // The store still has the position of an earlier interface called in/again.
    let stale = Position {
        interface_id: Uuid::max(),
        incarnation: 1,
        sequence: 7,
    };
    let positions = Arc::new(Mutex::new(BTreeMap::from([("in/again".to_owned(), stale)])));
    let stored = Arc::clone(&positions);
    let store = PositionStore::new(move |_, _| {
        std::future::ready(Ok::<_, String>(stored.lock().unwrap().clone()))
    });
    let serve = async |consumer: &Consumer| {
        let handle = async |delivery: &Delivery| {
            arrived.lock().unwrap().push(format!(
                "{}#{}",
                delivery.interface(),
                delivery.sequence()
            ));
            positions
                .lock()
                .unwrap()
                .insert(delivery.interface().to_owned(), delivery.position());
            Answer::Ack
        };
        let to = SubscribeTo::prefix("in/")
            .idle_after(Duration::from_secs(1))
            .position_store(store.clone());
        consumer.run([to], handle).await.unwrap();
    };
    let producer = cluster.producer().start().unwrap();
    let deliver = async |name: &str, sequence: u64| {
        producer.send(name, message(name, sequence)).await.unwrap();
        let expected = format!("{name}#{sequence}");
        until(&expected, || arrived.lock().unwrap().contains(&expected)).await;
    };
    let standby = async {
        until("the first consumer to own the prefix", || {
            !arrived.lock().unwrap().is_empty()
        })
        .await;
        serve(&consumers[1]).await;
    };
    let site = async {
        for name in ["out/a", "in/again"] {
            create(&cluster, name, &[]).await;
            producer.send(name, message(name, 1)).await.unwrap();
        }
        for name in ["in/a", "in/b"] {
            create(&cluster, name, &[]).await;
            deliver(name, 1).await;
        }
        cluster
            .admin()
            .delete_interface("in/b", true)
            .await
            .unwrap();
        let leader = nodes.leader().await;
        nodes.nodes[leader].kill().unwrap();
        deliver("in/a", 2).await;
        consumers[0].close().await;
        deliver("in/a", 3).await;
        consumers[1].close().await;
    };
    tokio::join!(serve(&consumers[0]), standby, site);
    assert_eq!(
        *arrived.lock().unwrap(),
        ["in/a#1", "in/b#1", "in/a#2", "in/a#3"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_and_its_end_cover_interfaces_that_come_after_the_plan_and_name_those_that_have_gone()
 {
    let nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let selection = ControlSelection {
        prefix: "in/".to_owned(),
        ..Default::default()
    };
    for name in ["in/a", "in/like"] {
        create(&cluster, name, &[]).await;
    }
    let template = admin.get_interface("in/like").await.unwrap().interface_id;
    for (control, gone, new, holds) in [
        (
            Control::Hold {
                reason: String::new(),
            },
            "in/a",
            "in/b",
            1,
        ),
        (Control::EndHold { reason: None }, "in/b", "in/c", 0),
    ] {
        let plan = controls::plan(&admin, control, &selection).await.unwrap();
        admin.delete_interface(gone, true).await.unwrap();
        let request = ordo_client::proto::CreateInterfaceRequest {
            name: new.to_owned(),
            held_like: template.clone(),
            ..Default::default()
        };
        admin.create_interface_with(request).await.unwrap();
        let (outcome, _) = plan
            .run_with_newcomers(&admin, Some(&selection))
            .await
            .unwrap();
        assert_eq!(
            (
                outcome.changed,
                outcome.failed,
                &*outcome.failures[0].interface
            ),
            (2, 1, gone)
        );
        for interface in admin.all_interfaces("in/").await.unwrap() {
            assert_eq!(
                interface.destinations[0].operator_holds.len(),
                holds,
                "{}",
                interface.name
            );
        }
    }

    // An edit also reaches a copy of the old template. A copy of the changed one needs nothing.
    let add = |config: &mut InterfaceConfig| {
        config.destinations.push(DestinationConfig {
            name: "new".to_owned(),
            ..Default::default()
        });
        Ok(())
    };
    let options = ChangePlanOptions::default();
    let plan = ChangePlan::from_edit(admin.all_interfaces("").await.unwrap(), &options, add);
    create(&cluster, "in/d", &[]).await;
    let mut report = plan.carry_out(&admin, false, &|_| {}).await.unwrap();
    let changed = admin
        .get_interface("in/like")
        .await
        .unwrap()
        .config
        .unwrap();
    admin
        .create_interface("in/e", changed.clone())
        .await
        .unwrap();
    // The gateway changes one copy of the old template itself, after that has been read for the edit.
    create(&cluster, "in/f", &[]).await;
    let overtake = Once::new();
    let add = |config: &mut InterfaceConfig| {
        overtake.call_once(|| {
            let update = admin.update_interface("in/f", 1, changed.clone());
            block_in_place(|| Handle::current().block_on(update)).unwrap();
        });
        add(config)
    };
    plan.edit_newcomers(&admin, &options, add, &mut report)
        .await;
    assert_eq!(report.summary(), "3 updated");
    for interface in admin.all_interfaces("in/").await.unwrap() {
        assert_eq!(interface.destinations.len(), 2, "{}", interface.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_a_prefix_includes_the_destinations_that_wait_for_a_probe() {
    let nodes = Nodes::three().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin().timeout(ordo_tests::PATIENCE);
    let producer = cluster.producer().start().unwrap();
    let consumer = cluster.consumer().start().unwrap();
    let config = InterfaceConfig {
        breaker_failures: Some(5),
        ..InterfaceConfig::default()
    };
    // A destination whose probe is under way is not suspended. The line would need over three minutes to wake half of these.
    let names: Vec<_> = (0..40).map(|number| format!("in/{number}")).collect();
    let created = names.iter().map(async |name| {
        admin.create_interface(name, config.clone()).await.unwrap();
        producer.send(name, message(name, 1)).await.unwrap();
        let mut subscription = consumer.subscribe(name.as_str());
        let delivery = subscription.next().await.unwrap().unwrap();
        (subscription, delivery)
    });
    let mut subscriptions = Vec::new();
    for (subscription, delivery) in join_all(created).await {
        delivery
            .unavailable(Duration::from_millis(1), "down")
            .unwrap();
        subscriptions.push(subscription);
    }
    eventually("every answer to be recorded", async || {
        let all = admin.all_interfaces("in/").await.unwrap();
        all.iter()
            .all(|interface| !interface.destinations[0].tries.is_empty())
            .then_some(())
    })
    .await;
    let probes = subscriptions
        .iter_mut()
        .map(|subscription| Box::pin(subscription.next()));
    let _probe = select_all(probes).await.0;

    let selection = ResumeSelection {
        prefix: "in/".to_owned(),
        ..ResumeSelection::default()
    };
    let plan = resume::plan(&admin, &selection).await.unwrap();
    let outcome = plan.run(&admin).await;
    assert!(outcome.resumed >= 20, "{outcome:?}");
    assert_eq!(outcome.resumed, outcome.selected);
}
