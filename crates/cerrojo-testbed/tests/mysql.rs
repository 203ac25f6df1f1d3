//! Servers of MariaDB and MySQL do what the testbed says of them. Ignored where MariaDB's programs are missing.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::{
    io::{self, ErrorKind},
    net::TcpStream,
    path::Path,
    process::{Command, ExitCode, Output},
    time::Duration,
};

use cerrojo_testbed::{Certificates, GaleraCluster, MySqlServer, Process, need, sweep_at_exit};
use libtest_mimic::{Arguments, Failed, Trial};

type Proof = fn() -> Result<(), Failed>;

const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(300);
const HOUR_NS: i64 = 3_600_000_000_000;

const TABLE: &str = "CREATE TABLE t (n INT PRIMARY KEY); INSERT INTO t VALUES (1)";
const ROWS: &str = "SELECT GROUP_CONCAT(n ORDER BY n) FROM t";

fn main() -> ExitCode {
    sweep_at_exit().unwrap();
    let lacks = |programs: &[&str]| programs.iter().any(|program| need(program).is_ignored());
    let server = lacks(MySqlServer::PROGRAMS);
    let test = |name: &str, proof: Proof| Trial::test(name, proof).with_ignored_flag(server);
    let tests = vec![
        test("statements_are_answered_and_an_error_is_the_servers_own", statements),
        test("root_comes_in_over_tcp_and_grants_rights_and_nobody_is_anonymous", accounts),
        test("a_frozen_server_is_silent_until_it_is_thawed", frozen),
        test("a_kill_a_stop_and_further_options_keep_what_was_committed_and_the_port", restarted),
        test("a_power_loss_takes_only_what_was_not_synced", power_loss),
        test("a_backup_and_a_dump_bring_back_an_older_state", restored),
        test("a_replica_follows_until_it_is_stopped_and_promoted", replica),
        test("tls_is_demanded_and_trusts_by_the_authority", tls),
        test("the_servers_time_jumps_both_ways_and_its_waits_keep_their_length", clock),
        test("a_failing_start_shows_the_log", failing_start),
        test("a_dropped_server_leaves_no_process_and_no_folder", dropped),
        Trial::test(
            "galera_goes_on_with_two_nodes_takes_the_third_back_and_stops_with_one",
            galera,
        )
        .with_ignored_flag(lacks(GaleraCluster::PROGRAMS)),
    ];
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

/// Runs statements over TCP.
fn ask(server: &MySqlServer, options: &[&str], text: &str) -> io::Result<String> {
    let mut client = Command::new("mariadb");
    client.args(["--no-defaults", "--host=127.0.0.1", &format!("--port={}", server.port())]);
    client.args(["--user=root", "--batch", "--skip-column-names", "--database=app"]);
    let Output { status, stdout, stderr } = client.args(options).args(["-e", text]).output()?;
    let said = |text: &[u8]| String::from_utf8_lossy(text).trim_end().to_owned();
    if status.success() { Ok(said(&stdout)) } else { Err(io::Error::other(said(&stderr))) }
}

/// Looks again and again, for about a minute; the silence of `cat` is the pause.
#[track_caller]
fn await_that(look: impl Fn() -> bool) {
    let silent = Process::spawn(&mut Command::new("cat")).unwrap();
    let looks = (0..600).any(|_| look() || silent.line(Duration::from_millis(100)).is_ok());
    assert!(looks, "not within a minute");
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: io::Result<T>, words: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

fn statements() -> Result<(), Failed> {
    let server = MySqlServer::start()?;
    assert_eq!(server.sql("SELECT DATABASE(), CHAR_LENGTH('🔒'); SELECT '🔒'")?, "app\t1\n🔒");
    assert_fails(server.sql("SELECT 1; SELECT * FROM missing; SELECT 2"), "ERROR 1146");
    assert_eq!(server.sql("SELECT VERSION()")?.contains("MariaDB"), server.is_mariadb());
    let defaults = "SELECT @@innodb_flush_log_at_trx_commit, @@log_bin, @@max_connections";
    assert_eq!(server.sql(defaults)?, "1\t0\t2000");
    let character_sets = "SELECT @@character_set_server, @@character_set_database";
    assert_eq!(server.sql(character_sets)?, "utf8mb4\tutf8mb4");
    assert_fails(server.replica(), "without binary_log");
    Ok(())
}

fn accounts() -> Result<(), Failed> {
    let server = MySqlServer::start()?;
    assert_eq!(server.url(), format!("mysql://root@127.0.0.1:{}/app", server.port()));
    assert_eq!(ask(&server, &[], "SELECT CURRENT_USER()")?, "root@127.0.0.1");
    assert!(ask(&server, &["--user=jobs"], "DO 0").is_err());
    ask(&server, &[], "CREATE USER jobs; GRANT ALL ON *.* TO jobs")?;
    ask(&server, &["--user=jobs"], TABLE)?;
    assert_eq!(server.sql("SELECT COUNT(*) FROM mysql.user WHERE user = ''")?, "0");
    Ok(())
}

fn frozen() -> Result<(), Failed> {
    let server = MySqlServer::start()?;
    let mut client = Process::spawn(&mut server.client())?;
    assert_eq!(client.ask("SET @n = 2; SELECT 1;", LONG)?, "1");
    server.freeze()?;
    assert_eq!(client.ask("SELECT @n;", SHORT).unwrap_err().kind(), ErrorKind::TimedOut);
    server.thaw()?;
    assert_eq!(client.line(LONG)?, "2");
    Ok(())
}

fn restarted() -> Result<(), Failed> {
    let server = MySqlServer::builder().option("--max-connections=20").start()?;
    let state = || ask(&server, &[], "SELECT COUNT(*), @@max_connections FROM t");
    server.sql(TABLE)?;
    for end in [MySqlServer::kill, MySqlServer::stop] {
        end(&server)?;
        assert!(server.id().is_none() && TcpStream::connect(("127.0.0.1", server.port())).is_err());
        server.restart()?;
        assert_eq!(state()?, "1\t20");
    }
    server.restart_with(&["--max-connections=30"])?;
    assert_eq!(state()?, "1\t30");
    Ok(())
}

fn power_loss() -> Result<(), Failed> {
    let server = MySqlServer::builder().power_loss().start()?;
    server.sql(TABLE)?;
    // This fills several files of MySQL's redo log, which it renames as it goes.
    server
        .sql("CREATE TABLE large (b LONGBLOB); INSERT INTO large VALUES (REPEAT('x', 2000000))")?;
    // InnoDB also syncs in the background, so a single commit may survive by chance.
    let mut has_lost = false;
    for round in 2..7 {
        server.sql(&format!(
            "UPDATE t SET n = {round}; SET GLOBAL innodb_flush_log_at_timeout = 2700;
             SET GLOBAL innodb_flush_log_at_trx_commit = 2; UPDATE t SET n = 0"
        ))?;
        server.lose_power()?;
        server.restart()?;
        let left = server.sql(ROWS)?;
        has_lost = left == round.to_string();
        if has_lost {
            break;
        }
        assert_eq!(left, "0");
    }
    assert!(has_lost);
    assert_eq!(server.sql("SELECT LENGTH(b) FROM large")?, "2000000");
    Ok(())
}

fn restored() -> Result<(), Failed> {
    let server = MySqlServer::builder().binary_log().power_loss().start()?;
    server.sql(TABLE)?;
    server.sql("CREATE TABLE bytes (b VARBINARY(9), size INT AS (LENGTH(b)) STORED)")?;
    server.sql("INSERT INTO bytes (b) VALUES (0x00ff0a)")?;
    let (backup, dump) = (server.backup()?, server.dump("app")?);
    for _ in 0..2 {
        server.sql("INSERT INTO t VALUES (2)")?;
        server.restore(&backup)?;
        assert_eq!(server.sql(ROWS)?, "1");
    }
    server.sql("INSERT INTO t VALUES (2); DROP TABLE bytes")?;
    server.sql(&dump)?;
    server.lose_power()?;
    server.restart()?;
    assert_eq!(server.sql("SELECT n, HEX(b), size FROM t, bytes")?, "1\t00FF0A\t3");
    Ok(())
}

fn replica() -> Result<(), Failed> {
    let primary = MySqlServer::builder().binary_log().start()?;
    primary.sql(&format!("{TABLE}; CREATE USER jobs; GRANT ALL ON app.* TO jobs"))?;
    let replica = primary.replica()?;
    let write = || ask(&replica, &["--user=jobs"], "INSERT INTO t VALUES (4)");
    assert_eq!(replica.sql(ROWS)?, "1");
    assert_fails(write(), "--read-only");
    primary.sql("INSERT INTO t VALUES (2)")?;
    replica.catch_up(&primary)?;
    replica.stop_replicating()?;
    primary.sql("INSERT INTO t VALUES (3)")?;
    replica.promote()?;
    write()?;
    replica.restart()?;
    assert_eq!(replica.sql("SELECT @@read_only; SHOW REPLICA STATUS")?, "0");
    assert_eq!(replica.replica()?.sql(ROWS)?, "1,2,4");
    Ok(())
}

fn tls() -> Result<(), Failed> {
    let (ours, others) = (Certificates::new()?, Certificates::new()?);
    let server = MySqlServer::builder().tls(&ours).binary_log().start()?;
    let trusting = |certificates: &Certificates| {
        let authority = format!("--ssl-ca={}", certificates.authority().display());
        ask(&server, &[&authority, "--ssl-verify-server-cert"], TABLE)
    };
    assert_fails(trusting(&others), "TLS/SSL error");
    assert!(ask(&server, &["--skip-ssl"], "DO 0").is_err());
    trusting(&ours)?;
    assert_eq!(server.replica()?.sql(ROWS)?, "1");
    Ok(())
}

#[allow(clippy::disallowed_methods, reason = "it measures the server's waits by a right clock")]
fn clock() -> Result<(), Failed> {
    let server = MySqlServer::builder().clock_skew().start()?;
    let now = || server.sql("SELECT UNIX_TIMESTAMP()").unwrap().parse::<i64>().unwrap();
    let right = now();
    server.sql(TABLE)?;
    let mut holder = Process::spawn(&mut server.client())?;
    holder.ask("BEGIN; SELECT n FROM t FOR UPDATE;", LONG)?;
    for hours in [1, -1] {
        server.set_clock_nanos(hours * HOUR_NS)?;
        assert!((0..600).contains(&(now() - right - hours * 3600)));
        let start = std::time::Instant::now();
        let waits = "DO SLEEP(0.5); SET innodb_lock_wait_timeout = 1; DELETE FROM t";
        assert_fails(server.sql(waits), "ERROR 1205");
        assert!(start.elapsed() > Duration::from_millis(1400));
    }
    server.restart()?;
    assert!(now() < right);
    Ok(())
}

fn failing_start() -> Result<(), Failed> {
    assert_fails(MySqlServer::builder().option("--no-such=1").start(), "unknown variable 'no-such");
    Ok(())
}

fn dropped() -> Result<(), Failed> {
    let server = MySqlServer::start()?;
    let (process, socket) = (format!("/proc/{}", server.id().unwrap()), server.socket());
    server.freeze()?;
    drop(server);
    assert!(!Path::new(&process).exists() && !socket.parent().unwrap().exists());
    Ok(())
}

fn galera() -> Result<(), Failed> {
    let cluster = GaleraCluster::start()?;
    let [first, second, third] = cluster.nodes() else { return Err("not three nodes".into()) };
    let rows = |node: &MySqlServer| node.sql(&format!("SET wsrep_sync_wait = 1; {ROWS}"));
    assert!(first.is_mariadb());
    first.sql(TABLE)?;
    first.freeze()?;
    second.sql("INSERT INTO t VALUES (2)")?;
    assert_eq!(rows(third)?, "1,2");
    first.thaw()?;
    await_that(|| rows(first).is_ok_and(|rows| rows == "1,2"));
    first.kill()?;
    third.sql("INSERT INTO t VALUES (3)")?;
    first.restart()?;
    await_that(|| rows(first).is_ok_and(|rows| rows == "1,2,3"));
    second.kill()?;
    third.freeze()?;
    let status = || first.sql("SHOW STATUS LIKE 'wsrep_cluster_status'").unwrap();
    await_that(|| status().ends_with("non-Primary"));
    assert_fails(first.sql("INSERT INTO t VALUES (4)"), "ERROR 1047");
    Ok(())
}
