//! Servers for data, and connections to them.

use std::io;

use cerrojo::{StoreId, fence::PresentedGrant};
use cerrojo_testbed::{PostgresServer, RedisBuilder, RedisServer};
use redis::{
    AsyncConnectionConfig, RedisResult, aio::MultiplexedConnection, cluster::ClusterClient,
    cluster_async::ClusterConnection,
};
use tokio_postgres::{Client, NoTls};

use cerrojo_tests::LONG;

pub(crate) const STORE: &str = "0a1b2c3d4e5f60718293a4b5c6d7e8f9";

pub(crate) fn grant(token: u64) -> PresentedGrant {
    PresentedGrant::parse(&token.to_string(), STORE).unwrap()
}

pub(crate) fn of_new_store(token: u64) -> PresentedGrant {
    PresentedGrant { store: StoreId::random(), ..grant(token) }
}

/// The role `app` owns the database `app`.
pub(crate) fn postgres() -> io::Result<PostgresServer> {
    let server = PostgresServer::builder().fast().start()?;
    server.create_role("app", "")?;
    server.superuser_sql("ALTER DATABASE app OWNER TO app")?;
    Ok(server)
}

pub(crate) async fn postgres_client(url: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

pub(crate) fn redis_syncing(when: &str) -> RedisBuilder {
    RedisServer::builder().option("appendonly", "yes").option("appendfsync", when).power_loss()
}

/// The driver's own time limits are too short for a busy machine.
pub(crate) async fn redis_client(address: &str) -> RedisResult<MultiplexedConnection> {
    let limits = AsyncConnectionConfig::new().set_response_timeout(Some(LONG));
    let client = redis::Client::open(format!("redis://{address}"))?;
    client
        .get_multiplexed_async_connection_with_config(&limits.set_connection_timeout(Some(LONG)))
        .await
}

pub(crate) async fn cluster_client(address: &str) -> RedisResult<ClusterConnection> {
    let builder = ClusterClient::builder([format!("redis://{address}")]).retries(0);
    builder.connection_timeout(LONG).response_timeout(LONG).build()?.get_async_connection().await
}
