use std::{env, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::post,
};
use cerrojo::{FencedGuard, FencedLocker, backend::postgres::Postgres};
use sqlx::{AssertSqlSafe, PgPool};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
struct App {
    locks: FencedLocker,
    store: Postgres,
    pool: PgPool,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL")?;
    let address = env::var("LISTEN").map_err(|_| "set LISTEN")?;
    let store = Postgres::connect(&url).await?;
    let locks = FencedLocker::new(store.clone());
    let app = App { locks, store, pool: PgPool::connect(&url).await? };

    let mut term = signal(SignalKind::terminate())?;
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let routes = Router::new().route("/pages/{id}", post(edit)).with_state(app);
    let stop = async move { term.recv().await.unwrap_or_default() };
    Ok(axum::serve(listener, routes).with_graceful_shutdown(stop).await?)
}

async fn edit(State(app): State<App>, Path(id): Path<i64>, line: String) -> StatusCode {
    let request = app.locks.acquire(format!("pages/{id}")).wait(Duration::from_secs(10));
    let Ok(guard) = request.await.inspect_err(|error| eprintln!("{error}")) else {
        return StatusCode::SERVICE_UNAVAILABLE;
    };
    append(&app, &guard, id, &line).await.unwrap_or_else(|error| {
        eprintln!("page {id}: {error}");
        StatusCode::INTERNAL_SERVER_ERROR
    })
}

async fn append(app: &App, guard: &FencedGuard, id: i64, line: &str) -> Result<StatusCode, Error> {
    let read = sqlx::query_scalar::<_, String>("SELECT body FROM pages WHERE id = $1").bind(id);
    let Some(old) = read.fetch_optional(&app.pool).await? else {
        return Ok(StatusCode::NOT_FOUND);
    };
    let new = format!("{old}{line}\n"); // Slow work goes here, before the transaction.

    let check = app.store.guard_statement(guard)?;
    let mut transaction = app.pool.begin().await?;
    sqlx::query(AssertSqlSafe(check.sql()))
        .bind(check.name())
        .bind(check.owner())
        .bind(check.token())
        .execute(&mut *transaction)
        .await?; // Fails unless this request still holds the lock.
    let write = sqlx::query("UPDATE pages SET body = $1 WHERE id = $2").bind(new).bind(id);
    write.execute(&mut *transaction).await?;
    transaction.commit().await?;
    Ok(StatusCode::NO_CONTENT)
}
