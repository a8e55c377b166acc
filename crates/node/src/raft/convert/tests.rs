use super::*;

fn id(index: u64) -> LogId {
    log_id(proto::LogId {
        term: 3,
        node_id: 2,
        index,
    })
}

fn member(n: u128) -> Member {
    Member {
        peer: format!("peer{n}:1"),
        public: format!("public{n}:1"),
        storage_id: Uuid::from_u128(n),
    }
}

fn nodes() -> Membership {
    let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])];
    Membership::new(
        configs,
        BTreeMap::from([
            (1, member(1)),
            (2, member(2)),
            (3, member(3)),
            (4, member(4)),
        ]),
    )
    .unwrap()
}

#[test]
fn requests_come_back_as_they_went() {
    let bytes = bytes::Bytes::from_static(b"opaque");
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(EntryData(bytes.clone())),
        EntryPayload::Membership(nodes()),
    ];
    let entries = payloads.into_iter().zip(8..).map(|(payload, index)| Entry {
        log_id: id(index),
        payload,
    });
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(3, 2),
        prev_log_id: Some(id(7)),
        entries: entries.collect(),
        leader_commit: Some(id(6)),
    };
    let wire = append_to_proto(request.clone(), 7);
    let Some(proto::log_entry::Payload::Normal(sent)) = &wire.entries[1].payload else {
        panic!("a normal entry")
    };
    assert_eq!(
        sent.as_ptr(),
        bytes.as_ptr(),
        "entries are shared, not copied"
    );
    let back = append(wire).unwrap();
    assert_eq!(
        (back.vote, back.prev_log_id, back.leader_commit),
        (request.vote, Some(id(7)), Some(id(6)))
    );
    assert_eq!(back.entries, request.entries);
}

#[test]
fn answers_come_back_as_they_went() {
    for result in [
        Ok(Some(id(4))),
        Ok(None),
        Err(AppendError::Conflict {
            log_id: id(3),
            hint: None,
        }),
        Err(AppendError::Conflict {
            log_id: id(3),
            hint: Some(ConflictHint::new(vec![id(1), id(2)])),
        }),
        Err(AppendError::HigherVote(Vote::new(9, 1))),
    ] {
        assert_eq!(appended(appended_to_proto(&result)).unwrap(), result);
    }
    let request = VoteRequest {
        vote: Vote::new(4, 1),
        last_log_id: Some(id(4)),
        leadership_transfer_from: Some(Vote::new_committed(3, 2)),
    };
    let received_in = |term| {
        vote_request(
            vote_request_to_proto(&request),
            Vote::new_committed(term, 2),
        )
        .unwrap()
    };
    assert_eq!(received_in(3), request);
    assert_eq!(received_in(4).leadership_transfer_from, None);
    let response = VoteResponse {
        vote: Vote::new(4, 1),
        vote_granted: true,
        last_log_id: None,
    };
    assert_eq!(
        vote_response(vote_response_to_proto(&response)).unwrap(),
        response
    );
    let request = TransferLeaderRequest::new(Vote::new_committed(3, 2), 1, Some(id(9)));
    assert_eq!(transfer(transfer_to_proto(&request)).unwrap(), request);
    let meta = SnapshotMeta {
        last_log_id: Some(id(9)),
        last_membership: StoredMembership::new(Some(id(2)), nodes()),
    };
    let vote = Vote::new_committed(3, 2);
    assert_eq!(
        snapshot_meta(snapshot_head(&vote, &meta)).unwrap(),
        (vote, meta)
    );
}

#[test]
fn what_is_malformed_is_refused() {
    assert!(append(proto::AppendRequest::default()).is_err());
    assert!(appended(proto::AppendResponse::default()).is_err());
    let voter = proto::Voters { node_ids: vec![1] };
    assert!(
        membership(proto::Membership {
            configs: vec![voter],
            nodes: Vec::new()
        })
        .is_err()
    );
    assert!(uuid(b"short").is_err());
}
