//! `cerrojo fence proxy` and `cerrojo fence reopen`.

mod segments;

use std::path::PathBuf;

use cerrojo::fence::http::{FolderTurns, Turns, path_resource};
use cerrojo_server::proxy::{Proxy, ProxySettings, Target};
use serde_json::json;

use crate::{
    args::{ProxyArgs, ReopenArgs},
    exit::{Exit, Failure},
    output::Output,
    signals::Signals,
    store,
    waiting::serve_until_signal,
};

pub(super) async fn run(args: ProxyArgs, output: Output) -> Result<Exit, Failure> {
    let to = target(&args.to)?;
    let to = if args.require_length { to.requiring_length() } else { to };
    let to = if args.connection_close { to.asking_to_close() } else { to };
    let folder = args.state.clone().map_or_else(|| default_folder(&to, output), Ok)?;
    let mut signals = Signals::catch()?;
    let turns = FolderTurns::open(&folder).await?;
    let (taken, state) = (turns.taken().await?.len(), folder.display());
    let proxy = Proxy::start(ProxySettings { listen: args.listen, fence: args.fence(turns), to })?;
    segments::keep(&folder, args.segments)?;
    if taken > 0 {
        let message = format!(
            "resources that are closed by a request without an answer: {taken}. \
             `cerrojo fence reopen --state {state}` lists them"
        );
        output.warning(&cerrojo::Error::new(cerrojo::ErrorKind::Indeterminate, message));
    }
    let url = proxy.url();
    let sentence = || format!("listening on {url} with the fences in {state}");
    output.answer(sentence, || json!({"url": url, "state": state.to_string()}))?;
    Ok(serve_until_signal(&mut signals, |stop| proxy.run(stop)).await)
}

pub(super) async fn reopen(args: ReopenArgs, output: Output) -> Result<(), Failure> {
    let of_url = || default_folder(&target(args.to.as_deref().unwrap_or_default())?, output);
    let folder = args.state.clone().map_or_else(of_url, Ok)?;
    if !folder.is_dir() {
        let folder = folder.display();
        return Err(Failure::usage(format!("nothing was done: there are no fences in {folder}")));
    }
    let turns = FolderTurns::open(&folder).await?;
    let taken = turns.taken().await?;
    let resources = match &args.resource {
        Some(name) => vec![resource_of(name, &taken, segments::kept(&folder)?)],
        None => taken,
    };
    let only_lists = args.resource.is_none() && !args.all;
    for resource in resources {
        let is_reopened = !only_lists && turns.reopen(&resource).await.map_err(of_state)?;
        let told = match (only_lists, is_reopened) {
            (true, _) => "has a request without an answer",
            (false, true) => "is open again",
            (false, false) => {
                "was not closed; without a resource, this command lists those that are"
            }
        };
        let object = || json!({"resource": resource, "reopened": is_reopened});
        output.answer(|| format!("{resource} {told}"), object)?;
    }
    Ok(())
}

/// A name as it is listed, since a layer may name its resources in any way. Otherwise the resource of a path.
fn resource_of(name: &str, taken: &[String], segments: Option<usize>) -> String {
    let is_around = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '\u{feff}');
    let bare = name.trim_matches(is_around);
    let listed = [name, bare].into_iter().find(|name| taken.iter().any(|taken| taken == name));
    listed.map_or_else(|| path_resource(bare, segments.unwrap_or(usize::MAX)), str::to_owned)
}

/// Not left to clap, which would show a password.
fn target(url: &str) -> Result<Target, Failure> {
    url.parse().map_err(|why| Failure::usage(format!("--to: {why}")))
}

/// Beside the default store.
fn default_folder(to: &Target, output: Output) -> Result<PathBuf, Failure> {
    let unknown = |_| Failure::usage("there is no home folder: name a folder with --state");
    let store = store::default_folder::find(output).map_err(unknown)?;
    let (host, path) = (to.host().to_ascii_lowercase(), to.prefix().replace('/', "%2F"));
    Ok(format!("{store}-fences/{host}_{}{path}", to.port()).into())
}

/// The exit code 69 is for stores.
fn of_state(error: cerrojo::Error) -> Failure {
    Failure::system("nothing was reopened", std::io::Error::other(error))
}
