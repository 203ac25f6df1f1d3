//! All that the release ddb1128 added to the release 9c80fe4: its public API, its command line, the server's protocol, and samples of what it
//! stores. `cerrojo-trials/tests/released` has the same for 9c80fe4.
//!
//! Where it does not compile or pass any more, the product is wrong: see CONTRIBUTING.md before you edit it or its samples. It accepts
//! additions, and reads no message and no version number.
#![cfg(target_os = "linux")]
#![allow(
    deprecated,
    let_underscore_drop,
    unreachable_patterns,
    clippy::all,
    clippy::nursery,
    clippy::pedantic,
    clippy::restriction,
    reason = "a failed step fails the test, and no later lint can ask for an edit"
)]

/// Lists a module's tests. Each is an async function, perhaps with the server program that it needs.
macro_rules! tests {
    ($($test:ident $(needs $program:literal)?),* $(,)?) => {
        pub(crate) fn tests() -> Vec<libtest_mimic::Trial> {
            let module = module_path!().rsplit("::").next().unwrap();
            vec![$(
                libtest_mimic::Trial::test(format!("{module}::{}", stringify!($test)), || {
                    crate::run($test());
                    Ok(())
                })
                $(.with_ignored_flag(cerrojo_testbed::need($program).is_ignored()))?
            ),*]
        }
    };
}

mod backend;
mod blocking;
mod command;
mod fence_suite;
mod fences;
mod http_fence;
mod judge;
mod locks;
mod openapi;
mod program;
mod protocol;
mod samples;
mod server;
mod stored_fences;
mod stored_locks;
mod stores;

use std::process::ExitCode;

use libtest_mimic::Arguments;
use tokio::{runtime::Builder, time::timeout};

fn main() -> ExitCode {
    if let Some(code) = cerrojo_fence_suite::child_main(&fence_suite::Files) {
        return code;
    }
    let tests = [
        stored_locks::tests(),
        stored_fences::tests(),
        backend::tests(),
        blocking::tests(),
        command::tests(),
        fence_suite::tests(),
        fences::tests(),
        http_fence::tests(),
        judge::tests(),
        locks::tests(),
        openapi::tests(),
        protocol::tests(),
        server::tests(),
        stores::tests(),
    ];
    libtest_mimic::run(&Arguments::from_args(), tests.into_iter().flatten().collect()).exit_code()
}

fn run(test: impl Future<Output = ()>) {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { timeout(program::LIMIT * 5, test).await.unwrap() });
}
