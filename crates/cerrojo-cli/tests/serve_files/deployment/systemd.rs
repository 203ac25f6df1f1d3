//! deploy/systemd/cerrojo.service

use std::{fs, process::Command};

use cerrojo_testbed::temporary_folder;
use libtest_mimic::Trial;

use crate::programs::{Needed::Program, cerrojo, read, run, test};

const UNIT: &str = "deploy/systemd/cerrojo.service";

pub(super) fn tests() -> Vec<Trial> {
    vec![
        test(&[Program("systemd-analyze")], the_unit_is_valid_and_hardened),
        test(&[], the_command_of_the_unit_serves),
    ]
}

fn the_unit_is_valid_and_hardened() {
    let folder = temporary_folder("unit-").unwrap();
    let unit = read(UNIT).replace("/usr/bin/cerrojo", cerrojo().to_str().unwrap());
    let file = folder.path().join("cerrojo.service");
    fs::write(&file, unit).unwrap();
    let analyze = |words: &[&str]| run(Command::new("systemd-analyze").args(words).arg(&file));
    // It also reports on the machine's own units.
    let warnings = analyze(&["verify", "--man=no"]);
    assert!(!warnings.contains("cerrojo.service"), "{warnings}");
    // The threshold is an exposure of 2 out of 10.
    analyze(&["security", "--offline=true", "--threshold=20"]);
}

fn the_command_of_the_unit_serves() {
    let unit = read(UNIT).replace("\\\n", " ");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/cerrojo "));
    super::assert_serves(&Vec::from_iter(line.unwrap().split_whitespace()));
}
