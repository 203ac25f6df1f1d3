//! Builds the files of a release: the Debian package, the archive with the static program, and the packages for a registry.
//! `docs/install.md` describes them to users.

pub(crate) mod notices;

use std::{
    collections::BTreeSet,
    env::consts::ARCH,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::{
    files,
    process::{self, Outcome},
    tree,
};

/// All crates of the workspace have this version.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) const PUBLIC_CRATES: [&str; 5] =
    ["cerrojo", "cerrojo-server", "cerrojo-cli", "cerrojo-judge", "cerrojo-fence-suite"];

/// The folder of the finished files.
pub(crate) fn output() -> PathBuf {
    process::root().join("target/dist")
}

/// The folder in which the packages are put together.
pub(crate) fn scratch() -> PathBuf {
    process::root().join("target/dist-scratch")
}

const RELEASE: &str =
    "--profile fast --locked -p cerrojo-cli --message-format json-render-diagnostics";

/// The release program with every store. The next build replaces its file.
pub(crate) struct Built {
    pub(crate) program: PathBuf,
    /// The folders of other people's crates that it was built from.
    pub(crate) crates: BTreeSet<PathBuf>,
}

pub(crate) fn build_dynamic() -> Result<Built, String> {
    built(&mut process::cargo(&format!("build {RELEASE}")))
}

/// Only the last crate is compiled again: the libraries are the same for both ways to link.
pub(crate) fn build_static() -> Result<Built, String> {
    let source = glibc_shim();
    // Cargo does not watch the linker's inputs, but it does watch the flags.
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(files::read(&source)?);
    let flags =
        format!("-C target-feature=+crt-static -C link-arg=-Wl,--wrap=dlsym -C metadata={hash:x}");
    let mut command = process::cargo(&format!("rustc {RELEASE} --bin cerrojo -- {flags}"));
    built(command.arg(format!("-Clink-arg={}", source.display())))
}

/// Fails before the long build if glibc is too old for the static program.
pub(crate) fn check_glibc() -> Outcome {
    process::run(Command::new("cc").arg("-fsyntax-only").arg(glibc_shim()))
}

fn glibc_shim() -> PathBuf {
    process::root().join("packaging/static/glibc.c")
}

fn built(command: &mut Command) -> Result<Built, String> {
    let output = process::output(command)?;
    let messages: Vec<Value> = output.lines().flat_map(serde_json::from_str).collect();
    let path = |message: &Value, key| message.get(key)?.as_str().map(PathBuf::from);
    let program = messages.iter().find_map(|message| path(message, "executable"));
    let foreign = messages.iter().filter(|message| is_from_a_registry(message));
    let manifests = foreign.filter_map(|message| path(message, "manifest_path"));
    Ok(Built {
        program: program.ok_or("cargo has built no program")?,
        crates: manifests.filter_map(|manifest| Some(manifest.parent()?.to_owned())).collect(),
    })
}

fn is_from_a_registry(message: &Value) -> bool {
    message.get("package_id").and_then(Value::as_str).is_some_and(|id| !id.starts_with("path+"))
}

const DOCS: &str = "share/doc/cerrojo";

/// The files that both the Debian package and the archive install.
pub(crate) struct Contents<'a> {
    pub(crate) program: &'a Path,
    /// The licences of all code in the program.
    pub(crate) notices: &'a str,
}

