//! S3, with the settings and credentials that the AWS command line would find.

mod role;

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, Checksum};

use self::role::Role;
use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    credentials::Cache,
    issuer::Program,
    profile::Profile,
    transport::Transport,
    variables::{Variables, ascii},
};
use crate::net::url::{Parsed, choose};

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
            (None, Some(words)) => {
                let program = Program { words, variables: self.variables.clone() };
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
}
