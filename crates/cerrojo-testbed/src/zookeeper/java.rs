//! ZooKeeper as a Java program, small and quick to start.

use std::{env, ffi::OsString, fs::File, path::Path, process::Command};

const CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// Where Debian has Java's libraries.
const LIBRARIES: &str = "/usr/share/java";

/// The first one names most of what it needs, but neither a way to log nor all of what netty needs for TLS.
const JARS: [&str; 5] = [
    "zookeeper",
    "slf4j-simple",
    "netty-codec",
    "netty-resolver",
    "netty-transport-native-unix-common",
];

/// The class path of another version, which goes before Debian's.
const OTHER_VERSION: &str = "CERROJO_TEST_ZOOKEEPER";

const FLAGS: [&str; 13] = [
    "-Xms96m",
    // Room for 100,000 locks.
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    // Together they save a quarter of the CPU of a server that lives for one test.
    "-XX:CompileThresholdScaling=8",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    // A file in /tmp that would outlive a server that is killed.
    "-XX:-UsePerfData",
    "-Djava.net.preferIPv4Stack=true",
    "-Djava.io.tmpdir=.",
    // How often it removes empty containers: it would be once a minute.
    "-Dznode.container.checkIntervalMs=1000",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
];

/// A server with this configuration, which writes all its files into `folder`.
pub(super) fn command(folder: &Path, configuration: &Path, log: File) -> Command {
    let mut command = Command::new("java");
    command.args(FLAGS).arg("-cp").arg(class_path()).arg(CLASS).arg(configuration);
    command.current_dir(folder).stderr(log);
    command
}

fn class_path() -> OsString {
    let mut jars = env::var_os(OTHER_VERSION).unwrap_or_default();
    if !jars.is_empty() {
        jars.push(":");
    }
    jars.push(JARS.map(|name| format!("{LIBRARIES}/{name}.jar")).join(":"));
    jars
}
