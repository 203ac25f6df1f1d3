//! Servers whose settings would break a promise.

use cerrojo::{ErrorKind, backend::mysql::MySql};
use cerrojo_testbed::MySqlServer;
use cerrojo_tests::{Outcome, check_error, granted, warnings::warnings};
use libtest_mimic::Trial;

use crate::site::{Site, USUAL, alone, lasting, needing, on, open};

pub(crate) fn tests() -> Vec<Trial> {
    let mut tests = alone!(
        MySqlServer::PROGRAMS,
        a_server_that_cannot_keep_the_locks_is_refused_by_the_settings_name
    );
    let warned = Trial::test(
        "a_server_that_may_lose_a_commit_is_warned_of_once",
        a_server_that_may_lose_a_commit_is_warned_of_once,
    );
    tests.push(needing(MySqlServer::PROGRAMS, warned));
    tests.extend(on!(USUAL, a_table_without_transactions_is_refused));
    tests
}

// Proves: safe-setup
async fn a_table_without_transactions_is_refused(site: Site) -> Outcome {
    site.sql("ALTER TABLE cerrojo_lock ENGINE = MyISAM")?;
    check_error(
        &open(&site.url_at(site.server.port())).await.unwrap_err(),
        &[ErrorKind::Invalid],
        &["ENGINE=MyISAM", "InnoDB"],
    )
}

// Proves: safe-setup
async fn a_server_that_cannot_keep_the_locks_is_refused_by_the_settings_name() -> Outcome {
    let site = Site::on(MySqlServer::builder().binary_log().start()?)?;
    let refusal = async |kind, word| {
        check_error(&MySql::connect(&site.admin_url()).await.unwrap_err(), &[kind], &[word])
    };
    // The server itself would let this account write.
    let admin = open(&site.admin_url()).await?;
    let mut lease = granted(&admin, &lasting()).await?;
    site.sql("SET GLOBAL read_only = ON")?;
    let error = cerrojo::spi::Lease::renew(&mut lease).await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable, ErrorKind::Indeterminate], &["read_only=ON"])?;
    refusal(ErrorKind::Unavailable, "read_only=ON").await?;
    site.sql("SET GLOBAL read_only = OFF, GLOBAL binlog_format = 'STATEMENT'")?;
    refusal(ErrorKind::Invalid, "binlog_format=STATEMENT").await?;
    site.server.restart_with(&["--innodb-read-only"])?;
    refusal(ErrorKind::Unavailable, "innodb_read_only=ON").await?;
    // MySQL cannot run without InnoDB.
    if site.server.is_mariadb() {
        site.server.restart_with(&["--innodb=OFF", "--default-storage-engine=MyISAM"])?;
        refusal(ErrorKind::Invalid, "no InnoDB").await?;
    }
    Ok(())
}

// Proves: safe-setup
fn a_server_that_may_lose_a_commit_is_warned_of_once() -> Outcome {
    let site = Site::on(MySqlServer::builder().binary_log().start()?)?;
    let connect_twice = || {
        warnings(async |_| {
            let store = site.proxied().await?;
            site.proxy.cut()?;
            Ok(cerrojo::spi::Inspect::prune(&store).await.map(drop)?)
        })
    };
    assert_eq!(connect_twice()?, "");
    site.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 2, GLOBAL sync_binlog = 0")?;
    let said = connect_twice()?;
    assert_eq!(
        ["innodb_flush_log_at_trx_commit=2", "sync_binlog=0"]
            .map(|word| said.matches(word).count()),
        [1, 1],
        "{said}"
    );
    Ok(())
}
