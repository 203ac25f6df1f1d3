//! A user of a kubeconfig: where its credential comes from, when that is read again, and whom it impersonates.

use std::{path::PathBuf, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    credential::{Credential, authorization, bearer},
    document::{Fields, read_file},
    plugin::Plugin,
    server::Server,
    tls::{Pem, certified_key},
};
use crate::{
    clock::Instant,
    net::{
        credentials::Cache,
        request::{Answer, Cause},
        url::Parsed,
        variables::Variables,
    },
    runtime::mutex::Mutex,
};

/// How long the content of a file is used. The kubelet replaces a pod's token at least two minutes before its end.
const REREAD_AFTER: Duration = Duration::from_secs(60);

pub(super) struct User {
    /// The headers that make the server act for somebody else.
    pub(super) impersonation: HeaderMap,
    source: Source,
}

enum Source {
    Stored(Box<Stored>, Mutex<Kept>),
    Plugin(Cache<Plugin>),
}

/// Credentials that stand in the kubeconfig, or in files that it names.
#[derive(Default)]
struct Stored {
    authorization: Option<HeaderValue>,
    /// The path, and its field for messages. This comes before `authorization`.
    token_file: Option<(PathBuf, String)>,
    certificate_and_key: Option<(Pem, Pem)>,
}

struct Kept {
    credential: Arc<Credential>,
    due_at: Instant,
}

impl User {
    pub(super) fn of(user: &Fields, server: &Server, variables: &Variables) -> Parsed<Self> {
        let impersonation = impersonation(user)?;
        let (stored, has_plugin) = (Stored::of(user)?, user.get("exec").is_some());
        let source = if !server.is_private() {
            if has_plugin || !stored.is_empty() {
                tell!(warn, server = %server.url, "credentials are not sent over http://: use https://");
            }
            Source::stored(Stored::default())?
        } else if user.get("auth-provider").is_some() {
            return Err(format!(
                "{} is not supported: replace it with an exec plugin, such as kubelogin or \
                 gke-gcloud-auth-plugin",
                user.field("auth-provider")
            ));
        } else if has_plugin && stored.is_empty() {
            // As in kubectl, any other credential comes before the plugin.
            let exec = user.inner("exec", user.field("exec"))?;
            Source::Plugin(Cache::of(Plugin::of(&exec, server, variables)?))
        } else {
            Source::stored(stored)?
        };
        Ok(Self { impersonation, source })
    }

    /// Waits only for a plugin, and only if there is no valid credential.
    pub(super) async fn credential(&self) -> Answer<Arc<Credential>> {
        match &self.source {
            Source::Stored(stored, kept) => Ok(kept.lock().current(stored)),
            Source::Plugin(cache) => cache.credential().await.map_err(|mut error| {
                if error.cause != Cause::Invalid {
                    error.cause = Cause::Unreachable;
                }
                error
            }),
        }
    }

    /// The next credential comes from the files or the plugin, unless the refused one has been replaced already.
    pub(super) fn discard(&self, refused: &Arc<Credential>) {
        match &self.source {
            Source::Stored(..) => self.reread_files(),
            Source::Plugin(cache) => cache.discard(refused),
        }
    }

    /// The next credential has what the files have then.
    pub(super) fn reread_files(&self) {
        if let Source::Stored(_, kept) = &self.source {
            kept.lock().due_at = Instant::now();
        }
    }
}

impl Source {
    fn stored(stored: Stored) -> Parsed<Self> {
        let credential = Arc::new(match stored.token_in_file() {
            // As in kubectl, `token` serves until the file can be read.
            Err(_) if stored.authorization.is_some() => stored.with_token(None)?,
            token => stored.with_token(token?)?,
        });
        let kept = Kept { credential, due_at: Instant::now() + REREAD_AFTER };
        Ok(Self::Stored(Box::new(stored), Mutex::new(kept)))
    }
}

impl Kept {
    fn current(&mut self, stored: &Stored) -> Arc<Credential> {
        let now = Instant::now();
        if now >= self.due_at {
            self.due_at = now + REREAD_AFTER;
            match stored.token_in_file().and_then(|token| stored.with_token(token)) {
                Ok(credential) => self.credential = Arc::new(credential),
                // The files may be half replaced, and the old credential may still be valid.
                Err(error) => tell!(warn, %error, "the credentials were not read again"),
            }
        }
        Arc::clone(&self.credential)
    }
}

impl Stored {
    fn of(user: &Fields) -> Parsed<Self> {
        let place = &user.place;
        let token_file = user.path("tokenFile")?.map(|path| (path, user.field("tokenFile")));
        let token = user.text("token")?.map(|it| bearer(it, &user.field("token"))).transpose()?;
        let authorization = match (user.text("username")?, user.text("password")?) {
            (None, None) => token,
            _ if token.is_some() || token_file.is_some() => {
                return Err(format!("{place} has both a token and a password: remove one"));
            }
            (name, password) => {
                let login = [name, password].map(Option::unwrap_or_default).join(":");
                Some(authorization("Basic", &BASE64_STANDARD.encode(login))?)
            }
        };
        let certificate_and_key = match Pem::in_field(user, "client-certificate")? {
            None => None,
            Some(certificate) => {
                let missing = || format!("{place} has a certificate but no `client-key`: add it");
                Some((certificate, Pem::in_field(user, "client-key")?.ok_or_else(missing)?))
            }
        };
        Ok(Self { authorization, token_file, certificate_and_key })
    }

