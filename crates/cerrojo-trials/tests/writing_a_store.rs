//! The backend of docs/writing-a-store.md compiles, and passes the conformance suite.

include!(concat!(env!("OUT_DIR"), "/writing-a-store.rs"));
