//! Tokens rise from one grant to the next that it excludes. Among readers, and among permits, they only differ.

use super::{
    Finding, Rule,
    grant::{Grant, finding},
    room::search_order,
    search::Searched,
    shares::{Kind, Latest},
};

/// Equal tokens, and those that fall in real time. `grants` are in the order of their tokens.
pub(super) fn falling(grants: &[&Grant<'_>]) -> Vec<Finding> {
    let (mut findings, mut last_asked, mut before) = (Vec::new(), Latest::new(), None);
    for grant in grants.iter().copied() {
        let twin = before.replace(grant).filter(|before| before.token() == grant.token());
        let is_ordered = |smaller: &&Grant<'_>| smaller.part.kind.is_ordered_with(grant.part.kind);
        let smaller = last_asked.after(grant.answered_ns()).find(is_ordered);
        findings.extend(match (twin, smaller) {
            (Some(twin), _) => Some(token_not_greater(twin, grant)),
            (None, smaller) => smaller.map(|smaller| token_not_greater(grant, smaller)),
        });
        last_asked.raise(grant.part.kind, grant.asked_ns, grant);
    }
    findings.dedup_by(|one, other| one.lines.last() == other.lines.last());
    findings
}

/// Tries each order that the tokens allow: readers with neighbouring tokens may swap, and so may permits.
///
/// `grants` are in the order of their tokens, in which the one at `misfit` finds no room.
pub(super) fn search_turns<'a>(
    grants: &[&'a Grant<'a>],
    misfit: usize,
    limit: u64,
) -> Result<Option<Finding>, NotDecided> {
    if grants.iter().all(|grant| grant.part.kind == Kind::Writer) {
        return Ok(grants.get(misfit).copied().map(out_of_turn));
    }
    let known: Vec<_> = grants.iter().copied().filter(|it| it.part.kind != Kind::Unknown).collect();
    let (mut steps, may_swap) =
        (Vec::new(), |a: &&Grant<'_>, b: &&Grant<'_>| !a.part.kind.is_ordered_with(b.part.kind));
    for group in known.chunk_by(may_swap) {
        let before = steps.len();
        steps.extend(group.iter().map(|grant| (*grant, before)));
    }
    match search_order(steps.into_iter(), limit) {
        Searched::Found => Ok(None),
        Searched::Stuck(place) => Ok(known.get(place).copied().map(out_of_turn)),
        Searched::NotDecided => Err(NotDecided),
    }
}

/// A search has reached its limit.
pub(super) struct NotDecided;

fn token_not_greater(earlier: &Grant<'_>, later: &Grant<'_>) -> Finding {
    let text = format!(
        "{} got token {} after {} had got token {}",
        later.client(),
        later.token().unwrap_or_default(),
        earlier.client(),
        earlier.token().unwrap_or_default(),
    );
    finding(Rule::TokenOrder, &[earlier, later], text)
}

fn out_of_turn(grant: &Grant<'_>) -> Finding {
    let (client, token) = (grant.client(), grant.token().unwrap_or_default());
    let text =
        format!("{client} got token {token} before the leases with smaller tokens had ended");
    finding(Rule::TokenOrder, &[grant], text)
}
