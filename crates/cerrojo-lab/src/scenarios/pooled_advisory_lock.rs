//! `pooled-advisory-lock`: a lock that belongs to a session, behind a pooler that shares sessions.

use cerrojo_testbed::{PgBouncer, PostgresServer};

use super::harness::{
    Actor, Attempt, Case, Expected, LONG_TTL, Lock, Play, Scenario, contest, init_store,
    postgres_url,
};
use crate::servers::Kind;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "pooled-advisory-lock",
    sentence: "Two clients share one PostgreSQL session through PgBouncer in transaction mode.",
    cases: || {
        vec![
            Case::new(Kind::Postgres, Expected::SAFE),
            Case::new(Lock::PgAdvisory, Expected::TWO_HOLDERS),
        ]
    },
    ttl: |_| LONG_TTL,
    programs: &[("pgbouncer", "pgbouncer")],
    play,
};

fn play(attempt: &Attempt<'_>) -> Play {
    let server = PostgresServer::builder().fast().start()?;
    let server = attempt.own("postgres", server, PostgresServer::log);
    init_store(&server)?;
    // With one session in the pool, both clients are sure to share it.
    let pooler = PgBouncer::builder(&server).pool_size(1).start()?;
    let pooler = attempt.own("pgbouncer", pooler, PgBouncer::log);
    let is_ours = attempt.case.lock != Lock::PgAdvisory;
    let about = match is_ours {
        true => "Cerrojo's lock is a row with an owner, so the session does not matter.",
        false => "An advisory lock belongs to the session, which may take it twice. It has no TTL.",
    };
    let scene = &attempt.begin(&["postgres"], &[SCENARIO.sentence, about])?;
    let url = postgres_url(&server, &[pooler.port()]);
    let (mut first, mut second) = (Actor::enter(scene, 1, &url)?, Actor::enter(scene, 2, &url)?);
    first.acquire()?;
    first.read()?;
    let was_refused = contest(&mut first, &mut second)?;
    if is_ours {
        scene.expect("client-2 was refused until client-1 released the lock", was_refused);
    }
    Ok(())
}
