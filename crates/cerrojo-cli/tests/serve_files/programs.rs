//! Finds and runs other programs, and ignores the tests of those that are missing.

use std::{
    any::type_name_of_val,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use cerrojo_testbed::need;
use libtest_mimic::Trial;

/// What a test needs.
#[derive(Clone, Copy)]
pub(crate) enum Needed {
    /// A program that `cargo xtask test` installs.
    Program(&'static str),
    /// A file that `cargo xtask test` puts below the repository.
    File(&'static str),
    /// A file that `cargo xtask test` takes from conda-forge if it finds micromamba. `cargo xtask ci` fails without it.
    CondaForge(&'static str),
    /// A file below the repository that only the long tests make.
    Optional(&'static str),
}

impl Needed {
    /// The name, if its tests are to be ignored.
    fn missing(self) -> Option<&'static str> {
        let is_required = env::var_os("CERROJO_TEST_REQUIRE").is_some();
        match self {
            Self::Program(name) => need(name).is_ignored().then_some(name),
            Self::File(path) => (!is_required && !repository(path).exists()).then_some(path),
            Self::CondaForge(path) => (!repository("target/programs/conda").join(path).exists())
                .then_some(
                    "tools from conda-forge: install micromamba, and run `cargo xtask test`",
                ),
            Self::Optional(path) => (!repository(path).exists()).then_some(path),
        }
    }
}

pub(crate) fn test(needs: &[Needed], proof: impl FnOnce() + Send + 'static) -> Trial {
    named(type_name_of_val(&proof).trim_start_matches("serve_files::"), needs, proof)
}

pub(crate) fn named(name: &str, needs: &[Needed], proof: impl FnOnce() + Send + 'static) -> Trial {
    let test = Trial::test(name, || {
        proof();
        Ok(())
    });
    match needs.iter().chain([&Needed::Program("curl")]).find_map(|needed| needed.missing()) {
        Some(name) => test.with_kind(format!("no {name}")).with_ignored_flag(true),
        None => test,
    }
}

pub(crate) fn cerrojo() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_cerrojo"))
}

pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join(path)
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap()
}

/// Its stdout and then its stderr. It must succeed.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{command:?}: {}\n{text}", output.status);
    text
}
