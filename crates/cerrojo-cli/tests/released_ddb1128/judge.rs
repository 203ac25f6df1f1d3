//! The recorder, the format of a history, and the crate `cerrojo-judge`.

use std::collections::HashSet;

use cerrojo::{
    AnyLocker, Locker, Options, Share,
    backend::memory::Memory,
    record::{Access, OpenAccess, Recorded, RecordedLease, Recorder},
    spi::Backend,
};
use cerrojo_judge::{
    history::{
        Answer, Ask, BadHistory, Call, Died, Done, Event, Fault, History, HistoryFile, Kept, Nanos,
        Op, Outcome, Start, Step, Sure, Value,
    },
    judge::{Finding, Judgement, LIMIT, Rule, Ruling, Span, Verdict, beliefs, judge, leases},
};
use serde_json::json;

use crate::{locks::LONG, program::has, samples};

tests![a_recorded_run_holds, two_grants_are_found, every_event_keeps_its_format];

async fn a_recorded_run_holds() {
    fn leases<B: Backend>(_: &Locker<Recorded<B>>)
    where
        Recorded<B>: Backend<Lease = RecordedLease<B::Lease>>,
    {
    }
    let folder = samples::folder();
    let file = folder.path().join("history");
    let recorder: Recorder = Recorder::append_to(&file, "ann").unwrap().clone();
    let locks: Locker<Recorded<Memory>> = recorder.locker(Memory::new(), Options::default());
    leases(&locks);
    let guard = locks.acquire("a").ttl_of(LONG).await.unwrap();
    let begin =
        |access: Access| -> OpenAccess { recorder.begin(access.clone().token(guard.token())) };
    begin(Access::write("count", 1)).admitted();
    begin(Access::read("count")).returned(1);
    begin(Access::write("count", 3).replaces(2)).conflicted();
    begin(Access::append("log", "text")).refused();
    guard.release().await.unwrap();
    let other: AnyLocker = recorder.connect("memory:", Options::default()).await.unwrap();
    other.acquire("recorded").ttl(LONG).shared().await.unwrap().release().await.unwrap();
    recorder.died("bob");
    recorder.check().unwrap();

    let history: History = History::read(&file).unwrap();
    assert!(history.has_shares() && history.died.len() == 1);
    assert_eq!(history.calls.iter().filter(|call| call.ask.op.is_access()).count(), 4);
    assert_eq!(beliefs(&history).len(), 2);
    assert_eq!(judge(&history, LIMIT).ruling(), Ruling::Holds);
}

async fn two_grants_are_found() {
    let text = r#"{"event":"ask","at_ns":5,"client":"ann","id":1,"op":"acquire","name":"job","owner":"a1","ttl_ms":1000}
{"event":"answer","at_ns":1000000,"client":"ann","id":1,"outcome":"ok","token":33}
{"event":"ask","at_ns":500000000,"client":"bob","id":1,"op":"acquire","name":"job","owner":"b1","ttl_ms":1000}
{"event":"answer","at_ns":501000000,"client":"bob","id":1,"outcome":"ok","token":34}
"#;
    let history = History::parse(text).unwrap();
    let origin: Nanos = history.origin_ns();
    assert_eq!(origin, 5_u64);
    let call: &Call = &history.calls[0];
    assert_eq!((call.line, call.outcome(), call.owner()), (1_usize, Outcome::Ok, Some("a1")));
    assert!(call.success() == call.answer.as_ref() && !call.shares() && *call != Call::default());
    let _: Option<Share> = call.share();
    let Span { name, client, owner, share, token, at_ns, until_ns, .. } =
        leases(&history).into_iter().min_by_key(|span| span.at_ns).unwrap();
    assert_eq!([name, client, owner], ["job", "ann", "a1"]);
    assert!(share == Share::Exclusive && token == Some(33) && at_ns < until_ns);

    let judgement: Judgement = judge(&history, LIMIT);
    let Judgement { service, belief, resource, .. } = judgement.clone();
    assert_eq!((service.ruling(), resource.ruling()), (Ruling::Violated, Ruling::NothingToJudge));
    let verdicts: [(&str, &Verdict); 3] = judgement.verdicts();
    assert_eq!(verdicts.map(|(_, verdict)| verdict), [&service, &belief, &resource]);
    let Verdict { judged, findings, undecided, explained, .. } = service;
    let _: (usize, Vec<String>, usize, Verdict) =
        (judged, undecided, explained, Verdict::default());
    let Finding { rule, name, at_ns, until_ns, clients, lines, text, .. } = findings[0].clone();
    let _: (Nanos, Nanos, Vec<usize>, String) = (at_ns, until_ns, lines, text);
    assert_eq!((rule, name.as_str(), clients.len()), (Rule::TwoGrants, "job", 2));
    has(&serde_json::from_str(&judgement.to_json()).unwrap(), json!({}), "service belief resource");
    has(&json!(findings[0]), json!({"name": "job"}), "rule at_ns until_ns clients lines text");
    assert!(
        [Ruling::NothingToJudge, Ruling::Holds, Ruling::NotDecided, Ruling::Violated].is_sorted()
    );
    let rules = [
        Rule::TooManyPermits,
        Rule::TokenOrder,
        Rule::StaleSuccess,
        Rule::TwoBeliefs,
        Rule::TooManySure,
        Rule::TokenFell,
        Rule::LostUpdate,
        Rule::NoOrder,
    ];
    assert_eq!(HashSet::from(rules).len(), 8);
    let _ = (Ruling::Holds.to_string(), json!(judgement), json!(Ruling::Holds));

    let bad: BadHistory = History::parse("no JSON\n").unwrap_err();
    let _: (&dyn std::error::Error, &String) = (&bad, &bad.problem);
    assert_eq!(bad.line, Some(1_usize));
}

