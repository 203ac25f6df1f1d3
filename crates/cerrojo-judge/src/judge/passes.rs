//! The verdicts on leases that a client passes from task to task: their tokens rise, and only one task is sure at a time.
//!
//! The store sees one owner, so the other rules take all these tasks for one holder.

use std::collections::{BTreeMap, HashMap};

use super::{Finding, Judgement, Rule, Verdict};
use crate::history::{History, Nanos, Op, Passed, Sure};

/// A lock and an owner.
type Lease<'a> = (&'a str, &'a str);

/// Adds what the notes show to the verdicts. `passes` are sorted by time, each with its line.
pub(super) fn judge(history: &History, passes: &[(usize, Passed)], judgement: &mut Judgement) {
    if passes.is_empty() {
        return;
    }
    let (mut grants, beliefs) = (Grants::of(history), Beliefs::of(history));
    let (mut service, mut belief) = (Verdict::default(), Verdict::default());
    for (line, pass) in passes {
        let finding = |rule, text| Finding {
            rule,
            name: pass.name.clone(),
            at_ns: pass.at_ns,
            until_ns: pass.at_ns,
            clients: vec![pass.client.clone()],
            lines: vec![*line],
            text,
        };
        service.judged += 1;
        service.findings.extend(grants.pass(pass).map(|text| finding(Rule::TokenOrder, text)));
        belief.judged += 1;
        if beliefs.is_sure(pass) {
            let text = format!("{} passed the lease while its task was still sure", pass.client);
            belief.findings.push(finding(Rule::TwoBeliefs, text));
        }
    }
    judgement.service.add(service);
    judgement.belief.add(belief);
}

/// The tokens that answers show.
#[derive(Default)]
struct Grants<'a> {
    /// The owner of each token, for each lock and store.
    owners: HashMap<(&'a str, Option<&'a str>), BTreeMap<u64, &'a str>>,
    of_lease: HashMap<Lease<'a>, Vec<Grant<'a>>>,
}

struct Grant<'a> {
    answered_ns: Nanos,
    store: Option<&'a str>,
    /// The token of its last holder so far.
    token: u64,
}

impl<'a> Grants<'a> {
    fn of(history: &'a History) -> Self {
        let mut grants = Self::default();
        for call in history.calls.iter().filter(|call| call.ask.op == Op::Acquire) {
            let (Some(owner), Some(answer)) = (call.owner(), call.success()) else { continue };
            let (Some(token), name) = (answer.token, call.ask.name.as_str()) else { continue };
            let store = answer.store.as_deref();
            grants.owners.entry((name, store)).or_default().insert(token, owner);
            grants.of_lease.entry((name, owner)).or_default().push(Grant {
                answered_ns: answer.at_ns,
                store,
                token,
            });
        }
        grants
    }

    /// Says what is wrong with the token of this pass. It must lie above the one before, and below that of the next grant.
    fn pass(&mut self, pass: &'a Passed) -> Option<String> {
        let Passed { at_ns, client, name, owner, token } = pass;
        let grants = self.of_lease.get_mut(&(name.as_str(), owner.as_str()))?;
        let grant = grants.iter_mut().rfind(|grant| grant.answered_ns <= *at_ns)?;
        let before = grant.token;
        let Some(token) = token.filter(|token| *token > before) else {
            return Some(format!("{client} passed a lease without a token above {before}"));
        };
        grant.token = token;
        let mut between = self.owners.get(&(name.as_str(), grant.store))?.range(before + 1..=token);
        let (granted, _) = between.find(|(_, other)| *other != owner)?;
        Some(format!(
            "{client} passed a lease with token {token}, but a later grant has token {granted}"
        ))
    }
}

/// When each client became sure of a lease and until when, and when it stopped being sure.
#[derive(Default)]
struct Beliefs<'a> {
    sure: HashMap<(&'a str, Lease<'a>), Vec<&'a Sure>>,
    done: HashMap<(&'a str, Lease<'a>), Vec<Nanos>>,
}

