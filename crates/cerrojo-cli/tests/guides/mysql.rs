//! The blocks of docs/backends/mysql.md, and those for MySQL in docs/fences.md.

use cerrojo::fence::mysql::FenceTable;
use cerrojo_testbed::MySqlServer;

use crate::{
    fences::as_overtaken,
    page::{Page, read},
    site::Site,
};

const JDBC: &str = "/usr/share/java/mariadb-java-client.jar";
pub(crate) const PROGRAMS: &[&str] = &["mariadbd", "mysql", "java", JDBC];

pub(crate) fn page() -> Page {
    Page::new("docs/backends/mysql.md", PROGRAMS)
        .with_rust_in_doctests()
        .tested_elsewhere("GRANT SELECT")
        .test(["store init", "socket="], a_new_user_runs_a_job)
}

/// A server with the accounts `admin` and `app`, and the table `account`.
fn with_account() -> (Site, MySqlServer) {
    let (mut site, server) = (Site::new(), MySqlServer::start().unwrap());
    let sql = "CREATE USER admin; GRANT ALL ON app.* TO admin WITH GRANT OPTION; CREATE USER app IDENTIFIED BY 'secret';
        CREATE TABLE account (id INT PRIMARY KEY, balance INT); INSERT INTO account VALUES (7, 100);
        GRANT SELECT, UPDATE ON account TO app";
    server.sql(sql).unwrap();
    site.replace(
        "--host=db.example",
        &format!("--no-defaults --host=127.0.0.1 --port={}", server.port()),
    );
    site.replace("db.example", &format!("127.0.0.1:{}", server.port()));
    site.replace("/run/mysqld/mysqld.sock", server.socket().to_str().unwrap());
    (site, server)
}

fn a_new_user_runs_a_job([start, forms]: [&str; 2]) {
    let (site, _server) = with_account();
    assert!(site.run(start, 0).ends_with("the lock is mine"));
    let by_socket = forms.lines().last().unwrap().replace("USER[:PASSWORD]", "app:secret");
    site.run(
        &format!("cerrojo --store '{}' run report -- true", by_socket.replace("DATABASE", "app")),
        0,
    );
}

pub(crate) fn jdbc_passes_a_fence_table([program]: [&str; 1]) {
    let words = |text: &str| Vec::from_iter(text.replace('`', "").split_whitespace()).join(" ");
    let [lock, admit] = FenceTable::default().admit_statements().map(|sql| words(&sql));
    assert!(words(program).contains(&lock) && words(program).contains(&admit), "{admit}");
    let [_, as_reader] = FenceTable::default().admit_read_statements();
    assert!(read("docs/fences.md").contains(&as_reader[as_reader.find("SET ").unwrap()..]));

    let (site, server) = with_account();
    let table = read("crates/cerrojo/src/fence/sql/mysql.sql");
    server.sql(&format!("{table} GRANT SELECT, INSERT, UPDATE ON cerrojo_fence TO app")).unwrap();
    site.write("Book.java", program);
    let run = format!("cerrojo run account/7 -- java -cp {JDBC}:. Book");
    site.run(&format!("javac -Xlint:all -Werror Book.java; {run}"), 0);
    assert!(site.run(&as_overtaken(&run), 1).contains("refused the token"));
    assert_eq!(server.sql("SELECT balance FROM account").unwrap(), "90");
}

pub(crate) fn a_script_makes_a_guarded_transaction([script]: [&str; 1]) {
    let (site, server) = with_account();
    site.write("book.sh", script);
    site.run("cerrojo --store mysql://admin@db.example/app store init --grant app", 0);
    let run = "CERROJO_STORE=mysql://app:secret@db.example/app cerrojo run account/7 -- sh book.sh";
    site.run(run, 0);
    assert!(site.run(&as_overtaken(run), 1).contains("1690"));
    assert!(site.run(&run.replace(" run ", " run --shared "), 1).contains("1690"));
    assert_eq!(server.sql("SELECT balance FROM account").unwrap(), "90");
}
