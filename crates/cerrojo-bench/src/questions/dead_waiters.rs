//! For how long a waiting writer that is killed or stopped keeps others out. A reader holds the lock, a waiting writer gets the
//! signal, and a second reader asks at that moment. The figure is the second reader's delay.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use cerrojo::{AnyLocker, Instant, Options, clock};
use futures_util::future::try_join_all;

use super::balancer::Balanced;
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    store::{self, Store},
};

/// How long each writer has been in the queue when the signal comes.
const AGES_MS: [u64; 6] = [0, 50, 1_000, 2_100, 3_500, 5_000];
/// How many writers are stopped together, and how much later the holder releases.
const ROW: usize = 6;
const RELEASES_MS: [u64; 3] = [2_000, 4_000, 5_200];
/// The TTL of the writers, and the readers' patience.
const TTL: Duration = Duration::from_secs(60);

pub(super) fn question(args: &Args) -> Result<Question> {
    let asks = "a reader holds, a writer with a TTL of 60 s waits and gets a signal, and another reader comes at that moment";
    let mut question = Question::new(args, "dead-waiters", asks)?;
    let cerrojo = args.cerrojo()?;
    for store in args.stores().filter(|store| *store != Store::Memory) {
        let (program, folder) = (cerrojo.clone(), question.folder.path().to_owned());
        question.add(store.name(), move || {
            let running = store.start(&folder)?;
            store::two_workers()?.block_on(measure(&program, &running.url()))
        });
    }
    for store in args.stores().filter(|store| matches!(store, Store::Postgres | Store::Etcd)) {
        let (program, folder) = (cerrojo.clone(), question.folder.path().to_owned());
        question.add(format!("two servers on {}", store.name()), move || {
            let running = store.start(&folder)?;
            let site = Balanced::start(&program, [&running.url(), &running.url()], &folder)?;
            store::two_workers()?.block_on(measure(&program, &site.nginx.url()))
        });
    }
    Ok(question)
}

async fn measure(program: &Path, url: &str) -> Result<Measurement> {
    let locker = cerrojo::connect(url, Options::default()).await?;
    let mut measurement = Measurement::default();
    for (signal, figure) in [("KILL", "delay after KILL"), ("STOP", "delay after STOP")] {
        let delays =
            try_join_all(AGES_MS.map(|age_ms| delay((program, url), &locker, signal, age_ms)))
                .await?;
        measurement = measurement.figure(figure, "s", delays);
    }
    let rows = RELEASES_MS.map(|release_ms| delay_of_row((program, url), &locker, release_ms));
    Ok(measurement.figure("delay after STOP of six in a row", "s", try_join_all(rows).await?))
}

/// Killed when it is dropped.
struct Writer(Child);

impl Drop for Writer {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

impl Writer {
    /// Ready when the name has `place` waiters.
    async fn queue(
        (program, url): (&Path, &str),
        locker: &AnyLocker,
        (name, place): (&str, usize),
    ) -> Result<Self> {
        let words = ["--store", url, "run", name, "--quiet", "--ttl", &TTL.as_secs().to_string()];
        let writer = Self(Command::new(program).args(words).stdout(Stdio::null()).spawn()?);
        let listed = async {
            while locker.waiters(name).await?.len() < place {
                clock::sleep(Duration::from_millis(5)).await;
            }
            Ok::<_, cerrojo::Error>(())
        };
        clock::within(TTL, listed).await??;
        Ok(writer)
    }
}

fn send(signal: &str, writers: &[Writer]) -> Result<Instant> {
    Command::new("kill")
        .args(["-s", signal])
        .args(writers.iter().map(|writer| writer.0.id().to_string()))
        .status()?;
    Ok(Instant::now())
}

async fn delay(
    command: (&Path, &str),
    locker: &AnyLocker,
    signal: &str,
    age_ms: u64,
) -> Result<f64> {
    let name = format!("{signal}-{age_ms}");
    let first = locker.acquire(&name).shared().await?;
    let mut writer = [Writer::queue(command, locker, (&name, 1)).await?];
    clock::sleep(Duration::from_millis(age_ms)).await;
    let since = send(signal, &writer)?;
    if signal == "KILL" {
        writer[0].0.wait()?;
    }
    let second = locker.acquire(&name).shared().behind_own_holds().wait(TTL * 2).await?;
    let delay = Instant::now().since(since);
    second.release().await?;
    first.release().await?;
    Ok(delay.as_secs_f64())
}

/// From the signal until a writer behind the stopped ones enters.
async fn delay_of_row(command: (&Path, &str), locker: &AnyLocker, release_ms: u64) -> Result<f64> {
    let (name, other) =
        (format!("row-{release_ms}"), cerrojo::connect(command.1, Options::default()).await?);
    let (first, mut writers) = (locker.acquire(&name).await?, Vec::new());
    for place in 1..=ROW {
        writers.push(Writer::queue(command, locker, (&name, place)).await?);
    }
    let since = send("STOP", &writers)?;
    let release = async {
        clock::sleep(Duration::from_millis(release_ms)).await;
        first.release().await
    };
    let (last, ()) = tokio::try_join!(other.acquire(&name).wait(TTL * 2).into_future(), release)?;
    let delay = Instant::now().since(since);
    last.release().await?;
    Ok(delay.as_secs_f64())
}
