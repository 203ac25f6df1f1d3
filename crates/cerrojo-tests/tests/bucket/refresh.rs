//! Credentials that expire. Their provider is the test's own: a server on 127.0.0.1, or a script that asks it.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    sync::{Arc, Condvar, Mutex},
    time::UNIX_EPOCH,
};

use cerrojo::{ErrorKind::Invalid, backend::bucket::Bucket, spi::Inspect};
use cerrojo_testbed::{Cloud, Fault, HttpServer, Port, Request, Response};
use cerrojo_tests::{LONG, Outcome, check_error, eventually, is_long, until};
use libtest_mimic::Trial;
use serde_json::json;
use tempfile::TempDir;

use crate::{
    answers::coded,
    credentials::{NO_MACHINE, connect, home},
    site::{JOB, Servers, Site, on},
};

/// Where credentials come from.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Process,
    AwsProgram,
    Container,
    WebIdentity,
    AwsMachine,
    GoogleLogin,
    GoogleMachine,
    AzureSecret,
    AzureFederated,
    AzureProgram,
    AzureMachine,
}
use Way::*;

const WAYS: [Way; 11] = [
    Process,
    AwsProgram,
    Container,
    WebIdentity,
    AwsMachine,
    GoogleLogin,
    GoogleMachine,
    AzureSecret,
    AzureFederated,
    AzureProgram,
    AzureMachine,
];

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    // One thread, as in the command: a refresh that blocks it hangs the test.
    let each = WAYS.map(|way| {
        // Proves: short-outage
        let name = "valid_credentials_outlast_a_refresh_that_fails_or_hangs";
        Trial::test(format!("{name}::{way:?}"), move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(valid_credentials_outlast_a_refresh_that_fails_or_hangs(way))
        })
    });
    let others = on!(
        servers,
        just[Cloud::S3],
        expired_credentials_are_not_sent,
        credentials_that_the_bucket_no_longer_takes_are_replaced,
        a_refusal_of_the_new_credentials_too_is_final,
        a_busy_provider_is_asked_again,
        a_program_gets_no_variable_of_the_process_but_its_path,
    );
    let slow = on!(servers, just[Cloud::S3], a_program_that_hangs_is_ended).filter(|_| is_long());
    slow.chain(each).chain(others).collect()
}

#[derive(Clone, Copy, PartialEq)]
enum Mood {
    /// The provider issues credentials that last this many seconds.
    Issues(u64),
    Fails(u16, &'static str),
    Hangs,
}

struct State {
    mood: Mood,
    /// How often it was asked in this mood.
    asked: usize,
    issued: usize,
}

/// A provider that speaks each protocol. Its credentials are `ISSUED1`, `ISSUED2` and so on.
struct Provider {
    state: Arc<(Mutex<State>, Condvar)>,
    server: HttpServer,
    home: (TempDir, String),
    nobody: Port,
}

impl Provider {
    fn start(mood: Mood) -> Outcome<Self> {
        let state = Arc::new((Mutex::new(State { mood, asked: 0, issued: 0 }), Condvar::new()));
        let shared = Arc::clone(&state);
        let server = HttpServer::start(move |request| Some(answer(&request, &shared)))?;
        let url = format!("http://127.0.0.1:{}", server.port());
        let login = json!({
            "type": "authorized_user", "client_id": "c", "client_secret": "s&=", "refresh_token": "r",
            "token_uri": format!("{url}/google"),
        });
        // The scripts find the provider only by a variable of the builder.
        let script = |path| {
            format!("#!/bin/sh\nexec curl -fs --noproxy '*' \"$PROVIDER/{path}\" -d \"$*\"\n")
        };
        let home = home(&[
            (
                "config",
                "[profile tool]\ncredential_process = aws\n[profile role]\nrole_arn = arn\n",
            ),
            ("token", "of-the-pod"),
            ("login.json", &login.to_string()),
            ("az-login/azureProfile.json", "{}"),
            ("aws", &script("aws")),
            ("az", &script("az")),
        ])?;
        for name in ["aws", "az"] {
            fs::set_permissions(home.0.path().join(name), fs::Permissions::from_mode(0o755))?;
        }
        Ok(Self { state, server, home, nobody: Port::reserve()? })
    }

