//! The Redis client: addresses, connections, requests, and what the replies mean.
//!
//! Only this folder knows the Redis protocol. The layers above use the terms of `lease/`. From the outside in:
//!
//! | file | |
//! |---|---|
//! | `sentinel`, `topology` | finds a master and its replicas; finds the servers of a cluster |
//! | `nodes` | one request to all nodes, and their answers |
//! | `bulk` | many requests to all nodes, in few round trips |
//! | `exchange` | one request to one node, and what its answer means |
//! | `requests`, `scripts/` | the requests, and how each reply is read |
//! | `rights` | hints after a refusal, and the command that grants missing rights |
//! | `connection` | connects, logs in, sends and receives; never waits |
//! | `error_reply`, `fault` | what Redis's errors mean; what has failed, and how to react |
//! | `replicas` | which replicas must confirm a lock, and whether they have |
//! | `address`, `cluster`, `hash_slot` | URLs; redirections and members; names of side keys in a cluster |
//! | `interrupt` | waits, and what ends them early |
//!
//! The `redis` crate packs commands and parses replies; the sockets are ours. The crate's own connection has a timeout
//! for each system call, but none for a whole reply: a server that sends single bytes now and then, or announces a huge
//! reply, would block us for ever. Here only `nodes` and `bulk` wait for replies, each step has a deadline, and a signal or the
//! end of the job can interrupt the wait.

mod address;
mod bulk;
mod cluster;
mod connection;
mod error_reply;
mod exchange;
mod fault;
mod hash_slot;
mod interrupt;
mod nodes;
mod replicas;
mod requests;
mod rights;
mod sentinel;
mod topology;

pub use address::{Address, AddressError, Credentials, DEFAULT_PORT, Endpoint};
pub use bulk::Server;
pub use cluster::Cluster;
pub use connection::{Access, Effect, OwnCertificate, Reload, Timeouts, Tls};
pub use exchange::Answer;
pub use fault::{Denied, Fault, FaultKind};
pub use hash_slot::side_key_in_cluster;
pub use interrupt::{Interrupt, Interrupted, Never, pause, pause_for};
pub use nodes::{Answers, Nodes, Round};
pub use requests::{
    Acquire, AwaitRelease, BATCH, Begin, Beginning, Busy, Expires, Extend, FOR_THE_LINE, Facts, FinishedTick,
    Forget, Forgotten, Found, Freed, Grant, HandOver, HeldFor, Holders, INFO, Inspect, IsHeld, KeyNames,
    KeyState, Leave, MEMBERS, NEEDED, OnGrant, Ownership, Pause, Paused, Place, Question, Rank, Reading,
    Release, Repair, Repaired, Request, Resume, RunRecords, SCAN_PAGE, Scan, StopKind, StoppedTick, Trace,
    Turn, Watcher, Woken, YesNoRequest, delete_lock, erase, put_back, request_stop, ring, run_alone,
};
pub use sentinel::Sentinels;
pub use topology::{TRY_WAIT, cluster_of, without_scan};
