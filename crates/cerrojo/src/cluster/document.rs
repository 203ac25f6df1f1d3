//! Reads a kubeconfig's YAML or JSON, and its fields. An error says where the mistake is, but never shows a value.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::{Map, Value};
use yaml_rust2::{Yaml, YamlLoader};

use crate::net::url::Parsed;

/// A longer path is not shown in a message. It may be a key or a token that was pasted into the wrong field.
const SHOWN_PATH_BYTES_MAX: usize = 160;

/// The first document of a file. An empty file gives `null`.
pub(super) fn parse(bytes: &[u8]) -> Parsed<Value> {
    let text = match bytes {
        // Windows PowerShell saves `kubectl config view > FILE` as UTF-16.
        [0xff, 0xfe, rest @ ..] => {
            let units = rest.as_chunks().0.iter().copied().map(u16::from_le_bytes);
            char::decode_utf16(units).collect::<Result<String, _>>().ok()
        }
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let text = text.ok_or("it is not UTF-8: save it in that encoding")?;
    let text = text.trim_start_matches('\u{feff}');
    // YAML lacks some escapes of JSON.
    if let Ok(json) = serde_json::from_str(text) {
        return Ok(json);
    }
    // The parser's own message may quote the file.
    let documents = YamlLoader::load_from_str(text).map_err(|error| {
        let (line, column) = (error.marker().line(), error.marker().col() + 1);
        match error.info().ends_with("duplicated key in mapping") {
            true => format!("a field stands twice, at or before line {line}: remove one"),
            false => format!(
                "it is not valid YAML at line {line}, column {column}: check the indentation and the quotes"
            ),
        }
    })?;
    Ok(documents.first().map(json_of).unwrap_or_default())
}

fn json_of(yaml: &Yaml) -> Value {
    match yaml {
        Yaml::String(text) => text.as_str().into(),
        Yaml::Boolean(flag) => (*flag).into(),
        Yaml::Integer(number) => (*number).into(),
        Yaml::Real(text) => text.parse().map_or_else(|_| text.as_str().into(), Value::Number),
        Yaml::Array(items) => items.iter().map(json_of).collect(),
        Yaml::Hash(fields) => {
            let fields = fields.iter();
            let fields = fields.filter_map(|(name, it)| Some((name.as_str()?.into(), json_of(it))));
            with_merged(fields.collect()).into()
        }
        Yaml::Null | Yaml::Alias(_) | Yaml::BadValue => Value::Null,
    }
}

/// Applies YAML's merge key, `<<: *anchor`. A mapping's own fields win, and then the earlier anchors.
fn with_merged(mut fields: Map<String, Value>) -> Map<String, Value> {
    let merged = match fields.remove("<<") {
        Some(Value::Array(several)) => several,
        one => Vec::from_iter(one),
    };
    for (name, value) in merged.iter().filter_map(Value::as_object).flatten() {
        fields.entry(name).or_insert_with(|| value.clone());
    }
    fields
}

/// A mapping in a file. A field that is `null` or empty counts as missing.
#[derive(Clone, Default)]
pub(super) struct Fields {
    values: Map<String, Value>,
    /// For messages, such as "the user `ann` in /home/ann/.kube/config".
    pub(super) place: String,
    /// Where relative paths start.
    folder: PathBuf,
}

impl Fields {
    pub(super) fn of(value: Value, place: String, folder: &Path) -> Parsed<Self> {
        let values = match value {
            Value::Object(values) => values,
            Value::Null => Map::new(),
            _ => return Err(format!("{place} must consist of fields, such as `name: value`")),
        };
        Ok(Self { values, place, folder: folder.to_owned() })
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(name).filter(|value| !value.is_null() && *value != "")
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// Names a field in a message.
    pub(super) fn field(&self, name: &str) -> String {
        format!("`{name}` of {}", self.place)
    }

    pub(super) fn text(&self, name: &str) -> Parsed<Option<&str>> {
        let wrong = || format!("{} must be text: put it in quotes", self.field(name));
        self.get(name).map(|value| value.as_str().ok_or_else(wrong)).transpose()
    }

    pub(super) fn required(&self, name: &str) -> Parsed<&str> {
        self.text(name)?.ok_or_else(|| format!("{} has no `{name}`: add it", self.place))
    }

    pub(super) fn path(&self, name: &str) -> Parsed<Option<PathBuf>> {
        Ok(self.text(name)?.map(|path| self.folder.join(path)))
    }

    /// kubectl reads YAML 1.1, which has more words for a flag.
    pub(super) fn flag(&self, name: &str) -> Parsed<bool> {
        let Some(value) = self.get(name) else { return Ok(false) };
        match (value.as_bool(), value.as_str().map(str::to_ascii_lowercase).as_deref()) {
            (Some(flag), _) => Ok(flag),
            (_, Some("true" | "yes" | "y" | "on")) => Ok(true),
            (_, Some("false" | "no" | "n" | "off")) => Ok(false),
            _ => Err(format!("{} must be true or false", self.field(name))),
        }
    }

    fn list(&self, name: &str) -> Parsed<&[Value]> {
        match self.get(name) {
            None => Ok(&[]),
            Some(Value::Array(items)) => Ok(items),
            Some(_) => Err(format!("{} must be a list", self.field(name))),
        }
    }

    pub(super) fn texts(&self, name: &str) -> Parsed<Vec<&str>> {
        let wrong = || format!("each item in {} must be text: put it in quotes", self.field(name));
        self.list(name)?.iter().map(|item| item.as_str().ok_or_else(wrong)).collect()
    }

    /// The mapping in a field. Messages call it `place`.
    pub(super) fn inner(&self, name: &str, place: String) -> Parsed<Self> {
        Self::of(self.get(name).cloned().unwrap_or_default(), place, &self.folder)
    }

    /// The mappings in a list.
    pub(super) fn items(&self, name: &str) -> Parsed<Vec<Self>> {
        let item = |(value, number): (&Value, usize)| {
            Self::of(value.clone(), format!("item {number} in {}", self.field(name)), &self.folder)
        };
        self.list(name)?.iter().zip(1..).map(item).collect()
    }
}

/// Reads the file that the field `origin` names.
pub(super) fn read_file(path: &Path, origin: &str) -> Parsed<Vec<u8>> {
    fs::read(path).map_err(|error| match path.as_os_str().len() <= SHOWN_PATH_BYTES_MAX {
        true => format!("cannot read {}, which is {origin}: {error}", path.display()),
        false => format!("cannot read the file in {origin}: {error}"),
    })
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    pub(in crate::cluster) fn fields(yaml: &str) -> Fields {
        Fields::of(parse(yaml.as_bytes()).unwrap(), "the test".to_owned(), Path::new("folder"))
            .unwrap()
    }

    #[test]
    fn a_file_means_the_same_however_it_was_saved() {
        let plain = "user:\n  token: t\n  env: null\n";
        let utf16 = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = [
            plain,
            "\u{feff}user:\r\n  token: t\r\n  env:\r\n",
            "# Mine\n---\nuser: {token: 't', env: ~} # still mine\n---\nuser: 2",
            "user:\n  <<: [&a {token: t, env: 1}, {token: u}, *a]\n  env: null",
            "user:\n  token: >-\n    t\n  env:",
            "\u{feff}{\r\n\t\"user\":\t{\"token\":\"\\u0074\",\"env\":null}\r\n}",
        ];
        for saved in texts.map(Vec::from).into_iter().chain([utf16]) {
            assert_eq!(parse(&saved), Ok(json!({"user": {"token": "t", "env": null}})));
        }
        assert_eq!(parse(b"# Nothing\n"), Ok(Value::Null));
    }

    #[test]
    fn an_error_names_the_place_and_shows_no_value() {
        for broken in ["a: 1\ntoken: \"hush", "hush: 1\nhush: 2", "a: 1\ntoken: hush: x"] {
            let error = parse(broken.as_bytes()).unwrap_err();
            assert!(error.contains("line 2") && !error.contains("hush"), "{error}");
        }
        let fields = fields("{token: 4711, flag: hush, args: [4711], env: [hush]}");
        let errors = [
            fields.text("token").err(),
            fields.flag("flag").err(),
            fields.texts("args").err(),
            fields.texts("flag").err(),
            fields.items("env").err(),
        ];
        for error in errors.map(Option::unwrap) {
            assert!(error.contains("` of the test must"), "{error}");
            assert!(!error.contains("hush") && !error.contains("4711"), "{error}");
        }
    }
}
