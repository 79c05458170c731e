//! Kinds of Redis, and their faults.

/// Missing ACL permissions.
mod acl;
/// A Redis Cluster.
mod cluster;
/// A Redis that refuses or hangs.
mod faults;
/// Passwords.
mod passwords;
/// Proxies that support only some commands.
mod proxies;
/// Other versions and implementations of Redis.
mod redis_versions;
/// Each state in which Redis refuses requests, in each phase of a run.
mod refusals;
/// Error replies and malformed replies, from a fake server.
mod replies;
/// Passwords and certificates that are rotated during a run.
mod rotation;
/// TLS and certificates.
mod tls;
