//! A client that does not log in, with which `check` finds out whether a server needs a password.

use super::address::Endpoint;
use super::bulk::TargetServer;
use super::cluster::Redirection;
use super::connection::TlsSettings;
use super::effect::LockEffect;
use super::error_reply::fault_from_error_reply;
use super::fault::{Denied, Fault, FaultKind};
use super::interrupt::NoInterrupt;
use super::nodes::Nodes;
use super::request::Request;
use crate::clock::BootTime;
use crate::key::{Key, NodeKeySettings};
use redis::{Cmd, Value};

/// A separate client for one node. It sends no password to that node, but Sentinels still get theirs.
pub struct AnonymousClient(Nodes);

impl AnonymousClient {
    /// Returns `None` if the node at `index` has no password anyway.
    pub fn new(nodes: &Nodes, index: usize) -> Option<Self> {
        let original = &nodes.nodes[index];
        let mut node = original.duplicate();
        node.connection.location.cluster.clone_from(&original.connection.location.cluster);
        let settings = &mut node.connection.current_access;
        // A reload would put the password back.
        settings.reload = None;
        let credentials = std::mem::take(&mut settings.access.credentials);
        credentials.password.is_some().then(|| Self(Nodes::from_nodes(vec![node])))
    }

    pub fn has_certificate(&self) -> bool {
        let tls = self.0.nodes[0].connection.current_access.access.tls.as_ref();
        self.0.address(0).tls && tls.is_some_and(TlsSettings::has_client_certificate)
    }

    /// Whether this client may delete or set `key`, which must not exist. `master` chooses a server of
    /// a cluster. Fails if the server has neither accepted nor refused by `limit`.
    pub fn may_write(
        &mut self,
        master: Option<&Endpoint>,
        key: &Key,
        limit: BootTime,
    ) -> Result<bool, Fault> {
        let server = TargetServer { node: 0, master: master.cloned() };
        for command in [WriteCommand::Delete, WriteCommand::Overwrite] {
            let probe = [(server.clone(), WriteProbe { key, command })];
            let answer = self.0.send_each_to_its_server(&probe, limit, &mut NoInterrupt)?.remove(0);
            match answer.map(|answer| answer.reply) {
                Ok(Permission::Granted) => return Ok(true),
                Ok(Permission::CommandDenied) => {}
                // Here the fault may also come from selecting the database.
                Err(fault) if is_missing_permission(fault.kind) => break,
                Err(fault) => return Err(fault),
            }
        }
        Ok(false)
    }
}

const fn is_missing_permission(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Denied(Denied::Login | Denied::Command | Denied::Key | Denied::Database)
    )
}

/// Neither command has an effect on a key that does not exist.
enum WriteCommand {
    Delete,
    Overwrite,
}

struct WriteProbe<'a> {
    key: &'a Key,
    command: WriteCommand,
}

enum Permission {
    Granted,
    /// Another command may still be allowed.
    CommandDenied,
}

impl Request for WriteProbe<'_> {
    type Reply = Permission;

    fn pack(&self, _: usize, _: &NodeKeySettings) -> Cmd {
        let key = self.key.as_bytes();
        match self.command {
            WriteCommand::Delete => redis::cmd("del").arg(key).take(),
            WriteCommand::Overwrite => redis::cmd("set").arg(key).arg("").arg("XX").take(),
        }
    }

    /// Makes [`Self::read`] get error replies too.
    fn further_commands(&self, _: usize, _: &NodeKeySettings) -> Option<Vec<Cmd>> {
        Some(Vec::new())
    }

    fn read(&self, reply: Value) -> Result<Permission, Fault> {
        let Value::Array(replies) = reply else { return Err(Fault::unexpected_reply()) };
        let [Value::ServerError(error)] = &replies[..] else { return Ok(Permission::Granted) };
        // A cluster checks permissions before it redirects.
        if Redirection::from_error(error).is_some() {
            return Ok(Permission::Granted);
        }
        let fault = fault_from_error_reply(error);
        match fault.kind {
            FaultKind::Denied(Denied::Command) => Ok(Permission::CommandDenied),
            _ => Err(fault),
        }
    }

    fn required_permissions(&self) -> (&Key, &'static [&'static str]) {
        (self.key, &["del", "set"])
    }

    fn effect(&self) -> LockEffect {
        LockEffect::None
    }
}
