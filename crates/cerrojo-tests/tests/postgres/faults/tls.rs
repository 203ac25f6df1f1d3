//! Each `sslmode`, with what suits it and what does not.

use std::{path::Path, process::Stdio};

use cerrojo::ErrorKind;
use cerrojo_testbed::{Certificates, PostgresServer, Recipe, need};
use cerrojo_tests::{LONG, Outcome, check_error, faults::SECRET, test};
use libtest_mimic::Trial;
use rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{
    refused::refused,
    site::{Site, connect},
};
use crate::server::{ROLE, Shared};

pub(crate) fn tests(shared: &Shared) -> Vec<Trial> {
    vec![
        // Proves: safe-setup
        test("each_sslmode_checks_of_a_server_with_tls_what_libpq_checks", with_tls),
        // Proves: safe-setup
        shared.test("each_sslmode_does_without_tls_or_refuses_as_libpq_does", without_tls),
        test("any_authority_that_is_named_is_trusted", any_authority),
        test("certificates_of_postgresqls_manual_are_taken_as_libpq_takes_them", by_manual)
            .with_ignored_flag(need("openssl").is_ignored()),
        test("where_only_those_without_tls_are_let_in_each_sslmode_does_as_libpq", shut_out),
        test("tls_without_asking_for_it_names_its_protocol", direct),
        test("a_client_certificate_that_is_missing_or_wrong_is_told", client_certificates),
        test("certificate_files_that_are_not_there_are_named", files),
    ]
}

/// The server at 127.0.0.1 under this name.
fn url(site: &Site, name: &str, options: &str) -> String {
    format!("postgres:{} table={}", words(site, name, options), site.table)
}

fn words(site: &Site, name: &str, options: &str) -> String {
    let (port, password) = (site.server.port(), site.server.password());
    format!(
        "host={name} hostaddr=127.0.0.1 port={port} user={ROLE} password={password} dbname=app {options}"
    )
}

/// We are let in where psql is.
async fn as_libpq(site: &Site, name: &str, options: &str) -> Outcome<bool> {
    let mut psql = tokio::process::Command::new("psql");
    psql.arg("--no-psqlrc").arg(words(site, name, options)).arg("--command=SELECT 1");
    // Nothing of our own takes part.
    let path = std::env::var_os("PATH").unwrap_or_default();
    psql.env_clear().env("PATH", path).env("HOME", "/nowhere").stdin(Stdio::null());
    let libpq = psql.output().await?;
    let ours = loop {
        match connect(&url(site, name, options)).await {
            // A busy machine may need longer.
            Err(error) if error.kind() == ErrorKind::Unavailable => {}
            connected => break connected.map(drop),
        }
    };
    let said = String::from_utf8_lossy(&libpq.stderr);
    match ours.is_ok() == libpq.status.success() {
        true => Ok(ours.is_ok()),
        false => Err(format!("{name} {options}: {ours:?}, but psql: {said}").into()),
    }
}

fn root(path: &Path) -> String {
    format!("sslrootcert={}", path.display())
}

async fn lets_in(site: &Site, name: &str, options: &str) -> Outcome {
    let connected = connect(&url(site, name, options)).await;
    let locks = connected.map_err(|why| format!("{name} {options}: {why}"))?;
    Ok(locks.acquire("a").wait(LONG).await?.release().await?)
}

async fn with_tls() -> Outcome {
    let (ours, strangers) = (Certificates::new()?, Certificates::new()?);
    let site = Site::of(&PostgresServer::builder().fast().tls(&ours)).await?;
    let (ca, other) = (root(&ours.authority()), root(&strangers.authority()));
    for options in ["", "sslmode=allow", "sslmode=prefer", "sslmode=require"] {
        lets_in(&site, "localhost", options).await?;
    }
    for (name, mode) in [
        ("localhost", "require"),
        ("localhost", "verify-ca"),
        ("localhost", "verify-full"),
        ("db.example.org", "require"),
        ("db.example.org", "verify-ca"),
        // Without a check nothing is looked at.
        ("db.example.org", "prefer"),
    ] {
        lets_in(&site, name, &format!("sslmode={mode} {ca}")).await?;
    }
    lets_in(&site, "localhost", &format!("sslmode=prefer {other}")).await?;
    let refused = |name: &str, options: String, words: &'static [&'static str]| {
        let url = url(&site, name, &options);
        async move { refused(&url, ErrorKind::Invalid, words).await }
    };
    refused("localhost", "sslmode=disable".into(), &["28000", "no pg_hba.conf entry"]).await?;
    for mode in ["require", "verify-ca", "verify-full"] {
        refused(
            "localhost",
            format!("sslmode={mode} {other}"),
            &["invalid peer certificate", "sslrootcert"],
        )
        .await?;
    }
    refused("db.example.org", format!("sslmode=verify-full {ca}"), &["not valid for name"]).await?;
    for mode in ["verify-ca", "verify-full"] {
        // Nobody's system trusts it.
        refused("localhost", format!("sslmode={mode}"), &["ertificate", "sslrootcert"]).await?;
    }
    Ok(())
}

