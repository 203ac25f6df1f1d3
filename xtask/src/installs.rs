//! Tests each way to install Cerrojo. The commands come unchanged from the README and `docs/install.md`, and run in an empty
//! folder outside the checkout.

mod page;
mod site;

use std::{ffi::OsString, net::TcpListener};

use self::{
    page::Page,
    site::{Site, ensure},
};
use crate::{
    dist::{self, PUBLIC_CRATES, VERSION},
    files,
    process::{self, Outcome},
    released,
    steps::{self, Steps},
};

/// Builds the files of a release, and installs from them. The dependencies are built once, with the profile `fast`.
pub(crate) fn packages() -> Outcome {
    Steps::default()
        .step("cargo xtask dist", || process::run(&mut process::cargo("xtask dist")))
        .step("the checksums", checksums)
        .step("the Debian package", deb)
        .step("the static program", archive)
        .step("README: cargo add, main.rs, the shell", first_program)
        .finish()
}

/// Installs with cargo, from a clone and from the packages for a registry. Only the first step optimises.
pub(crate) fn from_source() -> Outcome {
    Steps::default()
        .step("cargo install, from cold", program_from_clone)
        .step("cargo add, another store", library_from_clone)
        .step("the packages for a registry", from_packages)
        .finish()
}

/// The README has the command that CI runs the tests with.
pub(crate) fn readme_names(command: &str) -> Outcome {
    ensure(Page::readme()?.line(command)? == command, format!("the README adds to `{command}`"))
}

/// Runs the README's first command in a clone of the working tree, at the lowest priority. Cargo's downloads are shared.
pub(crate) fn first_command_in_idle_time() -> Outcome {
    let script = format!("renice -n 19 -p $$ >&2\ncd cerrojo\n{}", first_command()?);
    prints_its_line(&Site::empty()?.with_clone()?, &script)
}

pub(crate) fn first_command() -> Result<String, String> {
    Page::readme()?.line("cargo run").map(str::to_owned)
}

/// Runs the README's first command and its first program for Windows. `cargo` is a shell function that stands for cargo.
pub(crate) fn readme_under_wine(cargo: &str, variables: &[(OsString, OsString)]) -> Outcome {
    let (page, site) = (Page::readme()?, Site::empty()?.with_clone()?.with_variables(variables));
    let printed = site.output(&format!("{cargo}\ncd cerrojo\n{}", first_command()?))?;
    // The `echo` of Windows keeps the quotes.
    ensure(printed == "\"the lock is mine\"\r\n", format!("it printed {printed:?}"))?;
    make_first_program(&page, &site)?;
    let run = || token(&site.output(&format!("{cargo}\ncd invoices\ncargo run"))?);
    let (first, second) = (run()?, run()?);
    ensure(second > first, format!("token {second} came after {first}"))?;
    is_paid(&site)
}

fn make_first_program(page: &Page, site: &Site) -> Outcome {
    site.run(&format!("cd cerrojo\n{}", page.block("cargo add")?))?;
    files::write(&site.path("invoices/src/main.rs"), page.block("fn main")?)
}

/// Both programs use the same lock and the same fence, so the tokens rise from one to the other.
fn first_program() -> Outcome {
    let (page, site) = (Page::readme()?, Site::empty()?.with_dist()?.with_clone()?);
    unpack_archive(&site)?;
    make_first_program(&page, &site)?;
    let mut last = 0;
    for script in ["cargo run", page.block("fence write")?, "cargo run"] {
        let token = token(&site.output(&format!("cd invoices\n{script}"))?)?;
        ensure(token > last, format!("token {token} came after {last}"))?;
        let fence = site.output("cerrojo fence show invoices/invoice-42.txt")?;
        ensure(fence.contains(&token.to_string()), format!("not token {token}: {fence}"))?;
        last = token;
    }
    is_paid(&site)
}

fn is_paid(site: &Site) -> Outcome {
    let invoice = files::read(&site.path("invoices/invoice-42.txt"))?;
    ensure(invoice == "paid\n", format!("the invoice has {invoice:?}"))
}

fn token(printed: &str) -> Result<u64, String> {
    let token = printed.trim_end().split_once(" token ");
    token.and_then(|(_, token)| token.parse().ok()).ok_or_else(|| format!("it printed {printed:?}"))
}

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

fn checksums() -> Outcome {
    Site::empty()?.with_dist()?.run("sha256sum --strict -c SHA256SUMS")
}

