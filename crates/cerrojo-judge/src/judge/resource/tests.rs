use super::judge;
use crate::{
    history::{Answer, Ask, Call, History, Op, Outcome, Value},
    judge::verdict::{Rule, Ruling, Verdict},
};

fn value(text: &str) -> Option<Value> {
    Some(Value(text.to_owned()))
}

fn call(client: &str, op: Op) -> Call {
    let ask = Ask { client: client.to_owned(), op, name: "counter".to_owned(), ..Ask::default() };
    Call { line: 0, ask, answer: Some(Answer { outcome: Outcome::Ok, ..Answer::default() }) }
}

fn read(client: &str, text: &str) -> Call {
    call(client, Op::Read).answered(|answer| answer.value = value(text))
}

fn write(client: &str, text: &str) -> Call {
    call(client, Op::Write).asked(|ask| ask.value = value(text))
}

fn swap(client: &str, old: &str, new: &str) -> Call {
    write(client, new).asked(|ask| ask.replaces = value(old))
}

fn append(client: &str, text: &str) -> Call {
    call(client, Op::Append).asked(|ask| ask.value = value(text))
}

trait Edit: Sized {
    fn asked(self, edit: impl FnOnce(&mut Ask)) -> Self;
    fn answered(self, edit: impl FnOnce(&mut Answer)) -> Self;

    fn token(self, token: u64) -> Self {
        self.asked(|ask| ask.token = Some(token))
    }

    fn ends(self, outcome: Outcome) -> Self {
        self.answered(|answer| answer.outcome = outcome)
    }

    fn during(self, from_ns: u64, until_ns: u64) -> Self {
        self.asked(|ask| ask.at_ns = from_ns).answered(|answer| answer.at_ns = until_ns)
    }
}

impl Edit for Call {
    fn asked(mut self, edit: impl FnOnce(&mut Ask)) -> Self {
        edit(&mut self.ask);
        self
    }

    fn answered(mut self, edit: impl FnOnce(&mut Answer)) -> Self {
        edit(self.answer.as_mut().unwrap());
        self
    }
}

fn verdict_within(limit: u64, calls: impl IntoIterator<Item = Call>) -> Verdict {
    let calls = calls.into_iter().zip(1..).map(|(call, line)| Call { line, ..call }).collect();
    judge(&History { calls, ..History::default() }, limit)
}

fn verdict(calls: impl IntoIterator<Item = Call>) -> Verdict {
    verdict_within(10_000, calls)
}

fn texts(verdict: &Verdict) -> Vec<&str> {
    verdict.findings.iter().map(|finding| finding.text.as_str()).collect()
}

fn rules(verdict: &Verdict) -> Vec<Rule> {
    verdict.findings.iter().map(|finding| finding.rule).collect()
}

/// The ruling on calls in sequence. The pass and the search must agree on it.
fn ruling<const N: usize>(calls: [Call; N]) -> Ruling {
    let apart = calls.clone().into_iter().zip(0..).map(|(call, at)| call.during(at, at));
    let forces_search = write("z", "z").during(99, 99).ends(Outcome::Unknown);
    let by_pass = verdict(calls).ruling();
    assert_eq!(verdict(apart.chain([forces_search])).ruling(), by_pass);
    by_pass
}

#[test]
fn calls_to_the_lock_service_are_not_judged() {
    assert_eq!(verdict([call("a", Op::Acquire)]).ruling(), Ruling::NothingToJudge);
}

#[test]
fn a_late_write_names_the_token_that_fell_and_the_update_that_is_lost() {
    let verdict = verdict([
        read("a", "0").token(33),
        read("b", "0").token(34),
        swap("b", "0", "1").token(34),
        swap("a", "0", "1").token(33),
    ]);
    assert_eq!(rules(&verdict), [Rule::TokenFell, Rule::LostUpdate]);
    let expected = [
        "a wrote 1 in place of 0 with token 33, after b wrote 1 in place of 0 with token 34",
        "a wrote 1 in place of 0, but the value was 1: the update by b is lost",
    ];
    assert_eq!(texts(&verdict), expected);
    assert_eq!(verdict.findings[1].lines, [3, 4]);
    assert_eq!(verdict.findings[1].clients, ["b", "a"]);
    assert_eq!(verdict.judged, 4);
}

