//! S3, with the settings and credentials that the AWS command line would find.

use std::{collections::BTreeMap, fs, io, path::PathBuf, sync::Arc};

use hyper::Method;
use object_store::aws::{AmazonS3Builder, AwsCredential, Checksum};
use serde_json::Value;

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    credentials::{
        Cache, Call, Issued, Program, Source, for_a_header, form, time_until, token_in, unreadable,
    },
    transport::Transport,
};
use crate::net::{
    request::Answer,
    url::{Parsed, choose},
    variables::{Variables, ascii, cleaned},
};

const ENCRYPTIONS: &[(&str, ())] = &[("AES256", ()), ("aws:kms", ()), ("aws:kms:dsse", ())];
const NO_CREDENTIALS: &str = "no credentials were found: set AWS_ACCESS_KEY_ID and \
     AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or run `aws configure`";

pub(super) fn open(address: &mut Address, variables: &Variables) -> Parsed<Cloud> {
    let named = address.option("profile")?;
    let is_named = named.is_some();
    let profile = Profile::load(named, variables)?;
    let mut setting = |option, names: &[&str], key| {
        Parsed::Ok(address.option(option)?.or(variables.first(names)?).or(profile.get(key)?))
    };
    let region = setting("region", &["AWS_REGION", "AWS_DEFAULT_REGION"], "region")?;
    let region = checked_region(region.unwrap_or_else(|| "us-east-1".to_owned()))?;
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let endpoint = setting("endpoint", &names, "endpoint_url")?;
    let ca = setting("ca", &["AWS_CA_BUNDLE"], "ca_bundle")?;
    let bucket = &address.bucket;
    let bucket_url = match endpoint {
        Some(endpoint) => format!("{}/{bucket}", checked_endpoint(&endpoint)?),
        None => amazons_url(bucket, &region),
    };
    let transport = Transport::new(&bucket_url, ca.map(Into::into), variables)?;
    let is_directory = zone_of(bucket).is_some();
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(&region)
        .with_endpoint(&bucket_url)
        .with_virtual_hosted_style_request(true)
        .with_s3_express(is_directory)
        .with_retry(no_retries())
        .with_http_connector(transport.clone());
    let search = Search { profile: &profile, variables, transport: &transport, region: &region };
    let builder = with_checksum(with_encryption(builder, variables)?, variables, &profile)?;
    let client =
        if is_named { search.in_profile(builder) } else { search.everywhere(builder) }?.build();
    let client = client.map_err(|error| unbuilt(&error))?;
    let signer = Signer::S3 { credentials: Arc::clone(client.credentials()), region };
    // A directory bucket signs with a session, which the crate keeps to itself.
    let deleter = (!is_directory).then_some(Deleter { transport, bucket_url, signer });
    Ok(Cloud { client: Arc::new(client), lists_in_order: !is_directory, deleter })
}

fn checked_region(region: String) -> Parsed<String> {
    match region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
        true => Ok(region),
        false => Err(format!("{region:?} is not the name of a region, such as eu-west-1")),
    }
}

/// The zone in the name of a directory bucket.
fn zone_of(bucket: &str) -> Option<&str> {
    Some(bucket.strip_suffix("--x-s3")?.rsplit_once("--")?.1)
}

fn domain_of(region: &str) -> &str {
    if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" }
}

fn amazons_url(bucket: &str, region: &str) -> String {
    let domain = domain_of(region);
    match zone_of(bucket) {
        Some(zone) => format!("https://{bucket}.s3express-{zone}.{region}.{domain}"),
        // Amazon's certificate fits no name with more dots.
        None if bucket.contains(['.', '_']) => format!("https://s3.{region}.{domain}/{bucket}"),
        None => format!("https://{bucket}.s3.{region}.{domain}"),
    }
}

fn with_encryption(builder: AmazonS3Builder, variables: &Variables) -> Parsed<AmazonS3Builder> {
    let Some(kind) = variables.get("AWS_SERVER_SIDE_ENCRYPTION")? else { return Ok(builder) };
    choose("AWS_SERVER_SIDE_ENCRYPTION", &kind, ENCRYPTIONS)?;
    let key = ascii("AWS_SSE_KMS_KEY_ID", variables.get("AWS_SSE_KMS_KEY_ID")?)?;
    let settings = [("server_side_encryption", Some(kind)), ("sse_kms_key_id", key)].into_iter();
    let given = settings.filter_map(|(name, value)| name.parse().ok().zip(value));
    Ok(given.fold(builder, |builder, (name, value)| builder.with_config(name, value)))
}