    /// Each way to a machine's metadata leads to this provider.
    fn variables(&self, way: Way) -> Vec<(&'static str, String)> {
        let (host, home) = (format!("127.0.0.1:{}", self.server.port()), &self.home.1);
        let (url, file) = (format!("http://{host}"), |name| format!("{home}/{name}"));
        let text = str::to_owned;
        let mut all = vec![
            ("PROVIDER", url.clone()),
            ("PATH", format!("{home}:/usr/bin:/bin")),
            ("AWS_CONFIG_FILE", file("config")),
            ("AWS_EC2_METADATA_DISABLED", (way != AwsMachine).to_string()),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url.clone()),
            ("AWS_ENDPOINT_URL_STS", url.clone()),
            // Nobody listens at the name, so the address is asked.
            ("GCE_METADATA_HOST", self.nobody.address()),
            ("GCE_METADATA_IP", host),
            ("AZURE_STORAGE_ACCOUNT", text("testbed")),
            ("AZURE_AUTHORITY_HOST", format!("{url}/")),
            ("AZURE_CLIENT_ID", text("c")),
            ("AZURE_TENANT_ID", text("t")),
            ("IDENTITY_ENDPOINT", format!("{url}/identity")),
            ("IDENTITY_HEADER", text("of-the-app")),
        ];
        all.extend(match way {
            Process => vec![("AWS_PROFILE", text("tool"))],
            AwsProgram => vec![("AWS_PROFILE", text("role"))],
            Container => vec![("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{url}/aws"))],
            WebIdentity => {
                vec![("AWS_ROLE_ARN", text("arn")), ("AWS_WEB_IDENTITY_TOKEN_FILE", file("token"))]
            }
            GoogleLogin => vec![("GOOGLE_APPLICATION_CREDENTIALS", file("login.json"))],
            AzureSecret => vec![("AZURE_CLIENT_SECRET", text("s&="))],
            AzureFederated => vec![("AZURE_FEDERATED_TOKEN_FILE", file("token"))],
            AzureProgram => vec![("AZURE_CONFIG_DIR", file("az-login"))],
            AwsMachine | GoogleMachine | AzureMachine => Vec::new(),
        });
        all
    }

    async fn connect(&self, url: &str, way: Way) -> cerrojo::Result<Bucket> {
        let url = format!("{url}&call_limit_ms=60000");
        Bucket::builder(&url).variables(self.variables(way)).connect().await
    }

    fn set_mood(&self, mood: Mood) {
        let mut state = self.state.0.lock().unwrap();
        (state.mood, state.asked) = (mood, 0);
        self.state.1.notify_all();
    }

    fn asked(&self) -> usize {
        self.state.0.lock().unwrap().asked
    }
}

fn answer(request: &Request, (state, changed): &(Mutex<State>, Condvar)) -> Response {
    let ok = |body: String| Response::new(200, &[], body);
    let path = request.target.split('?').next().unwrap();
    match path {
        "/latest/api/token" if request.method == "PUT" => return ok("session".into()),
        "/latest/meta-data/iam/security-credentials/" => return ok("role".into()),
        _ => {}
    }
    let mut state = state.lock().unwrap();
    state.asked += 1;
    let hangs = |state: &mut State| state.mood == Mood::Hangs;
    let (mut state, _) = changed.wait_timeout_while(state, LONG * 2, hangs).unwrap();
    let secs = match state.mood {
        Mood::Issues(secs) => secs,
        Mood::Fails(status, code) => return Response::error(status, code),
        Mood::Hangs => return Response::error(504, "Timeout"),
    };
    state.issued += 1;
    let (name, end) =
        (format!("ISSUED{}", state.issued), UNIX_EPOCH.elapsed().unwrap().as_secs() + secs);
    let said = format!(
        "{} {} {:?}",
        request.target,
        String::from_utf8_lossy(&request.body),
        request.headers
    );
    let has = |words: &[&str]| words.iter().all(|word| said.contains(word));
    let aws = || json!({"AccessKeyId": name, "SecretAccessKey": "s", "Token": "t", "Expiration": date(end)});
    let oauth = json!({"access_token": name, "expires_in": secs});
    let scope = "scope=https%3A%2F%2Fstorage.azure.com%2F.default";
    ok(match path {
        "/aws" => aws().to_string(),
        "/latest/meta-data/iam/security-credentials/role" if has(&["session"]) => aws().to_string(),
        "/" if has(&["Action=AssumeRoleWithWebIdentity", "RoleArn=arn", "Token=of-the-pod"]) => {
            format!(
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{name}</AccessKeyId>\
             <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>{}\
             </Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>",
                date(end)
            )
        }
        "/google"
            if has(&["grant_type=refresh_token", "client_secret=s%26%3D", "refresh_token=r"]) =>
        {
            oauth.to_string()
        }
        "/computeMetadata/v1/instance/service-accounts/default/token"
            if has(&["metadata-flavor"]) =>
        {
            oauth.to_string()
        }
        "/t/oauth2/v2.0/token"
            if has(&["client_id=c", scope, "x-www-form-urlencoded"])
                && (has(&["client_secret=s%26%3D"]) || has(&["client_assertion=of-the-pod"])) =>
        {
            oauth.to_string()
        }
        "/identity" if has(&["client_id=c", "resource=https", "of-the-app"]) => {
            json!({"access_token": name, "expires_on": end.to_string()}).to_string()
        }
        "/az" if has(&["account get-access-token"]) => {
            json!({"accessToken": name, "expires_on": end, "tokenType": "Bearer"}).to_string()
        }
        _ => return Response::error(400, "NotAsTheProtocolSays"),
    })
}

