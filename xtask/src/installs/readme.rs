//! The README's first command, and its first program in Rust and in the shell.

use super::{
    packages,
    page::Page,
    program,
    site::{Site, ensure},
};
use crate::{files, process::Outcome};

/// The README has the command that CI runs the tests with.
pub(crate) fn names(command: &str) -> Outcome {
    ensure(Page::readme()?.line(command)? == command, format!("the README adds to `{command}`"))
}

/// Runs it in a clone of the working tree, in the time that other processes leave. Cargo's downloads are shared.
pub(crate) fn first_command_in_idle_time() -> Outcome {
    let script =
        format!("renice -n 19 -p $$ >&2\ncd cerrojo\n{}", Page::readme()?.line("cargo run")?);
    program::prints_its_line(&Site::empty()?.with_clone()?, &script)
}

/// Both programs use the same lock and the same fence, so the tokens rise from one to the other.
pub(super) fn first_program() -> Outcome {
    let (page, site) = (Page::readme()?, Site::empty()?.with_dist()?.with_clone()?);
    packages::unpack_archive(&site)?;
    site.run(&format!("cd cerrojo\n{}", page.block("cargo add")?))?;
    files::write(&site.path("invoices/src/main.rs"), page.block("fn main")?)?;
    let mut last = 0;
    for script in ["cargo run", page.block("fence write")?, "cargo run"] {
        let token = token(&site.output(&format!("cd invoices\n{script}"))?)?;
        ensure(token > last, format!("token {token} came after {last}"))?;
        let fence = site.output("cerrojo fence show invoices/invoice-42.txt")?;
        ensure(fence.contains(&token.to_string()), format!("not token {token}: {fence}"))?;
        last = token;
    }
    let invoice = files::read(&site.path("invoices/invoice-42.txt"))?;
    ensure(invoice == "paid\n", format!("the invoice has {invoice:?}"))
}

fn token(printed: &str) -> Result<u64, String> {
    let token = printed.trim_end().split_once(" token ");
    token.and_then(|(_, token)| token.parse().ok()).ok_or_else(|| format!("it printed {printed:?}"))
}
