//! The public crates, from a clone and from the packages for a registry.

use super::{
    page::Page,
    program,
    site::{Site, ensure},
};
use crate::{
    dist::{self, PUBLIC_CRATES, VERSION},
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

pub(super) fn library_from_clone() -> Outcome {
    let site = Site::empty()?.with_clone()?;
    site.run(&format!("cd cerrojo\n{}", Page::install()?.block("cargo add")?))?;
    let tree = site.output("cd app && cargo tree")?;
    let is_right = tree.contains("tokio-postgres") && !tree.contains("sqlite");
    ensure(is_right && !tree.contains("aws-lc"), format!("other dependencies:\n{tree}"))?;
    let program = "pub use cerrojo::backend::postgres::Postgres;\nfn main() {}\n";
    files::write(&site.path("app/src/main.rs"), program)?;
    site.run("cd app && cargo check")
}

/// Builds the program from the packages, without the workspace. A patch stands in for the registry.
///
/// A debug build is enough to show that the packages are complete.
pub(super) fn from_packages() -> Outcome {
    let site = Site::empty()?;
    dist::crates::pack(&site.path("."))?;
    PUBLIC_CRATES.iter().try_for_each(|name| unpack(&site, &format!("{name}-{VERSION}")))?;
    let patch = |name| format!("--config 'patch.crates-io.{name}.path=\"{name}-{VERSION}\"'");
    let patch = ["cerrojo", "cerrojo-server"].map(patch).join(" ");
    let quick = "--debug --config profile.dev.debug=false";
    site.run(&format!("cargo install {quick} --path cerrojo-cli-{VERSION} {patch}"))?;
    program::check(&site)?;
    documents_every_feature(&site)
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