/// The machine stays as it is: apt only plans the installation, and the files are unpacked in the site.
fn deb() -> Outcome {
    let (page, site) = (Page::install()?, Site::empty()?.with_dist()?);
    site.run(&format!("{} --simulate", page.line("apt-get install")?))?;
    site.run("dpkg-deb --raw-extract cerrojo_*.deb root && ln -s root/usr .local")?;
    site.run("cd root && md5sum --quiet -c DEBIAN/md5sums")?;
    let mut missing = page.paths();
    ensure(!missing.is_empty(), "docs/install.md lists no file of the package")?;
    missing.retain(|path| !site.path(&format!("root{path}")).is_file());
    ensure(missing.is_empty(), format!("the package lacks {missing:?}"))?;
    check_share(&site, "root/usr/share")?;
    check_release(&site)
}

fn archive() -> Outcome {
    let site = Site::empty()?.with_dist()?;
    unpack_archive(&site)?;
    let libraries = libraries(&site)?;
    ensure(libraries.is_empty(), format!("the static program needs {libraries:?}"))?;
    check_share(&site, "cerrojo-*-linux/share")?;
    check_release(&site)?;
    released::shares_locks_in_tests(&site.path(INSTALLED))?;
    files::copy(&site.path(INSTALLED), &site.path("image/cerrojo"))?;
    locks_in_an_empty_image(&site)?;
    finds_a_host_without_modules(&site)
}

fn unpack_archive(site: &Site) -> Outcome {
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

/// The modules that need a feature.
const MODULES: [&str; 11] = [
    "backend/etcd",
    "backend/http",
    "backend/kubernetes",
    "backend/local",
    "backend/mysql",
    "backend/postgres",
    "backend/redis",
    "backend/redlock",
    "backend/zookeeper",
    "blocking",
    "conformance",
];

fn library_from_clone() -> Outcome {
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
fn from_packages() -> Outcome {
    let site = Site::empty()?;
    dist::pack_crates(&site.path("."))?;
    PUBLIC_CRATES.iter().try_for_each(|name| unpack_crate(&site, &format!("{name}-{VERSION}")))?;
    let patch = |name| format!("--config 'patch.crates-io.{name}.path=\"{name}-{VERSION}\"'");
    let patch = PUBLIC_CRATES.map(patch).join(" ");
    let quick = "--debug --config profile.dev.debug=false";
    site.run(&format!("cargo install {quick} --path cerrojo-cli-{VERSION} {patch}"))?;
    check_program(&site)?;
    documents_every_feature(&site)
}

fn unpack_crate(site: &Site, package: &str) -> Outcome {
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

/// Where a site has its program.
const INSTALLED: &str = ".local/bin/cerrojo";

/// A scheme of each store, as the program lists them when it refuses a URL.
const STORES: [&str; 10] = [
    "local:",
    "postgres:",
    "mysql:",
    "etcd:",
    "zookeeper:",
    "kubernetes:",
    "redis:",
    "redlock:",
    "s3:",
    "https:",
];

/// The prefixes of glibc's file names.
const LIBC: [&str; 3] = ["libc.so", "libm.so", "ld-linux"];

/// The README and the install page give the same command, so one build tries both.
fn program_from_clone() -> Outcome {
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
fn check_release(site: &Site) -> Outcome {
    println!("the program has {} bytes", files::size_bytes(&site.path(INSTALLED))?);
    check_program(site)
}

/// The site's program has every store, needs only libc, and takes a lock.
fn check_program(site: &Site) -> Outcome {
    let refusal = site.output("! cerrojo --store unknown: ls 2>&1")?;
    let missing = Vec::from_iter(STORES.iter().filter(|store| !refusal.contains(*store)));
    ensure(missing.is_empty(), format!("the program lacks {missing:?}: {refusal}"))?;
    let mut others = libraries(site)?;
    others.retain(|library| !LIBC.iter().any(|start| library.starts_with(start)));
    ensure(others.is_empty(), format!("the program needs {others:?}"))?;
    prints_its_line(site, Page::install()?.block("cerrojo run")?)
}

/// The shared libraries that the site's program loads.
fn libraries(site: &Site) -> Result<Vec<String>, String> {
    let entries = site.output(&format!("readelf --dynamic {INSTALLED}"))?;
    let needed = entries.lines().filter(|line| line.contains("(NEEDED)"));
    Ok(needed.filter_map(|line| line.split(['[', ']']).nth(1)).map(str::to_owned).collect())
}

fn prints_its_line(site: &Site, script: &str) -> Outcome {
    let printed = site.output(script)?;
    ensure(printed == "the lock is mine\n", format!("it printed {printed:?}"))
}
