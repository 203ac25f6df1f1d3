//! The files that both the `.deb` and the archive install.

use std::{path::Path, process::Command};

use crate::{
    files,
    process::{self, Outcome},
    tree,
};

pub(super) const DOCS: &str = "share/doc/cerrojo";

pub(crate) struct Contents<'a> {
    pub(crate) program: &'a Path,
    /// The licences of all code in the program.
    pub(crate) notices: &'a str,
}

impl Contents<'_> {
    /// Writes `bin` and `share` into `prefix`. Systems differ in the folder of zsh's completions.
    pub(super) fn install(&self, prefix: &Path, zsh_folder: &str) -> Outcome {
        files::copy(self.program, &prefix.join("bin/cerrojo"))?;
        self.man_pages(&prefix.join("share/man/man1"))?;
        self.completions("bash", &prefix.join("share/bash-completion/completions/cerrojo"))?;
        self.completions("fish", &prefix.join("share/fish/vendor_completions.d/cerrojo.fish"))?;
        self.completions("zsh", &prefix.join("share/zsh").join(zsh_folder).join("_cerrojo"))?;
        manual(&prefix.join(DOCS))?;
        examples(&prefix.join(DOCS).join("examples"))?;
        files::write(&prefix.join(DOCS).join("NOTICES.txt"), self.notices)
    }

    fn man_pages(&self, folder: &Path) -> Outcome {
        process::run(Command::new(self.program).args(["man", "--out"]).arg(folder))?;
        process::run(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(folder))
    }

    fn completions(&self, shell: &str, file: &Path) -> Outcome {
        files::write(
            file,
            &process::output(Command::new(self.program).args(["completions", shell]))?,
        )
    }
}

/// Error messages name pages of the manual, so it is installed too.
fn manual(folder: &Path) -> Outcome {
    let pages = tree::texts(&process::root(), &["md", "svg"]).map_err(|error| error.to_string())?;
    let mut manual =
        pages.iter().filter(|(file, _)| file.starts_with("docs/") || !file.contains('/'));
    manual.try_for_each(|(file, text)| files::write(&folder.join(file), text))?;
    let screenshot = "docs/server/page.png";
    files::copy(&process::root().join(screenshot), &folder.join(screenshot))
}

fn examples(folder: &Path) -> Outcome {
    let units = files::list(&process::root().join("packaging/systemd"))?;
    units.iter().try_for_each(|unit| files::copy(unit, &folder.join(files::name(unit))))
}

/// Everybody may read the files, whatever the umask was.
pub(super) fn set_modes(folder: &Path) -> Outcome {
    process::run(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(folder))
}
