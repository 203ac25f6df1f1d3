//! A turn lasts from the check to the end of the answer, and only the service can say that its answer has ended.

use std::{
    io::{ErrorKind, Read, Write},
    process::Command,
};

use cerrojo::fence::{
    PresentedGrant,
    http::{FolderTurns, Turns},
};
use cerrojo_testbed::{Certificates, Port, Process};
use cerrojo_tests::{LONG, Outcome, block_until, millis, runtime};

use crate::site::{DONE, STORE, Site, fence, head, proxy_command, send, start, status};

const NO_WAIT: &[&str] = &["--wait", "0s"];

// Proves: turns
pub(crate) fn a_newer_request_waits_for_the_answer_to_one_whose_client_has_left() -> Outcome {
    let site = Site::new("", NO_WAIT)?;
    let client = site.put("/a", 33)?;
    let mut older = site.arrival()?;
    drop(client);
    assert_eq!(status(site.put("/a", 34)?)?, "503");
    older.connection.write_all(DONE.strip_suffix("ne").unwrap().as_bytes())?;
    assert_eq!(status(site.put("/a", 34)?)?, "503");
    assert!(site.has_no_arrival());
    site.passes("/b", 1)?;
    older.answer("ne")?;
    block_until("the turn ends", || site.reopen(&[]).unwrap().is_empty());
    site.passes("/a", 34)?;
    assert_eq!(status(site.put("/a", 33)?)?, "412");
    Ok(())
}

// Proves: turns
pub(crate) fn a_killed_proxy_leaves_the_resource_closed_until_it_is_reopened() -> Outcome {
    let mut site = Site::new("", &[])?;
    site.passes("/answered", 34)?;
    let paths = ["/a", "/b", "/c"];
    let _open = paths.map(|path| (site.put(path, 33).unwrap(), site.arrival().unwrap()));
    site.restart(NO_WAIT)?;
    assert_eq!([status(site.put("/a", 34)?)?, status(site.put("/answered", 33)?)?], ["503", "412"]);
    assert_eq!(
        site.reopen(&[])?,
        paths.map(|path| format!("{path} has a request without an answer\n")).concat()
    );
    assert_eq!(site.reopen(&["/a/\r"])?, "/a is open again\n");
    assert_eq!(site.reopen(&["/a", "--json"])?, "{\"reopened\":false,\"resource\":\"/a\"}\n");
    assert_eq!(status(site.put("/a", 33)?)?, "412");
    site.passes("/a", 34)?;
    site.restart(&["--reopen-after", "3s", "--wait", "1m"])?;
    site.passes("/b", 34)?;
    assert_eq!(site.reopen(&["--all"])?, "/c is open again\n");
    Ok(())
}

pub(crate) fn a_resource_is_reopened_by_its_listed_name_or_by_a_path() -> Outcome {
    let site = Site::new("", &["--segments", "2"])?;
    let client = site.put("/acc/7/debit", 33)?;
    drop(site.arrival()?);
    assert_eq!(
        [status(client)?, site.reopen(&["/acc/7/debit"])?],
        ["502", "/acc/7 is open again\n"]
    );

    let home = tempfile::tempdir()?;
    let (grant, turn) = (PresentedGrant::parse("33", STORE)?, "a".to_owned().into());
    runtime().block_on(async {
        Outcome::Ok(FolderTurns::open(home.path()).await?.enter("account:7", grant, &turn).await?)
    })?;
    let reopened = fence(home.path()).args(["reopen", "account:7", "--state", "."]).output()?;
    assert_eq!(reopened.stdout, b"account:7 is open again\n");
    Ok(())
}

pub(crate) fn only_a_request_that_was_sent_can_close_its_resource() -> Outcome {
    let site = Site::new("", NO_WAIT)?;
    let client = site.put("/a", 33)?;
    drop(site.arrival()?);
    assert_eq!([status(client)?, status(site.put("/a", 34)?)?], ["502", "503"]);

    let (home, nobody) = (tempfile::tempdir()?, Port::reserve()?);
    let (_proxy, address) =
        start(&mut proxy_command(home.path(), &format!("http://{}", nobody.address())))?;
    for token in [33, 34] {
        let answer =
            std::io::read_to_string(send(&address, &(head("DELETE /a", token) + "\r\n"))?)?;
        assert!(
            answer.starts_with("HTTP/1.1 503") && answer.contains("\"unavailable\""),
            "{answer}"
        );
    }
    Ok(())
}

pub(crate) fn term_waits_for_open_answers() -> Outcome {
    let mut site = Site::new("", &[])?;
    let _idle = send(&site.address, "")?;
    let client = site.put("/a", 33)?;
    let request = site.arrival()?;
    // The interim answer shows that the proxy has begun this request.
    let mut next = send(
        &site.address,
        &(head("PUT /a", 34) + "Expect: 100-continue\r\nContent-Length: 1\r\n\r\n"),
    )?;
    next.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()])?;
    site.proxy.terminate()?;
    block_until("the proxy stops listening", || send(&site.address, "").is_err());
    request.answer(DONE)?;
    assert_eq!(status(client)?, "200");
    // Longer than clients get to fetch their answers.
    assert!(site.proxy.wait(millis(5_500)).is_err());
    next.write_all(b"x")?;
    site.arrival()?.answer(DONE)?;
    assert_eq!((&*status(next)?, site.proxy.wait(LONG)?.code()), ("200", Some(0)));
    assert_eq!(site.reopen(&[])?, "");
    Ok(())
}

pub(crate) fn a_client_that_stalls_in_its_body_has_no_turn() -> Outcome {
    let site = Site::new("", NO_WAIT)?;
    let mut older = send(&site.address, &(head("PUT /a", 33) + "Content-Length: 4\r\n\r\nla"))?;
    site.passes("/a", 34)?;
    older.write_all(b"te")?;
    assert_eq!(status(older)?, "412");
    assert!(site.has_no_arrival());
    Ok(())
}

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
    // Some servers send no chunks to a client that asks them to close. This service does so too.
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