/// The event with these fields, and its line.
macro_rules! event {
    ($kind:ident $event:literal { $($field:ident: $value:expr => $json:expr),* }) => {{
        let mut it = $kind::default();
        $(it.$field = $value;)*
        (Event::$kind(it), json!({"event": $event, $(stringify!($field): $json),*}))
    }};
}

async fn every_event_keeps_its_format() {
    let x = || "x".to_owned();
    let events = [
        event!(Start "start" {
            at_ns: 1 => 1, title: x() => "x", about: vec![x()] => ["x"], command: Some(x()) => "x",
            servers: vec![x()] => ["x"]
        }),
        event!(Ask "ask" {
            at_ns: 3 => 3, client: x() => "x", id: 1 => 1, op: Op::Acquire => "acquire", name: x() => "x",
            owner: Some(x()) => "x", share: Some(Share::Shared) => "shared", ttl_ms: Some(9) => 9,
            token: Some(7) => "7", value: Some(Value(x())) => "x", replaces: Some(Value(x())) => "x",
            sent_ns: Some(3) => 3
        }),
        event!(Answer "answer" {
            at_ns: 4 => 4, client: x() => "x", id: 1 => 1, outcome: Outcome::Ok => "ok", owner: Some(x()) => "x",
            share: Some(Share::Shared) => "shared", token: Some(7) => "7", store: Some(x()) => "x",
            ttl_ms: Some(9) => 9, from_ns: Some(3) => 3, value: Some(Value(x())) => "x", why: Some(x()) => "x"
        }),
        event!(Sure "sure" {
            at_ns: 5 => 5, client: x() => "x", name: x() => "x", owner: x() => "x", until_ns: Some(9) => 9
        }),
        event!(Done "done" { at_ns: 6 => 6, client: x() => "x", name: x() => "x", owner: x() => "x" }),
        event!(Died "died" { at_ns: 7 => 7, until_ns: Some(9) => 9, client: x() => "x" }),
        event!(Fault "fault" {
            at_ns: 7 => 7, until_ns: 9 => 9, what: x() => "x", on: vec![x()] => ["x"], loses_leases: true => true
        }),
        event!(Kept "kept" { at_ns: 7 => 7, until_ns: 9 => 9, server: x() => "x", client: x() => "x" }),
        event!(Step "step" { at_ns: 8 => 8, text: x() => "x" }),
    ];
    let events = events.map(|(event, line)| {
        assert_eq!(serde_json::from_str::<Event>(&line.to_string()).unwrap(), event);
        has(&json!(event), line, "");
        event
    });
    let folder = samples::folder();
    let file: HistoryFile = HistoryFile::append_to(&folder.path().join("history")).unwrap().clone();
    file.add(&events).unwrap();
    let history = History::from_events(events).unwrap();
    assert!(History::read(file.path()).unwrap() == history && history != History::default());
    let History { start, sure, done, faults, kept, steps, .. } = history;
    assert_eq!(
        [start.iter().len(), sure.len(), done.len(), faults.len(), kept.len(), steps.len()],
        [1; 6]
    );

    let ops = [
        Op::Acquire,
        Op::Renew,
        Op::Resume,
        Op::Detach,
        Op::Downgrade,
        Op::Release,
        Op::Abandon,
        Op::Break,
        Op::BreakAtExpiry,
        Op::BreakHolder,
        Op::BreakHolderAtExpiry,
        Op::Read,
        Op::Write,
        Op::Append,
    ];
    let words = "acquire renew resume detach downgrade release abandon break break_at_expiry break_holder \
                 break_holder_at_expiry read write append";
    assert_eq!(json!(ops), json!(words.split(' ').collect::<Vec<_>>()));
    let outcomes = [Outcome::Ok, Outcome::Refused, Outcome::Conflict, Outcome::Unknown];
    assert_eq!(json!(outcomes), json!(["ok", "refused", "conflict", "unknown"]));
    let _ = format!("{} {} {}", Op::default(), Outcome::default(), Value::default());
}
