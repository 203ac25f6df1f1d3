//! Joins the Rust blocks of docs/writing-a-store.md into the source of `tests/local/toy.rs`.

use std::{env, error::Error, fs, path::Path};

const PAGE: &str = "../../docs/writing-a-store.md";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={PAGE}");
    let (mut source, mut is_rust) = (String::new(), false);
    for line in fs::read_to_string(PAGE)?.lines() {
        match line.strip_prefix("```") {
            Some(language) => is_rust = language == "rust",
            None if is_rust => source.push_str(line),
            None => {}
        }
        // Other lines stay as empty ones, so that an error names the line of the page.
        source.push('\n');
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("writing-a-store.rs"), source)?)
}
