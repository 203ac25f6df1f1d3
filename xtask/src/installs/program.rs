//! `cargo install`, and what holds for every installed program.

use super::{
    Form, ensure,
    page::Page,
    site::{Site, Sites},
};
use crate::{files, process::Outcome};

/// Where a site has its program.
pub(super) const INSTALLED: &str = ".local/bin/cerrojo";

const SIZE_BYTES_MAX: u64 = 12_000_000;
/// What the static program may have more, because it contains glibc.
const GLIBC_BYTES_MAX: u64 = 1_200_000;

/// The files of glibc begin so.
const LIBC: [&str; 3] = ["libc.so", "libm.so", "ld-linux"];

pub(crate) fn from_git(sites: &Sites) -> Outcome {
    install(sites, &sites.empty()?, Page::install()?.line("cargo install")?)
}

pub(crate) fn from_clone(sites: &Sites) -> Outcome {
    let command = format!("cd cerrojo\n{}", Page::readme()?.line("cargo install")?);
    install(sites, &sites.with_clone()?, &command)
}

/// Runs a script that ends in `cargo install`, and checks the program.
pub(super) fn install(sites: &Sites, site: &Site, script: &str) -> Outcome {
    if sites.form == Form::Short {
        site.run(&format!("{script} --debug --no-default-features -F local"))?;
        return check(site);
    }
    site.run(script)?;
    check_release(site)
}

/// The site's program is small, and has the default stores.
pub(super) fn check_release(site: &Site) -> Outcome {
    let size = files::size_bytes(&site.path(INSTALLED))?;
    println!("the program has {size} bytes");
    let max = SIZE_BYTES_MAX + if libraries(site)?.is_empty() { GLIBC_BYTES_MAX } else { 0 };
    ensure(size < max, format!("the program has {size} bytes, over {max}"))?;
    let refusal = site.output("! cerrojo --store unknown: ls 2>&1")?;
    let stores = ["local:", "postgres:", "etcd:", "zookeeper:", "redis:", "redlock:", "https:"];
    ensure(stores.iter().all(|store| refusal.contains(store)), format!("few stores: {refusal}"))?;
    check(site)
}

/// The site's program needs only libc, and takes a lock.
fn check(site: &Site) -> Outcome {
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
