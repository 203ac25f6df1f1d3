//! What the service and the client see, and the proxy's options.

use std::{io, process::Command};

use cerrojo_testbed::{Certificates, Port, Process};
use cerrojo_tests::{LONG, Outcome, block_until};

use crate::site::{DONE, Site, fence, head, proxy_command, send, start, status};

pub(crate) fn a_request_and_its_answer_pass_unchanged() -> Outcome {
    let site = Site::new("/base/", &[])?;
    let more = "Connection: x-hop\r\nX-Hop: 1\r\nCookie: a\r\nCookie: b\r\nTransfer-Encoding: chunked\r\n\r\n";
    let client = send(
        &site.address,
        &(head("PATCH /a%20b//?q=%2F", 34) + more + "2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n"),
    )?;
    let request = site.arrival()?;
    let host = format!("Host: {}", site.to.split('/').nth(2).unwrap());
    let lines: Vec<_> = request.head.lines().collect();
    assert_eq!(
        (lines[0], &*request.body),
        ("PATCH /base/a%20b//?q=%2F HTTP/1.1", b"hello".as_slice())
    );
    for line in [
        &host,
        "X-Forwarded-Host: front",
        "X-Forwarded-For: 127.0.0.1",
        "Fencing-Token: 34",
        "Cookie: a",
        "Cookie: b",
    ] {
        assert!(lines.contains(&line), "{line}: {lines:?}");
    }
    assert!(!request.head.contains("Hop") && !request.head.contains("chunked"), "{lines:?}");
    request
        .answer("HTTP/1.0 409 Conflict\r\nSet-Cookie: c\r\nKeep-Alive: 5\r\n\r\nup to the end")?;
    let answer = io::read_to_string(client)?;
    assert!(
        answer.starts_with("HTTP/1.1 409") && answer.ends_with("\r\n\r\nup to the end"),
        "{answer}"
    );
    assert!(answer.contains("set-cookie: c") && !answer.contains("keep-alive"), "{answer}");

    let client = send(&site.address, &(head("HEAD /a", 34) + "\r\n"))?;
    site.arrival()?.answer("HTTP/1.1 200 OK\r\nContent-Length: 70\r\n\r\n")?;
    assert!(io::read_to_string(client)?.contains("content-length: 70"));
    Ok(())
}

pub(crate) fn the_options_name_the_resource_and_open_reads() -> Outcome {
    let bare = |site: &Site, method| send(&site.address, &format!("{method} /a HTTP/1.0\r\n\r\n"));
    let site = Site::new("", &[])?;
    assert_eq!(status(bare(&site, "GET")?)?, "428");
    let site = Site::new("", &["--segments", "2", "--open-reads", "--body-bytes-max", "4"])?;
    site.passes("/accounts/7/debit", 34)?;
    site.passes("/accounts/8/debit", 20)?;
    assert_eq!(
        [status(site.put("/accounts/7/credit", 33)?)?, status(bare(&site, "POST")?)?],
        ["412", "428"]
    );
    assert_eq!(
        status(send(&site.address, &(head("PUT /a", 34) + "Content-Length: 5\r\n\r\n12345"))?)?,
        "413"
    );
    let client = bare(&site, "GET")?;
    site.arrival()?.answer(DONE)?;
    assert_eq!(status(client)?, "200");
    Ok(())
}