/// A bucket with Object Lock takes no write without a checksum. The setting is that of the AWS tools, for servers that take none.
fn with_checksum(
    builder: AmazonS3Builder,
    variables: &Variables,
    profile: &Profile,
) -> Parsed<AmazonS3Builder> {
    let setting = variables.get("AWS_REQUEST_CHECKSUM_CALCULATION")?;
    match setting.or(profile.get("request_checksum_calculation")?) {
        Some(setting) if setting.eq_ignore_ascii_case("when_required") => Ok(builder),
        _ => Ok(builder.with_checksum_algorithm(Checksum::SHA256)),
    }
}

/// Looks for credentials. Each step goes on to the next if it finds none.
struct Search<'a> {
    profile: &'a Profile,
    variables: &'a Variables,
    transport: &'a Transport,
    region: &'a str,
}

impl Search<'_> {
    fn everywhere(&self, builder: AmazonS3Builder) -> Parsed<AmazonS3Builder> {
        let get = |name: &str| self.variables.get(name);
        if let Some(keys) = Keys::find(|name| get(&name.to_ascii_uppercase()))? {
            return Ok(keys.give_to(builder));
        }
        let Some((token_file, arn)) = get("AWS_WEB_IDENTITY_TOKEN_FILE")?.zip(get("AWS_ROLE_ARN")?)
        else {
            return self.in_profile(builder);
        };
        let amazons = || format!("https://sts.{}.{}", self.region, domain_of(self.region));
        let service = self.variables.first(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"])?;
        let service = checked_endpoint(&service.unwrap_or_else(amazons))?;
        let session = get("AWS_ROLE_SESSION_NAME")?.unwrap_or_else(|| "cerrojo".to_owned());
        Ok(self.with(Role::WebIdentity { service, token_file, arn, session }, builder))
    }

    fn in_profile(&self, builder: AmazonS3Builder) -> Parsed<AmazonS3Builder> {
        let (login, process) = (self.profile.export_command(), self.profile.credential_process());
        let keys = if login.is_none() { Keys::find(|name| self.profile.get(name))? } else { None };
        match (keys, login.or(process)) {
            (Some(keys), _) => Ok(keys.give_to(builder)),
            (None, Some(call)) => {
                let program = Program { call, variables: self.variables.clone() };
                Ok(self.with(Role::Program(program), builder))
            }
            (None, None) => self.in_container(builder),
        }
    }

    fn in_container(&self, builder: AmazonS3Builder) -> Parsed<AmazonS3Builder> {
        let get = |name: &str| self.variables.get(&format!("AWS_CONTAINER_{name}"));
        let of_ecs =
            get("CREDENTIALS_RELATIVE_URI")?.map(|path| format!("http://169.254.170.2{path}"));
        let Some(url) = of_ecs.or(get("CREDENTIALS_FULL_URI")?) else {
            return self.on_machine(builder);
        };
        let (token_file, token) = (get("AUTHORIZATION_TOKEN_FILE")?, get("AUTHORIZATION_TOKEN")?);
        Ok(self.with(Role::Container { url, token_file, token }, builder))
    }

    fn on_machine(&self, builder: AmazonS3Builder) -> Parsed<AmazonS3Builder> {
        if self.variables.is_true("AWS_EC2_METADATA_DISABLED")? {
            return Err(NO_CREDENTIALS.to_owned());
        }
        let service = self.variables.get("AWS_EC2_METADATA_SERVICE_ENDPOINT")?;
        let service = checked_endpoint(service.as_deref().unwrap_or("http://169.254.169.254"))?;
        Ok(self.with(Role::Machine { service }, builder))
    }

    fn with(&self, role: Role, builder: AmazonS3Builder) -> AmazonS3Builder {
        builder.with_credentials(Cache::of(role, self.transport))
    }
}

struct Keys {
    id: String,
    secret: String,
    session: Option<String>,
}

