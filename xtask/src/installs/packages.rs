//! The `.deb` and the archive of `cargo xtask dist`.

use std::net::TcpListener;

use super::{
    page::Page,
    program::{self, INSTALLED},
    site::{Site, ensure},
};
use crate::{files, process::Outcome, released};

/// Runs the static program in an image that has nothing else but `/etc`, `/proc` and `/dev`.
const IN_EMPTY_IMAGE: &str = r#"
    in_image() {
        unshare --map-root-user --mount sh -ec '
            mkdir -p image/proc image/dev
            mount --rbind /proc image/proc
            mount --rbind /dev image/dev
            PATH=$PATH:/usr/sbin exec chroot image /cerrojo "$@"' sh "$@"
    }
"#;

pub(super) fn checksums() -> Outcome {
    Site::empty()?.with_dist()?.run("sha256sum --strict -c SHA256SUMS")
}

/// The machine stays as it is: apt only plans the installation, and the files are unpacked in the site.
pub(super) fn deb() -> Outcome {
    let (page, site) = (Page::install()?, Site::empty()?.with_dist()?);
    site.run(&format!("{} --simulate", page.line("apt-get install")?))?;
    site.run("dpkg-deb --raw-extract cerrojo_*.deb root && ln -s root/usr .local")?;
    site.run("cd root && md5sum --quiet -c DEBIAN/md5sums")?;
    let mut missing = page.paths();
    ensure(!missing.is_empty(), "docs/install.md lists no file of the package")?;
    missing.retain(|path| !site.path(&format!("root{path}")).is_file());
    ensure(missing.is_empty(), format!("the package lacks {missing:?}"))?;
    check_share(&site, "root/usr/share")?;
    program::check_release(&site)
}

pub(super) fn archive() -> Outcome {
    let site = Site::empty()?.with_dist()?;
    unpack_archive(&site)?;
    let libraries = program::libraries(&site)?;
    ensure(libraries.is_empty(), format!("the static program needs {libraries:?}"))?;
    check_share(&site, "cerrojo-*-linux/share")?;
    program::check_release(&site)?;
    released::shares_locks_in_tests(&site.path(INSTALLED))?;
    files::copy(&site.path(INSTALLED), &site.path("image/cerrojo"))?;
    locks_in_an_empty_image(&site)?;
    finds_a_host_without_modules(&site)
}

pub(super) fn unpack_archive(site: &Site) -> Outcome {
    site.run(Page::install()?.block("tar -xzf")?)
}

/// `man` finds the pages, and bash loads the completions. Those of zsh and fish are at least of the right kind.
fn check_share(site: &Site, share: &str) -> Outcome {
    site.run(&format!(
        r#"cd {share}
        man -M "$PWD/man" --where cerrojo cerrojo-run cerrojo-fence-write
        bash -ec '. bash-completion/completions/cerrojo; complete -p cerrojo'
        grep -q '^#compdef cerrojo' zsh/*/_cerrojo
        grep -q '^complete -c cerrojo' fish/vendor_completions.d/cerrojo.fish"#
    ))
}

/// Only `run` needs `/proc` and `/dev`.
fn locks_in_an_empty_image(site: &Site) -> Outcome {
    let command = "in_image --store local:/locks run report -- /cerrojo --store local:/locks ls";
    site.run("PATH=$PATH:/usr/sbin unshare --map-root-user chroot image /cerrojo --store local:/locks ls")?;
    let held = site.output(&format!("{IN_EMPTY_IMAGE}{command}"))?;
    ensure(held.contains("report"), format!("the command saw no lock: {held:?}"))
}

/// The image's `nsswitch.conf` names only a module that it lacks. The program must still reach a listener by its name.
fn finds_a_host_without_modules(site: &Site) -> Outcome {
    let failed = |error: std::io::Error| format!("the listener: {error}");
    let listener = TcpListener::bind("127.0.0.1:0").map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    files::write(&site.path("image/etc/hosts"), "127.0.0.1 locks.test\n")?;
    files::write(&site.path("image/etc/nsswitch.conf"), "hosts: missing\n")?;
    // Nobody answers, so the command fails. Its connection stays in the listener's queue.
    site.run(&format!("{IN_EMPTY_IMAGE}! in_image --store redis://locks.test:{port} ls"))?;
    listener.set_nonblocking(true).map_err(failed)?;
    listener.accept().map(drop).map_err(|_| "the static program did not find the host".to_owned())
}
