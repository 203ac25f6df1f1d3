//! Tokens over the lives of a store. Servers are restarted, set back to older data and promoted at random, some without what the last one granted, with
//! clocks that differ, while an old primary lives on. One real server stands for all of them: each has its timeline, its count and its latest life.

use std::sync::Arc;

use cerrojo_tests::{Outcome, rounds};

use super::{session::Session, site::Site};
use crate::server::{OnServer, fast, start};

/// A server, as far as tokens go.
#[derive(Clone, Debug)]
struct Life {
    timeline: u32,
    count: i64,
    /// As the store remembers it; empty: it comes to life with the next request.
    life: String,
}

/// Numbers that look random, the same for the same seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % sides
    }
}

impl Life {
    /// What so many requests are granted there.
    async fn grant(&mut self, session: &Session, requests: u64) -> Outcome<Vec<i64>> {
        let Self { timeline, count, life } = &self;
        let be = format!(
            "CREATE OR REPLACE FUNCTION \"cerrojo\".\"lock_wal\"() RETURNS text LANGUAGE sql AS $$ SELECT '{timeline:08X}' $$;
             SELECT setval('\"cerrojo\".\"lock_token\"', {count});
             DELETE FROM \"cerrojo\".\"lock_life\";
             INSERT INTO \"cerrojo\".\"lock_life\" (life) VALUES ('{life}')"
        );
        session.ask(&be).await?;
        session.ask("SELECT \"cerrojo\".\"lock_begin\"(NULL, 0)").await?;
        let tokens = "SELECT \"cerrojo\".\"lock_next_token\"() FROM generate_series(1,";
        let tokens = session.ask(&format!("{tokens} {requests})")).await?;
        self.count = session.number("SELECT last_value FROM \"cerrojo\".\"lock_token\"").await?;
        self.life = session.ask("SELECT life FROM \"cerrojo\".\"lock_life\"").await?;
        tokens.lines().map(|token| Ok(token.parse()?)).collect()
    }

    /// Another server that begins with this one's data.
    fn started(&self, timeline: u32) -> Self {
        Self { timeline, life: String::new(), ..self.clone() }
    }
}

/// The next server: restarted, started from older data, promoted without having heard of the others; or the same one.
fn next(dice: &mut Dice, now: &Life, copies: &[Life]) -> Life {
    let at = usize::try_from(dice.below(copies.len() as u64)).unwrap();
    let copy = &copies[at];
    match dice.below(4) {
        0 => now.started(now.timeline),
        1 if copy.timeline == now.timeline => copy.started(copy.timeline),
        2 if copy.timeline + 1 >= now.timeline => copy.started(copy.timeline + 1),
        _ => now.clone(),
    }
}

// Proves: rising-tokens
pub(crate) async fn tokens_rise_over_restarts_restores_and_promotions_in_any_order(
    _: Site,
) -> Outcome {
    let site = Site::on(Arc::new(start(&fast().clock_skew())?)).await?;
    let session = site.session().await?;
    let (mut dice, mut clock_ms, mut greatest) = (Dice(7), 0, 0);
    let mut now = Life { timeline: 1, count: 1, life: String::new() };
    let mut copies = vec![now.clone()];
    for round in 0..rounds(150, 5_000) {
        // No clock is behind the start of the life before.
        clock_ms += 2_000 + dice.below(100_000);
        let clock_ms = i64::try_from(clock_ms + dice.below(1_000))?;
        site.server.set_clock_nanos(clock_ms * 1_000_000)?;
        let mut old = now.clone();
        now = next(&mut dice, &old, &copies);
        let tokens = now.grant(&session, 1 + dice.below(40)).await?;
        let all = [greatest].into_iter().chain(tokens.iter().copied());
        assert!(all.is_sorted_by(|one, next| one < next), "{round}: {tokens:?} after {greatest}");
        // A busy server goes on: up to 100,000 grants until the clock is next set, a second later at least.
        let more = i64::try_from(dice.below(100_000))?;
        now.count += more;
        greatest = tokens.last().unwrap() + more;
        assert!(greatest < 1 << 53 || now.timeline > 490);
        if old.timeline < now.timeline {
            old.life.clear();
            let late = old.grant(&session, 40).await?;
            assert!(late.iter().all(|token| *token < tokens[0]), "{round}: {late:?}, {tokens:?}");
        }
        if dice.below(3) == 0 {
            copies.push(now.clone());
        }
    }
    assert!(now.timeline > 5, "too few promotions");
    Ok(())
}
