//! The text of a usage error that clap has found.

use clap::error::{ContextKind, ErrorKind};

/// It always begins with `error: `, so it is printed with its line breaks.
pub(crate) fn text(error: &clap::Error) -> String {
    let text = without_url(error);
    match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            format!("error: a command is missing\n\n{text}")
        }
        ErrorKind::UnknownArgument if is_command_without_dashes(error) => {
            let command = if text.contains("Usage: cerrojo lead") { "lead" } else { "run" };
            let tip =
                format!("put `--` before the command, as in `cerrojo {command} NAME -- COMMAND`");
            text.replacen("\nUsage:", &format!("\n  tip: {tip}\n\nUsage:"), 1)
        }
        _ => text,
    }
}

/// A URL in the wrong place may have a password, so only its scheme is shown.
fn without_url(error: &clap::Error) -> String {
    let wrong =
        [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand];
    let words = wrong.into_iter().filter_map(|kind| error.get(kind)).map(ToString::to_string);
    words.fold(error.render().to_string(), |text, word| match word.split_once("://") {
        Some((scheme, _)) => text.replace(&word, &format!("{scheme}://...")),
        None => text,
    })
}

/// `flock` and `etcdctl lock` take their command without `--`.
fn is_command_without_dashes(error: &clap::Error) -> bool {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    context(ContextKind::Usage).contains("<CMD>")
        && !context(ContextKind::InvalidArg).starts_with('-')
}
