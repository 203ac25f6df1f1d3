//! What a test can do to any server.

use std::io;

use cerrojo_testbed::{EtcdServer, PostgresServer, RedisServer, ZooKeeperServer};

/// A server that a test can break.
pub trait Breakable {
    fn port(&self) -> u16;
    fn kill(&self) -> io::Result<()>;
    fn stop(&self) -> io::Result<()>;
    fn restart(&self) -> io::Result<()>;
    fn freeze(&self) -> io::Result<()>;
    fn thaw(&self) -> io::Result<()>;
}

/// The testbed's servers have methods of the same names.
macro_rules! breakable {
    ($server:ty: $($fault:ident),*) => {
        impl Breakable for $server {
            fn port(&self) -> u16 {
                <$server>::port(self)
            }

            $(fn $fault(&self) -> io::Result<()> {
                <$server>::$fault(self)
            })*
        }
    };
}

breakable!(EtcdServer: kill, stop, restart, freeze, thaw);
breakable!(PostgresServer: kill, stop, restart, freeze, thaw);
breakable!(RedisServer: kill, stop, restart, freeze, thaw);
breakable!(ZooKeeperServer: kill, stop, restart, freeze, thaw);
