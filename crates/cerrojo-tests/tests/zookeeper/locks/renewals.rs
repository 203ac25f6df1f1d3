//! Many locks that are renewed at once.

use cerrojo_tests::{Outcome, batched_renewals};

use super::site::Site;

pub(crate) async fn each_of_many_renewals_has_its_own_answer(site: Site) -> Outcome {
    let ((store, _), (others, _)) = (site.locks().await?, site.locks().await?);
    batched_renewals::each_of_many_renewals_has_its_own_answer(store, others).await
}

pub(crate) async fn a_renewal_that_is_given_up_takes_no_other_along(site: Site) -> Outcome {
    let (store, _) = site.locks().await?;
    batched_renewals::a_renewal_that_is_given_up_takes_no_other_along(store).await
}