impl<'a> Beliefs<'a> {
    fn of(history: &'a History) -> Self {
        let mut beliefs = Self::default();
        for sure in &history.sure {
            let all = beliefs.sure.entry((&sure.client, (&sure.name, &sure.owner))).or_default();
            all.push(sure);
        }
        for done in &history.done {
            let all = beliefs.done.entry((&done.client, (&done.name, &done.owner))).or_default();
            all.push(done.at_ns);
        }
        beliefs
    }

    /// Whether a belief from before the pass lasts beyond it.
    fn is_sure(&self, pass: &'a Passed) -> bool {
        let key = (pass.client.as_str(), (pass.name.as_str(), pass.owner.as_str()));
        let mut sure = self.sure.get(&key).into_iter().flatten();
        sure.rfind(|sure| sure.at_ns < pass.at_ns).is_some_and(|sure| {
            let mut done = self.done.get(&key).into_iter().flatten();
            sure.until_ns.is_none_or(|until_ns| until_ns > pass.at_ns)
                && !done.any(|at_ns| (sure.at_ns..=pass.at_ns).contains(at_ns))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::Transcript,
        judge::{LIMIT, Rule, judge_all},
    };

    /// Ann's lease with token 10 is passed twice and released. Then Bob gets the token `next`.
    fn history([first, second]: [&str; 2], next: u64) -> String {
        let lease = r#""client":"ann","name":"job","owner":"a""#;
        format!(
            r#"{{"event":"ask","at_ns":0,"id":1,"op":"acquire",{lease}}}
            {{"event":"answer","at_ns":1,"client":"ann","id":1,"outcome":"ok","token":10}}
            {{"event":"sure","at_ns":2,{lease}}}
            {{"event":"done","at_ns":3,{lease}}}
            {{"event":"passed","at_ns":4,{lease}{first}}}
            {{"event":"sure","at_ns":5,{lease}}}
            {{"event":"done","at_ns":6,{lease}}}
            {{"event":"passed","at_ns":7,{lease}{second}}}
            {{"event":"ask","at_ns":8,"id":2,"op":"release",{lease}}}
            {{"event":"answer","at_ns":9,"client":"ann","id":2,"outcome":"ok"}}
            {{"event":"ask","at_ns":10,"client":"bob","id":1,"op":"acquire","name":"job","owner":"b"}}
            {{"event":"answer","at_ns":11,"client":"bob","id":1,"outcome":"ok","token":{next}}}"#
        )
    }

    const RISING: [&str; 2] = [r#","token":11"#, r#","token":"13""#];

    fn broken_rules(history: &str) -> Vec<(Rule, Vec<usize>)> {
        let safety = judge_all(&Transcript::parse(history).unwrap(), LIMIT).safety;
        let findings = safety.service.findings.into_iter().chain(safety.belief.findings);
        findings.map(|finding| (finding.rule, finding.lines)).collect()
    }

    #[test]
    fn passed_tokens_between_two_grants_hold() {
        assert_eq!(broken_rules(&history(RISING, 14)), []);
    }

    #[test]
    fn a_passed_token_that_the_store_has_not_reserved_is_found() {
        for next in [12, 13] {
            assert_eq!(broken_rules(&history(RISING, next)), [(Rule::TokenOrder, vec![8])]);
        }
    }

    #[test]
    fn a_pass_without_a_greater_token_is_found() {
        for second in [r#","token":11"#, r#","token":9"#, ""] {
            let history = history([RISING[0], second], 14);
            assert_eq!(broken_rules(&history), [(Rule::TokenOrder, vec![8])]);
        }
    }

    #[test]
    fn a_lease_without_a_token_is_passed_without_one() {
        assert_eq!(broken_rules(&history(["", ""], 14).replace(r#","token":10"#, "")), []);
    }

    #[test]
    fn a_pass_while_the_task_before_is_sure_is_found() {
        let late = history(RISING, 14).replace(r#""done","at_ns":6"#, r#""done","at_ns":8"#);
        assert_eq!(broken_rules(&late), [(Rule::TwoBeliefs, vec![8])]);
    }
}
