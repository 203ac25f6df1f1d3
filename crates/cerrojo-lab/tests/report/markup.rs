//! What pages and pictures say, without a browser.

use cerrojo_lab::{
    history::Outcome,
    report::{Run, page, picture},
};

use crate::stories::{self, NASTY, TOKEN};

pub(crate) const TESTS: &[(&str, fn())] = &[
    ("page_has_its_parts_in_order", parts),
    ("findings_have_their_time_and_lines", findings),
    ("several_runs_begin_with_their_verdicts", contents),
    ("tokens_are_short_in_the_picture_and_whole_in_the_table", tokens),
    ("only_a_lease_that_reaches_its_ttl_expires", lease_ends),
    ("a_refused_write_has_a_word_and_a_shape", refusal),
    ("servers_that_keep_leases_or_have_faults_get_lanes", lanes),
    ("renewals_and_retries_are_only_ticks", routine),
    ("texts_of_a_history_stay_text", escaping),
    ("a_long_history_shows_a_window_and_says_so", window),
    ("bars_name_their_shares_and_a_crowd_hides_no_writer", shares),
    ("pictures_and_pages_stay_small", sizes),
];

fn page_of(run: &Run) -> String {
    page(std::slice::from_ref(run))
}

#[track_caller]
fn assert_in_order(markup: &str, parts: &[&str]) {
    parts.iter().fold(markup, |rest, part| match rest.split_once(part) {
        Some((_, rest)) => rest,
        None => panic!("`{part}` is missing, or comes too early:\n{markup}"),
    });
}

fn parts() {
    let parts = [
        "default-src 'none'",
        "<h1>pause</h1>",
        "A story about pause.",
        "<code>cerrojo-lab run pause</code>",
        "<dt>Service",
        "<dt>Belief",
        "<dt>Resource",
        "As expected",
        "<figure>",
        "forced fault",
        "Time is not to scale",
        "Client 1 wakes and writes.",
        "<table",
        "Fault: SIGSTOP",
    ];
    let page = page_of(&stories::pause(Outcome::Refused));
    assert_in_order(&page, &parts);
    assert!(!page.contains("<nav") && !page.contains("<script") && !page.contains("://"));
}

fn findings() {
    let run = stories::pause(Outcome::Ok);
    let line = run.judgement.resource.findings[0].lines[0].to_string();
    let parts = ["<dt>Resource", "violated", "1.208 s", "line", &line, "update lost", "Violation:"];
    assert_in_order(&page_of(&run), &parts);
}

fn contents() {
    let parts = ["4 runs", "#run-1", "holds", "#run-2", "violated", "#run-4", "id=\"run-1\""];
    assert_in_order(&page(&stories::usual()), &parts);
    assert!(page(&[]).contains("0 runs"));
}

fn lease_ends() {
    assert_eq!(picture(&stories::pause(Outcome::Refused)).matches(">expires<").count(), 1);
    assert!(!picture(&stories::long(3, None)).contains(">expires<"));
}

fn tokens() {
    let run = stories::pause(Outcome::Refused);
    let (picture, whole) = (picture(&run), format!("token {TOKEN}"));
    assert_in_order(&picture, &["token …0033", "token …0034", "only their last digits"]);
    assert!(!picture.contains(&whole));
    assert_in_order(&page_of(&run), &["<table", &whole]);
}

fn refusal() {
    let marks = |late| {
        let picture = picture(&stories::pause(late));
        ["class=\"refusal\"", "class=\"cross\""].map(|mark| picture.contains(mark))
    };
    assert_eq!([marks(Outcome::Refused), marks(Outcome::Ok)], [[true; 2], [false; 2]]);
}

fn lanes() {
    let names = ["server A", "server E", ">lock service", ">client 1", ">client 2", ">storage"];
    assert_in_order(&picture(&stories::clock_jump()), &names);
    let mut run = stories::late_write();
    run.history.faults[0].on.push("etcd 2".to_owned());
    assert!(picture(&run).contains(">etcd 2<") && !picture(&run).contains(">etcd 1<"));
}

fn routine() {
    let run = stories::late_write();
    assert_eq!(picture(&run).matches(">acquire<").count(), 3);
    assert!(picture(&run).contains("class=\"tick c1\"") && !picture(&run).contains(">renew<"));
    assert_eq!(page_of(&run).matches("Asks to ").count(), run.history.calls.len());
}

fn escaping() {
    let (nasty, plain) = (stories::all_texts(NASTY), stories::all_texts("text"));
    for make in [page_of, picture] {
        let (markup, usual) = (make(&nasty), make(&plain));
        assert!(markup.contains("&lt;/svg&gt;&lt;/style&gt;") && markup.contains(r"\u{202e}"));
        for part in ["</svg", "</style", "<i", "\"x\"", "'b'", "]]>", "<!--"] {
            assert_eq!(markup.matches(part).count(), usual.matches(part).count(), "{part}");
        }
        assert!(!markup.contains(['\0', '\u{1b}', '\u{ffff}', '\u{202e}']));
    }
}

fn window() {
    let faulty = page_of(&stories::long(5000, Some(2000)));
    let parts = ["update lost", "20,001 calls", "around the first finding", "counter-0 and lock-0"];
    assert_in_order(&faulty, &parts);
    assert_in_order(&faulty, &[">667</text>", "<li value=\"667\">", "of 1,667 steps"]);
    assert!(!faulty.contains("counter-1") && faulty.len() < 60_000, "{}", faulty.len());
    let mut sound = stories::early_waiter(32);
    assert_in_order(&picture(&sound), &["wait c", ">granted<", ">token …0065<"]);
    assert_in_order(&picture(&sound), &[">frozen<", "200 calls", "around the first fault"]);
    sound.history.faults.clear();
    assert_in_order(&picture(&sound), &[">read 0<", "its beginning"]);
}

fn shares() {
    let run = stories::shares();
    let drawn = picture(&run);
    for part in [">downgrade<", "token 1 (shared)<", "(1 of 2)<", "! too many permits"] {
        assert!(drawn.contains(part), "no `{part}` in:\n{drawn}");
    }
    assert_in_order(&page_of(&run), &["as their shares allow", "<table", "invoices (shared) for"]);
    let crowd = picture(&stories::crowd());
    // The name of its lane, and the label of its lease.
    assert!(crowd.matches("writer<").count() == 2 && crowd.contains("! two grants"), "{crowd}");
    assert!(page_of(&stories::crowd()).contains("more events are left out"));
    assert!(crowd.matches("class=\"lease ").count() < 25, "{crowd}");
}

fn sizes() {
    for run in stories::usual() {
        assert!(picture(&run).len() < 16_000);
    }
    for run in [stories::unusual(), vec![stories::all_texts(&"<".repeat(100_000))]].concat() {
        assert!(picture(&run).len() < 40_000 && page_of(&run).len() < 100_000);
    }
}
