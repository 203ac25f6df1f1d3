//! The variables in which the tools of the clouds and of Kubernetes look for credentials. This is the library's only reader of the environment.

use std::{collections::BTreeMap, path::PathBuf, process::Command};

use crate::{
    net::{typed::QUOTES, url::Parsed},
    system::{ESSENTIAL_VARIABLES, HOME_VARIABLE},
};

/// Has no `Debug`: the values are secrets.
#[derive(Clone)]
pub(crate) struct Variables {
    all: BTreeMap<String, String>,
    are_of_process: bool,
}

impl Variables {
    pub(crate) fn of_process() -> Self {
        #[expect(clippy::disallowed_methods, reason = "the platforms keep their credentials there")]
        let all = std::env::vars_os();
        let all =
            all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self { are_of_process: true, ..Self::of(all) }
    }

    pub(crate) fn of(
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        let all = pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        Self { all, are_of_process: false }
    }

    /// Gives a program these variables and no others. Only the essential ones, such as `PATH`, are those of the process if they
    /// are missing.
    pub(crate) fn give_to(&self, command: &mut Command) {
        if !self.are_of_process {
            #[expect(clippy::disallowed_methods, reason = "the program must be found")]
            let own = |name| Some((name, std::env::var_os(name)?));
            command.env_clear().envs(ESSENTIAL_VARIABLES.iter().filter_map(own)).envs(&self.all);
        }
    }

    /// The first of these variables that is set and not empty.
    pub(crate) fn first(&self, names: &[&str]) -> Parsed<Option<String>> {
        for name in names {
            if let Some(value) = cleaned(name, self.all.get(*name).map_or("", String::as_str))? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    pub(crate) fn get(&self, name: &str) -> Parsed<Option<String>> {
        self.first(&[name])
    }

    pub(crate) fn is_true(&self, name: &str) -> Parsed<bool> {
        Ok(self.get(name)?.is_some_and(|value| value.eq_ignore_ascii_case("true") || value == "1"))
    }

    /// The path in the variable, or else `default` below the home folder.
    pub(crate) fn path(&self, name: &str, default: &str) -> Parsed<Option<PathBuf>> {
        let home = self.get(HOME_VARIABLE)?.map(PathBuf::from);
        Ok(match self.get(name)? {
            Some(path) => match (path.strip_prefix("~/"), home) {
                (Some(below), Some(home)) => Some(home.join(below)),
                _ => Some(path.into()),
            },
            None => home.map(|home| home.join(default)),
        })
    }
}

/// A value without the spaces, line end, byte-order mark and quotes that a file leaves around it. `None` if that is all.
pub(crate) fn cleaned(name: &str, value: &str) -> Parsed<Option<String>> {
    let value = value.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let inside = value.strip_prefix(QUOTES).and_then(|rest| rest.strip_suffix(QUOTES));
    let value = inside.unwrap_or(value);
    match value.contains(char::is_control) {
        true => Err(format!("{name} contains a line break or a control character: remove it")),
        false => Ok(Some(value.to_owned()).filter(|value| !value.is_empty())),
    }
}

/// Checks a value that goes into a request's header. `object_store` would panic on any other character.
pub(crate) fn ascii(name: &str, value: Option<String>) -> Parsed<Option<String>> {
    match value.as_ref().is_none_or(|value| value.bytes().all(|byte| byte.is_ascii_graphic())) {
        true => Ok(value),
        false => {
            Err(format!("{name} contains a space, or a character that is not ASCII: remove it"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_means_what_it_looks_like() {
        for saved in ["key", " key ", "key\r\n", "\u{feff}key", "\"key\"\r", "'key'"] {
            let variables = Variables::of([("EMPTY", "\"\""), ("A", saved)]);
            assert_eq!(variables.first(&["UNSET", "EMPTY", "A"]), Ok(Some("key".to_owned())));
        }
        let error = Variables::of([("A", "se\ncret")]).get("A").unwrap_err();
        assert!(error.starts_with("A contains") && !error.contains("cret"), "{error}");
    }
}
