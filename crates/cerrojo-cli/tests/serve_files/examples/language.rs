//! How each example is built and started.

use std::{fs, path::Path, process::Command};

use cerrojo_testbed::temporary_folder;
use tempfile::TempDir;

use crate::programs::{
    Needed::{self, AtHand, File, Program},
    repository, run,
};

const TSC: &str = "target/peers/node/node_modules/typescript/bin/tsc";

/// The shell example runs a command. This one behaves like the work of the other examples.
const WORK: &str = r#"echo "holding with token $CERROJO_TOKEN"
while read -r line; do echo "wrote $line with token $CERROJO_TOKEN"; done"#;

pub(crate) struct Language {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [Needed],
    file: &'static str,
    /// Builds in a folder that has the file.
    compile: fn(&Path),
    /// A shell command in that folder. `$1` is the lock name, and `$CA` may name an authority to trust.
    start: &'static str,
}

/// The shell comes first: it alone holds by a connection.
pub(crate) const LANGUAGES: &[Language] = &[
    Language {
        name: "shell",
        needs: &[Program("bash")],
        file: "hold.sh",
        compile: |_| {},
        start: r#"exec env ${CA:+"CURL_CA_BUNDLE=$CA"} ./hold.sh "$1" sh -c "$WORK""#,
    },
    Language {
        name: "python",
        needs: &[Program("python3")],
        file: "lock.py",
        compile: |_| {},
        start: r#"exec env ${CA:+"SSL_CERT_FILE=$CA"} python3 lock.py "$1""#,
    },
    Language {
        name: "typescript",
        needs: &[Program("node"), File(TSC)],
        file: "lock.mts",
        compile: typescript,
        start: r#"exec env ${CA:+"NODE_EXTRA_CA_CERTS=$CA"} node lock.mjs "$1""#,
    },
    Language {
        name: "java",
        needs: &[Program("javac")],
        file: "Lock.java",
        compile: |folder| {
            shell(folder, "javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror Lock.java");
        },
        start: r#"[ -z "$CA" ] || [ -e "$CA.p12" ] ||
  keytool -importcert -noprompt -file "$CA" -keystore "$CA.p12" -storepass changeit
exec java ${CA:+"-Djavax.net.ssl.trustStore=$CA.p12" -Djavax.net.ssl.trustStorePassword=changeit} \
  -XX:TieredStopAtLevel=1 -cp . Lock "$1""#,
    },
    Language {
        name: "go",
        needs: &[AtHand("go")],
        file: "lock.go",
        compile: go,
        start: r#"exec env ${CA:+"SSL_CERT_FILE=$CA"} ./lock "$1""#,
    },
    Language {
        name: "csharp",
        needs: &[AtHand("dotnet")],
        file: "Lock.cs",
        compile: csharp,
        start: r#"exec env ${CA:+"SSL_CERT_FILE=$CA"} dotnet out/Lock.dll "$1""#,
    },
];

pub(crate) struct Example {
    folder: TempDir,
    start: &'static str,
}

impl Language {
    pub(crate) fn build(&self) -> Example {
        let folder = temporary_folder("example-").unwrap();
        let source = repository("examples/server").join(self.file);
        fs::copy(source, folder.path().join(self.file)).unwrap();
        (self.compile)(folder.path());
        Example { folder, start: self.start }
    }
}

impl Example {
    /// Whether it ends its work by a signal. The work of the others checks before each step.
    pub(crate) fn ends_its_work(&self) -> bool {
        self.start.contains("$WORK")
    }

    /// Its stderr goes to its stdout.
    pub(crate) fn command(&self, url: &str, name: &str, ttl_seconds: u64) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec 2>&1\n{}", self.start), "example", name]);
        command.env("CERROJO_URL", url).env("CERROJO_TTL_SECONDS", ttl_seconds.to_string());
        command.envs([
            ("WORK", WORK),
            ("CA", ""),
            ("no_proxy", "127.0.0.1"),
            ("LC_ALL", "C.UTF-8"),
        ]);
        command.env_remove("CERROJO_BEARER").current_dir(self.folder.path());
        command
    }
}

fn shell(folder: &Path, script: &str) {
    run(Command::new("sh").args(["-c", script]).current_dir(folder));
}

/// `erasableSyntaxOnly` proves that a newer Node.js runs the file as it is.
fn typescript(folder: &Path) {
    let options = "--strict --erasableSyntaxOnly --skipLibCheck --module nodenext --lib es2022";
    let mut tsc = Command::new("node");
    tsc.arg(repository(TSC)).args(options.split(' ')).args(["--types", "node", "--typeRoots"]);
    tsc.arg(repository("target/peers/node/node_modules/@types"));
    run(tsc.arg("lock.mts").current_dir(folder));
}

/// The cache stays, because a newer Go first compiles its standard library.
fn go(folder: &Path) {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("go");
    run(Command::new("go").args(["build", "lock.go"]).env("GOCACHE", cache).current_dir(folder));
}

/// The project needs nothing from a registry, and the build leaves no process behind.
fn csharp(folder: &Path) {
    let project = r#"<Project Sdk="Microsoft.NET.Sdk"><PropertyGroup>
  <TargetFramework>net$(BundledNETCoreAppTargetFrameworkVersion)</TargetFramework>
  <OutputType>Exe</OutputType><UseAppHost>false</UseAppHost><NuGetAudit>false</NuGetAudit>
  <ImplicitUsings>enable</ImplicitUsings><Nullable>enable</Nullable>
</PropertyGroup></Project>"#;
    fs::write(folder.join("Lock.csproj"), project).unwrap();
    let quiet = r#"DOTNET_CLI_HOME="$PWD" DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_NOLOGO=1 \
DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=true DOTNET_GENERATE_ASPNET_CERTIFICATE=false"#;
    let build = "dotnet build --disable-build-servers -warnaserror --source . --output out";
    shell(folder, &format!("{quiet} {build}"));
}
