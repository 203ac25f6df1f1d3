//! Credentials as the clouds' own tools find them. Every server that is asked is the test's own.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::Arc,
};

use cerrojo::{
    ErrorKind::{Invalid, Unavailable},
    backend::bucket::Bucket,
};
use cerrojo_testbed::{Certificates, Cloud, HttpServer, Port, Response};
use cerrojo_tests::{Outcome, check_error};
use libtest_mimic::Trial;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tempfile::TempDir;

use crate::site::{Servers, Site, on};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    let s3 = on!(
        servers,
        just[Cloud::S3],
        aws_keys_come_from_variables_profiles_and_programs,
        aws_keys_come_from_the_machine_a_container_or_a_web_identity,
        missing_aws_keys_say_what_to_set,
    );
    let google =
        on!(servers, [Cloud::Google], a_google_key_file_signs, tls_is_checked_and_passes_a_proxy);
    s3.chain(google)
        .chain(on!(servers, [Cloud::Azure], azure_takes_a_key_or_a_connection_string))
        .collect()
}

pub(crate) const NO_MACHINE: (&str, &str) = ("AWS_EC2_METADATA_DISABLED", "true");

pub(crate) async fn connect(url: &str, variables: &[(&str, &str)]) -> cerrojo::Result<Bucket> {
    Bucket::builder(&format!("{url}&call_limit_ms=40000"))
        .variables(variables.iter().copied())
        .connect()
        .await
}

/// The `Authorization` with which the client connects.
async fn signature(site: &Site, options: &str, variables: &[(&str, &str)]) -> Outcome<String> {
    connect(&(site.relayed_url("") + options), variables).await?;
    Ok(site
        .relay
        .take_requests()
        .pop()
        .and_then(|last| last.header("authorization").map(str::to_owned))
        .unwrap())
}

pub(crate) fn home(files: &[(&str, &str)]) -> Outcome<(TempDir, String)> {
    let home = tempfile::tempdir()?;
    for (name, text) in files {
        let path = home.path().join(name);
        fs::create_dir_all(path.parent().unwrap())?;
        fs::write(path, text)?;
    }
    let path = home.path().display().to_string();
    Ok((home, path))
}

async fn aws_keys_come_from_variables_profiles_and_programs(site: Site) -> Outcome {
    let site = site.unchecked()?;
    let config = "\u{feff}[default]\r\nregion = eu-west-1\r\n[profile tool]\r\ncredential_process = \
                  echo '{\"Version\":1,\"AccessKeyId\":\"PRINTED\",\"SecretAccessKey\":\"s\"}'\r\n";
    let keys = "[default]\r\naws_access_key_id = DEFAULT\r\naws_secret_access_key = s\r\n\
                [ops]\r\naws_access_key_id=OPS\r\naws_secret_access_key=s\r\n";
    let (_home, path) = home(&[(".aws/config", config), (".aws/credentials", keys)])?;
    let in_variables =
        [("AWS_ACCESS_KEY_ID", "\"SET\"\r"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_REGION", "r")];
    for (options, more, key, region) in [
        ("", &[][..], "DEFAULT", "eu-west-1"),
        ("", &[("AWS_ACCESS_KEY_ID", ""), ("AWS_PROFILE", "ops")], "OPS", "us-east-1"),
        ("", &[("AWS_PROFILE", "tool")], "PRINTED", "us-east-1"),
        ("", &in_variables, "SET", "r"),
        ("&profile=ops&region=own", &in_variables, "OPS", "own"),
    ] {
        let signed =
            signature(&site, options, &[&[("HOME", path.as_str()), NO_MACHINE], more].concat())
                .await?;
        assert!(
            signed.contains(&format!("={key}/")) && signed.contains(&format!("/{region}/s3/")),
            "{signed}"
        );
    }
    Ok(())
}

async fn aws_keys_come_from_the_machine_a_container_or_a_web_identity(site: Site) -> Outcome {
    let site = site.unchecked()?;
    let service = HttpServer::start(|request| {
        let body = match request.target.as_str() {
            "/latest/api/token" => "token",
            "/latest/meta-data/iam/security-credentials/" => "role",
            "/latest/meta-data/iam/security-credentials/role" => {
                r#"{"AccessKeyId":"MACHINE","SecretAccessKey":"s","Token":"t","Expiration":"2099-01-01T00:00:00Z"}"#
            }
            "/agent?id=1" if request.header("authorization") == Some("of-the-pod") => {
                r#"{"AccessKeyId":"AGENT","SecretAccessKey":"s","Token":"t"}"#
            }
            target if target.contains("WebIdentityToken=of-the-pod") => {
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>WEB</AccessKeyId>\
                 <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                 <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"
            }
            _ => return Some(Response::error(403, "AccessDenied")),
        };
        Some(Response::new(200, &[], body))
    })?;
    let url = format!("http://127.0.0.1:{}", service.port());
    let services =
        [("AWS_EC2_METADATA_SERVICE_ENDPOINT", url.as_str()), ("AWS_ENDPOINT_URL_STS", &url)];
    assert!(signature(&site, "", &services).await?.contains("=MACHINE/"));
    let (_home, path) = home(&[("good", "of-the-pod"), ("bad", "hush")])?;
    let [good, bad] = ["good", "bad"].map(|name| format!("{path}/{name}"));
    let agent = format!("{url}/agent?id=1");
    for token in [
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "of-the-pod"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &good),
    ] {
        let variables = [NO_MACHINE, ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent), token];
        assert!(signature(&site, "", &variables).await?.contains("=AGENT/"));
    }
    let with = |file| {
        [&services[..], &[("AWS_ROLE_ARN", "arn"), ("AWS_WEB_IDENTITY_TOKEN_FILE", file)]].concat()
    };
    assert!(signature(&site, "", &with(&good)).await?.contains("=WEB/"));
    let error = connect(&site.relayed_url(""), &with(&bad)).await.unwrap_err();
    assert!(!format!("{error:?}").contains("hush"), "{error:?}");
    check_error(&error, &[Invalid], &["no credentials", "403 AccessDenied"])
}

