//! `cerrojo downgrade`: makes an exclusive lock from `acquire` a shared one.

use cerrojo::Share;
use serde_json::json;

use crate::{
    args::DowngradeArgs,
    exit::{Exit, Failure},
    output::Output,
    store,
};

pub(crate) async fn run(
    args: &DowngradeArgs,
    store: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let owner = args.owner.read()?;
    let name = &args.name;
    store::with(store, output, async |store| Ok(store.downgrade(name, owner).await?)).await?;
    let shared = || json!({"name": name.as_str(), "share": Share::Shared.to_string()});
    output.answer(|| format!("{name} is shared now"), shared)?;
    Ok(Exit::Success)
}
