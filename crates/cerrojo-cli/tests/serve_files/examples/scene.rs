//! The clients of one case, and their history.
//!
//! A worker is a program in `workers/` that imports an example. Its arguments are the lock name, its label, the TTL and the wait in
//! seconds, and how many milliseconds its work needs to stop. It says these events, each after its label:
//!
//! | Event | When |
//! |---|---|
//! | `started` | before it asks for the lock |
//! | `holding TOKEN` | its work begins |
//! | `wrote` | it has read a line, and the check has passed; after the line `await` it first waits for the signal |
//! | `ended` | its input has ended, and so has its work |
//! | `stopping` | the loss is signalled, and the check fails |
//! | `stopped` | its work has had the time to stop |
//!
//! All clients append to one file. So the order of its lines is the order of the events, and serves the judge as their time.

use std::{
    collections::HashMap,
    fs,
    io::Write,
    path::PathBuf,
    process::Command,
    sync::{Mutex, PoisonError},
    thread,
};

use cerrojo_judge::{
    history::History,
    judge::{LIMIT, Ruling, judge},
};
use cerrojo_testbed::{Process, temporary_folder};
use cerrojo_tests::{LONG, block_until, lock_server::LockServer};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{language::Example, servers::post};

/// A lock name that needs escapes in JSON.
pub(crate) const NAME: &str = r#"a "token":"1" \ & é"#;

/// The exit codes of a worker.
pub(crate) const LOST: i32 = 1;
pub(crate) const TAKEN: i32 = 75;

#[derive(Clone, Copy)]
pub(crate) struct Terms {
    pub(crate) ttl_seconds: u64,
    pub(crate) wait_seconds: u64,
    pub(crate) stop_ms: u64,
}

pub(crate) const DEFAULT: Terms = Terms { ttl_seconds: 30, wait_seconds: 120, stop_ms: 0 };
/// No case outlasts this TTL, so only a release frees the lock.
pub(crate) const ENDLESS: Terms = Terms { ttl_seconds: 600, ..DEFAULT };
/// A case can wait for the end of this TTL. Its grace period of 2 s outlasts a stall.
pub(crate) const SHORT: Terms = Terms { ttl_seconds: 8, ..DEFAULT };

/// A runtime keeps a core busy while it starts. Dozens at once would cost the others their locks.
static START: Mutex<()> = Mutex::new(());

pub(crate) struct Scene<'a> {
    pub(crate) example: &'a Example,
    folder: TempDir,
}

pub(crate) struct Client<'a> {
    scene: &'a Scene<'a>,
    label: &'static str,
    pub(crate) process: Process,
}

impl<'a> Scene<'a> {
    /// Runs a case, and has its history judged.
    pub(crate) fn play(example: &'a Example, case: impl Fn(&Scene)) {
        let scene = Self { example, folder: temporary_folder("scene-").unwrap() };
        fs::write(scene.file("events"), "").unwrap();
        case(&scene);
        let judgement = judge(&History::parse(&history(&scene.events())).unwrap(), LIMIT);
        assert_eq!(judgement.ruling(), Ruling::Holds, "{}", judgement.to_json());
    }

    pub(crate) fn start(&self, label: &'static str, url: &str, terms: Terms) -> Client<'_> {
        let mut command = self.example.worker();
        let numbers = [terms.ttl_seconds, terms.wait_seconds, terms.stop_ms];
        command.args([NAME, label]).args(numbers.map(|number| number.to_string()));
        let _starting = START.lock().unwrap_or_else(PoisonError::into_inner);
        let client = self.spawn(label, command.env("CERROJO_URL", url));
        client.says("started");
        client
    }

    /// A client that waits at this server, and takes the lock for good in the moment that it is free.
    pub(crate) fn rival(&self, server: &LockServer) -> Client<'_> {
        let script = r#"grant=$(curl -sSf --noproxy '*' "$1/v1/acquire" --data "$2" 2>>"$ERRORS") &&
token=${grant##*\"token\":} && echo "rival holding ${token%%,*}" | tr -d '"' >>"$EVENTS""#;
        let request = json!({"name": NAME, "ttl": 600, "wait": 120, "label": "rival"});
        let mut command = Command::new("sh");
        self.spawn(
            "rival",
            command.args(["-c", script, "rival", server.url(), &request.to_string()]),
        )
    }

    pub(crate) fn break_now(&self, server: &LockServer) {
        self.note("operator breaking");
        assert_eq!(post(server, "break", json!({"now": true}))["free"], "now");
    }

    pub(crate) fn events(&self) -> String {
        fs::read_to_string(self.file("events")).unwrap()
    }

    pub(crate) fn errors(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.file("errors")).unwrap_or_default()).into_owned()
    }

    fn spawn(&self, label: &'static str, command: &mut Command) -> Client<'_> {
        command.env("EVENTS", self.file("events")).env("ERRORS", self.file("errors"));
        Client { scene: self, label, process: Process::spawn(command).unwrap() }
    }

    fn note(&self, line: &str) {
        let mut file = fs::File::options().append(true).open(self.file("events")).unwrap();
        file.write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Drop for Scene<'_> {
    #[allow(clippy::print_stderr, reason = "it explains a failure")]
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("events:\n{}errors:\n{}", self.events(), self.errors());
        }
    }
}