impl Contents<'_> {
    /// Writes `bin` and `share` into `prefix`. Systems differ in the folder of zsh's completions.
    fn install(&self, prefix: &Path, zsh_folder: &str) -> Outcome {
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
fn set_modes(folder: &Path) -> Outcome {
    process::run(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(folder))
}

const CONTROL: &str = include_str!("../../packaging/debian/control");
const CHANGELOG: &str = include_str!("../../packaging/debian/changelog");
const COPYRIGHT: &str = include_str!("../../packaging/debian/copyright");

/// Fails before the long build, not after it.
pub(crate) fn check_deb_tools() -> Outcome {
    let found = Command::new("dpkg-shlibdeps").arg("--version").output();
    found.map(drop).map_err(|_| "dpkg-shlibdeps is missing: install the package dpkg-dev".into())
}

pub(crate) fn pack_deb(contents: &Contents) -> Outcome {
    let root = scratch().join("deb");
    contents.install(&root.join("usr"), "vendor-completions")?;
    write_required_docs(&root.join("usr").join(DOCS))?;
    files::write(&root.join("DEBIAN/md5sums"), &md5_sums(&root)?)?;
    files::write(&root.join("DEBIAN/control"), &deb_control(&root)?)?;
    set_modes(&root)?;
    // Every dpkg reads xz, but not the zstd that Ubuntu's would choose.
    let mut pack = Command::new("dpkg-deb");
    process::run(pack.args(["--root-owner-group", "-Zxz", "--build"]).arg(root).arg(output()))
}

/// Debian's policy asks for these two files.
fn write_required_docs(folder: &Path) -> Outcome {
    files::write(&folder.join("copyright"), COPYRIGHT)?;
    let date = process::output(Command::new("date").args(["--utc", "--rfc-email"]))?;
    let changelog = CHANGELOG.replace("@VERSION@", &deb_version()).replace("@DATE@", date.trim());
    files::write(&folder.join("changelog"), &changelog)?;
    process::run(Command::new("gzip").args(["-9", "--no-name"]).arg(folder.join("changelog")))
}

/// For dpkg, `1.0.0~rc.1` comes before `1.0.0`.
fn deb_version() -> String {
    VERSION.replace('-', "~")
}

fn deb_control(root: &Path) -> Result<String, String> {
    let architecture = process::output(Command::new("dpkg").arg("--print-architecture"))?;
    let usage = process::output(Command::new("du").args(["-sk", "--apparent-size"]).arg(root))?;
    Ok(CONTROL
        .replace("@VERSION@", &deb_version())
        .replace("@ARCHITECTURE@", architecture.trim())
        .replace("@SIZE_KIB@", usage.split_whitespace().next().unwrap_or_default())
        .replace("@DEPENDS@", &deb_depends(&root.join("usr/bin/cerrojo"))?))
}

/// The packages of the libraries that the program loads, each in the oldest version that will do.
fn deb_depends(program: &Path) -> Result<String, String> {
    // The tool runs only in a source package.
    files::write(&scratch().join("debian/control"), "Source: cerrojo\n")?;
    let mut tool = Command::new("dpkg-shlibdeps");
    let line = process::output(tool.arg("-O").arg(program).current_dir(scratch()))?;
    let depends = line.trim().strip_prefix("shlibs:Depends=");
    depends.map(str::to_owned).ok_or_else(|| format!("dpkg-shlibdeps printed {line:?}"))
}

/// For `dpkg --verify`.
fn md5_sums(root: &Path) -> Result<String, String> {
    let words = ["usr", "-type", "f", "-exec", "md5sum", "{}", "+"];
    process::output(Command::new("find").args(words).current_dir(root))
}

/// Writes the archive with the static program.
pub(crate) fn pack_archive(contents: &Contents) -> Outcome {
    let name = format!("cerrojo-{VERSION}-{ARCH}-linux");
    let folder = scratch().join(&name);
    contents.install(&folder, "site-functions")?;
    set_modes(&folder)?;
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg("--file").arg(output().join(format!("{name}.tar.gz")));
    process::run(tar.arg(name).current_dir(scratch()))
}

/// Writes a `.crate` for each public crate into `folder`. It compiles nothing.
pub(crate) fn pack_crates(folder: &Path) -> Outcome {
    let target = scratch().join("crates");
    let mut command = process::cargo("package --allow-dirty --no-verify --target-dir");
    process::run(command.arg(&target).args(PUBLIC_CRATES.map(|name| format!("--package={name}"))))?;
    PUBLIC_CRATES
        .map(|name| format!("{name}-{VERSION}.crate"))
        .iter()
        .try_for_each(|file| files::copy(&target.join("package").join(file), &folder.join(file)))
}
