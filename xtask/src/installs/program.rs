//! `cargo install`, and what holds for every installed program.

use super::{
    page::Page,
    site::{self, Site, ensure},
};
use crate::{files, process::Outcome, steps};

/// Where a site has its program.
pub(super) const INSTALLED: &str = ".local/bin/cerrojo";

/// A scheme of each store, as the program lists them when it refuses a URL.
const STORES: [&str; 8] =
    ["local:", "postgres:", "etcd:", "zookeeper:", "redis:", "redlock:", "s3:", "https:"];

/// The files of glibc begin so.
const LIBC: [&str; 3] = ["libc.so", "libm.so", "ld-linux"];

/// The README and the install page give the same command, so one build tries both.
pub(super) fn from_clone() -> Outcome {
    let (readme, install) = (Page::readme()?, Page::install()?);
    let command = readme.line("cargo install")?;
    let is_same = install.line("cargo install")? == command;
    ensure(is_same, format!("docs/install.md does not have the README's `{command}`"))?;
    let site = Site::empty()?.with_clone()?;
    site::clear_release_build()?;
    let start = steps::now();
    site.run(&format!("cd cerrojo\n{command}"))?;
    println!("cargo install took {} s", start.elapsed().as_secs());
    check_release(&site)
}

/// Prints the size of the site's program, and checks it.
pub(super) fn check_release(site: &Site) -> Outcome {
    println!("the program has {} bytes", files::size_bytes(&site.path(INSTALLED))?);
    check(site)
}

/// The site's program has every store, needs only libc, and takes a lock.
pub(super) fn check(site: &Site) -> Outcome {
    let refusal = site.output("! cerrojo --store unknown: ls 2>&1")?;
    let missing = Vec::from_iter(STORES.iter().filter(|store| !refusal.contains(*store)));
    ensure(missing.is_empty(), format!("the program lacks {missing:?}: {refusal}"))?;
    let mut others = libraries(site)?;
    others.retain(|library| !LIBC.iter().any(|start| library.starts_with(start)));
    ensure(others.is_empty(), format!("the program needs {others:?}"))?;
    prints_its_line(site, Page::install()?.block("cerrojo run")?)
}

/// The shared libraries that the site's program loads.
pub(super) fn libraries(site: &Site) -> Result<Vec<String>, String> {
    let entries = site.output(&format!("readelf --dynamic {INSTALLED}"))?;
    let needed = entries.lines().filter(|line| line.contains("(NEEDED)"));
    Ok(needed.filter_map(|line| line.split(['[', ']']).nth(1)).map(str::to_owned).collect())
}

pub(super) fn prints_its_line(site: &Site, script: &str) -> Outcome {
    let printed = site.output(script)?;
    ensure(printed == "the lock is mine\n", format!("it printed {printed:?}"))
}
