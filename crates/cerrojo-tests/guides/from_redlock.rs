use std::{env, error::Error, time::Duration};

use cerrojo::AnyLocker;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = env::var("CERROJO_STORE").map_err(|_| "set CERROJO_STORE")?;
    let locks = AnyLocker::connect(&url).await?;
    let request = locks.acquire("report").wait(Duration::from_secs(60));
    request.with(async |_guard| println!("writing the report")).await?;
    Ok(())
}
