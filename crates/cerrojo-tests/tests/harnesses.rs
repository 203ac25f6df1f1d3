//! A backend that is added to the library fails here until it has a program that runs the conformance suite.

use std::{fs, path::Path};

#[test]
fn every_backend_in_the_source_runs_the_suite() {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |file: &str| fs::read_to_string(own.join(file)).unwrap_or_default();
    let entries = fs::read_dir(own.join("../cerrojo/src/backend")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let names = paths.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned());
    // A stand-in for platforms where a backend does not run is no backend.
    let backends: Vec<_> = names.filter(|name| !name.ends_with("_elsewhere")).collect();
    assert!(backends.iter().any(|name| name == "memory"), "{backends:?}");
    for name in backends {
        // The suite of `http` needs the program `cerrojo`, and is beside it.
        let (package, program) = match name.as_str() {
            "http" => ("../cerrojo-cli", "serve_store"),
            "memory" => (".", "local"),
            name => (".", name),
        };
        let read = |file: &str| read(&format!("{package}/{file}"));
        let target = format!("name = \"{program}\"\nharness = false");
        assert!(read("Cargo.toml").contains(&target), "{name} has no test program");
        let files = ["main", "suite", &name];
        let source = files.map(|file| read(&format!("tests/{program}/{file}.rs"))).concat();
        for part in [&format!("backend::{name}::"), "impl Harness for", "Suite::", ".run_with("] {
            assert!(source.contains(part), "the program of {name} lacks `{part}`");
        }
    }
}