impl Keys {
    fn find(get: impl Fn(&str) -> Parsed<Option<String>>) -> Parsed<Option<Self>> {
        let session = ascii("AWS_SESSION_TOKEN", get("aws_session_token")?)?;
        match (
            ascii("AWS_ACCESS_KEY_ID", get("aws_access_key_id")?)?,
            get("aws_secret_access_key")?,
        ) {
            (Some(id), Some(secret)) => Ok(Some(Self { id, secret, session })),
            (None, None) => Ok(None),
            _ => Err("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together".to_owned()),
        }
    }

    fn give_to(self, builder: AmazonS3Builder) -> AmazonS3Builder {
        let builder = builder.with_access_key_id(self.id).with_secret_access_key(self.secret);
        self.session.into_iter().fold(builder, AmazonS3Builder::with_token)
    }
}

type Settings = BTreeMap<String, String>;

/// Only the AWS command line can log in with a profile that has one of these.
const LOGINS: &[&str] = &["role_arn", "sso_session", "sso_start_url", "login_session"];

/// One profile of `~/.aws/config` and `~/.aws/credentials`.
struct Profile {
    name: String,
    settings: Settings,
}

impl Profile {
    /// A profile that is asked for by name must exist.
    fn load(named: Option<String>, variables: &Variables) -> Parsed<Self> {
        let named = named.or(variables.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"])?);
        let name = named.clone().unwrap_or_else(|| "default".to_owned());
        let config = read(variables.path("AWS_CONFIG_FILE", ".aws/config")?)?;
        let credentials = read(variables.path("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")?)?;
        let sections = [
            section(&config, &["profile", &name]),
            section(&config, &[&name]).filter(|_| name == "default"),
            section(&credentials, &[&name]),
        ];
        if named.is_some() && sections.iter().all(Option::is_none) {
            return Err(format!(
                "there is no profile {name:?} in the AWS config and credentials files"
            ));
        }
        Ok(Self { name, settings: sections.into_iter().flatten().flatten().collect() })
    }

    fn get(&self, key: &str) -> Parsed<Option<String>> {
        cleaned(key, self.settings.get(key).map_or("", String::as_str))
    }

    /// The command that prints the credentials of a role or a single sign-on.
    fn export_command(&self) -> Option<Call> {
        let words = ["aws", "configure", "export-credentials", "--profile", &self.name];
        let needs_it = LOGINS.iter().any(|key| self.settings.contains_key(*key));
        needs_it.then(|| Call::Words(words.map(str::to_owned).into()))
    }

    fn credential_process(&self) -> Option<Call> {
        self.settings.get("credential_process").cloned().map(Call::Line)
    }
}

/// A service often runs with a home folder that is not its own. The AWS tools skip such files too.
fn read(path: Option<PathBuf>) -> Parsed<String> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    let Some(path) = path else { return Ok(String::new()) };
    match fs::read(&path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if [NotFound, NotADirectory, PermissionDenied].contains(&error.kind()) => {
            Ok(String::new())
        }
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// The settings under `[WORDS]`, without those that are nested below another setting.
fn section(text: &str, words: &[&str]) -> Option<Settings> {
    let (mut found, mut is_inside, mut parent_indent) = (None::<Settings>, false, None);
    let wanted = words.join(" ");
    for line in text.trim_start_matches('\u{feff}').lines() {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let title =
                title.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" ");
            (is_inside, parent_indent) = (title == wanted, None);
            found = found.or(is_inside.then(Settings::new));
        } else if let (true, Some((key, value))) = (is_inside, line.split_once(['=', ':']))
            && !line.starts_with(['#', ';'])
            && parent_indent.is_none_or(|parent| indent <= parent)
        {
            parent_indent = value.trim().is_empty().then_some(indent);
            found
                .get_or_insert_default()
                .insert(key.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    found
}

/// The sources of AWS credentials that expire.
enum Role {
    /// `credential_process`, or `aws` itself.
    Program(Program),
    /// A container's agent. The file comes before `token`.
    Container {
        url: String,
        token_file: Option<String>,
        token: Option<String>,
    },
    WebIdentity {
        service: String,
        token_file: String,
        arn: String,
        session: String,
    },
    /// Version 2 of the instance metadata service.
    Machine {
        service: String,
    },
}

impl Source for Role {
    type Credential = AwsCredential;

    async fn issue(&self, by: &Transport) -> Answer<Issued<AwsCredential>> {
        match self {
            Self::Program(program) => program.run(in_json).await,
            Self::Container { url, token_file, token } => {
                let read = |file| token_in(file, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
                let in_file = token_file.as_deref().map(read).transpose()?;
                let token = in_file.as_deref().or(token.as_deref());
                in_json(&by.ask(Method::GET, url, token.map(|it| ("authorization", it))).await?)
            }
            Self::WebIdentity { service, token_file, arn, session } => {
                let query = form(&[
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("DurationSeconds", "3600"),
                    ("RoleArn", arn),
                    ("RoleSessionName", session),
                    ("Version", "2011-06-15"),
                    ("WebIdentityToken", &token_in(token_file, "AWS_WEB_IDENTITY_TOKEN_FILE")?),
                ]);
                in_xml(&by.ask(Method::POST, &format!("{service}?{query}"), [NO_BODY]).await?)
            }
            Self::Machine { service } => of_machine(service, by).await,
        }
    }
}

const NO_BODY: (&str, &str) = ("content-length", "0");

async fn of_machine(service: &str, by: &Transport) -> Answer<Issued<AwsCredential>> {
    let text = |bytes: &[u8]| for_a_header(&String::from_utf8_lossy(bytes)).ok_or_else(unreadable);
    let headers = [("x-aws-ec2-metadata-token-ttl-seconds", "600"), NO_BODY];
    let session =
        text(&by.ask(Method::PUT, &format!("{service}/latest/api/token"), headers).await?)?;
    let get = async |name: &str| {
        let url = format!("{service}/latest/meta-data/iam/security-credentials/{name}");
        by.ask(Method::GET, &url, [("x-aws-ec2-metadata-token", &*session)]).await
    };
    in_json(&get(&text(&get("").await?)?).await?)
}

fn in_json(bytes: &[u8]) -> Answer<Issued<AwsCredential>> {
    let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
    issued(|name| json.get(name)?.as_str()).ok_or_else(unreadable)
}

fn in_xml(bytes: &[u8]) -> Answer<Issued<AwsCredential>> {
    let xml = String::from_utf8_lossy(bytes);
    let whole = xml.split_once("</Credentials>").map_or("", |(whole, _)| whole);
    let field = |name: &str| Some(whole.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    issued(field).ok_or_else(unreadable)
}

fn issued<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Option<Issued<AwsCredential>> {
    let token = field("SessionToken").or(field("Token")).filter(|token| !token.trim().is_empty());
    let credential = AwsCredential {
        key_id: for_a_header(field("AccessKeyId")?)?,
        secret_key: cleaned("", field("SecretAccessKey")?).ok()??,
        token: match token {
            Some(token) => Some(for_a_header(token)?),
            None => None,
        },
    };
    let end =
        field("Expiration").and_then(|it| chrono::DateTime::parse_from_rfc3339(it.trim()).ok());
    let lifetime = end.map(|end| time_until(end.timestamp().try_into().unwrap_or(0)));
    Some(Issued { credential, lifetime })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_has_amazons_address() {
        for (bucket, region, url) in [
            ("jobs", "eu-west-1", "https://jobs.s3.eu-west-1.amazonaws.com"),
            ("a.b", "eu-west-1", "https://s3.eu-west-1.amazonaws.com/a.b"),
            ("jobs", "cn-north-1", "https://jobs.s3.cn-north-1.amazonaws.com.cn"),
            ("a--z1--x-s3", "r", "https://a--z1--x-s3.s3express-z1.r.amazonaws.com"),
        ] {
            assert_eq!(amazons_url(bucket, region), url);
        }
    }

    #[test]
    fn a_section_is_read_as_people_save_it() {
        let text = "\u{feff}[profile a]\r\nregion = one\r\n# region = no\r\ns3 =\r\n  region = no\r\n\
                    KEY=x=y\r\n[ profile  \"b\" ] # the second\r\n  region: two\r\n[empty]";
        let of = |words: &[&str]| section(text, words).map(|found| format!("{found:?}"));
        assert_eq!(of(&["profile", "a"]).unwrap(), r#"{"key": "x=y", "region": "one", "s3": ""}"#);
        assert_eq!(of(&["profile", "b"]).unwrap(), r#"{"region": "two"}"#);
        assert_eq!((of(&["empty"]).unwrap().as_str(), of(&["a"])), ("{}", None));
    }
}