// Proves: safe-setup
async fn missing_aws_keys_say_what_to_set(site: Site) -> Outcome {
    let (url, nobody) = (site.relayed_url(""), Port::reserve()?);
    let (_home, path) =
        home(&[(".aws/config", "[default]\ncredential_process = echo hush; exit 3")])?;
    let machine = format!("http://{}", nobody.address());
    for (variables, kind, said) in [
        (&[NO_MACHINE][..], Invalid, "AWS_PROFILE"),
        (&[NO_MACHINE, ("AWS_SECRET_ACCESS_KEY", "hush")], Invalid, "must be set together"),
        (&[NO_MACHINE, ("AWS_SECRET_ACCESS_KEY", "hush\nhush")], Invalid, "line break"),
        (&[NO_MACHINE, ("AWS_ACCESS_KEY_ID", "hush\u{200b}")], Invalid, "not ASCII"),
        (&[NO_MACHINE, ("HOME", &path)], Invalid, "exit status: 3"),
        (&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &machine)], Unavailable, "no credentials"),
    ] {
        let error = connect(&url, variables).await.unwrap_err();
        assert!(!format!("{error:?}").contains("hush"), "{error:?}");
        check_error(&error, &[kind], &[said])?;
    }
    Ok(())
}

async fn a_google_key_file_signs(site: Site) -> Outcome {
    let key = String::from_utf8(Command::new("openssl").args(["genrsa", "2048"]).output()?.stdout)?;
    let file = serde_json::json!({
        "type": "service_account", "private_key": key, "private_key_id": "1", "client_email": "a@b.example",
    });
    let name = ".config/gcloud/application_default_credentials.json";
    let (_home, path) = home(&[(name, &format!("\u{feff}{file}"))])?;
    let named = [("GOOGLE_APPLICATION_CREDENTIALS", &*format!("{path}/{name}"))];
    assert!(signature(&site, "", &named).await?.starts_with("Bearer eyJ"));
    assert!(signature(&site, "", &[("HOME", &path)]).await?.starts_with("Bearer eyJ"));
    let inline =
        connect(&site.relayed_url(""), &[("GOOGLE_APPLICATION_CREDENTIALS", "{hush}")]).await;
    assert!(inline.is_err_and(|error| !error.to_string().contains("hush")));
    let wrong = connect(&site.relayed_url(""), &[("GOOGLE_OAUTH_ACCESS_TOKEN", "wrong")]).await;
    check_error(&wrong.unwrap_err(), &[Invalid], &["401", "credentials"])
}

