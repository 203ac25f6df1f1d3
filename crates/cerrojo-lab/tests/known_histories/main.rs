//! The judge gives the known verdict on 229 histories of other systems.
//!
//! They come from Knossos and Porcupine, and are not part of this repository. Their folder is `../shared/histories`, seen
//! from its root. Without that folder the tests are ignored.

#[cfg(target_os = "linux")]
mod convert;
#[cfg(target_os = "linux")]
mod jepsen;
#[cfg(target_os = "linux")]
mod tests;

fn main() -> std::process::ExitCode {
    #[cfg(target_os = "linux")]
    let tests = tests::all();
    #[cfg(not(target_os = "linux"))]
    let tests = Vec::new();
    libtest_mimic::run(&libtest_mimic::Arguments::from_args(), tests).exit_code()
}
