//! The store's settings, and how they are read from a URL.

use std::{fmt, fs, path::PathBuf, time::Duration};

use hyper::{Uri, header::HeaderValue};

use super::error::HttpError;
use crate::net::{
    tls::Unreadable,
    url::{self, Parsed, Tls, Url, decoded},
};

/// The default time limit. It is below the keeper's own, so that a silent server is given up and the next one is asked.
const CALL_LIMIT: Duration = Duration::from_secs(4);

#[derive(Clone, Debug)]
pub(super) struct Config {
    /// The URL of each server, without a final slash.
    pub(super) servers: Vec<String>,
    pub(super) bearer: Option<Bearer>,
    pub(super) tls: Option<Tls>,
    pub(super) call_limit: Duration,
}

/// Where the bearer token comes from. It is never shown.
#[derive(Clone)]
pub(super) enum Bearer {
    Given(String),
    File(PathBuf),
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bearer")
    }
}

impl Bearer {
    /// The header `Authorization`. A file may have a byte-order mark and a line end.
    pub(super) fn header(&self) -> Result<HeaderValue, HttpError> {
        let text = match self {
            Self::Given(text) => text.clone(),
            Self::File(path) => fs::read_to_string(path).map_err(|e| Unreadable::io(path, e))?,
        };
        let text = text.trim_start_matches('\u{feff}').trim();
        let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let header = HeaderValue::try_from(format!("Bearer {text}")).ok().filter(|_| is_word);
        let wrong = "the bearer token must be one word of ASCII characters";
        let mut header = header.ok_or_else(|| HttpError::Config(wrong.to_owned()))?;
        header.set_sensitive(true);
        Ok(header)
    }
}

/// Reads the settings from a URL. No error repeats the URL, which may contain a bearer token.
pub(super) fn parse(url: &str) -> Parsed<Config> {
    let mut url = Url::parse(url)?;
    let is_encrypted = match url.scheme {
        "http" => false,
        "https" => true,
        scheme => return Err(format!("unknown scheme `{scheme}`: use http or https")),
    };
    let servers = url.hosts.split(',').map(|host| server(&url, host)).collect::<Parsed<_>>()?;
    let options = &mut url.options;
    let config = Config {
        servers,
        bearer: bearer(url.login, options.take("token_file"))?,
        tls: if is_encrypted { Some(options.tls()?) } else { None },
        call_limit: options.call_limit(CALL_LIMIT)?,
    };
    options.nothing_left("token_file, call_limit_ms; with https ca, cert, key")?;
    Ok(config)
}

fn server(url: &Url<'_>, host: &str) -> Parsed<String> {
    url::Address::parse(host, 1)?;
    let server = format!("{}://{host}/{}", url.scheme, url.path);
    match server.parse::<Uri>().is_ok() && !server.contains('#') && !url.path.contains('@') {
        true => Ok(server.trim_end_matches('/').to_owned()),
        false => Err(url.options.wrong_path(url.path, "or the host is not valid in an HTTP URL")),
    }
}

fn bearer(login: Option<&str>, file: Option<String>) -> Parsed<Option<Bearer>> {
    match (login.map(|login| login.split_once(':')), file) {
        (None, Some(file)) if file.is_empty() => {
            Err("`token_file` is empty: name a file".to_owned())
        }
        (None, file) => Ok(file.map(|file| Bearer::File(file.into()))),
        (Some(Some((_, given))), None) => Ok(Some(Bearer::Given(decoded(given)?))),
        (Some(None), _) => Err("write a colon before the bearer token: ://:BEARER@host".to_owned()),
        _ => Err("give the bearer token in the URL or in `token_file`, not both".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_servers_with_one_path() {
        let config = parse("https://:s%2F3@a:7420,[::1]/locks/?call_limit_ms=500").unwrap();
        assert_eq!(config.servers, ["https://a:7420/locks", "https://[::1]/locks"]);
        assert_eq!(config.bearer.unwrap().header().unwrap(), "Bearer s/3");
        assert_eq!(parse("http://a:1/").unwrap().servers, ["http://a:1"]);
    }

    #[test]
    fn a_wrong_url_is_refused_without_its_secret() {
        for url in [
            "http://s3cret@a",
            "http://:s3cret@a?token_file=f",
            "http://:s3cret@a?ca=f",
            "http://:s3cret@",
            "http://a?token_file=",
            "http://:s3cret@a b",
            "http://:12/s3cret@a",
            "http://a:12/s3cret@a",
        ] {
            let why = parse(url).unwrap_err();
            assert!(!why.contains("s3cret"), "{url}: {why}");
        }
        assert!(!format!("{:?}", parse("http://:s3cret@a").unwrap()).contains("s3cret"));
    }

    #[test]
    fn a_bearer_token_is_read_as_people_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            fs::write(file.path(), text).unwrap();
            Bearer::File(file.path().to_owned()).header()
        };
        for text in ["abc", "abc\n", "\u{feff}abc\r\n", " abc \n\n"] {
            assert_eq!(read(text).unwrap(), "Bearer abc");
        }
        for text in ["", "\n", "a b", "abc\ndef"] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }
}
