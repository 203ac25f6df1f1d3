//! A fenced log that people edit, copy and restore, from the shell.

use std::{
    fs::{self, File},
    process::Command,
};

use crate::{
    fence::{OTHER, STORE, granted},
    snapshots::check,
    world::{Finished, Running, World},
};

fn append(world: &World, token: u64, store: &str, text: &str) -> Finished {
    fs::write(world.path("input"), text).unwrap();
    let mut command = granted(world, token, store, &["fence", "append", "LOG"]);
    command.stdin(File::open(world.path("input")).unwrap());
    Running::start(command).finish()
}

fn write(world: &World, token: u64, file: &str, input: &str) -> Finished {
    let mut command = granted(world, token, STORE, &["fence", "write", file]);
    command.stdin(File::open(world.path(input)).unwrap());
    Running::start(command).finish()
}

/// `LOG` has five records, of the tokens 1 to 5.
fn with_log() -> World {
    let world = World::new();
    (1..=5).for_each(|token| append(&world, token, STORE, &format!("payd {token}")).assert_code(0));
    world
}

// Proves: fence
#[test]
fn a_log_that_was_edited_trimmed_or_joined_is_65_and_stays_as_it_is() {
    let world = with_log();
    let whole = world.read("LOG");
    for (text, place) in [
        (whole.replace("payd 2", "payed 2"), "record 2 (line 3,"),
        (whole.split_inclusive('\n').skip(2).collect(), "record 1 (line 1,"),
        (whole.repeat(2), "record 6 (line 11,"),
        (whole.replace('\n', "\r\n"), "CR LF"),
    ] {
        fs::write(world.path("LOG"), &text).unwrap();
        for refused in [append(&world, 6, STORE, "new"), world.run(&["fence", "records", "LOG"])] {
            refused.assert_code(65);
            assert!(refused.stderr.contains(place) && refused.stdout.is_empty(), "{refused:?}");
        }
        assert_eq!(world.read("LOG"), text);
    }
    check(&world, "fence_log_damaged", &["fence", "records", "LOG"]);
    // As the message says.
    fs::rename(world.path("LOG"), world.path("OLD")).unwrap();
    append(&world, 4, STORE, "late").assert_code(73);
    append(&world, 6, STORE, "new").assert_code(0);
    assert_eq!(world.run(&["fence", "records", "LOG"]).stdout, "new\n");
}

#[test]
fn a_write_removes_no_record_of_a_log_and_its_copy_may_grow() {
    let world = with_log();
    let write = |file, input| write(&world, 6, file, input).code();
    assert_eq!([write("LOG", "input"), write("COPY", "LOG")], [65, 0]);
    append(&world, 6, STORE, "new").assert_code(0);
    assert_eq!([write("COPY", "LOG"), write("COPY", "input")], [0, 65]);
    fs::write(world.path("LOG"), "# edited\n".to_owned() + &world.read("LOG")).unwrap();
    assert_eq!(write("LOG", "input"), 65);
    assert_eq!(world.run(&["fence", "records", "COPY"]).stdout.lines().count(), 6);
}

// Proves: fence
#[test]
fn a_write_that_is_refused_raises_no_fence_of_a_log() {
    let world = with_log();
    write(&world, 5, "COPY", "LOG").assert_code(0);
    fs::copy(world.path("LOG"), world.path("RESTORED")).unwrap();
    for file in ["LOG", "COPY", "RESTORED"] {
        write(&world, 900, file, "input").assert_code(65);
        assert_eq!(world.objects(&["fence", "show", file])[0]["token"], "5", "{file}");
    }
}

#[test]
fn a_file_can_take_the_place_of_a_log_that_was_renamed() {
    let world = with_log();
    fs::rename(world.path("LOG"), world.path("OLD")).unwrap();
    assert_eq!([4, 6, 7].map(|token| write(&world, token, "LOG", "input").code()), [73, 0, 0]);
    assert_eq!(world.objects(&["fence", "show", "LOG"])[0]["token"], "7");
}

