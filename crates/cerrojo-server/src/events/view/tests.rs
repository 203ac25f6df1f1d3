//! Orders of a listing and of this server's own changes that no test can force.

use std::time::Duration;

use cerrojo::OwnerId;

use super::*;

struct Scene {
    view: View,
    expected: Expected,
    events: broadcast::Receiver<Arc<Event>>,
}

/// `"1 shared"` is the holder whose owner id is all ones.
fn holder(text: &str) -> HolderInfo {
    let (digit, share) = text.split_once(' ').unwrap();
    let owner: OwnerId = digit.repeat(32).parse().unwrap();
    let mut holder = HolderInfo::new("x".parse().unwrap(), &owner);
    holder.share = share.parse().unwrap();
    holder
}

impl Scene {
    fn new(holders: &[&str]) -> Self {
        let (sender, events) = broadcast::channel(16);
        let mut scene = Self { view: View::new(sender), expected: Expected::new(), events };
        scene.list(holders);
        scene
    }

    /// Ends the listing that is under way, and begins the next one.
    fn list(&mut self, holders: &[&str]) {
        let holders = holders.iter().copied().map(holder).collect();
        self.view.end_listing(Listing { holders, last: None }, &mut self.expected);
        self.view.begin_listing();
    }

    fn grant(&mut self, text: &str) {
        self.view.apply(Change::Granted, holder(text), &mut self.expected);
    }

    fn told(&mut self) -> String {
        let words = std::iter::from_fn(|| self.events.try_recv().ok()).map(|event| {
            let text = std::str::from_utf8(&event.text).unwrap().trim_start_matches("event: ");
            let (event, data) = text.split_once("\ndata: ").unwrap();
            let data: serde_json::Value = serde_json::from_str(data).unwrap();
            format!("{event} {}", data["owner"].as_str().unwrap().chars().next().unwrap())
        });
        words.collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn a_busy_reader_hides_no_change_of_the_others() {
    let mut scene = Scene::new(&["1 shared", "2 shared"]);
    scene.grant("3 shared");
    scene.list(&["2 shared", "4 shared"]);
    assert_eq!(scene.told(), "granted 3, released 1, granted 4");
}

#[test]
fn an_old_listing_brings_back_nobody_whom_a_grant_excludes() {
    for (old, new) in [("1 shared", "2 exclusive"), ("1 exclusive", "2 1/2"), ("1 1/3", "2 1/2")] {
        let mut scene = Scene::new(&[old]);
        scene.grant(new);
        scene.list(&[old]);
        scene.list(&[new]);
        assert_eq!(scene.told(), "released 1, granted 2", "{new} after {old}");
    }
}

#[test]
fn a_reader_does_not_end_a_writer_that_may_have_downgraded() {
    let mut scene = Scene::new(&["1 exclusive"]);
    scene.grant("2 shared");
    scene.list(&["1 exclusive"]);
    scene.list(&["1 shared", "2 shared"]);
    assert_eq!(scene.told(), "granted 2, downgraded 1");
}

#[test]
fn a_writer_that_has_gone_is_found_beside_busy_readers() {
    let mut scene = Scene::new(&["1 exclusive"]);
    scene.grant("2 shared");
    scene.list(&["2 shared"]);
    assert_eq!(scene.told(), "granted 2, released 1");
}

#[test]
fn a_change_under_way_is_told_before_the_grant_that_it_lets_in() {
    for (before, change, new, told) in [
        (&["1 1/2", "2 1/2"][..], Change::Released, "3 1/2", "released 1, granted 3"),
        (&["1 exclusive"], Change::Released, "3 shared", "released 1, granted 3"),
        (&["1 exclusive"], Change::Downgraded, "3 shared", "downgraded 1, granted 3"),
        // There is room anyway, so the release may yet fail.
        (&["1 1/2"], Change::Released, "3 1/2", "granted 3"),
    ] {
        let mut scene = Scene::new(before);
        scene.expected.insert(key(&holder("1 shared")), Some(change));
        scene.grant(new);
        assert_eq!(scene.told(), told);
    }
}

#[test]
fn a_slow_listing_does_not_make_an_expiry_a_release() {
    let (mut scene, minute) = (Scene::new(&[]), Duration::from_secs(60));
    let mut listed = holder("1 exclusive");
    listed.ends_in = Some(minute / 2);
    scene.view.listing_began = Instant::now() - minute;
    scene.view.end_listing(Listing { holders: vec![listed], last: None }, &mut scene.expected);
    scene.list(&[]);
    assert_eq!(scene.told(), "granted 1, lost 1");
}
