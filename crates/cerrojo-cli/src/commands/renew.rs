//! `cerrojo renew`: renews a lock from `acquire`.

use cerrojo::AnyLocker;

use crate::{
    args::RenewArgs,
    exit::{Exit, Failure},
    grant::Grant,
    output::{self, Output},
    store,
};

pub(crate) async fn run(args: &RenewArgs, store: &str, output: Output) -> Result<Exit, Failure> {
    let owner = args.owner.read()?;
    let renew = async |store: &AnyLocker| Ok(store.renew(&args.name, owner, args.ttl).await?);
    let grant = Grant::renewed(&args.name, owner, &store::with(store, output, renew).await?);
    output::deliver(&grant.json().to_string()).await?;
    Ok(Exit::Success)
}
