//! `cerrojo fence sql` and `cerrojo fence lua`: print the fence that runs inside a server.

use serde_json::json;

use crate::{
    exit::Failure,
    output::{self, Output},
};

#[cfg(feature = "postgres")]
pub(super) fn sql(args: crate::args::SqlArgs, output: Output) -> Result<(), Failure> {
    use cerrojo::fence::postgres::{FenceTable, Trigger};

    let trigger = args.by.into_iter().fold(Trigger::on(args.table), Trigger::by);
    let trigger = args.resource.into_iter().fold(trigger, Trigger::resource);
    let roles: Vec<_> = args.grant.iter().map(|role| role.trim()).collect();
    let table = FenceTable::named(args.schema.trim(), "fence");
    let text = table.and_then(|table| table.trigger_sql(&trigger, &roles));
    print("sql", &text.map_err(|why| Failure::usage(why.to_string()))?, output)
}

#[cfg(feature = "redis")]
pub(super) fn lua(output: Output) -> Result<(), Failure> {
    print("lua", cerrojo::fence::redis::LUA, output)
}

fn print(language: &str, text: &str, output: Output) -> Result<(), Failure> {
    if output.is_json() {
        output.answer(String::new, || json!({language: text}))
    } else {
        output::text(text)
    }
}
