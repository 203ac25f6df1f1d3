//! `cerrojo prune`: removes records that the store no longer needs.

use serde_json::json;

use crate::{
    exit::{Exit, Failure},
    output::Output,
    store,
};

pub(crate) async fn run(store: &str, output: Output) -> Result<Exit, Failure> {
    let pruned = store::with(store, output, async |store| Ok(store.prune().await?)).await?;
    let sentence = || match pruned {
        1 => "1 record removed".to_owned(),
        _ => format!("{pruned} records removed"),
    };
    output.answer(sentence, || json!({"pruned": pruned}))?;
    Ok(Exit::Success)
}