fn date(secs: u64) -> String {
    let mut date = std::process::Command::new("date");
    let output = date.args(["-u", "-d", &format!("@{secs}"), "+%FT%TZ"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A bucket of any cloud that has a store without locks. It takes all credentials, and keeps the last.
fn trusting_bucket(last: Arc<Mutex<String>>) -> Outcome<HttpServer> {
    Ok(HttpServer::start(move |request| {
        *last.lock().ok()? = request.header("authorization")?.to_owned();
        let headers = [("etag", "\"1\""), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")];
        let store = json!({"v": 1, "id": "07".repeat(16)}).to_string();
        Some(match request.target.ends_with("store") {
            true => Response::new(200, &headers.map(|(name, it)| (name, it.to_owned())), store),
            false => Response::error(404, "NoSuchKey"),
        })
    })?)
}

async fn look(client: &Bucket) -> cerrojo::Result<()> {
    client.holder(&JOB.parse().unwrap()).await.map(drop)
}

async fn valid_credentials_outlast_a_refresh_that_fails_or_hangs(way: Way) -> Outcome {
    let cloud = match way {
        GoogleLogin | GoogleMachine => Cloud::Google,
        AzureSecret | AzureFederated | AzureProgram | AzureMachine => Cloud::Azure,
        _ => Cloud::S3,
    };
    // With so little time left, they are refreshed every few seconds.
    let (provider, last) = (Provider::start(Mood::Issues(60))?, Arc::default());
    let bucket = trusting_bucket(Arc::clone(&last))?;
    let client = provider.connect(&cloud.url(bucket.port(), "locks"), way).await?;
    let uses = async |name: &str| {
        look(&client).await.unwrap();
        last.lock().unwrap().contains(name)
    };
    assert!(uses("ISSUED").await);
    for mood in [Mood::Fails(403, "AccessDenied"), Mood::Hangs] {
        provider.set_mood(mood);
        until("it refreshes", async || Ok(uses("ISSUED").await && provider.asked() > 0)).await?;
    }
    let old = provider.state.0.lock().unwrap().issued;
    assert!(uses(&format!("ISSUED{old}")).await && provider.asked() == 1);
    provider.set_mood(Mood::Issues(3_600));
    until("it uses the new ones", async || Ok(uses(&format!("ISSUED{}", old + 1)).await)).await
}

async fn expired_credentials_are_not_sent(site: Site) -> Outcome {
    let (site, provider) = (site.unchecked()?, Provider::start(Mood::Issues(3))?);
    let client = provider.connect(&site.relayed_url(""), Container).await?;
    provider.set_mood(Mood::Fails(403, "AccessDenied"));
    until("they expire", async || Ok(look(&client).await.is_err())).await?;
    site.methods();
    check_error(&look(&client).await.unwrap_err(), &[Invalid], &["no credentials", "403"])?;
    assert_eq!(site.methods(), "");
    provider.set_mood(Mood::Issues(3_600));
    Ok(look(&client).await?)
}

/// A bucket refuses credentials early if this machine's clock is slow, or if a key was rotated.
async fn credentials_that_the_bucket_no_longer_takes_are_replaced(site: Site) -> Outcome {
    let site = site.unchecked()?;
    for refusal in [coded!(400, "ExpiredToken"), coded!(403, "InvalidAccessKeyId")] {
        let provider = Provider::start(Mood::Issues(3_600))?;
        site.relay.follow(|_| Fault::None);
        let client = provider.connect(&site.relayed_url(""), Container).await?;
        site.relay.follow(move |request| match request.header("authorization") {
            Some(signature) if signature.contains("ISSUED1") => refusal,
            _ => Fault::None,
        });
        // A refresh that fails brings no new credentials, so the call goes on.
        provider.set_mood(Mood::Fails(503, "Busy"));
        let recover = async {
            eventually("it asks again", || Ok(provider.asked() > 2)).await.unwrap();
            provider.set_mood(Mood::Issues(3_600));
            Ok(())
        };
        tokio::try_join!(look(&client), recover)?;
    }
    // A key that has never worked is a wrong setting.
    let wrong =
        Provider::start(Mood::Issues(3_600))?.connect(&site.relayed_url(""), Container).await;
    check_error(&wrong.unwrap_err(), &[Invalid], &["check the credentials"])
}

async fn a_refusal_of_the_new_credentials_too_is_final(site: Site) -> Outcome {
    let (site, provider) = (site.unchecked()?, Provider::start(Mood::Issues(3_600))?);
    let client = provider.connect(&site.relayed_url(""), Container).await?;
    site.relay.follow(|_| coded!(403, "SignatureDoesNotMatch"));
    check_error(&look(&client).await.unwrap_err(), &[Invalid], &["403 SignatureDoesNotMatch"])
}

async fn a_busy_provider_is_asked_again(site: Site) -> Outcome {
    let site = site.unchecked()?;
    for (status, code) in [(400, "IDPCommunicationError"), (400, "Throttling"), (503, "Busy")] {
        let (provider, url) = (Provider::start(Mood::Fails(status, code))?, site.relayed_url(""));
        let recover = async {
            eventually("it asks", || Ok(provider.asked() > 0)).await.unwrap();
            provider.set_mood(Mood::Issues(3_600));
        };
        tokio::join!(provider.connect(&url, WebIdentity), recover).0?;
    }
    Ok(())
}

async fn a_program_gets_no_variable_of_the_process_but_its_path(site: Site) -> Outcome {
    let keys = json!({"AccessKeyId": "testbed", "SecretAccessKey": Cloud::secret()});
    let config = format!("[default]\ncredential_process = env > \"$HOME/seen\"; echo '{keys}'");
    let (_home, path) = home(&[(".aws/config", &config)])?;
    connect(&site.relayed_url(""), &[NO_MACHINE, ("HOME", &path)]).await?;
    let seen = fs::read_to_string(format!("{path}/seen"))?;
    let names = seen.lines().filter_map(|line| Some(line.split_once('=')?.0));
    let mut names: Vec<_> = names.filter(|name| !["PWD", "SHLVL", "_"].contains(name)).collect();
    names.sort_unstable();
    assert_eq!(names, ["AWS_EC2_METADATA_DISABLED", "HOME", "PATH"]);
    Ok(())
}

/// This test waits for the whole time limit of a refresh.
// Proves: time-limits
async fn a_program_that_hangs_is_ended(site: Site) -> Outcome {
    let keys = json!({"AccessKeyId": "testbed", "SecretAccessKey": Cloud::secret()});
    let hang = format!("echo $$ > \"$HOME/pid\"; exec sleep {}", (LONG * 3).as_secs());
    let line = format!("[ -e \"$HOME/pid\" ] || {{ {hang}; }}; echo '{keys}'");
    let (_home, path) =
        home(&[(".aws/config", &format!("[default]\ncredential_process = {line}"))])?;
    let url = site.relayed_url("") + "&call_limit_ms=60000";
    Bucket::builder(&url).variables([NO_MACHINE, ("HOME", &path)]).connect().await?;
    let pid = fs::read_to_string(format!("{path}/pid"))?;
    assert!(!fs::exists(format!("/proc/{}", pid.trim()))?, "the first run goes on");
    Ok(())
}
