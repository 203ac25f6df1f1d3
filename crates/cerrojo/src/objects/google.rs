//! Google Cloud Storage, with the credentials that Google's libraries would find.

use std::sync::Arc;

use hyper::Method;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    credentials::{Cache, Issued, Source, access_token},
    transport::Transport,
};
use crate::{
    net::{
        request::Answer,
        url::Parsed,
        variables::{Variables, ascii},
    },
    system::GCLOUD_IN_HOME,
};

const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const TOKEN_SERVICE: &str = "https://accounts.google.com/o/oauth2/token";
const MACHINES_TOKEN: &str = "computeMetadata/v1/instance/service-accounts/default/token";

pub(super) fn open(address: &mut Address, variables: &Variables) -> Parsed<Cloud> {
    let with_scheme =
        |host: String| if host.contains("://") { host } else { format!("http://{host}") };
    let named = address.option("endpoint")?;
    let emulator = variables.get("STORAGE_EMULATOR_HOST")?.filter(|_| named.is_none());
    let is_emulated = emulator.is_some();
    let endpoint = named.or(emulator.map(with_scheme));
    let endpoint =
        checked_endpoint(endpoint.as_deref().unwrap_or("https://storage.googleapis.com"))?;
    let bucket_url = format!("{endpoint}/{}", address.bucket);
    let transport = Transport::new(&bucket_url, address.option("ca")?.map(Into::into), variables)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&address.bucket)
        .with_base_url(&endpoint)
        .with_retry(no_retries())
        .with_http_connector(transport.clone());
    let builder = match is_emulated {
        // With a token, the crate looks for no other credentials.
        true => builder.with_bearer_token("").with_skip_signature(true),
        false => with_credentials(builder, variables, &transport)?,
    };
    let client = builder.build().map_err(|error| unbuilt(&error))?;
    let credentials = (!is_emulated).then(|| Arc::clone(client.credentials()));
    let deleter = Deleter { transport, bucket_url, signer: Signer::Google { credentials } };
    Ok(Cloud { client: Arc::new(client), lists_in_order: true, deleter: Some(deleter) })
}

/// Uses the first of: an access token, a key file, the login of `gcloud auth application-default`, the machine's account.
fn with_credentials(
    builder: GoogleCloudStorageBuilder,
    variables: &Variables,
    transport: &Transport,
) -> Parsed<GoogleCloudStorageBuilder> {
    let token = variables.first(&["CLOUDSDK_AUTH_ACCESS_TOKEN", "GOOGLE_OAUTH_ACCESS_TOKEN"])?;
    if let Some(token) = ascii("the access token", token)? {
        return Ok(builder.with_bearer_token(token));
    }
    let login = variables.path("CLOUDSDK_CONFIG", GCLOUD_IN_HOME)?;
    let login = login.map(|folder| folder.join("application_default_credentials.json"));
    let login = login.filter(|file| file.exists()).map(|file| file.display().to_string());
    match (variables.get(KEY_FILE)?, login) {
        (Some(path), _) => with_file(builder, &path, transport)
            .map_err(|why| format!("the file that {KEY_FILE} names {why}")),
        (None, Some(path)) => {
            with_file(builder, &path, transport).map_err(|why| format!("{path} {why}"))
        }
        (None, None) => {
            let host = variables.first(&["GCE_METADATA_HOST", "GCE_METADATA_ROOT"])?;
            let host = host.unwrap_or_else(|| "metadata.google.internal".to_owned());
            let ip =
                variables.get("GCE_METADATA_IP")?.unwrap_or_else(|| "169.254.169.254".to_owned());
            Ok(builder.with_credentials(Cache::of(Identity::Machine { host, ip }, transport)))
        }
    }
}

/// The error shows neither the contents nor the path: people put the key itself into the variable.
fn with_file(
    builder: GoogleCloudStorageBuilder,
    path: &str,
    transport: &Transport,
) -> Parsed<GoogleCloudStorageBuilder> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("cannot be read: {error}"))?;
    let text = text.trim_start_matches('\u{feff}');
    let file = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
    let field = |name: &str| Some(file.get(name)?.as_str()?.to_owned());
    match field("type").as_deref() {
        // The crate signs its own tokens with the key, and asks nobody.
        Some("service_account") => Ok(builder.with_service_account_key(text)),
        Some("authorized_user") => {
            let needed = |name| field(name).ok_or(format!("lacks `{name}`"));
            let login = Identity::Login {
                url: field("token_uri").unwrap_or_else(|| TOKEN_SERVICE.to_owned()),
                client: needed("client_id")?,
                secret: needed("client_secret")?,
                refresh_token: needed("refresh_token")?,
            };
            Ok(builder.with_credentials(Cache::of(login, transport)))
        }
        _ => Err("is neither the key of a service account nor the login of a user".to_owned()),
    }
}

/// Who gets the access tokens.
enum Identity {
    Login {
        url: String,
        client: String,
        secret: String,
        refresh_token: String,
    },
    /// The machine's metadata service, by name and by address.
    Machine {
        host: String,
        ip: String,
    },
}

impl Source for Identity {
    type Credential = GcpCredential;

    async fn issue(&self, by: &Transport) -> Answer<Issued<GcpCredential>> {
        let Issued { credential, lifetime } = match self {
            Self::Login { url, client, secret, refresh_token } => {
                let fields = [
                    ("grant_type", "refresh_token"),
                    ("client_id", client),
                    ("client_secret", secret),
                    ("refresh_token", refresh_token),
                ];
                by.oauth(url, &fields).await?
            }
            Self::Machine { host, ip } => {
                let ask = async |host: &str| {
                    let url = format!("http://{host}/{MACHINES_TOKEN}");
                    access_token(&by.ask(Method::GET, &url, [("metadata-flavor", "Google")]).await?)
                };
                match ask(host).await {
                    Ok(issued) => issued,
                    Err(_) => ask(ip).await?,
                }
            }
        };
        Ok(Issued { credential: GcpCredential { bearer: credential }, lifetime })
    }
}