#[test]
fn each_wrong_answer_is_one_finding() {
    let conflict = swap("c", "x", "y").ends(Outcome::Conflict);
    let calls = [write("a", "1"), read("b", "0"), read("b", "0"), read("c", "x"), conflict];
    let expected = [
        "b read 0, but the value was 1: the update by a is lost",
        r#"c read "x", but the value was 0: b read that, and nobody has written since"#,
        r#"c was told that the value was not "x", but c read "x""#,
    ];
    assert_eq!(texts(&verdict(calls)), expected);
}

#[test]
fn a_long_value_is_cut_between_characters() {
    let verdict = verdict([write("a", "1"), read("b", &"ñ".repeat(99))]);
    assert!(texts(&verdict)[0].starts_with(&format!("b read ...\"{}\",", "ñ".repeat(40))));
}

#[test]
fn a_read_raises_the_fence_and_an_access_without_a_token_skips_it() {
    let raised = || read("b", "0").token(2);
    assert_eq!(ruling([raised(), write("b", "1").token(2), write("c", "2")]), Ruling::Holds);
    assert_eq!(ruling([raised(), write("c", "2"), write("a", "1").token(1)]), Ruling::Violated);
}

#[test]
fn refused_calls_and_unknown_reads_prove_nothing() {
    let refused = write("a", "9").token(1).ends(Outcome::Refused);
    let unknown = read("c", "7").token(3).ends(Outcome::Unknown);
    let calls = [write("b", "1").token(2), refused, unknown, read("b", "1").token(2)];
    assert_eq!(ruling(calls), Ruling::Holds);
}

#[test]
fn a_conflict_says_only_that_the_value_was_another() {
    let conflict = |old| swap("b", old, "5").token(1).ends(Outcome::Conflict);
    assert_eq!(ruling([write("a", "10").token(2), conflict("1"), read("a", "10")]), Ruling::Holds);
    assert_eq!(ruling([write("a", "1"), conflict("1")]), Ruling::Violated);
}

#[test]
fn appends_add_to_the_value_once_it_is_known() {
    let appended = |seen| [write("a", ""), append("a", "x"), append("b", "y"), read("a", seen)];
    assert_eq!(ruling(appended("xy")), Ruling::Holds);
    for wrong in ["", "x", "yx", "xyz"] {
        assert_eq!(ruling(appended(wrong)), Ruling::Violated, "{wrong}");
    }
    assert_eq!(ruling([append("a", "x"), read("a", "wx")]), Ruling::Holds);
}

#[test]
fn resources_are_judged_apart() {
    let other = write("a", "7").token(1).asked(|ask| ask.name = "other".to_owned());
    assert_eq!(ruling([write("b", "1").token(2), other, read("b", "1")]), Ruling::Holds);
}

#[test]
fn overlapping_writes_take_effect_in_the_order_of_their_tokens() {
    let then_read = |seen| {
        let (new, old) = (write("b", "2").token(2), write("a", "1").token(1));
        verdict([new.during(0, 2), old.during(1, 3), read("c", seen).during(4, 5)])
    };
    assert_eq!(then_read("2").ruling(), Ruling::Holds);
    assert_eq!(rules(&then_read("1")), [Rule::NoOrder]);
    assert_eq!(then_read("1").findings[0].lines, [3]);
}

#[test]
fn an_unknown_write_may_land_late_but_not_behind_the_fence() {
    let lands_with = |token| {
        let unknown = write("a", "1").token(token).ends(Outcome::Unknown);
        verdict([unknown, write("b", "2").token(2).during(1, 2), read("b", "1").during(3, 4)])
    };
    assert_eq!(lands_with(2).ruling(), Ruling::Holds);
    let expected = "b read 1, but no order of the accesses so far allows that";
    assert_eq!(texts(&lands_with(1)), [expected]);
}

#[test]
fn a_fallen_token_among_overlapping_calls_is_reported_once() {
    let calls = [
        read("c", "1").during(0, 9),
        write("b", "2").token(2).during(1, 2),
        write("a", "1").token(1).during(3, 4),
    ];
    assert_eq!(rules(&verdict(calls)), [Rule::TokenFell]);
}

#[test]
fn a_search_that_reaches_its_limit_names_the_resource() {
    let writes = (0..8).map(|n| write("a", &n.to_string()).during(0, 1));
    let verdict = verdict_within(10, writes.chain([read("b", "9").during(2, 3)]));
    assert_eq!(verdict.ruling(), Ruling::NotDecided);
    assert_eq!(verdict.undecided, ["counter"]);
}
