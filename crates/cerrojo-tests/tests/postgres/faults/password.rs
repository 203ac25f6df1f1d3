//! Passwords that change while a client is connected: by rotation, or as tokens that expire.

use std::{
    os::unix::fs::PermissionsExt,
    sync::{Arc, Mutex},
};

use cerrojo::{ErrorKind, Locker, backend::postgres::Postgres};
use cerrojo_tests::{LONG, Outcome, check_error, goes_on, ttl, works};
use libtest_mimic::Trial;

use super::site::{Site, connect, until_told};
use crate::server::{Locks, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: short-outage
        shared.test("a_password_that_rotates_is_read_from_the_passfile_again", passfile),
        // Proves: short-outage
        shared.test("a_password_that_comes_from_a_function_is_asked_for_again", function),
    ]
}

const ROTATED: &str = "the-next-one";

/// Of a role of its own, without a password.
fn url(site: &Site) -> Outcome<String> {
    let (table, address) = (&site.table, site.server.address());
    site.server.create_role(table, "")?;
    let url = format!(
        "postgres://{table}@{address}/app?sslmode=disable&table={table}&application_name={table}"
    );
    site.server.superuser_sql(&Postgres::builder(&url).grant_to(table).init_sql()?)?;
    Ok(url)
}

/// The server has the new one first, and all connections are made anew.
async fn rotates(site: &Site, locks: &Locks, tell: impl FnOnce() -> Outcome) -> Outcome {
    let guard = locks.acquire("a").ttl(ttl(15_000)).wait(LONG).await?;
    site.server.superuser_sql(&format!("ALTER ROLE {} PASSWORD '{ROTATED}'", site.table))?;
    site.cut_by_server()?;
    until_told(locks, ErrorKind::Unavailable, &["28P01"]).await?;
    tell()?;
    goes_on(&guard).await?;
    guard.release().await?;
    works(locks, "b").await
}

async fn passfile(site: Site) -> Outcome {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("pass");
    let write = |password: &str| -> Outcome {
        std::fs::write(&path, format!("*:*:*:*:{password}\n"))?;
        Ok(std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600))?)
    };
    write(site.server.password())?;
    let locks = connect(&format!("{}&passfile={}", url(&site)?, path.display())).await?;
    rotates(&site, &locks, || write(ROTATED)).await
}

async fn function(site: Site) -> Outcome {
    let source = Arc::new(Mutex::new(Err("the vault is sealed")));
    let asked = Arc::clone(&source);
    let builder = Postgres::builder(&url(&site)?)
        .password_from(move || (*asked.lock().unwrap()).map(str::to_owned));
    let error = builder.clone().connect().await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &["the vault is sealed"])?;
    let known: &'static str = site.server.password().to_owned().leak();
    *source.lock().unwrap() = Ok(known);
    assert!(!format!("{builder:?}").contains(known));
    let locks = Locker::new(builder.connect().await?);
    rotates(&site, &locks, || {
        *source.lock().unwrap() = Ok(ROTATED);
        Ok(())
    })
    .await
}
