use super::*;

const LIMIT: Duration = Duration::from_secs(60);

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Client 0's side of [`join`].
async fn lead(
    listener: TcpListener,
    agreement: &str,
    limit: Duration,
) -> Result<(Barrier, u64), BarrierError> {
    Barrier::lead(listener, 3, agreement, limit, &AccessControl::default()).await
}

/// One of three clients, without a certificate.
async fn join(
    (client, address): (u32, &str),
    agreement: &str,
    limit: Duration,
) -> Result<(Barrier, u64), BarrierError> {
    let position = ClientPosition { client, clients: 3 };
    Barrier::join(
        position,
        Some(address),
        agreement,
        limit,
        &AccessControl::default(),
    )
    .await
}

/// Client 0 of three clients, after all have joined.
async fn led(listener: TcpListener) -> Barrier {
    let all = lead(listener, "", LIMIT).await;
    all.unwrap().0
}

/// Another client of the three.
async fn joined(client: u32, address: &str) -> Barrier {
    let all = join((client, address), "", LIMIT).await;
    all.unwrap().0
}

#[tokio::test]
async fn three_clients_meet_and_share_the_run() {
    let (listener, address) = listen().await;
    let meet_all = async |joined: Result<(Barrier, u64), BarrierError>| {
        let (mut barrier, run) = joined.unwrap();
        for meeting in [
            BarrierPoint::LOADED,
            BarrierPoint::WARMED_UP,
            BarrierPoint::STOPPED,
        ] {
            let start = barrier.meet(meeting).await.unwrap();
            assert!(start >= Instant::now() - LIMIT);
        }
        run
    };
    let follow = async |client| meet_all(join((client, &address), "same=1", LIMIT).await).await;
    let lead = async { meet_all(lead(listener, "same=1", LIMIT).await).await };
    let (a, b, c) = tokio::join!(lead, follow(1), follow(2));
    assert_eq!((a, a), (b, c));
}

#[tokio::test]
async fn a_dying_peer_ends_the_meeting_for_all() {
    let (listener, address) = listen().await;
    let lead = async {
        let mut barrier = led(listener).await;
        barrier.meet(BarrierPoint::LOADED).await.unwrap_err()
    };
    let stay = async {
        let mut barrier = joined(1, &address).await;
        barrier.meet(BarrierPoint::LOADED).await.unwrap_err()
    };
    let die = async {
        drop(joined(2, &address).await);
    };
    let (leader, stayer, ()) = tokio::join!(lead, stay, die);
    assert_eq!(leader.to_string(), "client 2 ended before 'loaded'");
    // The remaining client receives the reason, or is disconnected if it had not arrived yet.
    assert!(stayer.to_string().contains("ended"), "{stayer}");
}

#[tokio::test]
async fn a_peer_that_dies_between_meetings_is_noticed() {
    let (listener, address) = listen().await;
    let lead = async {
        let mut barrier = led(listener).await;
        barrier.gone().await
    };
    let early = async {
        let mut barrier = joined(1, &address).await;
        barrier.meet(BarrierPoint::LOADED).await
    };
    let die = async {
        drop(joined(2, &address).await);
    };
    let leader = async { tokio::join!(lead, die).0 };
    // The client that waits at the next barrier is disconnected when client 0 ends.
    let (gone, early) = tokio::join!(leader, early);
    assert_eq!(gone, PeerDeparture::Gone("client 2".into()));
    assert_eq!(
        early.unwrap_err().to_string(),
        "client 0 ended before 'loaded'"
    );
}

#[tokio::test]
async fn other_settings_are_refused_and_named() {
    let (listener, address) = listen().await;
    let lead = lead(listener, "secs=30", LIMIT);
    let follow = join((1, &address), "secs=20", LIMIT);
    let (leader, _) = tokio::join!(lead, follow);
    let text = leader.unwrap_err().to_string();
    assert!(text.contains("client 1") && text.contains("secs=20") && text.contains("secs=30"));
}

#[tokio::test]
async fn an_unknown_connection_does_not_disturb_the_barrier() {
    let (listener, address) = listen().await;
    let stranger = async {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.ok();
    };
    let follow = async |client| join((client, &address), "", LIMIT).await.unwrap();
    let lead = async { lead(listener, "", LIMIT).await.unwrap() };
    let peers = async { tokio::join!(follow(1), follow(2)) };
    let ((), leader, _) = tokio::join!(stranger, lead, peers);
    assert_eq!(leader.0.peers.len(), 2);
}

#[tokio::test]
async fn a_client_that_never_comes_is_late() {
    let (listener, _) = listen().await;
    let late = lead(listener, "", Duration::ZERO).await;
    assert_eq!(
        late.unwrap_err().to_string(),
        "a client did not reach 'join' within 0ns"
    );
}

