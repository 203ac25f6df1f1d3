//! The tables and functions, made and brought up to date.

use crate::values::sql::Names;

/// In the order in which they are applied.
const FILES: [&str; 14] = [
    include_str!("sql/tables.sql"),
    include_str!("sql/life.sql"),
    include_str!("sql/line.sql"),
    include_str!("sql/group.sql"),
    include_str!("sql/acquire.sql"),
    include_str!("sql/renew.sql"),
    include_str!("sql/release.sql"),
    include_str!("sql/sharing.sql"),
    include_str!("sql/break.sql"),
    include_str!("sql/guard.sql"),
    include_str!("sql/holders.sql"),
    include_str!("sql/queue.sql"),
    include_str!("sql/prune.sql"),
    include_str!("sql/done.sql"),
];
const GRANT: &str = include_str!("sql/grant.sql");
const REFUSE_NEWER: &str = include_str!("sql/newer.sql");

/// The schema that this version makes, and knows how to use.
pub(crate) const VERSION: i32 = 1;

/// All of it, as a text that can be applied again at any time.
pub(crate) fn text(names: &Names) -> String {
    names.fill_in(&FILES.concat())
}

/// Each function by its name and its text.
pub(crate) fn functions(names: &Names) -> (Vec<String>, Vec<String>) {
    let text = text(names);
    let functions = text.split("CREATE OR REPLACE FUNCTION ").skip(1).filter_map(|function| {
        let (head, behind) = function.split_once("AS $$")?;
        let name = head.split_once('(')?.0.rsplit('"').nth(1)?;
        Some((name.to_owned(), behind.split_once("$$")?.0.to_owned()))
    });
    functions.unzip()
}

/// One transaction that makes or upgrades it: one at a time, and never downwards.
pub(crate) fn transaction(names: &Names, quoted_roles: &[String]) -> String {
    let before = names.fill_in(REFUSE_NEWER).replace("SUPPORTED", &VERSION.to_string());
    let grants = names.grants(GRANT, quoted_roles);
    format!("BEGIN;\n{before}{}{grants}COMMIT;\n", text(names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_function_is_found_with_its_text() {
        let names = Names::of("lock");
        let (found, texts) = functions(&names);
        assert_eq!(found.len(), text(&names).matches("CREATE OR REPLACE FUNCTION").count());
        assert!(found.iter().all(|name| name.starts_with("lock_")), "{found:?}");
        let micros = found.iter().position(|name| name == "lock_micros").unwrap();
        assert!(texts[micros].contains("date_part('epoch', at)"), "{}", texts[micros]);
    }
}
