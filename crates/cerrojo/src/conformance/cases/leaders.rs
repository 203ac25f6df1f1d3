//! Leader election.

use std::{ops::ControlFlow, time::Duration};

use tokio::sync::{mpsc, oneshot};

use super::waiting::until_they_wait;
use crate::{
    Break, Leaders, Locker, Ttl, clock,
    conformance::{
        checks::{Failure, Verdict, check, soon},
        harness::Harness,
        site::{Site, job},
    },
    spi::Backend,
};

/// A term that has begun. It ends when `resign` is used or dropped, and `resign` is closed when the term has ended.
struct Term {
    candidate: &'static str,
    resign: oneshot::Sender<ControlFlow<()>>,
}

async fn stand<B: Backend>(
    locker: &Locker<B>,
    candidate: &'static str,
    ttl: Ttl,
    terms: mpsc::UnboundedSender<Term>,
) -> Verdict {
    let work = async |_: &_| {
        let (resign, resigned) = oneshot::channel();
        drop(terms.send(Term { candidate, resign }));
        resigned.await.unwrap_or(ControlFlow::Break(()))
    };
    Ok(locker.acquire(job()?).ttl(ttl).lead(candidate, work).await?)
}

async fn next_term(terms: &mut mpsc::UnboundedReceiver<Term>) -> Result<Term, Failure> {
    soon("a term", terms.recv()).await?.ok_or_else(|| Failure::new("nobody stands"))
}

/// Skips the times without a leader.
async fn next_leader(leaders: &mut Leaders) -> Result<Option<String>, Failure> {
    loop {
        let leader = soon("a new leader", leaders.next()).await??;
        if let Some(leader) = leader {
            return Ok(leader.identity.label);
        }
    }
}

// Proves: leaders
pub(super) async fn leaders_never_overlap_campaign_again_and_are_observed<H: Harness>(
    site: Site<H>,
) -> Verdict {
    let (one, two, watcher) = (site.locker().await?, site.locker().await?, site.locker().await?);
    let mut leaders = watcher.leaders(job()?).every(Duration::from_millis(10));
    check!(leaders.next().await?.is_none(), "a leader before the election");
    let ((sender, mut terms), ttl) = (mpsc::unbounded_channel(), site.short_ttl());
    let candidates = (stand(&one, "one", ttl, sender.clone()), stand(&two, "two", ttl, sender));
    let story = async {
        let first = next_term(&mut terms).await?;
        let seen = next_leader(&mut leaders).await?;
        check!(seen.as_deref() == Some(first.candidate), "{seen:?} instead of {}", first.candidate);
        // A lost term is over before the next begins, and its candidate stands again.
        watcher.break_lock(&job()?, Break::AtExpiry).await?;
        let second = next_term(&mut terms).await?;
        check!(first.resign.is_closed(), "two terms at one time");
        let seen = next_leader(&mut leaders).await?;
        check!(
            seen.as_deref() == Some(second.candidate),
            "{seen:?} instead of {}",
            second.candidate
        );
        let retired = second.candidate;
        drop(second);
        for after in [ControlFlow::Continue(()), ControlFlow::Break(())] {
            let term = next_term(&mut terms).await?;
            check!(term.candidate != retired, "{retired} leads after it has stopped standing");
            check!(term.resign.send(after).is_ok(), "the term ended by itself");
        }
        Ok(())
    };
    tokio::try_join!(story, candidates.0, candidates.1)?;
    Ok(())
}

// Proves: leaders
pub(super) async fn a_leader_that_resigns_lets_another_win<H: Harness>(site: Site<H>) -> Verdict {
    let (one, two) = (site.locker().await?, site.locker().await?);
    let ((sender, mut terms), ttl) = (mpsc::unbounded_channel(), site.short_ttl());
    let candidates = (stand(&one, "one", ttl, sender.clone()), stand(&two, "two", ttl, sender));
    let story = async {
        let (mut term, mut changes) = (next_term(&mut terms).await?, 0);
        for _ in 0..4 {
            // The last leader stands again after this pause.
            clock::sleep(one.stand_back(ttl)).await;
            until_they_wait(&site, &one, 1).await?;
            let last = term.candidate;
            check!(term.resign.send(ControlFlow::Continue(())).is_ok(), "the term ended by itself");
            term = next_term(&mut terms).await?;
            changes += usize::from(term.candidate != last);
        }
        // A busy machine may delay the other one once.
        check!(changes >= 3, "{changes} of 4 terms went to the other candidate");
        Ok(())
    };
    tokio::select! {
        verdict = story => verdict,
        verdict = candidates.0 => verdict,
        verdict = candidates.1 => verdict,
    }
}
