//! `cerrojo store`: sets up a store.

use cerrojo::{Error, ErrorKind, Initialized};
use serde_json::json;

use crate::{
    args::{InitArgs, StoreCommand},
    exit::{Exit, Failure},
    output::Output,
};

/// Printed for a store without tables. It is a comment, so it is valid SQL.
const NOTHING: &str = "-- this store needs no tables";

pub(crate) async fn run(command: StoreCommand, url: &str, output: Output) -> Result<Exit, Failure> {
    let StoreCommand::Init(args) = command;
    match args.print {
        true => print(url, &args, output),
        false => init(url, &args, output).await,
    }
    .map(|()| Exit::Success)
}

/// Warns that the default store is used. The user probably means a server, and has forgotten to export its URL.
pub(crate) fn warn_of_default(url: &str, output: Output) {
    if url.starts_with("local:") {
        let message = format!(
            "neither --store nor CERROJO_STORE is set, so the store is `{url}`, for this machine only"
        );
        output.warning(&Error::new(ErrorKind::Invalid, message));
    }
}

async fn init(url: &str, args: &InitArgs, output: Output) -> Result<(), Failure> {
    let made = cerrojo::init_store(url, &roles(args)).await?;
    let sentence = || {
        match made {
        Initialized::Tables if args.grant.iter().any(|role| role == "public") => {
            "the tables are there and up to date; `public` means that every role of the server may use and break these locks".to_owned()
        }
        Initialized::Tables => "the tables are there and up to date".to_owned(),
        Initialized::Bucket => "ready: the store is there, and the server obeys conditional writes".to_owned(),
        _ => "ready: there is nothing to set up in this store".to_owned(),
    }
    };
    output.answer(sentence, || json!({"tables": made == Initialized::Tables}))
}

fn print(url: &str, args: &InitArgs, output: Output) -> Result<(), Failure> {
    let sql = cerrojo::init_store_sql(url, &roles(args))?;
    let text = || sql.as_deref().unwrap_or(NOTHING).trim_end().to_owned();
    output.answer(text, || json!({"sql": sql}))
}

fn roles(args: &InitArgs) -> Vec<&str> {
    args.grant.iter().map(String::as_str).collect()
}
