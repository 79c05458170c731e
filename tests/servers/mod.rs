//! Kinds of Redis, and their faults.

/// Missing ACL permissions.
mod acl;
/// The causes of certificate errors.
mod certificate_errors;
/// `check` on servers that need no password.
mod check_access;
/// `check` on a cluster whose masters differ.
mod check_cluster;
/// `check` on addresses of which only some use TLS.
mod check_encryption;
/// `check` on servers that lack a feature.
mod check_features;
/// What `check` must not overlook, and what it must not leave behind.
mod check_honesty;
/// A Redis Cluster.
mod cluster;
/// Addresses that no longer belong to a cluster.
mod cluster_addresses;
/// Edits of the config file during a run.
mod config_edits;
/// A Redis that refuses or hangs.
mod faults;
/// Hints that grant no more ACL permissions than a command needs.
mod least_permissions;
/// Timeouts while the network drops packets.
mod lost_packets;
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
/// A cluster whose hash slots are being moved, or that announces host names.
mod resharding;
/// Passwords and certificates that are rotated during a run.
mod rotation;
/// Temporary errors in reply to commands that a server may also refuse for good.
mod temporary_errors;
/// TLS and certificates.
mod tls;
/// A user who may only read, on a Redis that also has other data.
mod viewer;
