//! The program `cerrojo-lab`.

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    cerrojo_lab::commands::main()
}

#[cfg(not(target_os = "linux"))]
compile_error!("the lab runs on Linux only");
