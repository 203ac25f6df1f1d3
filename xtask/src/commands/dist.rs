//! `cargo xtask dist`

use std::process::Command;

use crate::{
    dist::{self, Contents, notices},
    files,
    process::{self, Outcome},
};

/// Builds the `.deb`, the archive with the static program, and the packages for a registry.
pub(crate) fn run(args: &[String]) -> Outcome {
    if let Some(arg) = args.first() {
        return Err(format!("it takes no argument, but got `{arg}`"));
    }
    dist::check_deb_tools()?;
    dist::check_glibc()?;
    files::clear(&dist::output())?;
    files::clear(&dist::scratch())?;
    let dynamic = dist::build_dynamic()?;
    let notices = notices::of(&dynamic.crates)?;
    dist::pack_deb(&Contents { program: &dynamic.program, notices: &notices })?;
    let notices = notices + &notices::of_glibc()?;
    dist::pack_archive(&Contents { program: &dist::build_static()?.program, notices: &notices })?;
    dist::pack_crates(&dist::output())?;
    write_checksums()?;
    print_sizes()
}

fn write_checksums() -> Outcome {
    let names = files::list(&dist::output())?.into_iter().map(|file| files::name(&file));
    let sums = process::output(Command::new("sha256sum").args(names).current_dir(dist::output()))?;
    files::write(&dist::output().join("SHA256SUMS"), &sums)
}

fn print_sizes() -> Outcome {
    for file in files::list(&dist::output())? {
        println!("{:>10} bytes  target/dist/{}", files::size_bytes(&file)?, files::name(&file));
    }
    Ok(())
}
