//! curl, as the client for TLS.

use super::{Answer, command};

/// The answer, or curl's message if there is none.
pub(crate) fn curl(url: &str, arguments: &[&str]) -> Result<Answer, String> {
    let mut curl = command("curl");
    curl.args(["--disable", "--silent", "--show-error", "--include", "--max-time", "40", url]);
    let output = curl.args(arguments).output().unwrap();
    match String::from_utf8_lossy(&output.stdout).split_once("\r\n\r\n") {
        Some((head, body)) => Ok(Answer::new(head, body)),
        None => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
