//! Headless Chromium, driven by the DevTools protocol over a pipe.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

/// For each message. Only a browser that hangs comes near it.
const LIMIT: Duration = Duration::from_secs(120);

/// Chromium reads from descriptor 3 and writes to 4.
const START: &str = r#"exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null"#;

const FLAGS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--hide-scrollbars",
    // A request to elsewhere is reported, but reaches nobody.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

/// A browser with one tab.
pub(crate) struct Browser {
    child: Child,
    messages: Receiver<Value>,
    session: Option<Value>,
    last_id: u64,
    /// The events since the last page was opened.
    events: Vec<Value>,
    _profile: TempDir,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut child = command(&profile).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (heard, messages) = channel();
        thread::spawn(move || {
            let texts = output.split(0).map_while(Result::ok);
            texts
                .map_while(|text| serde_json::from_slice(&text).ok())
                .try_for_each(|it| heard.send(it))
        });
        let mut browser =
            Self { child, messages, session: None, last_id: 0, events: vec![], _profile: profile };
        browser.open_tab();
        browser
    }

    fn open_tab(&mut self) {
        let tab = self.call("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": tab["targetId"], "flatten": true});
        self.session = Some(self.call("Target.attachToTarget", attach)["sessionId"].take());
        for domain in ["Page", "Network", "Log", "Runtime"] {
            self.call(&format!("{domain}.enable"), json!({}));
        }
        self.call("Page.setLifecycleEventsEnabled", json!({"enabled": true}));
    }

    pub(crate) fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut call = json!({"id": self.last_id, "method": method});
        call["params"] = parameters;
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        self.child.stdin.as_ref().unwrap().write_all(format!("{call}\0").as_bytes()).unwrap();
        loop {
            let mut message = self.next();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
            self.events.push(message);
        }
    }

    fn next(&self) -> Value {
        self.messages.recv_timeout(LIMIT).unwrap_or_else(|error| panic!("chromium: {error}"))
    }

    /// Returns when the page has loaded.
    pub(crate) fn open(&mut self, url: &str) {
        self.events.clear();
        let loader = self.call("Page.navigate", json!({"url": url}))["loaderId"].take();
        let is_load =
            |it: &Value| it["params"]["name"] == "load" && it["params"]["loaderId"] == loader;
        while !self.events.iter().any(is_load) {
            self.events.push(self.next());
        }
    }

    pub(crate) fn set_width(&mut self, width: u32) {
        let size = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// `media` is `screen` or `print`; `scheme` is `light` or `dark`.
    pub(crate) fn set_media(&mut self, media: &str, scheme: &str) {
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        self.call("Emulation.setEmulatedMedia", json!({"media": media, "features": features}));
    }

    pub(crate) fn evaluate(&mut self, script: &str) -> Value {
        let mut answer =
            self.call("Runtime.evaluate", json!({"expression": script, "returnByValue": true}));
        assert!(answer["exceptionDetails"].is_null(), "{answer}");
        answer["result"]["value"].take()
    }

    /// The addresses that the page asked for, its own too.
    pub(crate) fn requests(&self) -> Vec<&str> {
        let requests = self.events.iter().filter(|it| it["method"] == "Network.requestWillBeSent");
        requests.map(|it| it["params"]["request"]["url"].as_str().unwrap()).collect()
    }

    /// What the console would show.
    pub(crate) fn console(&self) -> Vec<&Value> {
        let methods = ["Log.entryAdded", "Runtime.consoleAPICalled", "Runtime.exceptionThrown"];
        self.events
            .iter()
            .filter(|it| methods.iter().any(|method| it["method"] == *method))
            .collect()
    }
}

fn command(profile: &TempDir) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", START, "sh"]).args(FLAGS);
    command.arg(format!("--user-data-dir={}", profile.path().display()));
    // Chromium refuses to start its sandbox as root.
    command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
    command.env("XDG_CONFIG_HOME", profile.path()).env("XDG_CACHE_HOME", profile.path());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    command
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium ends with its input. Then it no longer writes to the profile that is removed.
        drop(self.child.stdin.take());
        while self.messages.recv_timeout(LIMIT).is_ok() {}
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
