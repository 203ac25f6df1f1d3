//! `cerrojo-lab check` and `cerrojo-lab models`, as a user types them.

use std::{fs, path::Path, process::Command};

use crate::script::Script;

struct Ended {
    code: i32,
    text: String,
}

fn lab(folder: &Path, arguments: &[&str]) -> Ended {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cerrojo-lab"));
    let output =
        command.args(arguments).current_dir(folder).env_remove("CLICOLOR_FORCE").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    Ended { code: output.status.code().unwrap(), text }
}

fn check(history: impl AsRef<[u8]>, options: &[&str]) -> Ended {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("history.jsonl"), history).unwrap();
    lab(folder.path(), &[&["check", "history.jsonl"], options].concat())
}

fn two_grants() -> String {
    Script::default().grant("a", [0, 1]).grant("b", [500, 501]).lines()
}

#[test]
fn the_exit_code_is_the_verdict() {
    assert_eq!(check(Script::default().grant("a", [0, 1]).lines(), &[]).code, 0);
    assert_eq!(check(two_grants(), &[]).code, 1);
    assert_eq!(check("", &[]).code, 3);
    let waiters =
        (0..30).fold(Script::default(), |script, n| script.grant(&format!("w{n}"), [0, 2500]));
    let limited = check(waiters.lines(), &["--limit", "10"]);
    assert!(limited.code == 3 && limited.text.contains("not decided"), "{}", limited.text);
}

#[test]
fn the_example_of_the_manual_gives_the_output_that_it_shows() {
    let page =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../cerrojo-judge/README.md"))
            .unwrap();
    let block = |kind: &str| {
        page.split_once(&format!("```{kind}\n")).unwrap().1.split_once("```").unwrap().0
    };
    assert_eq!(check(block("json"), &[]).text, block("text"));
}

#[test]
fn json_has_every_finding() {
    let json: serde_json::Value =
        serde_json::from_str(&check(two_grants(), &["--json"]).text).unwrap();
    assert_eq!(
        (&json["ruling"], &json["belief"]["ruling"]),
        (&"violated".into(), &"nothing_to_judge".into())
    );
    assert_eq!(json["service"]["findings"][0]["rule"], "two_grants");
    assert_eq!(json["service"]["findings"][0]["lines"], serde_json::json!([1, 3]));
}

#[test]
fn a_history_means_the_same_however_it_was_saved() {
    let (plain, windows) = (
        check(two_grants(), &[]).text,
        format!("\u{feff}{}\r\n", two_grants().replace('\n', " \r\n")),
    );
    let wide = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    for saved in [windows.into_bytes(), wide, two_grants().trim_end().into()] {
        assert_eq!(check(saved, &[]).text, plain);
    }
}

#[test]
fn a_wrong_line_is_named_and_nothing_is_judged() {
    let ask =
        r#"{"event":"ask","at_ns":5,"client":"c","id":1,"op":"acquire","name":"job","owner":"o"}"#;
    let answer = r#"{"event":"answer","at_ns":6,"client":"c","id":1,"outcome":"ok","token":1}"#;
    for (second, problem) in [
        (answer.replace("token", "tokn"), "unknown field `tokn`"),
        (answer.replace("\"token\":1", "\"token\":-1"), "a token is a whole number"),
        (answer.replace("\"id\":1", "\"id\":2"), "no open call with the id 2"),
        (answer.replace("6", "4"), "earlier than its call in line 1"),
        (answer.replace('}', ""), "the line ends inside its object"),
        (ask.to_owned(), "already has an open call"),
        (ask.replace(r#","owner":"o""#, ""), "needs the field `owner`"),
        (answer.replace("\"token\":1", r#""share":"5/4""#), "1 to 4 of 4 permits, not 5"),
        (answer.replace("token", "share"), "such as `1/4`"),
        (ask.replace("acquire\"", r#"release","share":"shared""#), "has no field `share`"),
        ("[".to_owned(), "one JSON object on each line"),
    ] {
        let Ended { code, text } = check(format!("{ask}\n{second}\n"), &[]);
        assert!(code == 2 && text.starts_with("cerrojo-lab: history.jsonl: line 2: "), "{text}");
        assert!(text.contains(problem), "{text}");
    }
}

#[test]
fn colour_comes_when_it_is_wanted_and_never_from_a_history() {
    let history =
        Script::default().grant("\u{1b}[2J", [0, 1]).grant("b\u{202e}", [500, 501]).lines();
    assert!(!check(&history, &[]).text.contains(['\u{1b}', '\u{202e}']));
    let coloured = check(&history, &["--color", "always"]).text;
    assert!(coloured.contains("\u{1b}[31m") && !coloured.contains("\u{1b}[2J"), "{coloured:?}");
}

#[test]
fn the_page_is_written_but_never_over_the_history() {
    let folder = tempfile::tempdir().unwrap();
    let read = |name| fs::read_to_string(folder.path().join(name)).unwrap();
    fs::write(folder.path().join("h"), two_grants()).unwrap();
    for wrong in ["./h", "missing/page.html", "."] {
        assert_eq!(lab(folder.path(), &["check", "h", "--html", wrong]).code, 2);
    }
    assert_eq!(lab(folder.path(), &["check", "h", "--html", "page.html"]).code, 1);
    assert!(read("page.html").contains("<svg"));
    assert_eq!((read("h"), fs::read_dir(folder.path()).unwrap().count()), (two_grants(), 2));
}

#[test]
#[ignore = "it explores all models: `cargo xtask long lab` runs it"]
fn the_models_print_the_way_to_two_holders() {
    let Ended { code, text } = lab(Path::new("/"), &["models"]);
    assert!(code == 0 && text.contains("   1. ") && text.contains("holds, as expected"), "{text}");
}
