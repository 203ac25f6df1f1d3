//! Many locks that are renewed at once. Their requests share a batch, and each must get its own answer.

use cerrojo::{
    Break, ErrorKind,
    spi::{Acquired, Backend, Lease, Request},
};
use futures_util::FutureExt;
use tokio::task::JoinSet;

use crate::{test::Outcome, time::ttl};

const COUNT: usize = 40;

fn name(number: usize) -> String {
    format!("job/{number}")
}

async fn held<B: Backend>(store: &B, number: usize) -> Outcome<B::Lease> {
    match store.acquire(&Request::new(name(number).parse()?, ttl(10_000))).await? {
        Acquired::Granted(lease) => Ok(lease),
        Acquired::Refused(_) => Err("a lock that nobody has was refused".into()),
    }
}

pub async fn each_of_many_renewals_has_its_own_answer<B: Backend>(store: B, others: B) -> Outcome {
    let mut leases = Vec::new();
    for number in 0..COUNT {
        leases.push(held(&store, number).await?);
    }
    others.break_lock(&name(7).parse()?, Break::Now).await?;
    others.break_lock(&name(9).parse()?, Break::AtExpiry).await?;
    let mut renewing = JoinSet::new();
    for (number, mut lease) in leases.into_iter().enumerate() {
        renewing.spawn(async move { (number, lease.renew().await) });
    }
    let mut lost = Vec::new();
    for (number, renewed) in renewing.join_all().await {
        match renewed {
            Err(error) if error.kind() == ErrorKind::Lost => lost.push(number),
            renewed => renewed?,
        }
    }
    lost.sort_unstable();
    assert_eq!(lost, [7, 9]);
    Ok(())
}

pub async fn a_renewal_that_is_given_up_takes_no_other_along(store: impl Backend) -> Outcome {
    let (mut first, mut second) = (held(&store, 1).await?, held(&store, 2).await?);
    let (mut goes, mut stays) = (Box::pin(first.renew()), Box::pin(second.renew()));
    // Both have asked. The answers come by another thread, and may be there already.
    let (_, early) = (goes.as_mut().now_or_never(), stays.as_mut().now_or_never());
    drop(goes);
    match early {
        Some(answer) => Ok(answer?),
        None => Ok(stays.await?),
    }
}
