//! A whole store on the compare-and-swap engine. Copy it to start your own; `docs/writing-a-store.md` says how.
//!
//! `cargo run -p cerrojo -F conformance --example cas_store` runs the conformance suite on it.
#![allow(clippy::print_stderr, reason = "the program lists the cases that it leaves out")]

use std::{
    collections::BTreeMap,
    num::NonZeroU64,
    process::ExitCode,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use cerrojo::{
    Error, ErrorKind, LockName, Result, UtcTime,
    cas::{
        Answer, Content, Engine, Key, Kind, Listed, Look, Page, Records, RequestError, Settings,
    },
    conformance::{self, Capabilities, Capability, Harness, Instance},
};

// Step 1: the store's data. This map stands for a table behind a connection, and each method below for one request.

#[derive(Clone, Default)]
struct Table(Arc<Mutex<Rows>>);

#[derive(Default)]
struct Rows {
    /// Rises with each write to any row, and never goes back.
    revision: u64,
    by_key: BTreeMap<String, Row>,
}

struct Row {
    text: String,
    /// The revision of its last write.
    version: u64,
    written_secs: u64,
}

impl Table {
    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Names must stay apart byte by byte, and keep their order.
fn key_of(key: Key<'_>) -> String {
    match key {
        Key::Store => "store".to_owned(),
        Key::Of(kind, name) => format!("{}{name}", prefix_of(kind)),
    }
}

fn prefix_of(kind: Kind) -> &'static str {
    match kind {
        Kind::Lock => "locks/",
        Kind::Job => "jobs/",
    }
}

/// A real store reads its own clock here, never the client's.
fn store_secs() -> u64 {
    UtcTime::now().as_millis() / 1_000
}

// Step 2: the four requests.

impl Records for Table {
    type Version = u64;

    async fn read(&self, key: Key<'_>) -> Answer<Look<u64>> {
        let rows = self.rows();
        let Some(row) = rows.by_key.get(&key_of(key)) else {
            return Ok(Look::new(None).with_times(None, Some(store_secs())));
        };
        let look = Look::new(Some((row.text.clone(), row.version)));
        // The next write gets at least this revision. So a row that is made after a deletion starts above all earlier tokens.
        let floor = NonZeroU64::MIN.saturating_add(row.version);
        Ok(look.with_floor(floor).with_times(Some(row.written_secs), Some(store_secs())))
    }

    async fn write(&self, key: Key<'_>, new: &Content, old: Option<&u64>) -> Answer<u64> {
        let (key, mut rows) = (key_of(key), self.rows());
        if rows.by_key.get(&key).map(|row| &row.version) != old {
            return Err(RequestError::conflict());
        }
        rows.revision += 1;
        let version = rows.revision;
        rows.by_key
            .insert(key, Row { text: new.text.clone(), version, written_secs: store_secs() });
        Ok(version)
    }

    async fn delete(&self, key: Key<'_>, old: &u64) -> Answer<()> {
        let (key, mut rows) = (key_of(key), self.rows());
        if rows.by_key.get(&key).map(|row| &row.version) != Some(old) {
            return Err(RequestError::conflict());
        }
        rows.by_key.remove(&key);
        Ok(())
    }

    async fn list(&self, kind: Kind, after: Option<&LockName>) -> Answer<Page> {
        let rows = self.rows();
        let names =
            rows.by_key.keys().filter_map(|key| key.strip_prefix(prefix_of(kind))?.parse().ok());
        let mut further = names.filter(|name| Some(name) > after);
        let listed = further.by_ref().take(100).map(Listed::new).collect();
        Ok(Page { listed, is_last: further.next().is_none() })
    }
}

// Step 3: the settings. Your users pass the result to `FencedLocker::new`.

async fn open(table: Table) -> Result<Engine<Table>> {
    let mut settings = Settings::new("table", "table:");
    settings.poll = Some(Duration::from_millis(100));
    // The floor does not come from a clock, so a free row may be deleted at once.
    settings.prune_after = Duration::ZERO;
    Engine::init(table, settings).await
}

// Step 4: the conformance suite. A harness makes an empty store for each case.

#[derive(Clone)]
struct TableHarness;

impl Harness for TableHarness {
    type Backend = Engine<Table>;
    type Instance = Table;

    fn name(&self) -> String {
        "table".to_owned()
    }

    /// Each store of the engine has these. Add `Push` if you implement `Records::changed`.
    fn capabilities(&self) -> Capabilities {
        use Capability::*;
        let all = [
            Fenced,
            Fifo,
            NamesHolder,
            PromisesStand,
            OutlivesRuntime,
            ListsWaiters,
            Readers,
            Permits,
            Explains,
            Jobs,
        ];
        // A busy machine does not answer a thousand releases within the time limit of one.
        all.into_iter().fold(Capabilities::none().with_releases_max(100), Capabilities::with)
    }

    async fn fresh(&self) -> Result<Table> {
        Ok(Table::default())
    }

    async fn open(&self, _url: &str) -> Result<Engine<Table>> {
        Err(Error::new(ErrorKind::Invalid, "this table lives inside one process"))
    }
}

impl Instance for Table {
    type Backend = Engine<Self>;

    async fn connect(&self) -> Result<Engine<Self>> {
        open(self.clone()).await
    }
}

/// Cerrojo's own tests include this file, and run the suite on this harness too.
pub(crate) fn harness() -> impl Harness<Backend = Engine<impl Records>> {
    TableHarness
}

fn main() -> ExitCode {
    // The suite starts this program again, for the cases that run alone.
    conformance::child_main(&harness()).unwrap_or_else(|| {
        eprint!("{}", conformance::left_out(&harness()));
        let mut arguments = libtest_mimic::Arguments::from_args();
        // The cases mostly wait, so many can run at once.
        arguments.test_threads.get_or_insert(32);
        libtest_mimic::run(&arguments, conformance::trials(&harness())).exit_code()
    })
}
