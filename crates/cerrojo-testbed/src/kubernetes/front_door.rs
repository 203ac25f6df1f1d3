//! Plain HTTP in front of the API server, which speaks only TLS.
//!
//! It copies bytes and reads no HTTP. So a client's `Authorization` reaches the server, and a watch streams.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    sync::Arc,
    thread,
};

use rustls::{
    ClientConfig, ClientConnection, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::http::await_input;

/// A port of 127.0.0.1 that takes no more connections once this is dropped.
#[derive(Debug)]
pub(super) struct FrontDoor {
    pub(super) port: u16,
    is_open: Option<Arc<()>>,
}

impl FrontDoor {
    /// Leads to the server on the port `to`, whose certificate is from this authority.
    pub(super) fn open(to: u16, authority: &Path) -> io::Result<Self> {
        let config = Arc::new(trusting(authority).map_err(io::Error::other)?);
        let (listener, is_open) = (TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?, Arc::new(()));
        let (port, weak) = (listener.local_addr()?.port(), Arc::downgrade(&is_open));
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| weak.strong_count() > 0).flatten() {
                let config = Arc::clone(&config);
                thread::spawn(move || carry(client, to, config));
            }
        });
        Ok(Self { port, is_open: Some(is_open) })
    }
}

impl Drop for FrontDoor {
    fn drop(&mut self) {
        self.is_open = None;
        // Wakes the thread that listens.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

fn trusting(authority: &Path) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority)?)?;
    let provider = Arc::new(crate::crypto_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(config?.with_root_certificates(roots).with_no_client_auth())
}

/// Copies in both directions, until either side closes its connection.
fn carry(mut client: TcpStream, to: u16, config: Arc<ClientConfig>) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, to))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut tls =
        ClientConnection::new(config, Ipv4Addr::LOCALHOST.into()).map_err(io::Error::other)?;
    // A large request may come before the handshake is over.
    tls.set_buffer_limit(None);
    let mut buffer = [0; 16 << 10];
    loop {
        while tls.wants_write() {
            tls.write_tls(&mut server)?;
        }
        let [has_request, has_answer] = await_input([&client, &server])?;
        if has_request {
            match client.read(&mut buffer)? {
                0 => return Ok(()),
                count => tls.writer().write_all(buffer.get(..count).unwrap_or_default())?,
            }
        }
        if has_answer {
            tls.read_tls(&mut server)?;
            tls.process_new_packets().map_err(io::Error::other)?;
            match io::copy(&mut tls.reader(), &mut client) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                ended => return ended.map(drop),
            }
        }
    }
}
