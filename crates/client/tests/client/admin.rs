use crate::support::create;
use ordo_client::{CallError, Cluster, ConnectError, Reason};
use ordo_test_support::scripted_node::{ScriptedNode, within};
use ordo_test_support::waiting::until;
use ordo_wire::status::{Failure, STATE_NOT_COMPARED};
use std::net::TcpListener;
use std::time::Duration;

#[tokio::test]
async fn a_follower_names_the_leader_and_the_call_goes_there() {
    let leader = ScriptedNode::start().await;
    let follower = ScriptedNode::start().await;
    follower
        .script(|script| script.refuses = Some(Failure::not_leader(Some(leader.address.clone()))));
    let admin = follower.cluster().admin();
    let created = create(&admin).await.unwrap();
    assert_eq!(created.name, "orders");
    assert_eq!(follower.script(|script| script.calls), 1);
    // The leader is known from then on.
    within(admin.get_interface("orders")).await.unwrap();
    assert_eq!(follower.script(|script| script.calls), 1);
}

#[tokio::test]
async fn without_a_hint_the_nodes_are_tried_in_turn_until_one_leads() {
    let nodes = [ScriptedNode::start().await, ScriptedNode::start().await];
    let gone = "127.0.0.1:1".to_owned();
    for node in &nodes {
        node.script(|script| script.refuses = Some(Failure::not_leader(None)));
    }
    let addresses = nodes.iter().map(|node| node.address.clone()).chain([gone]);
    let admin = Cluster::connect(addresses).unwrap().admin();
    let call = admin.get_interface("orders");
    let elect = async {
        let was_tried = |node: &ScriptedNode| node.script(|script| script.calls) >= 3;
        until("three tries each", || nodes.iter().all(was_tried)).await;
        nodes[1].script(|script| script.refuses = None);
    };
    let (interface, ()) = within(async { tokio::join!(call, elect) }).await;
    assert_eq!(interface.unwrap().name, "orders");
}

#[tokio::test]
async fn a_change_with_an_unknown_outcome_is_not_repeated_and_a_read_is() {
    let node = ScriptedNode::start().await;
    let admin = node.cluster().admin();
    let unknown = || Failure::new(Reason::OutcomeUnknown, "the leader stepped down");
    node.script(|script| script.fails_once = vec![unknown()]);
    let error = create(&admin).await.unwrap_err();
    assert!(matches!(&error, CallError::OutcomeUnknown(_)), "{error}");
    assert_eq!(error.refusal().reason, Reason::OutcomeUnknown);
    node.script(|script| script.fails_once = vec![unknown()]);
    within(admin.get_interface("orders")).await.unwrap();
    // One that was certainly not executed is repeated.
    node.script(|script| {
        script.fails_once = vec![Failure::new(Reason::Superseded, "a new run began")]
    });
    create(&admin).await.unwrap();
    // What a node refuses for now is not in doubt.
    node.script(|script| script.fails_once = vec![Failure::new(Reason::NodeFull, "busy")]);
    let error = create(&admin).await.unwrap_err();
    assert!(matches!(&error, CallError::Refused(_)), "{error}");
}

#[tokio::test]
async fn a_leader_that_does_not_answer_is_not_taken_for_it_any_more() {
    let leader = ScriptedNode::start().await;
    let follower = ScriptedNode::start().await;
    // Accepts connections and never answers.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap().to_string();
    let names = |leader: &str| Some(Failure::not_leader(Some(leader.to_owned())));
    follower.script(|script| script.refuses = names(&silent));
    // A call then begins with any of the nodes it knows; with this seed, not with the silent one.
    let cluster = Cluster::builder().addresses([follower.address.clone()]);
    let admin = cluster.seed(1).build().unwrap().admin();
    listener.set_nonblocking(true).unwrap();
    let hasty = admin.clone().timeout(Duration::from_millis(100));
    // Until the silent one has been called: the follower may take just as long.
    while listener.accept().is_err() {
        let error = create(&hasty).await.unwrap_err();
        assert!(matches!(&error, CallError::OutcomeUnknown(_)), "{error}");
    }
    follower.script(|script| script.refuses = names(&leader.address));
    create(&admin).await.unwrap();
    assert_eq!(leader.script(|script| script.calls), 1);
}

