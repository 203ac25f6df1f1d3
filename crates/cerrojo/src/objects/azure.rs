//! Azure Blob Storage, with the account and credentials that the Azure command line and libraries would find.

use std::sync::Arc;

use hyper::Method;
use object_store::azure::{AzureConfigKey as Key, AzureCredential, MicrosoftAzureBuilder};

use super::{
    address::{Address, checked_endpoint},
    cloud::{Cloud, Deleter, Signer, no_retries, unbuilt},
    credentials::{Cache, Call, Issued, Program, Source, access_token, form, token_in},
    transport::Transport,
};
use crate::{
    net::{request::Answer, url::Parsed, variables::Variables},
    system::AZURE_CLI,
};

/// What the crate calls a credential that never changes, its field in a connection string, and its variables.
const KEYS: &[(Key, &str, &[&str])] = &[
    (Key::AccessKey, "AccountKey", &["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]),
    (Key::SasKey, "SharedAccessSignature", &["AZURE_STORAGE_SAS_TOKEN"]),
];
const RESOURCE: &str = "https://storage.azure.com";
const SCOPE: &str = "https://storage.azure.com/.default";
const ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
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
    // A connection string is ignored if the URL names another account.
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
    let builder = match key_in(&string, variables)? {
        Some((key, value)) => builder.with_config(key, value),
        None => builder.with_credentials(Cache::of(Identity::find(variables)?, &transport)),
    };
    let client = builder
        .build()
        .map_err(|error| format!("the credentials are wrong: {}", unbuilt(&error)))?;
    let signer = Signer::Azure { credentials: Arc::clone(client.credentials()), account };
    let deleter = Some(Deleter { transport, bucket_url, signer });
    Ok(Cloud { client: Arc::new(client), lists_in_order: true, deleter })
}

/// The connection string comes before the variables.
fn key_in(string: &ConnectionString, variables: &Variables) -> Parsed<Option<(Key, String)>> {
    let mut found = KEYS.iter().find_map(|(key, field, _)| Some((*key, string.field(field)?)));
    for (key, _, names) in KEYS {
        found = found.or(variables.first(names)?.map(|value| (*key, value)));
    }
    Ok(found)
}

/// Who gets the access tokens.
enum Identity {
    Application {
        url: String,
        client: String,
        proof: Proof,
    },
    /// The user of `az login`.
    Login(Program),
    Machine {
        url: String,
        secret: Option<String>,
    },
}

enum Proof {
    Secret(String),
    TokenFile(String),
}

impl Identity {
    fn find(variables: &Variables) -> Parsed<Self> {
        let url_in = |name, default: &str| {
            Parsed::Ok(
                variables.get(name)?.as_deref().unwrap_or(default).trim_end_matches('/').to_owned(),
            )
        };
        let client = variables.get("AZURE_CLIENT_ID")?;
        let secret = variables.get("AZURE_CLIENT_SECRET")?.map(Proof::Secret);
        if let Some(proof) = secret.or(variables.get(TOKEN_FILE)?.map(Proof::TokenFile)) {
            let (client, tenant) = client.zip(variables.get("AZURE_TENANT_ID")?).ok_or(format!(
                "AZURE_CLIENT_SECRET and {TOKEN_FILE} need both AZURE_CLIENT_ID and AZURE_TENANT_ID"
            ))?;
            let host = url_in("AZURE_AUTHORITY_HOST", "https://login.microsoftonline.com")?;
            let url = format!("{host}/{tenant}/oauth2/v2.0/token");
            return Ok(Self::Application { url, client, proof });
        }
        let login = variables.path("AZURE_CONFIG_DIR", ".azure")?;
        if login.is_some_and(|folder| folder.join("azureProfile.json").exists()) {
            let words =
                [AZURE_CLI, "account", "get-access-token", "--output", "json", "--scope", SCOPE];
            let call = Call::Words(words.map(str::to_owned).into());
            return Ok(Self::Login(Program { call, variables: variables.clone() }));
        }
        let url =
            url_in("IDENTITY_ENDPOINT", "http://169.254.169.254/metadata/identity/oauth2/token")?;
        let mut query = vec![("api-version", "2019-08-01"), ("resource", RESOURCE)];
        query.extend(client.as_deref().map(|client| ("client_id", client)));
        let url = format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, form(&query));
        Ok(Self::Machine { url, secret: variables.get("IDENTITY_HEADER")? })
    }
}

impl Source for Identity {
    type Credential = AzureCredential;

    async fn issue(&self, by: &Transport) -> Answer<Issued<AzureCredential>> {
        let Issued { credential, lifetime } = match self {
            Self::Application { url, client, proof } => {
                let mut fields = vec![
                    ("client_id", &**client),
                    ("scope", SCOPE),
                    ("grant_type", "client_credentials"),
                ];
                let token;
                match proof {
                    Proof::Secret(secret) => fields.push(("client_secret", secret)),
                    Proof::TokenFile(path) => {
                        token = token_in(path, TOKEN_FILE)?;
                        fields.extend([
                            ("client_assertion_type", ASSERTION),
                            ("client_assertion", &token),
                        ]);
                    }
                }
                by.oauth(url, &fields).await?
            }
            Self::Login(program) => program.run(access_token).await?,
            Self::Machine { url, secret } => {
                let secret = secret.as_deref().map(|secret| ("x-identity-header", secret));
                access_token(
                    &by.ask(Method::GET, url, secret.into_iter().chain([("metadata", "true")]))
                        .await?,
                )?
            }
        };
        Ok(Issued { credential: AzureCredential::BearerToken(credential), lifetime })
    }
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
