//! Google Cloud Storage, with the credentials that Google's libraries would find.

use std::sync::Arc;

use object_store::gcp::GoogleCloudStorageBuilder;

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    transport::Transport,
    variables::Variables,
};
use crate::kit::url::Parsed;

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
    if let Some(token) =
        variables.first(&["CLOUDSDK_AUTH_ACCESS_TOKEN", "GOOGLE_OAUTH_ACCESS_TOKEN"])?
    {
        return Ok(builder.with_bearer_token(token));
    }
    let login = variables.path("CLOUDSDK_CONFIG", ".config/gcloud")?;
    let login = login.map(|folder| folder.join("application_default_credentials.json"));
    let login = login.filter(|file| file.exists()).map(|file| file.display().to_string());
    let file = variables.get("GOOGLE_APPLICATION_CREDENTIALS")?.or(login);
    Ok(file.into_iter().fold(builder, GoogleCloudStorageBuilder::with_application_credentials))
}
