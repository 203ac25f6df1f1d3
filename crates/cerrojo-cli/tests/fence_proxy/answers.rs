//! An answer is whole only if the service says so.

use std::{
    io::{ErrorKind, Write},
    process::Command,
};

use cerrojo_testbed::{Certificates, Process};
use cerrojo_tests::{LONG, Outcome};

use crate::site::{Site, head, proxy_command, send, start, status};

/// The request's path says whether its answer has a length, and whether TLS ends with its notice.
const TLS_SERVICE: &str = r"
import socket, ssl, sys
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(*sys.argv[1:])
service = socket.create_server(('127.0.0.1', 0))
print(service.getsockname()[1], flush=True)
while True:
    with tls.wrap_socket(service.accept()[0], server_side=True) as client:
        request = client.recv(65536)
        client.sendall(b'HTTP/1.1 200 OK\r\n' + b'Content-Length: 4\r\n' * (b'/length' in request) + b'\r\ndone')
        if b'/notice' in request:
            try:
                client.unwrap()
            except OSError:
                pass
";

// Proves: turns
pub(crate) fn the_service_is_not_told_that_it_may_end_an_answer_by_closing() -> Outcome {
    let site = Site::new("", &["--wait", "0s"])?;
    let client = site.put("/a", 33)?;
    let request = site.arrival()?;
    // As servers do that leave out the chunks for a client that closes.
    let may_close = request.head.to_ascii_lowercase().contains("connection: close");
    let start =
        if may_close { "\r\nhalf" } else { "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n" };
    request.answer(&format!("HTTP/1.1 200 OK\r\n{start}"))?;
    assert_eq!([status(client)?, status(site.put("/a", 34)?)?], ["502", "503"]);

    // A service with one thread waits for the end of the connection.
    let client = site.put("/b", 33)?;
    let request = site.arrival()?;
    let connection = request.connection.try_clone()?;
    request.answer(crate::site::DONE)?;
    assert_eq!([status(client)?, std::io::read_to_string(connection)?], ["200", ""]);
    Ok(())
}

/// Node.js and many relays take the end of a request's stream for a client that has left. They close, and the work goes on.
// Proves: turns
pub(crate) fn only_the_service_ends_an_answer_without_a_length() -> Outcome {
    let site = Site::new("", &["--wait", "1s"])?;
    let client = site.put("/a", 33)?;
    let mut request = site.arrival()?;
    request.connection.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    assert_eq!(status(site.put("/a", 34)?)?, "503");
    request.connection.set_nonblocking(true)?;
    let peeked = request.connection.peek(&mut [0]).map_err(|error| error.kind());
    assert_eq!(peeked, Err(ErrorKind::WouldBlock), "the proxy has closed its side");
    request.answer("done")?;
    assert!(std::io::read_to_string(client)?.ends_with("done"));
    site.passes("/a", 34)
}

pub(crate) fn a_service_that_ends_no_answer_by_itself_can_be_asked_to_close() -> Outcome {
    let site = Site::new("", &["--connection-close"])?;
    let client = site.put("/a", 33)?;
    let request = site.arrival()?;
    assert!(request.head.to_ascii_lowercase().contains("connection: close"), "{}", request.head);
    request.answer("HTTP/1.1 200 OK\r\n\r\ndone")?;
    assert_eq!(status(client)?, "200");
    Ok(())
}

pub(crate) fn an_answer_without_a_length_can_be_refused() -> Outcome {
    let site = Site::new("", &["--wait", "0s", "--require-length"])?;
    for (answer, wanted) in [
        ("HTTP/1.0 204 No Content\r\n\r\n", "204"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "200"),
        (crate::site::DONE, "200"),
        ("HTTP/1.0 200 OK\r\n\r\nhalf", "502"),
    ] {
        let client = site.put("/a", 33)?;
        site.arrival()?.answer(answer)?;
        assert_eq!(status(client)?, wanted, "{answer}");
    }
    assert_eq!(status(site.put("/a", 34)?)?, "503");
    Ok(())
}

// Proves: turns
pub(crate) fn tls_that_is_cut_ends_only_an_answer_with_a_length() -> Outcome {
    let (home, certificates) = (tempfile::tempdir()?, Certificates::new()?);
    let mut service = Command::new("python3");
    service.args(["-c", TLS_SERVICE]).arg(certificates.server()).arg(certificates.server_key());
    let service = Process::spawn(&mut service)?;
    let mut proxy =
        proxy_command(home.path(), &format!("https://127.0.0.1:{}", service.line(LONG)?));
    let (_proxy, address) =
        start(proxy.args(["--wait", "0s"]).env("SSL_CERT_FILE", certificates.authority()))?;
    for (path, wanted) in [("length", "200"), ("notice", "200"), ("cut", "502"), ("cut", "503")] {
        let client = send(&address, &(head(&format!("DELETE /{path}"), 33) + "\r\n"))?;
        assert_eq!(status(client)?, wanted, "{path}");
    }
    Ok(())
}
