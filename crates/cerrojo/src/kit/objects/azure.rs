//! Azure Blob Storage, with the account and credentials that the Azure command line and libraries would find.

use std::sync::Arc;

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    transport::Transport,
    variables::Variables,
};
use crate::kit::url::Parsed;

/// What the crate calls a credential, its field in a connection string, and its variables.
const CREDENTIALS: &[(Key, &str, &[&str])] = &[
    (Key::AccessKey, "AccountKey", &["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]),
    (Key::SasKey, "SharedAccessSignature", &["AZURE_STORAGE_SAS_TOKEN"]),
    (Key::ClientSecret, "", &["AZURE_CLIENT_SECRET"]),
    (Key::FederatedTokenFile, "", &["AZURE_FEDERATED_TOKEN_FILE"]),
];
/// What some credentials need beside themselves.
const DETAILS: &[(Key, &str)] = &[
    (Key::MsiEndpoint, "IDENTITY_ENDPOINT"),
    (Key::ClientId, "AZURE_CLIENT_ID"),
    (Key::AuthorityId, "AZURE_TENANT_ID"),
    (Key::AuthorityHost, "AZURE_AUTHORITY_HOST"),
];
const NO_ACCOUNT: &str = "no storage account is named: set AZURE_STORAGE_ACCOUNT or \
     AZURE_STORAGE_CONNECTION_STRING, or add `?account=NAME`";

/// `AZURE_STORAGE_CONNECTION_STRING`: `Field=value;Field=value`.
struct ConnectionString(String);

impl ConnectionString {
    fn field(&self, name: &str) -> Option<String> {
        let mut fields = self.0.split(';').filter_map(|field| field.split_once('='));
        let found = fields.find(|(field, _)| field.trim().eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.trim().to_owned())
    }

    /// A string with a signature names the account only in its endpoint.
    fn account(&self) -> Option<String> {
        let in_endpoint = || {
            let endpoint = self.field("BlobEndpoint")?;
            Some(endpoint.split_once("://")?.1.split_once(".blob.")?.0.to_owned())
        };
        self.field("AccountName").or_else(in_endpoint)
    }
}

pub(super) fn open(address: &mut Address, variables: &Variables) -> Parsed<Cloud> {
    let named = address.option("account")?;
    let string = variables.get("AZURE_STORAGE_CONNECTION_STRING")?.map(ConnectionString);
    // The string of another account must not lead there.
    let string = string.filter(|string| {
        named.as_ref().zip(string.account()).is_none_or(|(one, other)| *one == other)
    });
    let string = string.unwrap_or(ConnectionString(String::new()));
    if string.field("UseDevelopmentStorage").is_some() {
        return Err(
            "write out the emulator's connection string: AccountName, AccountKey and BlobEndpoint"
                .to_owned(),
        );
    }
    let in_variable = variables.first(&["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"])?;
    let account = named.or(string.account()).or(in_variable).ok_or(NO_ACCOUNT)?;
    if !account.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Err("the name of a storage account has only letters and digits".to_owned());
    }
    let suffix = string.field("EndpointSuffix").unwrap_or_else(|| "core.windows.net".to_owned());
    let endpoint = address.option("endpoint")?.or(string.field("BlobEndpoint"));
    let endpoint = endpoint.or(variables.get("AZURE_STORAGE_SERVICE_ENDPOINT")?);
    let endpoint =
        checked_endpoint(&endpoint.unwrap_or(format!("https://{account}.blob.{suffix}")))?;
    let bucket_url = format!("{endpoint}/{}", address.bucket);
    let transport = Transport::new(&bucket_url, address.option("ca")?.map(Into::into), variables)?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&account)
        .with_container_name(&address.bucket)
        .with_endpoint(endpoint)
        .with_retry(no_retries())
        .with_http_connector(transport.clone());
    let client = with_credentials(builder, &string, variables)?.build();
    let client =
        client.map_err(|error| format!("the credentials are wrong: {}", unbuilt(&error)))?;
    let signer = Signer::Azure { credentials: Arc::clone(client.credentials()), account };
    let deleter = Some(Deleter { transport, bucket_url, signer });
    Ok(Cloud { client: Arc::new(client), lists_in_order: true, deleter })
}

/// The connection string, variables, the login of `az login`, the machine.
fn with_credentials(
    mut builder: MicrosoftAzureBuilder,
    string: &ConnectionString,
    variables: &Variables,
) -> Parsed<MicrosoftAzureBuilder> {
    for (key, name) in DETAILS {
        if let Some(value) = variables.get(name)? {
            builder = builder.with_config(*key, value.trim_end_matches('/'));
        }
    }
    let mut found =
        CREDENTIALS.iter().find_map(|(key, field, _)| Some((*key, string.field(field)?)));
    for (key, _, names) in CREDENTIALS {
        found = found.or(variables.first(names)?.map(|value| (*key, value)));
    }
    let login = variables.path("AZURE_CONFIG_DIR", ".azure")?;
    Ok(match found {
        Some((key, value)) => builder.with_config(key, value),
        None => builder
            .with_use_azure_cli(login.is_some_and(|it| it.join("azureProfile.json").exists())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_string_names_its_account() {
        let string = ConnectionString("accountname=a; AccountKey=k==;".to_owned());
        assert_eq!(
            (string.account().unwrap(), string.field("AccountKey").unwrap()),
            ("a".into(), "k==".into())
        );
        let signed = ConnectionString("BlobEndpoint=https://b.blob.core.windows.net/".to_owned());
        assert_eq!(signed.account().unwrap(), "b");
    }
}
