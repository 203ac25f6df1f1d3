//! The set-up, the rights, the logins and TLS.

use cerrojo::{Break, ErrorKind, Locker, Once, backend::mysql::MySql};
use cerrojo_testbed::{Certificates, Direction, MySqlServer};
use cerrojo_tests::{Outcome, check_error, granted, millis, soon};
use futures_util::future::try_join_all;
use libtest_mimic::Trial;

use crate::site::{BOTH, JOB, Site, USUAL, alone, lasting, on, open, url_of};

const PAGE: &str = include_str!("../../../../docs/backends/mysql.md");

pub(crate) fn tests() -> Vec<Trial> {
    let own = alone!(
        MySqlServer::PROGRAMS,
        each_tls_mode_checks_what_its_name_says,
        both_password_plugins_work_over_each_transport
    );
    let both = on!(BOTH, many_clients_make_one_store_at_once, a_grant_never_makes_an_account);
    let usual = on!(
        USUAL,
        the_manuals_grants_are_enough_and_each_is_needed,
        a_login_may_take_longer_than_a_call,
        a_silent_server_does_not_hold_up_the_next_one,
        each_mistake_of_a_first_start_is_explained
    );
    [own, both, usual].into_iter().flatten().collect()
}

async fn refusal(url: &str, words: &[&str]) -> Outcome {
    let error = open(url).await.err().ok_or_else(|| format!("{url} was opened"))?;
    assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
    check_error(&error, &[ErrorKind::Invalid], words)
}

async fn many_clients_make_one_store_at_once(site: Site) -> Outcome {
    let url = site.admin_url() + "&table=other";
    let stores = try_join_all((0..8).map(|_| MySql::builder(&url).init())).await?;
    assert!(stores.iter().all(|store| store.store_id() == stores[0].store_id()));
    assert_ne!(stores[0].store_id(), site.direct().await?.store_id());
    let _lease = granted(&stores[0], &lasting()).await?;
    let again = MySql::builder(&url).grant_to(&site.database).init().await?;
    assert!(
        again.store_id() == stores[0].store_id()
            && crate::site::is_refused(&again, &lasting()).await?
    );
    // An application may call it at each start, without the right to create.
    MySql::builder(&(site.url_at(site.server.port()) + "&table=other")).init().await?;
    Ok(())
}

// Proves: safe-setup
async fn a_grant_never_makes_an_account(site: Site) -> Outcome {
    let error = MySql::builder(&site.admin_url()).grant_to("nobody").init().await.unwrap_err();
    check_error(&error, &[ErrorKind::Invalid], &["must exist"])?;
    assert_eq!(site.sql("SELECT COUNT(*) FROM mysql.user WHERE user = 'nobody'")?, "0");
    Ok(())
}

/// Takes a lock in each way, runs a job, and inspects, breaks and prunes.
async fn does_everything(url: &str) -> cerrojo::Result<()> {
    let locks = Locker::new(open(url).await?);
    let name = format!("name/{}", cerrojo::StoreId::random());
    locks.acquire(&name).await?.release().await?;
    let _reader = locks.acquire(JOB).shared().await?;
    locks.break_lock(&JOB.parse()?, Break::Now).await?;
    let _outcome = locks
        .once(&name, &Once::for_key("today")?)
        .run(async |_, _| cerrojo::Result::<()>::Ok(()))
        .await?;
    locks.prune().await.map(drop)
}

// Proves: safe-setup
async fn the_manuals_grants_are_enough_and_each_is_needed(site: Site) -> Outcome {
    let (account, url) = (&site.database, site.url_at(site.server.port()));
    let printed =
        PAGE.lines().find(|line| line.starts_with("GRANT ")).ok_or("the page has no GRANT")?;
    let init = cerrojo::init_store_sql("mysql://admin@db/app", &["app@%"])?.unwrap_or_default();
    assert!(init.lines().any(|line| line == printed), "{printed} is not in {init}");
    let grant = printed.replace("`app`", account);
    let rights = printed["GRANT ".len()..printed.find(" ON ").unwrap()].split(", ");
    for right in rights {
        site.sql(&format!("REVOKE ALL, GRANT OPTION FROM {account}; {grant} REVOKE {right} ON cerrojo_lock FROM {account}"))?;
        check_error(
            &does_everything(&url).await.unwrap_err(),
            &[ErrorKind::Invalid],
            &[right, "--grant"],
        )?;
    }
    site.sql(&grant)?;
    Ok(does_everything(&url).await?)
}

// Proves: safe-setup
async fn each_mistake_of_a_first_start_is_explained(site: Site) -> Outcome {
    let (url, admin) = (site.url_at(site.server.port()), site.admin_url());
    refusal(&url.replace("secret", "not-secret"), &["Access denied", "password"]).await?;
    refusal(&admin.replace(&site.database, "nowhere"), &["nowhere", "create the database"]).await?;
    refusal(&format!("{admin}&table=none"), &["no store here yet", "store init"]).await?;
    refusal(&format!("{admin}&table=counter"), &["not Cerrojo's", "`table`"]).await?;
    refusal(&format!("{url}&table=none"), &["--grant"]).await?;
    refusal(&format!("{url}&ssl-mode=REQUIRED"), &["has no TLS"]).await?;
    refusal(&format!("{url}&ssl-ca=/no/such.pem"), &["/no/such.pem"]).await?;
    let error = MySql::builder(&format!("{admin}&table=counter")).init().await.unwrap_err();
    check_error(&error, &[ErrorKind::Invalid], &["not Cerrojo's"])?;
    site.proxy.refuse()?;
    let error = MySql::connect(&site.url_at(site.proxy.port())).await.unwrap_err();
    check_error(&error, &[ErrorKind::Unavailable], &["cannot connect"])
}

