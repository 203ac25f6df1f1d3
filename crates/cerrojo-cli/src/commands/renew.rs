//! `cerrojo renew`: renews a lock from `acquire`.

use crate::{
    args::RenewArgs,
    exit::{Exit, Failure},
    grant::Grant,
    output::{self, Output},
    store,
};

pub(crate) async fn run(args: &RenewArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    let owner = args.owner.read()?;
    let renew = async |store: &_| Ok(Grant::renew(store, &args.name, owner, args.ttl).await?);
    let grant = store::with(store, output, renew).await?;
    output::deliver(&output::grant_json(&grant).to_string()).await?;
    Ok(Exit::Success)
}
