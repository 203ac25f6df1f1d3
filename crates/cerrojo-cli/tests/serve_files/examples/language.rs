//! How each example is built, checked and started.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use cerrojo_testbed::{HttpServer, Response, temporary_folder};
use tempfile::TempDir;

use crate::support::{
    Needed::{self, CondaForge, File, Program},
    repository, run,
};

const HERE: &str = "crates/cerrojo-cli/tests/serve_files/examples";

/// The demo of the shell example runs this command, which behaves like the demos of the others.
const WORK: &str = r#"echo "holding with token $CERROJO_TOKEN"
while read -r line; do echo "wrote $line with token $CERROJO_TOKEN"; done"#;

/// Each script runs in a folder that has the example, its worker and the linters' settings.
pub(crate) struct Language {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [Needed],
    /// What `lint` needs in addition to `needs`.
    pub(crate) linters: &'static [Needed],
    /// The example and its worker.
    files: [&'static str; 2],
    build: &'static str,
    lint: &'static str,
    /// Starts the demo. `$1` is the lock name, and `$CA` names an authority to trust.
    demo: &'static str,
    worker: &'static str,
}

/// The shell comes first: it alone holds by a connection. Python is the second, and needs no build.
pub(crate) const LANGUAGES: &[Language] = &[
    Language {
        name: "shell",
        needs: &[Program("bash")],
        linters: &[CondaForge("bin/shellcheck")],
        files: ["hold.sh", "worker.sh"],
        build: "",
        lint: "shellcheck hold.sh worker.sh",
        demo: r#"CURL_CA_BUNDLE=$CA exec ./hold.sh "$1" sh -c "$WORK""#,
        worker: "bash worker.sh",
    },
    Language {
        name: "python",
        needs: &[Program("python3")],
        linters: &[File("target/programs/linters/python/mypy")],
        files: ["lock.py", "worker.py"],
        build: "",
        // The script for the manual's picture is checked with the example.
        lint: r#"cp "$DOCS/server/screenshot.py" .
"$LINTERS/python/bin/ruff" check lock.py worker.py screenshot.py
"$LINTERS/python/bin/ruff" format --diff lock.py worker.py screenshot.py
PYTHONPATH=$LINTERS/python python3 -m mypy --strict --python-version 3.10 lock.py worker.py screenshot.py"#,
        demo: r#"SSL_CERT_FILE=$CA exec python3 lock.py "$1""#,
        worker: "python3 worker.py",
    },
    Language {
        name: "typescript",
        needs: &[Program("node")],
        linters: &[File("target/programs/linters/node/node_modules/typescript")],
        files: ["lock.mts", "worker.mts"],
        build: "",
        lint: r#"ln -s "$LINTERS/node/node_modules" .
node_modules/@typescript/native/bin/tsc
node_modules/.bin/eslint --max-warnings 0 lock.mts worker.mts"#,
        demo: r#"NODE_EXTRA_CA_CERTS=$CA exec node lock.mts "$1""#,
        worker: "node worker.mts",
    },
    Language {
        name: "java",
        needs: &[Program("javac")],
        linters: &[],
        files: ["Lock.java", "Worker.java"],
        build: "javac -J-XX:TieredStopAtLevel=1 Lock.java Worker.java",
        lint: "javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Xdoclint:all,-missing -Werror -d linted Lock.java Worker.java",
        demo: r#"[ "$CA" ] || exec java -XX:TieredStopAtLevel=1 -cp . Lock "$1"
[ -e "$CA.p12" ] ||
  keytool -importcert -noprompt -file "$CA" -keystore "$CA.p12" -storepass changeit
exec java "-Djavax.net.ssl.trustStore=$CA.p12" -Djavax.net.ssl.trustStorePassword=changeit \
  -XX:TieredStopAtLevel=1 -cp . Lock "$1""#,
        worker: "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -cp . Worker",
    },
    Language {
        name: "go",
        needs: &[CondaForge("bin/go")],
        linters: &[],
        files: ["lock.go", "worker.go"],
        build: r"go telemetry off
printf 'module example\ngo 1.19\n' >go.mod
mkdir lock worker out
sed 's/^package main$/package lock/' lock.go >lock/lock.go
mv worker.go worker
go build -ldflags=-w -o out . ./worker",
        lint: r#"gofmt -d lock.go worker; [ -z "$(gofmt -l lock.go worker)" ]; go vet . ./worker"#,
        demo: r#"SSL_CERT_FILE=$CA exec out/example "$1""#,
        worker: "out/worker",
    },
    Language {
        name: "csharp",
        needs: &[CondaForge("lib/dotnet/dotnet")],
        linters: &[],
        files: ["Lock.cs", "Worker.cs"],
        build: r#"mkdir Demo Worker
cp Lock.cs Demo; cp Lock.cs Worker.cs Worker
echo '<Project Sdk="Microsoft.NET.Sdk"/>' | tee Demo/Demo.csproj >Worker/Worker.csproj
build='dotnet build --disable-build-servers -warnaserror --source . --output out'
$build Worker
$build Demo"#,
        // The build has run the analyzers, and a warning has failed it.
        lint: "",
        demo: r#"SSL_CERT_FILE=$CA exec dotnet out/Demo.dll "$1""#,
        worker: "dotnet out/Worker.dll",
    },
];

pub(crate) struct Example {
    language: &'static Language,
    folder: TempDir,
    /// A stand-in for the default server, whose port the tests do not own. It refuses each request.
    pub(crate) default_server: HttpServer,
}

impl Language {
    pub(crate) fn build(&'static self) -> Example {
        let folder = temporary_folder("example-").unwrap();
        let [example, worker] = self.files;
        let settings = fs::read_dir(repository(HERE).join("linters")).unwrap();
        let sources = [
            repository("examples/server").join(example),
            repository(HERE).join("workers").join(worker),
        ];
        for file in settings.map(|entry| entry.unwrap().path()).chain(sources) {
            fs::copy(&file, folder.path().join(file.file_name().unwrap())).unwrap();
        }
        let refusal = r#"{"kind":"forbidden","detail":"the default server"}"#;
        let default_server = HttpServer::start(move |_| Some(Response::new(403, &[], refusal)));
        let example = Example { language: self, folder, default_server: default_server.unwrap() };
        let address = format!("127.0.0.1:{}", example.default_server.port());
        let text = fs::read_to_string(example.file()).unwrap();
        fs::write(example.file(), text.replace("127.0.0.1:7420", &address)).unwrap();
        example.run_tools(self.build);
        example
    }
}

impl Example {
    /// Whether the example ends its work by a signal. In the other examples, the work checks before each step.
    pub(crate) fn runs_a_command(&self) -> bool {
        self.language.name == "shell"
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.folder.path().join(self.language.files[0])
    }