    fn is_empty(&self) -> bool {
        self.authorization.is_none()
            && self.token_file.is_none()
            && self.certificate_and_key.is_none()
    }

    fn token_in_file(&self) -> Parsed<Option<HeaderValue>> {
        let Some((path, origin)) = &self.token_file else { return Ok(None) };
        let token = read_file(path, origin)?;
        bearer(&String::from_utf8_lossy(&token), &format!("the file in {origin}")).map(Some)
    }

    /// Reads the certificate, and adds the token of the file if there is one.
    fn with_token(&self, in_file: Option<HeaderValue>) -> Parsed<Credential> {
        let authorization = in_file.or_else(|| self.authorization.clone());
        let pair = self.certificate_and_key.as_ref();
        let certificate = pair.map(|(certificate, key)| certified_key(certificate, key));
        Ok(Credential { authorization, certificate: certificate.transpose()? })
    }
}

fn impersonation(user: &Fields) -> Parsed<HeaderMap> {
    let mut headers = HeaderMap::new();
    let mut add = |field: &str, header: &str, values: Vec<&str>| {
        let wrong = || format!("{} cannot stand in an HTTP header", user.field(field));
        let name = HeaderName::try_from(format!("impersonate-{header}")).map_err(|_| wrong())?;
        values.into_iter().try_for_each(|value| {
            headers.append(&name, HeaderValue::from_str(value).map_err(|_| wrong())?);
            Parsed::Ok(())
        })
    };
    add("as", "user", Vec::from_iter(user.text("as")?))?;
    add("as-uid", "uid", Vec::from_iter(user.text("as-uid")?))?;
    add("as-groups", "group", user.texts("as-groups")?)?;
    let extra = user.inner("as-user-extra", user.field("as-user-extra"))?;
    for key in extra.names() {
        let header = format!("extra-{}", utf8_percent_encode(key, NON_ALPHANUMERIC));
        add("as-user-extra", &header, extra.texts(key)?)?;
    }
    match headers.is_empty() || headers.contains_key("impersonate-user") {
        true => Ok(headers),
        false => Err(format!("{} impersonates, but names no user: add `as`", user.place)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{clock, cluster::document::tests::fields};

    fn user_at(server: &str, yaml: &str) -> Parsed<User> {
        let (user, variables) = (fields(yaml), Variables::of([("A", "")]));
        User::of(&user, &Server::of(&fields(""), Some(server), &user, &variables)?, &variables)
    }

    async fn header_of(user: &User) -> String {
        let header = user.credential().await.unwrap().authorization.clone();
        header.map(|header| header.to_str().unwrap().to_owned()).unwrap_or_default()
    }

    #[tokio::test]
    async fn credentials_are_chosen_as_kubectl_does_and_never_cross_a_network_in_the_clear() {
        for (server, yaml, wanted) in [
            ("https://api", "token: \"t\\n\"", "Bearer t"),
            ("https://api", "{username: ann, password: pw}", "Basic YW5uOnB3"),
            ("https://api", "{token: t, tokenFile: missing}", "Bearer t"),
            ("https://api", "{token: t, exec: {command: missing}}", "Bearer t"),
            ("https://api", "{token: '', exec: null, auth-provider: null}", ""),
            ("http://[::1]:8001", "token: t", "Bearer t"),
            ("http://api", "token: t", ""),
            ("http://api", "exec: {command: missing}", ""),
        ] {
            assert_eq!(header_of(&user_at(server, yaml).unwrap()).await, wanted, "{yaml}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_file_is_read_again_after_a_minute_or_a_refusal() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        fs::write(&path, "\u{feff}one\r\n").unwrap();
        let yaml = format!("{{token: unused, tokenFile: '{}'}}", path.display());
        let user = user_at("https://api", &yaml).unwrap();
        fs::write(&path, "two").unwrap();
        assert_eq!(header_of(&user).await, "Bearer one");
        clock::sleep(REREAD_AFTER).await;
        assert_eq!(header_of(&user).await, "Bearer two");
        fs::write(&path, "three").unwrap();
        user.discard(&user.credential().await.unwrap());
        assert_eq!(header_of(&user).await, "Bearer three");
        fs::write(&path, "").unwrap();
        user.reread_files();
        assert_eq!(header_of(&user).await, "Bearer three");
    }

    #[test]
    fn impersonation_becomes_headers() {
        let yaml = "{as: ann, as-uid: '7', as-groups: [a, b], as-user-extra: {x/y: [c]}}";
        let headers = user_at("http://api", yaml).unwrap().impersonation;
        let shown = |(name, value)| format!("{name}={value:?}").replace("impersonate-", "");
        let headers: Vec<_> = headers.iter().map(shown).collect();
        assert_eq!(headers.join(" "), r#"user="ann" uid="7" group="a" group="b" extra-x%2fy="c""#);
    }

    #[test]
    fn a_wrong_user_is_refused_without_showing_a_secret() {
        for (yaml, wanted) in [
            ("auth-provider: {name: oidc, config: {id-token: hush}}", "exec plugin"),
            ("{token: hush, password: hush}", "has both"),
            ("token: Bearer hush", "`token` of the test contains a space"),
            ("tokenFile: missing", "`tokenFile` of the test"),
            ("client-certificate-data: hush", "no `client-key`"),
            ("as-groups: [a]", "add `as`"),
        ] {
            let error = user_at("https://api", yaml).err().unwrap();
            assert!(error.contains(wanted) && !error.contains("hush"), "{error}");
        }
    }
}
