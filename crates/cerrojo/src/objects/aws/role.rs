//! The sources of AWS credentials that expire.

use hyper::Method;
use object_store::aws::AwsCredential;
use serde_json::Value;

use crate::objects::{
    credentials::{Issued, Source},
    error::Answer,
    issuer::{Program, for_a_header, form, time_until, token_in, unreadable},
    transport::Transport,
    variables::cleaned,
};

pub(super) enum Role {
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
