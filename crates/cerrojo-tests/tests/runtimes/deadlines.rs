//! A wait that ends by its deadline leaves nothing to a task or a thread in the background.

use cerrojo::{ErrorKind, Share};
use cerrojo_tests::{Outcome, kind, millis, runtime};
use libtest_mimic::Trial;

use crate::site::{connect, on};

pub(crate) fn tests() -> Vec<Trial> {
    // Proves: clean-up
    let name = "a_writer_that_was_refused_keeps_no_reader_out";
    on(name, &["local", "postgres", "redis", "redlock", "etcd", "zookeeper"], refused_writer)
}

fn refused_writer(url: &str) -> Outcome {
    runtime().block_on(async {
        let (readers, writer) = (connect(url).await?, connect(url).await?);
        let first = readers.acquire("job").share(Share::Shared).await?;
        for _ in 0..100 {
            let waited = writer.acquire("job").wait(millis(20)).await;
            assert_eq!(kind(waited), Some(ErrorKind::Contended));
            readers.try_acquire("job").share(Share::Shared).await?.release().await?;
        }
        Ok(first.release().await?)
    })
}