async fn any_authority() -> Outcome {
    let ours = Certificates::new()?;
    let site = Site::of(&PostgresServer::builder().fast().tls(&ours)).await?;
    let (now, before) = (ours.authority(), ours.expired_authority());
    let renewed = ours.authority().with_file_name("renewed.pem");
    std::fs::write(&renewed, std::fs::read_to_string(&before)? + &std::fs::read_to_string(&now)?)?;
    let options = |trusted: &Path| format!("sslmode=verify-full {}", root(trusted));
    for (trusted, is_let_in) in [(now, true), (renewed, true), (ours.server(), false)] {
        assert_eq!(
            as_libpq(&site, "localhost", &options(&trusted)).await?,
            is_let_in,
            "{trusted:?}"
        );
    }
    // Here libpq is stricter.
    for trusted in [before, ours.subordinate_authority()] {
        lets_in(&site, "localhost", &options(&trusted)).await?;
    }
    Ok(())
}

async fn by_manual() -> Outcome {
    let strangers = Certificates::by_manual(Recipe::Authority)?;
    for (recipe, wanted) in [
        (Recipe::SelfSigned, 4),
        (Recipe::Authority, 4),
        (Recipe::Intermediate, 4),
        (Recipe::Impostor, 1),
    ] {
        let ours = Certificates::by_manual(recipe)?;
        let mut builder = PostgresServer::builder().fast().mutual_tls(&ours);
        if recipe == Recipe::Intermediate {
            builder = builder.option("ssl_max_protocol_version", "TLSv1.2");
        }
        let site = Site::of(&builder).await?;
        let (cert, key) = (ours.client(), ours.client_key());
        let client = format!("sslcert={} sslkey={}", cert.display(), key.display());
        let mut let_in = 0;
        for (name, mode) in [
            ("localhost", "prefer"),
            ("localhost", "require"),
            ("localhost", "verify-full"),
            ("db.example.org", "verify-ca"),
            ("db.example.org", "verify-full"),
        ] {
            // libpq would check it there too, and go on without TLS when it is wrong.
            let is_checked = mode != "prefer";
            let ca = if is_checked { root(&ours.authority()) } else { String::new() };
            let options = format!("sslmode={mode} {ca} {client}");
            let_in += i32::from(as_libpq(&site, name, &options).await?);
        }
        assert_eq!(let_in, wanted, "{recipe:?}");
        let by_stranger = format!("sslmode=verify-ca {} {client}", root(&strangers.authority()));
        assert!(!as_libpq(&site, "localhost", &by_stranger).await?);
        // What a server shows is trusted for itself only if nobody else has certified it.
        let by_itself = format!("sslmode=verify-ca {} {client}", root(&ours.server()));
        let has_issuer = matches!(recipe, Recipe::Intermediate | Recipe::Impostor);
        let is_version_3 = has_version(&ours.server())?;
        if has_issuer && is_version_3 {
            // Unlike libpq, we trust the second certificate of that file as the issuer of such a certificate.
            connect(&url(&site, "localhost", &by_itself)).await?;
        } else {
            let is_let_in = as_libpq(&site, "localhost", &by_itself).await?;
            assert_eq!(is_let_in, recipe == Recipe::SelfSigned, "{recipe:?}");
        }
        let another = format!("sslmode=verify-full {} {client}", root(&ours.authority()));
        let another = url(&site, "db.example.org", &another);
        let reason = match recipe {
            Recipe::Impostor if is_version_3 => "EndEntityUsedAsCa",
            Recipe::Impostor => "UnknownIssuer",
            _ => "not valid for name \"db.example.org\"; certificate is only valid for localhost",
        };
        refused(&another, ErrorKind::Invalid, &[reason]).await?;
    }
    Ok(())
}

