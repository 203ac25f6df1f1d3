//! deploy/docker/Dockerfile. No image is built.

use std::{fs, process::Command};

use cerrojo_testbed::temporary_folder;
use libtest_mimic::Trial;

use crate::programs::{read, run, test};

pub(super) fn tests() -> Vec<Trial> {
    vec![test(&[], the_command_of_the_image_serves), test(&[], each_copied_file_is_unpacked)]
}

/// The arguments of the instructions that start like this.
fn instructions(start: &str) -> Vec<String> {
    let text = read("deploy/docker/Dockerfile").replace("\\\n", " ");
    text.lines().filter_map(|line| line.strip_prefix(start)).map(String::from).collect()
}

fn the_command_of_the_image_serves() {
    assert_eq!(instructions("ENTRYPOINT "), [r#"["/usr/bin/cerrojo"]"#]);
    let command = &instructions("CMD ")[0];
    super::assert_serves(&serde_json::from_str::<Vec<&str>>(command).unwrap());
}

/// The archive is a stand-in, with the layout that docs/install.md describes.
fn each_copied_file_is_unpacked() {
    assert_eq!(instructions("COPY target/"), ["dist/cerrojo-*-linux.tar.gz /build/"]);
    assert!(read(".dockerignore").ends_with("\n*\n!target/dist/cerrojo-*-linux.tar.gz\n"));
    let build = temporary_folder("image-").unwrap();
    let shell = |script: &str| run(Command::new("sh").args(["-ec", script]).current_dir(&build));
    shell(
        "top=cerrojo-1.0.0-x86_64-linux
        for file in bin/cerrojo share/doc/cerrojo/NOTICES.txt; do install -D /dev/null $top/$file; done
        tar -czf $top.tar.gz $top",
    );
    shell(instructions("RUN ").last().unwrap());
    let copies = instructions("COPY --from=files ").join(" ");
    let sources = Vec::from_iter(copies.split(' ').filter_map(|word| word.strip_prefix("/build/")));
    assert!(sources.contains(&"unpacked/bin/cerrojo"));
    for source in sources {
        assert!(fs::exists(build.path().join(source)).unwrap(), "{source}");
    }
}