impl Client<'_> {
    /// What followed this event in its line, if the client has said it.
    pub(crate) fn said(&self, event: &str) -> Option<String> {
        let (events, start) = (self.scene.events(), format!("{} {event}", self.label));
        events.lines().find_map(|line| Some(line.strip_prefix(&start)?.trim().to_owned()))
    }

    #[track_caller]
    pub(crate) fn says(&self, event: &str) -> String {
        block_until(&format!("{} says {event}", self.label), || self.said(event).is_some());
        self.said(event).unwrap()
    }

    /// Waits until the work begins, and returns its token.
    #[track_caller]
    pub(crate) fn holds(&self) -> Option<u64> {
        token(&self.says("holding"))
    }

    /// A process that stands still believes nothing. The command of the shell example goes on, though.
    pub(crate) fn freeze(&self) {
        self.process.freeze().unwrap();
        if !self.scene.example.runs_a_command() {
            self.scene.note(&format!("{} frozen", self.label));
        }
    }

    /// Asserts that the client does one more step, and succeeds.
    #[track_caller]
    pub(crate) fn finishes(mut self) {
        self.holds();
        self.process.say("step").unwrap();
        assert_eq!(self.exit_code(), 0);
        self.says("wrote");
    }

    /// Asserts that the client refuses one more step, and reports the loss.
    #[track_caller]
    pub(crate) fn fails(mut self) {
        // The client may have ended already.
        drop(self.process.say("step"));
        assert_eq!(self.exit_code(), LOST);
        assert_eq!(self.said("wrote"), None);
    }

    /// Closes the client's input, and waits until it exits.
    #[track_caller]
    pub(crate) fn exit_code(&mut self) -> i32 {
        self.process.hang_up();
        let code = self.process.wait(LONG).unwrap().code();
        self.scene.note(&format!("{} exited", self.label));
        code.unwrap()
    }
}

/// On an approximate store, each language has its own word for no token.
fn token(word: &str) -> Option<u64> {
    word.parse().ok().filter(|token| *token > 0)
}

/// A client is sure of the lock while its work runs. It writes to a resource with its token at the start and in each step.
fn history(events: &str) -> String {
    let (mut history, mut tokens) = (Vec::<Value>::new(), HashMap::new());
    for (id, line) in events.lines().enumerate() {
        let mut words = line.split(' ');
        let (client, event) = (words.next().unwrap(), words.next().unwrap());
        let mut add = |event: &str, mut fields: Value| {
            (fields["event"], fields["client"]) = (event.into(), client.into());
            fields["at_ns"] = history.len().into();
            history.push(fields);
        };
        let call = match event {
            "holding" | "wrote" => {
                if event == "holding" {
                    tokens.insert(client, words.next().and_then(token));
                    add("sure", json!({"name": NAME, "owner": client}));
                }
                json!({"id": id, "op": "append", "name": "file", "value": line, "token": tokens[client]})
            }
            "breaking" => json!({"id": id, "op": "break", "name": NAME}),
            "ended" | "stopped" | "frozen" | "exited" => {
                add("done", json!({"name": NAME, "owner": client}));
                continue;
            }
            "started" | "stopping" => continue,
            _ => panic!("no event: {line}"),
        };
        add("ask", call);
        add("answer", json!({"id": id, "outcome": "ok"}));
    }
    history.iter().map(|event| event.to_string() + "\n").collect()
}
