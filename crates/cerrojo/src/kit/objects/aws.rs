//! S3, with the settings and credentials that the AWS command line would find.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    profile::Profile,
    program::CredentialProgram,
    transport::Transport,
    variables::Variables,
};
use crate::kit::url::Parsed;

/// These mean the same to `object_store`.
const PASSED_ON: &[&str] = &[
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
];
/// Servers that give credentials.
const SERVICES: &[(&str, AmazonS3ConfigKey)] = &[
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", AmazonS3ConfigKey::MetadataEndpoint),
];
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
    let builder = with_variables(builder, variables)?;
    let client = with_credentials(builder, &profile, is_named, variables)?.build();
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

fn amazons_url(bucket: &str, region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    match zone_of(bucket) {
        Some(zone) => format!("https://{bucket}.s3express-{zone}.{region}.{domain}"),
        // Amazon's certificate fits no name with more dots.
        None if bucket.contains(['.', '_']) => format!("https://s3.{region}.{domain}/{bucket}"),
        None => format!("https://{bucket}.s3.{region}.{domain}"),
    }
}

fn with_variables(mut builder: AmazonS3Builder, variables: &Variables) -> Parsed<AmazonS3Builder> {
    for name in PASSED_ON {
        if let (Some(value), Ok(key)) = (variables.get(name)?, name.to_ascii_lowercase().parse()) {
            builder = builder.with_config(key, value);
        }
    }
    for (name, key) in SERVICES {
        if let Some(url) = variables.get(name)? {
            let url = checked_endpoint(&url).map_err(|why| format!("{name}: {why}"))?;
            builder = builder.with_config(*key, url);
        }
    }
    Ok(builder)
}

/// Keys in variables, a web identity, the profile, the container, the machine. A profile that the URL names comes first.
fn with_credentials(
    builder: AmazonS3Builder,
    profile: &Profile,
    is_named: bool,
    variables: &Variables,
) -> Parsed<AmazonS3Builder> {
    let has = |name| variables.get(name).map(|value| value.is_some());
    if !is_named {
        if let Some(keys) = Keys::find(|name| variables.get(&name.to_ascii_uppercase()))? {
            return Ok(keys.give_to(builder));
        }
        if has("AWS_WEB_IDENTITY_TOKEN_FILE")? && has("AWS_ROLE_ARN")? {
            return Ok(builder);
        }
    }
    let program = |program| Arc::new(CredentialProgram::new(program));
    if let Some(command) = profile.export_command() {
        return Ok(builder.with_credentials(program(command)));
    }
    if let Some(keys) = Keys::find(|name| profile.get(name))? {
        return Ok(keys.give_to(builder));
    }
    if let Some(command) = profile.credential_process() {
        return Ok(builder.with_credentials(program(command)));
    }
    let is_in_container = has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")?
        || has("AWS_CONTAINER_CREDENTIALS_FULL_URI")?
            && has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
    match variables.is_true("AWS_EC2_METADATA_DISABLED")? && !is_in_container {
        true => Err(NO_CREDENTIALS.to_owned()),
        false => Ok(builder),
    }
}

struct Keys {
    id: String,
    secret: String,
    session: Option<String>,
}

impl Keys {
    fn find(get: impl Fn(&str) -> Parsed<Option<String>>) -> Parsed<Option<Self>> {
        let session = get("aws_session_token")?;
        match (get("aws_access_key_id")?, get("aws_secret_access_key")?) {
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