// Proves: safe-setup
async fn azure_takes_a_key_or_a_connection_string(site: Site) -> Outcome {
    let url = site.relayed_url("");
    let (plain, endpoint) = url.split_once("endpoint=").unwrap();
    let string =
        format!("AccountName=testbed;AccountKey={};BlobEndpoint={endpoint};\r\n", Cloud::secret());
    connect(plain, &[("AZURE_STORAGE_CONNECTION_STRING", &string)]).await?;
    let nameless = string.replace("AccountName=testbed;", "");
    let other_key = ("AZURE_STORAGE_KEY", "guessed1");
    connect(
        &format!("{url}&account=testbed"),
        &[("AZURE_STORAGE_CONNECTION_STRING", &nameless), other_key],
    )
    .await?;
    let (account, secret) =
        (("AZURE_STORAGE_ACCOUNT", "testbed"), ("AZURE_CLIENT_SECRET", "guessed"));
    let nobody = Port::reserve()?;
    let machine = ("IDENTITY_ENDPOINT", &*format!("http://{}", nobody.address()));
    for (variables, said) in [
        (&[("AZURE_STORAGE_ACCOUNT", "testbed"), ("AZURE_STORAGE_KEY", "guessed1")][..], "403"),
        (
            &[("AZURE_STORAGE_ACCOUNT", "testbed"), ("AZURE_STORAGE_KEY", "guessed!!")],
            "credentials",
        ),
        (&[("AZURE_STORAGE_KEY", "guessed1")], "AZURE_STORAGE_ACCOUNT"),
        (&[account, machine, secret, ("AZURE_CLIENT_ID", "c")], "AZURE_TENANT_ID"),
        (&[account, machine, secret, ("AZURE_TENANT_ID", "t")], "AZURE_CLIENT_ID"),
        (&[account, machine, ("AZURE_FEDERATED_TOKEN_FILE", "guessed")], "AZURE_TENANT_ID"),
    ] {
        let error = connect(&url, variables).await.unwrap_err();
        assert!(!format!("{error:?}").contains("guessed"), "{error:?}");
        check_error(&error, &[Invalid], &[said])?;
    }
    Ok(())
}

// Proves: safe-setup
async fn tls_is_checked_and_passes_a_proxy(site: Site) -> Outcome {
    let certificates = Certificates::new()?;
    let [server, proxy, nobody] = [(); 3].map(|()| Port::reserve().unwrap());
    serve_tls(&server, &certificates, site.server.port(), "")?;
    serve_tls(&proxy, &certificates, site.server.port(), "CONNECT")?;
    let url =
        |port: &Port| Cloud::Google.url(port.number(), &site.prefix).replace("http:", "https:");
    let trusting = |port| format!("{}&ca={}", url(port), certificates.authority().display());
    let token = ("GOOGLE_OAUTH_ACCESS_TOKEN", Cloud::secret());
    connect(&trusting(&server), &[token]).await?;
    check_error(
        &connect(&url(&server), &[token]).await.unwrap_err(),
        &[Invalid],
        &["TLS", "`ca`"],
    )?;
    let by_proxy = ("HTTPS_PROXY", &*format!("http://{}", proxy.address()));
    connect(&trusting(&nobody), &[token, by_proxy]).await?;
    let direct = connect(&trusting(&nobody), &[token, by_proxy, ("NO_PROXY", "127.0.0.1")]).await;
    check_error(&direct.unwrap_err(), &[Unavailable], &["refused"])
}

/// Takes two connections, each with one request for the server at `to`. With a `method`, that request comes before TLS.
fn serve_tls(port: &Port, certificates: &Certificates, to: u16, method: &'static str) -> Outcome {
    let chain = vec![CertificateDer::from_pem_file(certificates.server())?];
    let config =
        rustls::ServerConfig::builder_with_provider(cerrojo_testbed::crypto_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::from_pem_file(certificates.server_key())?)?;
    let (config, listener) = (Arc::new(config), TcpListener::bind(port.address())?);
    let serve = move |mut stream: TcpStream| -> Outcome {
        if !method.is_empty() {
            assert!(head_of(&mut stream).starts_with(method));
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        }
        let mut secured =
            rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::clone(&config))?, stream);
        let mut behind = TcpStream::connect(("127.0.0.1", to))?;
        behind.write_all(format!("{}\r\n", head_of(&mut secured)).as_bytes())?;
        behind.shutdown(std::net::Shutdown::Write)?;
        Ok(std::io::copy(&mut behind, &mut secured).map(drop)?)
    };
    std::thread::spawn(move || listener.incoming().take(2).flatten().map(serve).count());
    Ok(())
}

fn head_of(stream: impl std::io::Read) -> String {
    let lines =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    lines.map(|line| line + "\r\n").collect()
}
