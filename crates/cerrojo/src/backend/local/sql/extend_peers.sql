UPDATE peer SET alive_until = alive_until + ?1
