//! The folder that a `local:` URL names.

use std::path::PathBuf;

use crate::{Error, ErrorKind, Result, net::typed};

/// The folder that a URL names after `local:`.
///
/// There is no default. The XDG folder depends on the environment, which only the command line reads.
pub(super) fn folder_of(path: &str) -> Result<PathBuf> {
    match wrong(path) {
        Some(why) => Err(Error::new(ErrorKind::Invalid, format!("local: {why}"))),
        None => Ok(PathBuf::from(path)),
    }
}

/// Finds mistakes that would name an unintended folder, or a different one in each process.
fn wrong(path: &str) -> Option<String> {
    if path.is_empty() {
        return Some("needs a folder, as in local:/var/lib/app/locks".to_owned());
    }
    if is_for_a_shell(path) {
        return Some(format!(
            "~ and $ are not expanded in {path:?}: use an absolute path, as in local:/var/lib/app/locks"
        ));
    }
    if let Err(why) = typed::plain(path) {
        return Some(format!("invalid folder {path:?}: {why}"));
    }
    if path.ends_with(typed::QUOTES) {
        return Some(format!("the folder {path:?} ends with a quote: remove the quote"));
    }
    let meant = std::path::absolute(path).ok().filter(|_| !path.starts_with('/'))?;
    let meant = meant.display();
    Some(format!(
        "{path:?} depends on the working directory: use an absolute path, here local:{meant}"
    ))
}

fn is_for_a_shell(path: &str) -> bool {
    path.starts_with('~') || path.split('/').any(|part| part == "~") || typed::is_for_a_shell(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_nobody_means_is_refused_with_the_reason() {
        for (path, wanted) in [
            ("", "needs a folder"),
            ("locks", "depends on the working directory"),
            ("./locks", "depends on the working directory"),
            ("~/locks", "not expanded"),
            ("~ann/locks", "not expanded"),
            ("//~/locks", "not expanded"),
            ("$HOME/locks", "not expanded"),
            ("/srv/${APP}/locks", "not expanded"),
            ("\"/srv/locks\"", "quote"),
            ("/srv/locks\"", "quote"),
            ("/srv/locks\r", "line break"),
            ("/srv/locks\n", "line break"),
            ("/srv/locks ", "space"),
            (" /srv/locks", "space"),
            ("/srv/\u{feff}locks", "byte-order mark"),
        ] {
            let error = folder_of(path).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid);
            assert!(error.to_string().contains(wanted), "{path:?}: {error}");
        }
        let here = std::path::absolute("locks").unwrap();
        assert!(folder_of("locks").unwrap_err().to_string().contains(here.to_str().unwrap()));
    }

    #[test]
    fn any_other_whole_path_is_taken_as_it_is() {
        for path in ["/srv/my locks", "///srv/locks/", "/srv/100%/a$/b~", "/srv/\u{e9}'s"] {
            assert_eq!(folder_of(path).unwrap(), PathBuf::from(path));
        }
    }
}