async fn shut_out() -> Outcome {
    let server = PostgresServer::builder().fast().tls(&Certificates::new()?);
    let server = server.hba("hostssl all all 127.0.0.1/32 reject");
    let site = Site::of(&server.hba("hostnossl all all 127.0.0.1/32 scram-sha-256")).await?;
    for (mode, is_let_in) in
        [("disable", true), ("allow", true), ("prefer", true), ("require", false)]
    {
        let options = format!("sslmode={mode}");
        assert_eq!(as_libpq(&site, "localhost", &options).await?, is_let_in, "{mode}");
    }
    let wrong = url(&site, "localhost", "").replace(site.server.password(), SECRET);
    refused(&wrong, ErrorKind::Invalid, &["28P01"]).await
}

async fn direct() -> Outcome {
    let certificates = Certificates::new()?;
    let site = Site::of(&PostgresServer::builder().fast().tls(&certificates)).await?;
    let options =
        format!("sslnegotiation=direct sslmode=verify-full {}", root(&certificates.authority()));
    let version: u32 = site.server.superuser_sql("SHOW server_version_num")?.parse()?;
    match version >= 170_000 {
        true => lets_in(&site, "localhost", &options).await,
        // The server does not recognise direct TLS as a PostgreSQL client.
        false => {
            let kinds = [ErrorKind::Invalid, ErrorKind::Unavailable];
            let error = connect(&url(&site, "localhost", &options)).await.unwrap_err();
            check_error(&error, &kinds, &[])
        }
    }
}

async fn without_tls(site: Site) -> Outcome {
    for options in ["", "sslmode=disable", "sslmode=allow", "sslmode=prefer"] {
        lets_in(&site, "localhost", options).await?;
    }
    for mode in ["require", "verify-ca", "verify-full"] {
        let url = url(&site, "localhost", &format!("sslmode={mode}"));
        refused(&url, ErrorKind::Invalid, &["TLS", "sslmode"]).await?;
    }
    Ok(())
}

async fn client_certificates() -> Outcome {
    let (ours, strangers) = (Certificates::new()?, Certificates::new()?);
    let site = Site::of(&PostgresServer::builder().fast().mutual_tls(&ours)).await?;
    let ca = root(&ours.authority());
    let with = |of: &Certificates| {
        let (cert, key) = (of.client(), of.client_key());
        format!("sslmode=verify-full {ca} sslcert={} sslkey={}", cert.display(), key.display())
    };
    lets_in(&site, "localhost", &with(&ours)).await?;
    let missing = url(&site, "localhost", &format!("sslmode=verify-full {ca}"));
    refused(&missing, ErrorKind::Invalid, &["certificate"]).await?;
    let strange = url(&site, "localhost", &with(&strangers));
    refused(&strange, ErrorKind::Invalid, &["UnknownCA", "sslcert"]).await?;
    site.server.create_role("other", "")?;
    let of_another = url(&site, "localhost", &with(&ours)).replace("user=client", "user=other");
    refused(&of_another, ErrorKind::Invalid, &["28P01", "user, password"]).await
}

async fn files() -> Outcome {
    let certificates = Certificates::new()?;
    let (ca, cert) = (root(&certificates.authority()), certificates.client());
    for (options, word) in [
        ("sslrootcert=/no/such/ca.pem".to_owned(), "cannot read /no/such/ca.pem: No such file"),
        (format!("{ca} sslcert=/no/cert.pem sslkey=/no/key.pem"), "cannot read /no/cert.pem"),
        (format!("{ca} sslcert={} sslkey=/no/key.pem", cert.display()), "cannot read /no/key.pem"),
        (format!("{ca} sslcert=/no/cert.pem"), "`sslcert` and `sslkey` must be given together"),
    ] {
        let url = format!("postgres:host=localhost user=u password={SECRET} sslmode=verify-ca");
        refused(&format!("{url} {options}"), ErrorKind::Invalid, &[word]).await?;
    }
    Ok(())
}

/// The manual's commands make certificates of version 3 since OpenSSL 3.2. Those of version 1 lack that first field.
fn has_version(certificate: &Path) -> Outcome<bool> {
    Ok(CertificateDer::from_pem_file(certificate)?[8] == 0xa0)
}
