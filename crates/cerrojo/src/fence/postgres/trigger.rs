//! A trigger that lets nobody write to a table without a token.

use tokio_postgres::{
    Transaction,
    types::{ToSql, Type},
};

use super::{TableError, table::FenceTable};
use crate::{Error, ErrorKind, LockName, Result, fence::check::Under};

const FUNCTIONS: &str = include_str!("../sql/trigger.sql");
const GRANT: &str = include_str!("../sql/trigger_grant.sql");
const PRESENT: &str = "SELECT set_config('cerrojo.token', $1, true), \
    set_config('cerrojo.store_id', $2, true), set_config('cerrojo.share', $3, true), \
    set_config('cerrojo.lock', $4, true)";

/// Which table a trigger protects, and which fence its rows have. [`FenceTable::trigger_sql`] makes the SQL.
///
/// The trigger refuses each `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE` unless the fence admits the token in the setting
/// `cerrojo.token`. It sees no reads, and with [`by`](Self::by) no missing rows. So first call the SQL function `cerrojo.fence_check`, or [`FenceTable::admit`].
///
/// Without that call, a grant's first write fails with SQLSTATE `40001` if it meets another write. Unlike `admit`, the trigger works
/// inside a savepoint.
///
/// The role that applies the SQL must be a member of the table's owner and of the fences' owner. Otherwise, give the fences a
/// schema of their own.
///
/// # Changes to the table
///
/// * **A renamed table** keeps the name of its fence.
/// * **A new partition** has its rows fenced, but apply the SQL again. Until then, its `TRUNCATE` is not fenced, a direct write to it
///   does not notice a replaced column, and it has no trigger after `DETACH`.
/// * **A table that becomes a partition,** or moves to another parent, stays fenced. If a detached partition has got triggers of its
///   own, call `fence_unprotect` on it before `ATTACH`.
/// * **After a change of inheritance,** apply the SQL again. Until then, a write through the new parent or to the new child may pass.
/// * **Another resource, column or schema** in the SQL is refused with `42710`, because the new fences would admit any token.
/// * **A dump of the table alone** is restored with an error, and without the trigger. Dump the fences' schema too.
/// * **If the fence table is dropped,** all writes fail.
/// * **Not fenced** are `session_replication_role = replica`, `DISABLE TRIGGER`, `ALTER TABLE` and `DROP TABLE`.
///
/// # With a fence for each value
///
/// * The trigger checks the old and the new value of each row. NULL shares the fence of the empty text. A fence's name with its
///   value has at most 1,024 bytes.
/// * All writes fail with `CR010` on a detached partition, or while a child table lacks the trigger.
/// * They also fail with `CR010` after the column is renamed, replaced, or given another type. Changes among the integer types, or
///   between `text` and `varchar`, are allowed. After a restore, only the name and type are checked until you apply the SQL again.
/// * `ALTER TABLE … USING` can give the column other values, and so **new fences**. Stop all holders first.
/// * Two statements deadlock if they meet the same values in opposite orders, or if one has a row and the other its fence. The newer
///   holder may be the one that is aborted, and must then begin again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trigger {
    table: String,
    column: Option<String>,
    resource: Option<String>,
}

impl Trigger {
    /// One fence for the whole table. Write the name as in SQL: `account`, `shop.account` or `"Account"`.
    #[must_use]
    pub fn on(table: impl Into<String>) -> Self {
        Self { table: table.into(), column: None, resource: None }
    }

    /// One fence for each value of this column, which is of an integer type, `text`, `varchar` or `uuid`.
    ///
    /// The resource is `RESOURCE/VALUE`. `TRUNCATE` is then always refused.
    #[must_use]
    pub fn by(self, column: impl Into<String>) -> Self {
        Self { column: Some(column.into()), ..self }
    }

    /// The name of the resource in the fence table; `SCHEMA.TABLE` by default. Tables with one name share their fences.
    #[must_use]
    pub fn resource(self, resource: impl Into<String>) -> Self {
        Self { resource: Some(resource.into()), ..self }
    }
}

impl FenceTable {
    /// The SQL that creates this fence table and the trigger, in one transaction. It is safe to repeat. It fails
    /// if the table has a trigger with another column, resource or fence table.
    ///
    /// Writers need no further right. `roles` may also raise the fence before a read.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] for a name that is empty or has a control character.
    pub fn trigger_sql(&self, trigger: &Trigger, roles: &[&str]) -> Result<String> {
        let optional = |what, text: &Option<String>| {
            text.as_deref().map_or_else(|| Ok("NULL".to_owned()), |text| literal(what, text))
        };
        let (table, functions) = (self.text(roles)?, self.with_grants((FUNCTIONS, GRANT), roles)?);
        let arguments = [
            literal("table", &trigger.table)?,
            optional("column", &trigger.column)?,
            optional("resource", &trigger.resource)?,
        ];
        let protect = self.names.fill_in("\"cerrojo\".\"fence_protect\"");
        Ok(format!(
            "BEGIN;\n{table}{functions}\nSELECT {protect}({});\nCOMMIT;\n",
            arguments.join(", ")
        ))
    }
}

impl Under<'_, FenceTable> {
    /// Shows the grant to the [triggers](Trigger) of this transaction. It checks nothing: a refusal is the error of your statement.
    ///
    /// # Errors
    ///
    /// [`TableError::Failed`].
    ///
    /// # Cancel safety
    ///
    /// When dropped, roll the transaction back.
    pub async fn present(self, transaction: &Transaction<'_>) -> Result<(), TableError> {
        let (token, store) = (self.grant.token, self.grant.store.to_string());
        let share = if token.is_reader() { "shared" } else { "exclusive" };
        let lock = self.lock.map_or("", LockName::as_str);
        let parameters: [(&(dyn ToSql + Sync), Type); 4] = [
            (&token.to_string(), Type::TEXT),
            (&store, Type::TEXT),
            (&share, Type::TEXT),
            (&lock, Type::TEXT),
        ];
        let presented = transaction.query_typed(PRESENT, &parameters).await;
        presented.map(drop).map_err(|error| TableError::failed("present the token", error))
    }
}

/// The text as a string of SQL that means the same under any setting. What an editor puts around it is left out.
fn literal(what: &str, text: &str) -> Result<String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    if text.is_empty() || text.contains(char::is_control) {
        let message = format!("the {what} {text:?} must be a name without control characters");
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    let escape = if text.contains('\\') { "E" } else { "" };
    Ok(format!("{escape}'{}'", text.replace('\\', "\\\\").replace('\'', "''")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        let trigger = Trigger::on("\u{feff}\"fence'); --\"\r\n").resource("a\\'");
        let text = FenceTable::named("app", "gate").unwrap().trigger_sql(&trigger, &[]).unwrap();
        let call = r#"SELECT "app"."gate_protect"('"fence''); --"', NULL, E'a\\''');"#;
        assert!(text.ends_with(&format!("{call}\nCOMMIT;\n")), "{text}");
        assert!(!text.contains("\"cerrojo\""));
        for name in ["", " ", "a\nb", "a\0"] {
            assert!(FenceTable::default().trigger_sql(&Trigger::on(name), &[]).is_err());
        }
    }
}
