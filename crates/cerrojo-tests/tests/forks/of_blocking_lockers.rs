//! A forked child does not have the thread of its parent's blocking locker.

use cerrojo::blocking;
use cerrojo_testbed::Fork;

use crate::{FORKED, run_forked, say};

#[test]
fn a_child_is_told_to_connect_again_and_does_not_hang() {
    if std::env::var_os(FORKED).is_some() {
        let locks = blocking::connect("memory:").unwrap();
        let guard = locks.acquire("job").unwrap();
        std::fs::create_dir(Fork::AT).unwrap();
        let results = [guard.check(), locks.acquire("other").map(drop), guard.release()];
        drop(locks);
        say(&format!("{:?}", results.map(|result| result.map_err(|error| error.kind()))));
        std::process::exit(0);
    }
    let text =
        run_forked("of_blocking_lockers::a_child_is_told_to_connect_again_and_does_not_hang");
    assert!(text.contains("[Ok(()), Ok(()), Ok(())]"), "{text}");
    assert!(text.contains("[Err(Invalid), Err(Invalid), Err(Invalid)]"), "{text}");
}