// Proves: fence
#[test]
fn no_command_admits_a_token_below_the_last_record_of_a_restored_log() {
    let (old, world) = (with_log(), World::new());
    fs::copy(old.path("LOG"), world.path("LOG")).unwrap();
    fs::write(world.path("longer"), world.read("LOG") + "more").unwrap();
    let admit = |token| world.run(&["fence", "admit", "LOG.fence", token, "--store-id", STORE]);
    admit("3").assert_code(73);
    world.run(&["fence", "admit", "LOG.fence", "9"]).assert_code(76);
    write(&world, 3, "LOG", "longer").assert_code(65);
    admit("7").assert_code(0);
    assert_eq!([6, 7].map(|token| append(&world, token, STORE, "new").code()), [73, 0]);
}

#[test]
fn records_that_were_removed_at_the_end_are_told_and_lower_no_fence() {
    let world = with_log();
    fs::write(
        world.path("LOG"),
        String::from_iter(world.read("LOG").split_inclusive('\n').take(4)),
    )
    .unwrap();
    append(&world, 4, STORE, "late").assert_code(73);
    for passed in [world.run(&["fence", "records", "LOG"]), append(&world, 5, STORE, "new")] {
        passed.assert_code(0);
        assert!(passed.stderr.contains("records were removed"), "{passed:?}");
    }
}

#[test]
fn a_torn_end_is_set_aside_with_a_warning() {
    let world = with_log();
    fs::write(world.path("LOG"), world.read("LOG") + "cerrojo-record 6").unwrap();
    let appended = append(&world, 6, STORE, "new");
    appended.assert_code(0);
    let name = appended.stderr.split(['=', ' ', '\n']).find(|word| word.starts_with("LOG.torn-"));
    assert_eq!(world.read(name.unwrap_or_else(|| panic!("{appended:?}"))), "cerrojo-record 6");
}

#[test]
fn a_log_that_is_restored_alone_is_shown_and_adopts_a_store() {
    let (old, world) = (with_log(), World::new());
    fs::copy(old.path("LOG"), world.path("LOG")).unwrap();
    assert_eq!(world.run(&["fence", "records", "LOG"]).stdout.lines().count(), 5);
    for path in ["LOG", "LOG.fence"] {
        assert_eq!(world.objects(&["fence", "show", path])[0]["token"], "5");
    }
    assert_eq!(
        fs::read_dir(world.path(".")).unwrap().count(),
        1,
        "a read-only folder would refuse"
    );
    append(&world, 1, OTHER, "new").assert_code(76);
    world.run(&["fence", "adopt", "LOG", "--store-id", OTHER]).assert_code(0);
    append(&world, 1, OTHER, "new").assert_code(0);
}

/// The kernel adds what a child has read to its parent's count.
#[cfg(target_os = "linux")]
#[test]
fn an_append_does_not_read_the_whole_log() {
    let world = with_log();
    append(&world, 5, STORE, &"x".repeat(8_000_000)).assert_code(0);
    append(&world, 5, STORE, "last").assert_code(0);
    let bytes_read = |verb: &str| {
        let script = format!("\"$0\" fence {verb} LOG > /dev/null && grep rchar /proc/$$/io");
        let mut shell = world.prepare(Command::new("sh"));
        shell.args(["-c", &(script + "; exit"), env!("CARGO_BIN_EXE_cerrojo")]);
        shell.env("CERROJO_TOKEN", "6").env("CERROJO_STORE_ID", STORE);
        let said = Running::start(shell).finish().stdout;
        said.trim_start_matches("rchar: ").trim().parse::<u64>().unwrap()
    };
    let read = ["append", "records"].map(bytes_read);
    assert!(read[0] < 1_000_000 && read[1] > 8_000_000, "{read:?}");
}
