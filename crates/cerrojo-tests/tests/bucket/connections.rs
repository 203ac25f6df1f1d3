//! Connections that a server closes without notice.

use std::{
    io,
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use cerrojo::spi::{Backend, Lease};
use cerrojo_testbed::Cloud;
use cerrojo_tests::{Outcome, granted};
use libtest_mimic::Trial;

use crate::site::{Servers, Site, on, patient, request};

pub(crate) fn tests(servers: &Servers) -> Vec<Trial> {
    on!(servers, [Cloud::S3], no_request_is_lost_on_the_connection_of_a_refused_write).collect()
}

/// MinIO closes that connection. A write that is lost on it has an unknown outcome.
async fn no_request_is_lost_on_the_connection_of_a_refused_write(site: Site) -> Outcome {
    let lost = Arc::new(AtomicUsize::new(0));
    let port = hiding_closes(site.server.port(), Arc::clone(&lost))?;
    let client = patient(&site.server.cloud().url(port, &site.prefix)).connect().await?;
    let (other, request) = (site.direct().await?, request());
    let mut lease = granted(&client, &request).await?;
    for _ in 0..10 {
        other.renew(request.name(), request.owner(), request.ttl()).await?;
        lease.renew().await?;
    }
    assert_eq!(lost.load(Ordering::SeqCst), 0);
    Ok(())
}

/// Starts a proxy that hides the server's close until the client sends again, as if the two had crossed. `lost` counts those requests.
fn hiding_closes(to: u16, lost: Arc<AtomicUsize>) -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let lost = Arc::clone(&lost);
            thread::spawn(move || pass_on(&client, to, &lost));
        }
    });
    Ok(port)
}

fn pass_on(client: &TcpStream, to: u16, lost: &AtomicUsize) -> io::Result<()> {
    let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, to))?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let copied = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
        drop(server.shutdown(Shutdown::Both));
        copied
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(server, client));
        if copy(client, server).is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            lost.fetch_add(1, Ordering::SeqCst);
        }
    });
    Ok(())
}