    pub(crate) fn passes_its_linters(&self) {
        self.run_tools(self.language.lint);
    }

    /// The command that starts the demo. Its stderr goes to its stdout.
    pub(crate) fn demo(&self, name: &str) -> Command {
        let mut command = self.shell(&format!("exec 2>&1\n{}", self.language.demo));
        command.arg(name).env("WORK", WORK);
        command
    }

    /// The command that starts a worker. It appends its stdout to the file `$EVENTS`, and its stderr to `$ERRORS`.
    pub(crate) fn worker(&self) -> Command {
        self.shell(&format!(r#"exec {} "$@" >>"$EVENTS" 2>>"$ERRORS""#, self.language.worker))
    }

    /// The tools download nothing, report nothing, and leave no process behind.
    fn run_tools(&self, script: &str) {
        let mut command = self.shell(r#"exec sh -ec "$1""#);
        command.arg(script).env("LINTERS", repository("target/programs/linters"));
        command.env("DOCS", repository("docs"));
        // The cache stays, because Go first compiles its standard library.
        command.env("GOCACHE", Path::new(env!("CARGO_TARGET_TMPDIR")).join("go"));
        command.envs(["XDG_CONFIG_HOME", "DOTNET_CLI_HOME"].map(|name| (name, self.folder.path())));
        run(command.env_remove("GOROOT").envs([
            ("GOPROXY", "off"),
            ("GOTOOLCHAIN", "local"),
            // Without optimisation, the standard library takes a third less time.
            ("GOFLAGS", "-buildvcs=false '-gcflags=all=-N -l -dwarf=false'"),
            ("GOGC", "400"),
            ("CGO_ENABLED", "0"),
            ("DOTNET_CLI_TELEMETRY_OPTOUT", "1"),
            ("DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE", "true"),
            ("DOTNET_GENERATE_ASPNET_CERTIFICATE", "false"),
            ("DOTNET_NOLOGO", "1"),
            ("DOTNET_SYSTEM_GLOBALIZATION_INVARIANT", "1"),
            ("DOTNET_TieredPGO", "0"),
        ]));
    }

    fn shell(&self, script: &str) -> Command {
        let conda = repository("target/programs/conda");
        let path = env::var_os("PATH").unwrap();
        let path = [conda.join("bin"), conda.join("lib/dotnet")]
            .into_iter()
            .chain(env::split_paths(&path));
        let mut command = Command::new("sh");
        command.args(["-c", script, "example"]).env("PATH", env::join_paths(path).unwrap());
        command.envs([
            ("no_proxy", "127.0.0.1"),
            ("LC_ALL", "C.UTF-8"),
            // .NET would leave sockets behind when it is killed.
            ("DOTNET_EnableDiagnostics", "0"),
        ]);
        command.env_remove("CERROJO_BEARER").current_dir(self.folder.path());
        command
    }
}
