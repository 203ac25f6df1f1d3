//! `cerrojo man`: the command line as man pages.

use std::{fs, io, path::Path};

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::{
    args::{Args, ManArgs, examples},
    exit::{self, Exit, Failure},
    output,
};

/// The source named in the footer of every page.
const SOURCE: &str = concat!("cerrojo ", env!("CARGO_PKG_VERSION"));

pub(crate) fn run(args: &ManArgs) -> Result<Exit, Failure> {
    let mut command = <Args>::command().disable_help_subcommand(true);
    command.build();
    match &args.out {
        Some(folder) => {
            write_all(&command, folder).map_err(|error| Failure::output_to(folder, error))?;
        }
        None => output::text(&page(&command).map_err(Failure::output)?)?,
    }
    Ok(Exit::Success)
}

/// Writes a page for the command and for each subcommand. Creates the folder if it is missing.
fn write_all(command: &Command, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let shown = |command: &&Command| !command.is_hide_set();
    for below in command.get_subcommands().filter(shown) {
        write_all(below, folder)?;
    }
    let file = folder.join(Man::new(command.clone()).get_filename());
    fs::write(file, page(command)?)
}

/// The exit codes and the examples get sections of their own, in place of the text after the help.
fn page(command: &Command) -> io::Result<String> {
    let man = Man::new(command.clone()).source(SOURCE);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    // No hyphenation: it would split URLs and options.
    page.extend(b".nh\n");
    man.render_name_section(&mut page)?;
    page.extend(synopsis(command).bytes());
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    let page = String::from_utf8_lossy(&page);
    Ok(format!("{page}{}{}", exit_status(), examples_section(command)))
}

/// The usage line of `--help`. The library's own synopsis leaves out the `--` before a command.
fn synopsis(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    format!(".SH SYNOPSIS\n{}\n", plain(usage.trim_start_matches("Usage: ")))
}

fn exit_status() -> String {
    let row = |exit: &Exit| format!(".TP\n{}\n{}\n", plain(&exit.label()), plain(exit.meaning()));
    ".SH \"EXIT STATUS\"\n".to_owned() + &exit::ALL.iter().map(row).collect::<String>()
}

fn examples_section(command: &Command) -> String {
    let row = |(what, line): &(&str, &str)| format!(".TP\n{}\n{}\n", plain(line), plain(what));
    match examples::of(command.get_name()) {
        [] => String::new(),
        examples => ".SH EXAMPLES\n".to_owned() + &examples.iter().map(row).collect::<String>(),
    }
}

/// Escapes backquotes and dashes, which roff would change.
fn plain(text: &str) -> String {
    text.replace('`', "\\(ga").replace('-', "\\-")
}
