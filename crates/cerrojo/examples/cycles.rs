//! Acquires and releases one lock many times. `cargo xtask instructions` counts what that costs with each type of locker.

use std::error::Error;

use cerrojo::{AnyLocker, FencedLocker, Locker, backend::memory::Memory};

const USAGE: &str = "usage: cycles FencedLocker|AnyLocker|Locker<Memory> COUNT";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let (locker, count) = args.next().zip(args.next()).ok_or(USAGE)?;
    let fenced = FencedLocker::new(Memory::new());
    let (any, typed) = (AnyLocker::from(fenced.clone()), Locker::new(Memory::new()));
    for _ in 0..count.parse::<u32>()? {
        match locker.as_str() {
            "FencedLocker" => fenced.acquire("job").await?.release().await?,
            "AnyLocker" => any.acquire("job").await?.release().await?,
            "Locker<Memory>" => typed.acquire("job").await?.release().await?,
            _ => return Err(USAGE.into()),
        }
    }
    Ok(())
}
