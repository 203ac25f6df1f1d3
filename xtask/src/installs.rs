//! Each way to install Cerrojo, typed unchanged from its page into an empty folder outside the checkout.

mod crates;
mod packages;
mod page;
mod program;
pub(crate) mod readme;
mod site;

use crate::{
    process::{self, Outcome},
    steps::Steps,
};

/// Builds the files of a release, and installs from them. The dependencies are built once, with the profile `fast`.
pub(crate) fn packages() -> Outcome {
    Steps::default()
        .step("cargo xtask dist", || process::run(&mut process::cargo("xtask dist")))
        .step("the checksums", packages::checksums)
        .step("the Debian package", packages::deb)
        .step("the static program", packages::archive)
        .step("README: cargo add, main.rs, the shell", readme::first_program)
        .finish()
}

/// Installs with cargo, from a clone and from the packages for a registry. Only the first step optimises.
pub(crate) fn from_source() -> Outcome {
    Steps::default()
        .step("cargo install, from cold", program::from_clone)
        .step("cargo add, another store", crates::library_from_clone)
        .step("the packages for a registry", crates::from_packages)
        .finish()
}
