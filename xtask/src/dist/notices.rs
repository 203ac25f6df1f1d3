//! The licence texts that must go with a built program.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::VERSION;
use crate::{files, process};

/// The prefixes of the names of licence files, in upper case.
const NAMES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Cerrojo's licences, then those of the crates in these folders. Each text stands once, below the crates that have it.
pub(crate) fn of(crates: &BTreeSet<PathBuf>) -> Result<String, String> {
    let mut notices = format!(
        "Cerrojo {VERSION}\n\nCerrojo and Rust's standard library are under the MIT licence or the Apache \
         licence 2.0, at your choice.\nThe licences of the crates that the program was built from follow below.\n"
    );
    for text in texts(&process::root())? {
        notices += &section("Cerrojo", &text);
    }
    Ok(notices + &sections(crates)?)
}

/// The static program also contains the C library.
pub(crate) fn of_glibc() -> Result<String, String> {
    let title = "The GNU C library, https://www.gnu.org/software/libc/\n\
        To link the program with another version of it, run `cargo xtask dist` in Cerrojo's sources.";
    Ok(section(title, &files::read(Path::new("/usr/share/common-licenses/LGPL-2.1"))?))
}

fn sections(crates: &BTreeSet<PathBuf>) -> Result<String, String> {
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for folder in crates {
        for text in texts_or_name(folder)? {
            users.entry(text).or_default().push(files::name(folder));
        }
    }
    Ok(users.iter().map(|(text, names)| section(&names.join("\n"), text)).collect())
}

/// Some crates only name their licence in the manifest.
fn texts_or_name(folder: &Path) -> Result<Vec<String>, String> {
    let texts = texts(folder)?;
    if !texts.is_empty() {
        return Ok(texts);
    }
    let manifest = files::read(&folder.join("Cargo.toml"))?;
    let line = manifest.lines().find(|line| line.starts_with("license = "));
    line.map(|line| vec![line.to_owned()]).ok_or(format!("{} has no licence", folder.display()))
}

fn texts(folder: &Path) -> Result<Vec<String>, String> {
    let is_notice = |file: &&PathBuf| {
        let name = files::name(file).to_uppercase();
        file.is_file() && NAMES.iter().any(|start| name.starts_with(start))
    };
    files::list(folder)?.iter().filter(is_notice).map(|file| files::read(file)).collect()
}

fn section(title: &str, text: &str) -> String {
    let rule = "=".repeat(79);
    format!("\n{rule}\n{title}\n{rule}\n\n{}\n", text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sections_of(files: &[(&str, &str)]) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        files
            .iter()
            .for_each(|(file, text)| files::write(&folder.path().join(file), text).unwrap());
        sections(&files::list(folder.path()).unwrap().into_iter().collect())
    }

    #[test]
    fn a_shared_text_stands_once_below_its_crates() {
        let files =
            [("a-1/LICENSE-MIT", "free"), ("b-2/Licence.md", "free"), ("b-2/lib.rs", "code")];
        assert_eq!(sections_of(&files).unwrap(), section("a-1\nb-2", "free"));
    }

    #[test]
    fn a_crate_without_a_text_must_name_its_licence() {
        let named = sections_of(&[("a-1/Cargo.toml", "[package]\nlicense = \"MIT\"\n")]);
        assert_eq!(named.unwrap(), section("a-1", "license = \"MIT\""));
        let unnamed = sections_of(&[("a-1/Cargo.toml", "[package]\n")]);
        assert!(unnamed.unwrap_err().ends_with("a-1 has no licence"));
    }
}