// Proves: fence
pub(crate) fn a_state_folder_refuses_other_segments() -> Outcome {
    let (home, nobody) = (tempfile::tempdir()?, Port::reserve()?);
    let proxy = |options: &[&str]| {
        let mut command = proxy_command(home.path(), &format!("http://{}", nobody.address()));
        command.args(["--state", "fences"]).args(options);
        command
    };
    let code = |options| Outcome::Ok(Process::spawn(&mut proxy(options))?.wait(LONG)?.code());
    // A start that fails does not record its `--segments`.
    let taken = std::net::TcpListener::bind("127.0.0.1:0")?;
    let mut failing = crate::site::fence(home.path());
    failing.args(["proxy", "--state", "fences", "--to", &format!("http://{}", nobody.address())]);
    failing.args(["--listen", &taken.local_addr()?.to_string()]);
    assert_eq!(Process::spawn(&mut failing)?.wait(LONG)?.code(), Some(69));
    drop(start(&mut proxy(&["--segments", "2"]))?);
    for other in [&[][..], &["--segments", "1"]] {
        assert_eq!(code(other)?, Some(64));
        let said = String::from_utf8(proxy(other).output()?.stderr)?;
        assert!(said.contains("with --segments 2"), "{said}");
    }
    let file = home.path().join("fences/segments.txt");
    std::fs::write(&file, "\u{feff}2\r\n")?;
    drop(start(&mut proxy(&["--segments", "2"]))?);
    std::fs::write(&file, "two")?;
    assert_eq!(code(&["--segments", "2"])?, Some(65));
    std::fs::remove_file(file)?;
    drop(start(&mut proxy(&[]))?);
    Ok(())
}

pub(crate) fn a_rude_answer_closes_no_resource() -> Outcome {
    let site = Site::new("/base", &["--wait", "0s"])?;
    let upload = head("PUT /a", 34) + "Content-Length: 8000000\r\n\r\n" + &"x".repeat(8_000_000);
    let many = "A : b\r\n".repeat(200) + "Folded: one\r\n two\r\n";
    for location in [format!("{}/b?c", site.to), "/base/b?c".to_owned()].iter().cycle().take(10) {
        let client = send(&site.address, &upload)?;
        let answer = format!(
            "HTTP/1.1 307 Moved\r\n{many}Location: {location}\r\nContent-Length: 0\r\n\r\n"
        );
        site.arrival_of_head()?.answer(&answer)?;
        let answer = io::read_to_string(client)?;
        assert!(
            answer.starts_with("HTTP/1.1 307") && answer.contains("location: /b?c\r\n"),
            "{answer}"
        );
    }
    Ok(())
}

pub(crate) fn https_needs_a_trusted_service() -> Outcome {
    let (home, port, certificates) = (tempfile::tempdir()?, Port::reserve()?, Certificates::new()?);
    let mut service = Command::new(env!("CARGO_BIN_EXE_cerrojo"));
    service
        .args(["serve", "--store", "memory:", "--listen", &port.address()])
        .env("CERROJO_LOG", "off");
    service
        .arg("--tls-cert")
        .arg(certificates.server())
        .arg("--tls-key")
        .arg(certificates.server_key());
    let _service = Process::spawn(&mut service)?;
    block_until("the service listens", || send(&port.address(), "").is_ok());
    let other = Certificates::new()?;
    for (authority, wanted) in [(other.authority(), "503"), (certificates.authority(), "200")] {
        let mut proxy = proxy_command(home.path(), &format!("https://{}", port.address()));
        let (_proxy, address) = start(proxy.env("SSL_CERT_FILE", authority))?;
        assert_eq!(status(send(&address, &(head("GET /v1/locks", 1) + "\r\n"))?)?, wanted);
    }
    Ok(())
}

pub(crate) fn wrong_arguments_are_named_and_show_no_password() -> Outcome {
    let home = tempfile::tempdir()?;
    for (arguments, wanted) in [
        ("proxy --to 127.0.0.1:1", "--to: write the service's URL"),
        ("proxy --to http://user:hunter2@127.0.0.1:1", "--to: the URL cannot have a user"),
        ("proxy --to http://127.0.0.1:1 --reopen-after 0s", "--reopen-after"),
        ("reopen --all", "--state"),
        ("reopen /a --state none", "there are no fences in none"),
    ] {
        let output = fence(home.path()).args(arguments.split(' ')).output()?;
        let said = String::from_utf8(output.stderr)?;
        assert!(output.status.code() == Some(64) && said.contains(wanted), "{arguments}: {said}");
        assert!(!said.contains("hunter2"));
    }
    assert_eq!(std::fs::read_dir(home.path())?.count(), 0);
    Ok(())
}
