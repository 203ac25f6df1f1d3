//! Owners that ask through several lock servers.

use std::time::Duration;

use tokio::task::JoinHandle;

use super::{Leased, Script, Sessions, ask, granted, lost, name, pass, pass_with, secs, shared};
use crate::{
    Result,
    spi::{Backend, Lease, PLACE_KEPT, Request, Wait},
};

/// Time for a few round trips.
const MOMENT: Duration = Duration::from_millis(20);

fn waits(locks: &Sessions<Script>, request: &Request) -> JoinHandle<Result<Option<Leased>>> {
    let (locks, mut request) = (locks.clone(), request.clone().with_wait(Wait::Forever));
    request.share_owner(true);
    tokio::spawn(async move { ask(&locks, &request).await })
}

#[tokio::test(start_paused = true)]
async fn the_places_that_a_crowd_has_left_are_removed_together() {
    let script = Script::default();
    let locks = shared(&script);
    let _held = granted(&locks, "a", secs(300)).await;
    let crowd = [(); 200].map(|()| Request::new(name("a"), secs(300)));
    let _waits = crowd.each_ref().map(|request| waits(&locks, request));
    pass(MOMENT).await;
    crowd.iter().for_each(|request| request.cancel_handle().cancel_keeping_place());
    pass(PLACE_KEPT / 2).await;
    assert_eq!(script.entries("a"), 1 + crowd.len());
    pass(PLACE_KEPT / 2 + MOMENT).await;
    assert_eq!(script.entries("a"), 1);
}

/// An attempt has scheduled a removal in the session with the owner's TTL. Later the owner comes back with a place from elsewhere.
#[tokio::test(start_paused = true)]
async fn the_removal_after_an_earlier_attempt_leaves_a_later_grant_alone() {
    for finds_the_first_grant in [false, true] {
        let script = Script::default();
        let (here, elsewhere) = (shared(&script), shared(&script));
        let request = lost(&script, &here, secs(30)).await;
        if finds_the_first_grant {
            assert!(waits(&here, &request).await.unwrap().unwrap().is_none());
        }
        elsewhere.release(request.name(), request.owner()).await.unwrap();
        let mut held = granted(&elsewhere, "a", secs(30)).await;
        let left = Request::new(name("a"), secs(30)).with_owner(request.owner());
        waits(&elsewhere, &left);
        pass(MOMENT).await;
        left.cancel_handle().cancel_keeping_place();
        let waiting = waits(&here, &request);
        pass(MOMENT).await;
        held.release().await.unwrap();
        let mut kept = [waiting.await.unwrap().unwrap().unwrap()];
        pass_with(&mut kept, Duration::from_secs(60)).await;
        assert_eq!(script.session_ttls_of("a"), [secs(30)]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_takes_its_place_back_removes_the_entry_of_a_lost_answer() {
    let script = Script::default();
    let (here, elsewhere) = (shared(&script), shared(&script));
    let _held = granted(&elsewhere, "a", secs(300)).await;
    let left = Request::new(name("a"), secs(30));
    waits(&elsewhere, &left);
    pass(MOMENT).await;
    left.cancel_handle().cancel_keeping_place();
    let request = Request::new(name("a"), secs(30)).with_owner(left.owner());
    script.lose_one_answer();
    ask(&here, &request.clone().with_wait(Wait::Forever)).await.unwrap_err();
    assert_eq!(script.session_ttls_of("a"), [secs(300), secs(6), secs(30)]);
    waits(&here, &request);
    pass(MOMENT).await;
    assert_eq!(script.session_ttls_of("a"), [secs(300), secs(6)]);
}
