//! A turn lasts from the check to the end of the answer.

use std::io::{Read, Write};

use cerrojo::fence::{
    PresentedGrant,
    http::{FolderTurns, Turns},
};
use cerrojo_testbed::Port;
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
