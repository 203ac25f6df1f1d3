//! A temporary folder in which blocks run, with their addresses and paths replaced.

use std::{
    cell::OnceCell,
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use cerrojo::{AnyLocker, UtcTime};
use cerrojo_testbed::{ClockSkew, PostgresServer, Process};
use cerrojo_tests::{LONG, connected, runtime, until};
use tempfile::TempDir;

/// The database of all pages.
pub(crate) const DATABASE: &str = "postgres://app:secret@db.example/app";

/// What one run of the job adds to the file `log`.
pub(crate) const RUN: &str = "begin\nend\n";

pub(crate) struct Site {
    folder: TempDir,
    replacements: Vec<(String, String)>,
    clock: OnceCell<ClockSkew>,
}

impl Site {
    pub(crate) fn new() -> Self {
        let mut site = Self {
            folder: tempfile::tempdir().unwrap(),
            replacements: Vec::new(),
            clock: OnceCell::new(),
        };
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/guides");
        for job in ["report", "report.sh", "migrate", "indexer"] {
            symlink(scripts.join("job.sh"), site.path(job)).unwrap();
        }
        symlink(scripts.join("shop.sh"), site.path("shop")).unwrap();
        symlink(env!("CARGO_BIN_EXE_cerrojo"), site.path("cerrojo")).unwrap();
        for folder in ["/usr/local/bin/", "/usr/bin/", "/etc/", "/run/lock/"] {
            site.replace(folder, site.path("").to_str().unwrap());
        }
        site
    }

    /// With an empty database in the place of [`DATABASE`].
    pub(crate) fn with_postgres() -> (Self, PostgresServer) {
        let server = PostgresServer::start().unwrap();
        server.create_role("app", "").unwrap();
        server.superuser_sql("ALTER DATABASE app OWNER TO app").unwrap();
        let mut site = Self::new();
        site.replace(DATABASE, &server.url("app", "app"));
        (site, server)
    }

    pub(crate) fn replace(&mut self, old: &str, new: &str) {
        self.replacements.push((old.to_owned(), new.to_owned()));
    }

    fn localized(&self, text: &str) -> String {
        let replacements = self.replacements.iter();
        let text = replacements.fold(text.to_owned(), |text, (old, new)| text.replace(old, new));
        assert!(!text.contains(".example"), "an address was not replaced:\n{text}");
        text
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), self.localized(text)).unwrap();
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub(crate) fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).unwrap();
    }

    /// Sets the clock of all scripts to this hour of a past day, so that no period ends during a test.
    pub(crate) fn set_hour(&self, hour: u8) {
        let time: UtcTime = format!("2026-06-01T{hour:02}:00:00Z").parse().unwrap();
        self.clock.get_or_init(|| ClockSkew::new().unwrap()).set_time(time).unwrap();
    }

    /// Starts a script that ends at its first failure. Its stderr joins its stdout.
    pub(crate) fn start(&self, script: &str) -> Process {
        let folder = self.folder.path();
        let mut shell = Command::new("sh");
        shell.current_dir(folder).env_clear().env("HOME", folder);
        shell.env("PATH", format!("{}:{}", folder.display(), env::var("PATH").unwrap()));
        shell.arg("-euc").arg(format!("exec 2>&1\n{}", self.localized(script)));
        self.clock.get().map(|clock| clock.apply(&mut shell));
        Process::spawn(&mut shell).unwrap()
    }

    /// Runs a script that must exit with `code`, and returns its output.
    #[track_caller]
    pub(crate) fn run(&self, script: &str, code: i32) -> String {
        finish(self.start(script), code)
    }

    /// Starts a script, and waits until its job runs. The job continues until [`Self::end_jobs`].
    #[track_caller]
    pub(crate) fn hold(&self, script: &str) -> Process {
        drop(fs::remove_file(self.path("go")));
        self.write("log", "");
        let holder = self.start(script);
        let has_begun = comes_true(|| self.read("log") == "begin\n");
        assert!(has_begun, "no job began: {script}\n{:?}", holder.rest(Duration::ZERO));
        holder
    }

    /// Lets running jobs end. Later jobs end at once.
    pub(crate) fn end_jobs(&self) {
        self.write("go", "");
    }

    /// While the job of `holder` runs, `other` exits with `code` and starts no job. Returns its output.
    #[track_caller]
    pub(crate) fn assert_excludes(&self, holder: &str, other: &str, code: i32) -> String {
        let holder = self.hold(holder);
        let output = self.run(other, code);
        self.end_jobs();
        finish(holder, 0);
        assert_eq!(self.read("log"), RUN);
        output
    }

    pub(crate) fn await_waiters(&self, url: &str, name: &str, count: usize) {
        let url = self.localized(url);
        runtime().block_on(async {
            let locks = connected(|| AnyLocker::connect(&url)).await.unwrap();
            let are_queued = async || Ok(locks.waiters(name).await?.len() == count);
            until("all waiters are queued", are_queued).await.unwrap();
        });
    }
}

/// Waits for a process that must exit with `code`, and returns the rest of its output.
#[track_caller]
pub(crate) fn finish(mut process: Process, code: i32) -> String {
    let output = process.rest(LONG).unwrap().join("\n");
    assert_eq!(process.wait(LONG).unwrap().code(), Some(code), "{output}");
    output
}

#[must_use]
pub(crate) fn comes_true(mut is_true: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !is_true() {
        if start.elapsed() > LONG {
            return false;
        }
        std::thread::sleep(Duration::from_millis(25));
    }
    true
}
