//! Merges the files of a kubeconfig by kubectl's rules, and finds a context in them.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind::{NotADirectory, NotFound},
    path::{self, Path},
};

use super::document::{self, Fields};
use crate::net::url::Parsed;

/// The first file that has a name, or a current context, wins. Entries of the same name are not mixed.
#[derive(Default)]
pub(super) struct Kubeconfig {
    /// The files that exist, for messages.
    pub(super) files: Vec<String>,
    current: Option<String>,
    contexts: BTreeMap<String, Fields>,
    clusters: BTreeMap<String, Fields>,
    users: BTreeMap<String, Fields>,
}

/// What a context names.
#[derive(Default)]
pub(super) struct Context {
    pub(super) cluster: Option<Fields>,
    pub(super) user: Fields,
    pub(super) namespace: Option<String>,
}

impl Kubeconfig {
    /// Adds a file, unless it is missing.
    pub(super) fn add(&mut self, path: &Path) -> Parsed<()> {
        let shown = path.display().to_string();
        let place = format!("the kubeconfig {shown}");
        let unreadable = |why: &dyn ToString| format!("cannot read {place}: {}", why.to_string());
        let bytes = match fs::read(path) {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(()),
            read => read.map_err(|error| unreadable(&error))?,
        };
        let document = document::parse(&bytes).map_err(|why| unreadable(&why))?;
        // Files are read again later, when the working directory may be another one.
        let path = path::absolute(path).map_err(|error| unreadable(&error))?;
        let file = Fields::of(document, place, path.parent().unwrap_or(&path))?;
        self.current = self.current.take().or(file.text("current-context")?.map(str::to_owned));
        let Self { contexts, clusters, users, .. } = self;
        for (kind, known) in [("context", contexts), ("cluster", clusters), ("user", users)] {
            for (name, entry) in entries(&file, kind)? {
                known.entry(name).or_insert(entry);
            }
        }
        self.files.push(shown);
        Ok(())
    }

    /// The context of this name, or else the current one. It is empty if there is neither.
    ///
    /// kubectl overlooks a cluster or user that is not defined. Here that could put the locks into another cluster.
    pub(super) fn context(&self, name: Option<&str>) -> Parsed<Context> {
        let Some(name) = name.or(self.current.as_deref()) else { return Ok(Context::default()) };
        let context = self.entry("context", &self.contexts, name)?;
        let named = |kind, among| {
            let entry = context.text(kind)?.map(|name| self.entry(kind, among, name)).transpose();
            entry.map_err(|why| format!("{}: {why}", context.place))
        };
        Ok(Context {
            cluster: named("cluster", &self.clusters)?,
            user: named("user", &self.users)?.unwrap_or_default(),
            namespace: context.text("namespace")?.map(str::to_owned),
        })
    }

    fn entry(&self, kind: &str, among: &BTreeMap<String, Fields>, name: &str) -> Parsed<Fields> {
        among.get(name).cloned().ok_or_else(|| {
            let files = self.files.join(", ");
            format!("there is no {kind} `{name}` in {files}: {}", choice_of(kind, among))
        })
    }

    /// Says why no context gives a cluster.
    pub(super) fn lack(&self, chosen: Option<&str>) -> String {
        let files = self.files.join(", ");
        match chosen.or(self.current.as_deref()) {
            Some(name) => format!("the context `{name}` in {files} has no `cluster`"),
            None => format!(
                "there is no `current-context` in {files} (with the option `context`, {})",
                choice_of("context", &self.contexts)
            ),
        }
    }
}

fn choice_of(kind: &str, among: &BTreeMap<String, Fields>) -> String {
    let names: Vec<_> = among.keys().map(|name| format!("`{name}`")).collect();
    match names.is_empty() {
        true => format!("name a {kind} after you have added one"),
        false => format!("name one of {}", names.join(", ")),
    }
}

/// The contexts, clusters or users of one file, by their names.
fn entries(file: &Fields, kind: &str) -> Parsed<BTreeMap<String, Fields>> {
    let mut found = BTreeMap::new();
    for item in file.items(&format!("{kind}s"))? {
        // No context can name an entry without a name.
        let Some(name) = item.text("name")? else { continue };
        let entry = item.inner(kind, format!("the {kind} `{name}` in {}", file.place))?;
        if let Some(first) = found.insert(name.to_owned(), entry) {
            return Err(format!("{} is defined twice: remove or rename one", first.place));
        }
    }
    Ok(found)
}