// Proves: safe-setup
async fn each_tls_mode_checks_what_its_name_says() -> Outcome {
    let (ours, others) = (Certificates::new()?, Certificates::new()?);
    let site = Site::on(MySqlServer::builder().tls(&ours).start()?)?;
    let (url, ca, other_ca) =
        (site.url_at(site.server.port()), ours.authority(), others.authority());
    let (ca, other_ca) = (ca.display(), other_ca.display());
    // The certificate has no such address.
    let by_other_name = url.replace("127.0.0.1", "[::ffff:127.0.0.1]");
    for works in [
        url.clone(),
        format!("{by_other_name}&ssl-mode=REQUIRED"),
        format!("{by_other_name}&ssl-ca={ca}"),
        format!("{url}&ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}").replace("mysql:", "mariadb:"),
    ] {
        cerrojo::FencedLocker::connect(&works).await?.acquire(JOB).await?.release().await?;
    }
    refusal(&format!("{url}&ssl-mode=DISABLED"), &["TLS"]).await?;
    refusal(
        &format!("{url}&ssl-mode=VERIFY_CA&ssl-ca={other_ca}"),
        &["TLS has failed", "certificate"],
    )
    .await?;
    refusal(&format!("{url}&ssl-mode=VERIFY_IDENTITY"), &["TLS"]).await?;
    refusal(
        &format!("{by_other_name}&ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}"),
        &["not valid for name"],
    )
    .await?;
    site.sql(&format!("ALTER USER {} REQUIRE X509", site.database))?;
    refusal(&url, &["Access denied"]).await?;
    open(&format!(
        "{url}&ssl-cert={}&ssl-key={}",
        ours.client().display(),
        ours.client_key().display()
    ))
    .await?;
    Ok(())
}

/// MariaDB 10.11 has only the older plugin, and MySQL 9 only the newer one. MySQL 8.4 has both.
async fn both_password_plugins_work_over_each_transport() -> Outcome {
    let builder =
        MySqlServer::builder().tls(&Certificates::new()?).option("--require-secure-transport=OFF");
    let site = Site::on(builder.option("--loose-mysql-native-password=ON").start()?)?;
    let both = "'mysql_native_password', 'caching_sha2_password'";
    let plugins = site.sql(&format!("SELECT plugin_name FROM information_schema.plugins WHERE plugin_status = 'ACTIVE' AND plugin_name IN ({both})"))?;
    let (account, tcp) =
        (&site.database, site.url_at(site.server.port()).replace("secret", "p%40ss%20%C3%A9"));
    let socket = format!(
        "mysql://localhost/{account}?user={account}&socket={}",
        site.server.socket().display()
    );
    assert!(!plugins.is_empty());
    for plugin in plugins.lines() {
        let by =
            if site.server.is_mariadb() { "USING PASSWORD('p@ss é')" } else { "BY 'p@ss é'" };
        for url in
            [format!("{tcp}&ssl-mode=DISABLED"), format!("{tcp}&ssl-mode=REQUIRED"), socket.clone()]
        {
            // The first login after this cannot use the server's cache, and the second one does.
            site.sql(&format!(
                "ALTER USER {account} IDENTIFIED WITH {plugin} {by}; FLUSH PRIVILEGES"
            ))?;
            for _ in 0..2 {
                let builder = MySql::builder(&url);
                cerrojo_tests::connected(|| {
                    if url == socket {
                        builder.clone().password("p@ss é")
                    } else {
                        builder.clone()
                    }
                    .connect()
                })
                .await?;
            }
        }
    }
    if !site.server.is_mariadb() {
        site.sql(&format!("ALTER USER {account} IDENTIFIED WITH sha256_password BY 'p@ss é'"))?;
        refusal(&tcp, &["plugin is not supported"]).await?;
    }
    Ok(())
}

/// With the default mode, the client first learns that the server has no TLS. So the login takes four answers.
async fn a_login_may_take_longer_than_a_call(site: Site) -> Outcome {
    site.proxy.delay(Direction::ToClient, millis(1_400))?;
    Ok(MySql::connect(&url_of(&site.database, site.proxy.port())).await.map(drop)?)
}

/// The silent one would get two minutes.
async fn a_silent_server_does_not_hold_up_the_next_one(site: Site) -> Outcome {
    site.proxy.hold(Direction::ToClient)?;
    let url = site.url_at(site.server.port()).replace('@', &format!("@{},", site.proxy.address()));
    Ok(soon("the next server", MySql::connect(&url.replace("40000", "60000"))).await?.map(drop)?)
}