#[tokio::test]
async fn a_refusal_keeps_reason_text_field_and_delay() {
    let node = ScriptedNode::start().await;
    let failure =
        Failure::field("config.window", "0 is not allowed").retry_after(Duration::from_millis(70));
    node.script(|script| script.refuses = Some(failure));
    let error = create(&node.cluster().admin()).await;
    let Err(CallError::Refused(refusal)) = error else {
        panic!("{error:?}")
    };
    assert_eq!(refusal.reason, Reason::InvalidField);
    assert_eq!(refusal.code, tonic::Code::InvalidArgument);
    assert_eq!(refusal.fields[0].field, "config.window");
    assert_eq!(refusal.retry_after, Some(Duration::from_millis(70)));
}

#[tokio::test]
async fn without_any_node_a_call_ends_in_time_as_not_executed() {
    let cluster = Cluster::connect(["127.0.0.1:1"]).unwrap();
    let admin = cluster.admin().timeout(Duration::from_millis(300));
    let error = create(&admin).await.unwrap_err();
    assert!(matches!(error, CallError::Unsent(_)), "{error}");
}

#[test]
fn addresses_that_cannot_be_used_are_named() {
    assert!(matches!(
        Cluster::connect(Vec::<String>::new()),
        Err(ConnectError::NoAddress)
    ));
    for wrong in ["a b:1", "127.0.0.1", "node:99999", ":0"] {
        let error = Cluster::connect([wrong]).unwrap_err();
        assert!(
            matches!(&error, ConnectError::Address { address, .. } if address == wrong),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_failure_to_connect_names_the_address_and_the_cause() {
    // Bound, so that nobody else takes the port, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let admin = Cluster::connect([&address]).unwrap().admin();
    let error = within(admin.init_cluster(&address)).await.unwrap_err();
    let refusal = error.refusal();
    assert!(
        refusal.text.starts_with(&address) && refusal.text.contains("refused"),
        "{error}"
    );
    assert!(!refusal.is_about_credentials());
}

#[tokio::test]
async fn tokens_and_grants_are_collected_from_all_pages() {
    let node = ScriptedNode::start().await;
    node.script(|script| script.identities = ["a", "b", "c"].map(str::to_owned).into());
    let admin = node.cluster().admin();
    let tokens = within(admin.all_tokens()).await.unwrap();
    assert!(tokens.iter().map(|token| &token.name).eq(["a", "b", "c"]));
    let grants = within(admin.all_grants("")).await.unwrap();
    assert!(
        grants
            .iter()
            .map(|grant| &grant.identity)
            .eq(["a", "b", "c"])
    );
}

#[tokio::test]
async fn a_filtered_audit_trail_cannot_be_verified() {
    let node = ScriptedNode::start().await;
    let admin = node.cluster().admin();
    assert_eq!(
        within(admin.verify_audit_rows()).await.unwrap().broken,
        None
    );
    node.script(|script| script.audit_page.filtered = true);
    let error = within(admin.verify_audit_rows()).await.unwrap_err();
    assert_eq!(error.refusal().reason, Reason::PermissionDenied);
    assert!(
        error.to_string().contains("`reader` on all interfaces"),
        "{error}"
    );
}

#[tokio::test]
async fn a_promotion_is_repeated_until_the_states_are_compared() {
    let node = ScriptedNode::start().await;
    let admin = node.cluster().admin();
    let refused = |text| Failure::new(Reason::Membership, text);
    node.script(|script| script.fails_once = vec![refused(STATE_NOT_COMPARED)]);
    within(admin.promote_node(2)).await.unwrap();
    assert_eq!(node.script(|script| script.calls), 2);

    let answers = vec![refused("the states differ"), refused(STATE_NOT_COMPARED)];
    node.script(|script| script.fails_once = answers);
    let error = within(admin.promote_node(2)).await.unwrap_err();
    assert_eq!(error.refusal().text, "the states differ");
}
