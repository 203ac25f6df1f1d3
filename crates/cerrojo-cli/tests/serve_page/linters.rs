//! `tsc` checks the types of the page's scripts. ESLint reads them and these tests.

use std::{path::Path, process::Command};

use cerrojo_testbed::{need, temporary_folder};
use libtest_mimic::Trial;

use crate::sources;

/// The scripts share one scope, so ESLint gets them as one file. `state.js` begins it.
const SCRIPT: &str = r#"ln -s "$PACKAGES" node_modules
node_modules/@typescript/native/bin/tsc --allowJs --checkJs --strict --noEmit --skipLibCheck --target es2023 \
  --lib es2023,dom "$PAGE"/*.js
{ cat "$PAGE"/state.js; find "$PAGE" -name '*.js' ! -name state.js -exec cat {} +; } >page.js
cp -r "$TESTS"/*.ts "$TESTS"/*.mjs "$TESTS"/tests .
node_modules/.bin/eslint --max-warnings 0 page.js *.ts tests"#;

pub(crate) fn test() -> Trial {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let packages = root.join("target/programs/linters/node/node_modules");
    let is_ignored = need(packages.join(".bin/eslint").to_str().unwrap()).is_ignored();
    let check = move || {
        let folder = temporary_folder("page-linters-")?;
        let mut shell = Command::new("sh");
        shell.args(["-ec", SCRIPT]).current_dir(folder.path());
        shell.env("PACKAGES", packages).env("PAGE", root.join("crates/cerrojo-server/src/page"));
        let output = shell.env("TESTS", sources()).output()?;
        let said = String::from_utf8([output.stdout, output.stderr].concat())?;
        if output.status.success() { Ok(()) } else { Err(said.into()) }
    };
    Trial::test("linters::the_page_and_its_tests_pass", check).with_ignored_flag(is_ignored)
}
