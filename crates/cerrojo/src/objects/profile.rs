//! One profile of `~/.aws/config` and `~/.aws/credentials`.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use super::variables::{Variables, cleaned};
use crate::net::url::Parsed;

type Settings = BTreeMap<String, String>;

/// Only the AWS command line can log in with a profile that has one of these.
const LOGINS: &[&str] = &["role_arn", "sso_session", "sso_start_url", "login_session"];

pub(super) struct Profile {
    name: String,
    settings: Settings,
}

impl Profile {
    /// A profile that is asked for by name must exist.
    pub(super) fn load(named: Option<String>, variables: &Variables) -> Parsed<Self> {
        let named = named.or(variables.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"])?);
        let name = named.clone().unwrap_or_else(|| "default".to_owned());
        let config = read(variables.path("AWS_CONFIG_FILE", ".aws/config")?)?;
        let credentials = read(variables.path("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")?)?;
        let sections = [
            section(&config, &["profile", &name]),
            section(&config, &[&name]).filter(|_| name == "default"),
            section(&credentials, &[&name]),
        ];
        if named.is_some() && sections.iter().all(Option::is_none) {
            return Err(format!(
                "there is no profile {name:?} in the AWS config and credentials files"
            ));
        }
        Ok(Self { name, settings: sections.into_iter().flatten().flatten().collect() })
    }

    pub(super) fn get(&self, key: &str) -> Parsed<Option<String>> {
        cleaned(key, self.settings.get(key).map_or("", String::as_str))
    }

    /// The command that prints the credentials of a role or a single sign-on.
    pub(super) fn export_command(&self) -> Option<Vec<String>> {
        let words = ["aws", "configure", "export-credentials", "--profile", &self.name];
        let needs_it = LOGINS.iter().any(|key| self.settings.contains_key(*key));
        needs_it.then(|| words.map(str::to_owned).into())
    }

    pub(super) fn credential_process(&self) -> Option<Vec<String>> {
        let line = self.settings.get("credential_process")?;
        Some(["sh", "-c", line].map(str::to_owned).into())
    }
}

/// A service often runs with a home folder that is not its own. The AWS tools skip such files too.
fn read(path: Option<PathBuf>) -> Parsed<String> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    let Some(path) = path else { return Ok(String::new()) };
    match fs::read(&path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if [NotFound, NotADirectory, PermissionDenied].contains(&error.kind()) => {
            Ok(String::new())
        }
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// The settings under `[WORDS]`, without those that are nested below another setting.
fn section(text: &str, words: &[&str]) -> Option<Settings> {
    let (mut found, mut is_inside, mut parent_indent) = (None::<Settings>, false, None);
    let wanted = words.join(" ");
    for line in text.trim_start_matches('\u{feff}').lines() {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let title =
                title.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" ");
            (is_inside, parent_indent) = (title == wanted, None);
            found = found.or(is_inside.then(Settings::new));
        } else if let (true, Some((key, value))) = (is_inside, line.split_once(['=', ':']))
            && !line.starts_with(['#', ';'])
            && parent_indent.is_none_or(|parent| indent <= parent)
        {
            parent_indent = value.trim().is_empty().then_some(indent);
            found
                .get_or_insert_default()
                .insert(key.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_is_read_as_people_save_it() {
        let text = "\u{feff}[profile a]\r\nregion = one\r\n# region = no\r\ns3 =\r\n  region = no\r\n\
                    KEY=x=y\r\n[ profile  \"b\" ] # the second\r\n  region: two\r\n[empty]";
        let of = |words: &[&str]| section(text, words).map(|found| format!("{found:?}"));
        assert_eq!(of(&["profile", "a"]).unwrap(), r#"{"key": "x=y", "region": "one", "s3": ""}"#);
        assert_eq!(of(&["profile", "b"]).unwrap(), r#"{"region": "two"}"#);
        assert_eq!((of(&["empty"]).unwrap().as_str(), of(&["a"])), ("{}", None));
    }
}
