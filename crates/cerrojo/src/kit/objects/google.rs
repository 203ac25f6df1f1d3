//! Google Cloud Storage, with the credentials that Google's libraries would find.

use std::sync::Arc;

use object_store::gcp::GoogleCloudStorageBuilder;

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    transport::Transport,
    variables::{Variables, ascii},
};
use crate::kit::url::Parsed;

const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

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
        false => with_credentials(builder, variables)?,
    };
    let client = builder.build().map_err(|error| unbuilt(&error))?;
    let credentials = (!is_emulated).then(|| Arc::clone(client.credentials()));
    let deleter = Deleter { transport, bucket_url, signer: Signer::Google { credentials } };
    Ok(Cloud { client: Arc::new(client), lists_in_order: true, deleter: Some(deleter) })
}

/// An access token, a key file, the login of `gcloud auth application-default`, the machine.
fn with_credentials(
    builder: GoogleCloudStorageBuilder,
    variables: &Variables,
) -> Parsed<GoogleCloudStorageBuilder> {
    let token = variables.first(&["CLOUDSDK_AUTH_ACCESS_TOKEN", "GOOGLE_OAUTH_ACCESS_TOKEN"])?;
    if let Some(token) = ascii("the access token", token)? {
        return Ok(builder.with_bearer_token(token));
    }
    let login = variables.path("CLOUDSDK_CONFIG", ".config/gcloud")?;
    let login = login.map(|folder| folder.join("application_default_credentials.json"));
    let login = login.filter(|file| file.exists()).map(|file| file.display().to_string());
    match (variables.get(KEY_FILE)?, login) {
        (Some(path), _) => {
            with_file(builder, &path).map_err(|why| format!("the file that {KEY_FILE} names {why}"))
        }
        (None, Some(path)) => with_file(builder, &path).map_err(|why| format!("{path} {why}")),
        (None, None) => Ok(builder),
    }
}

/// The error shows neither the contents nor the path: people put the key itself into the variable.
fn with_file(builder: GoogleCloudStorageBuilder, path: &str) -> Parsed<GoogleCloudStorageBuilder> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("cannot be read: {error}"))?;
    let text = text.trim_start_matches('\u{feff}');
    let file = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
    match file.get("type").and_then(|kind| kind.as_str()) {
        Some("service_account") => Ok(builder.with_service_account_key(text)),
        Some("authorized_user") => Ok(builder.with_application_credentials(path)),
        _ => Err("is neither the key of a service account nor the login of a user".to_owned()),
    }
}
