//! The public crates, from Git and from the packages for a registry.

use super::{
    Form, ensure,
    page::Page,
    program,
    site::{Site, Sites},
};
use crate::{
    dist::{PUBLIC_CRATES, VERSION},
    files,
    process::Outcome,
};

/// The modules that need a feature.
const MODULES: [&str; 9] = [
    "backend/etcd",
    "backend/http",
    "backend/local",
    "backend/postgres",
    "backend/redis",
    "backend/redlock",
    "backend/zookeeper",
    "blocking",
    "conformance",
];

/// The short form only resolves the dependencies.
pub(crate) fn library_from_git(sites: &Sites) -> Outcome {
    let site = sites.empty()?;
    site.run(&format!("cargo new --lib app && cd app\n{}", Page::install()?.line("cargo add")?))?;
    let tree = site.output("cd app && cargo tree")?;
    let is_right = tree.contains("tokio-postgres") && !tree.contains("sqlite");
    ensure(is_right && !tree.contains("aws-lc"), format!("other dependencies:\n{tree}"))?;
    files::write(&site.path("app/src/lib.rs"), "pub use cerrojo::backend::postgres::Postgres;\n")?;
    if sites.form == Form::Long { site.run("cd app && cargo check") } else { Ok(()) }
}

/// Builds the program from the packages, without the workspace. A patch stands in for the registry.
pub(crate) fn from_packages(sites: &Sites) -> Outcome {
    let site = sites.with_dist()?;
    PUBLIC_CRATES.iter().try_for_each(|name| unpack(&site, &format!("{name}-{VERSION}")))?;
    site.run(&format!("grep -Fx '[profile.release]' cerrojo-cli-{VERSION}/Cargo.toml"))?;
    let patch = |name| format!("--config 'patch.crates-io.{name}.path=\"{name}-{VERSION}\"'");
    let patch = ["cerrojo", "cerrojo-server"].map(patch).join(" ");
    program::install(sites, &site, &format!("cargo install --path cerrojo-cli-{VERSION} {patch}"))?;
    if sites.form == Form::Long { documents_every_feature(&site) } else { Ok(()) }
}

fn unpack(site: &Site, package: &str) -> Outcome {
    site.run(&format!("tar -xzf {package}.crate"))?;
    site.run(&format!("cd {package} && wc -c README.md LICENSE-MIT LICENSE-APACHE"))
}

/// As docs.rs does it: with a nightly feature, and with the features that the manifest asks for.
fn documents_every_feature(site: &Site) -> Outcome {
    let manifest = files::read(&site.path(&format!("cerrojo-{VERSION}/Cargo.toml")))?;
    let asks = manifest.contains("[package.metadata.docs.rs]\nall-features = true");
    ensure(asks, "the package does not ask docs.rs for all features")?;
    let nightly = "RUSTC_BOOTSTRAP=cerrojo RUSTDOCFLAGS='--cfg docsrs -D warnings'";
    site.run(&format!("cd cerrojo-{VERSION} && {nightly} cargo doc --no-deps --all-features"))?;
    MODULES.iter().try_for_each(|module| {
        let page = format!("\"$CARGO_TARGET_DIR/doc/cerrojo/{module}/index.html\"");
        site.run(&format!("grep -q 'crate feature' {page}"))
    })
}