#[tokio::test]
async fn clocks_that_are_hours_apart_still_find_one_moment() {
    let (listener, address) = listen().await;
    let meet_all = async |joined: Result<(Barrier, u64), BarrierError>, ahead_secs| {
        let (mut barrier, _) = joined.unwrap();
        barrier.ahead_secs = ahead_secs;
        let start = barrier.meet(BarrierPoint::WARMED_UP).await.unwrap();
        barrier.meet(BarrierPoint::STOPPED).await.unwrap();
        (start, barrier.offset())
    };
    let wrong_secs = [0.0, 7_200.0, -0.25];
    let follow = async |client: u32| {
        let joined = join((client, &address), "", LIMIT).await;
        meet_all(joined, wrong_secs[client as usize]).await
    };
    let lead = async { meet_all(lead(listener, "", LIMIT).await, 0.0).await };
    let ((start, own), first, second) = tokio::join!(lead, follow(1), follow(2));
    assert_eq!(own, Offset::default());
    // Times of this size are parsed with an error of half a microsecond.
    let rounding_secs = 2e-6;
    for ((moment, offset), wrong_secs) in [first, second].into_iter().zip(&wrong_secs[1..]) {
        let bound_secs = offset.bound_secs + rounding_secs;
        assert!((offset.secs + wrong_secs).abs() <= bound_secs, "{offset:?}");
        let apart = moment.max(start) - moment.min(start);
        assert!(apart.as_secs_f64() <= bound_secs, "{apart:?} {offset:?}");
    }
}

#[tokio::test]
async fn an_interrupt_is_no_failure_of_the_others() {
    for by_hand in 0..3 {
        let (listener, address) = listen().await;
        let end = async |(mut barrier, _): (Barrier, u64), client: u32| {
            if client == by_hand {
                barrier.end_by_hand().await;
            } else if client == 0 {
                assert_eq!(barrier.gone().await, PeerDeparture::ByHand);
                barrier.end_by_hand().await;
            } else {
                // The others wait at the next barrier, and receive the line there.
                let heard = barrier.meet(BarrierPoint::LOADED).await.unwrap_err();
                assert!(matches!(heard, BarrierError::ByHand(_)), "{heard}");
            }
        };
        let follow = async |client| {
            let joined = join((client, &address), "", LIMIT).await;
            end(joined.unwrap(), client).await;
        };
        let lead = async {
            let joined = lead(listener, "", LIMIT).await;
            end(joined.unwrap(), 0).await;
        };
        tokio::join!(lead, follow(1), follow(2));
    }
}

#[tokio::test]
async fn an_interrupt_is_noticed_at_a_barrier() {
    let (listener, address) = listen().await;
    let lead = async {
        let mut barrier = led(listener).await;
        barrier.meet(BarrierPoint::LOADED).await.unwrap_err()
    };
    let wait = async {
        let mut barrier = joined(1, &address).await;
        barrier.meet(BarrierPoint::LOADED).await.unwrap_err()
    };
    let end = async {
        joined(2, &address).await.end_by_hand().await;
    };
    let (leader, waiter, ()) = tokio::join!(lead, wait, end);
    assert_eq!(leader.to_string(), "client 2 was interrupted");
    assert_eq!(waiter.to_string(), "client 0 was interrupted");
}

#[tokio::test]
async fn a_slow_round_trip_delays_the_common_start() {
    let point = BarrierPoint::WARMED_UP;
    let round_trip = Duration::from_millis(300);
    let (listener, address) = listen().await;
    let lead = async { led(listener).await.meet(point).await.unwrap() };
    let near = async { joined(1, &address).await.meet(point).await.unwrap() };
    let far = async {
        let mut barrier = joined(2, &address).await;
        barrier.send("at warmed up").await;
        let mut last_asked = Instant::now();
        for reading in 1..=READINGS {
            if reading == READINGS {
                tokio::time::sleep(round_trip).await;
                last_asked = Instant::now();
            }
            barrier.send("clock").await;
            barrier.peers[0].line(point).await.unwrap();
        }
        last_asked
    };
    let (start, _, last_asked) = tokio::join!(lead, near, far);
    assert!(start > last_asked + 2 * round_trip);
}

#[tokio::test]
async fn heartbeats_reach_the_waiting_clients_and_do_not_count_as_arrivals() {
    let point = BarrierPoint::STOPPED;
    let (listener, address) = listen().await;
    let (mut leader, mut waiting, mut draining) =
        tokio::join!(led(listener), joined(1, &address), joined(2, &address));
    let followers = async {
        waiting.send("at stopped").await;
        draining.send_heartbeat().await;
        assert_eq!(waiting.peers[0].line(point).await.unwrap(), DRAINING);
        draining.send_heartbeat().await;
        tokio::try_join!(waiting.compare_clocks(point), draining.meet(point))
    };
    tokio::try_join!(leader.meet(point), followers).unwrap();
}
