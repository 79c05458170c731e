//! The servers of a round: independent nodes, a Sentinel group or a cluster.

mod cluster;
mod faults;
mod node;
mod replicated;
mod sentinel;

pub(crate) use faults::{Effect, Outage};
pub(crate) use node::Node;
use replicated::Replicated;

use crate::clients::Mix;
use crate::moment::Moment;
use crate::support::rng::Rng;
use crate::support::sentinels::MASTER;

/// A kind of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topology {
    Nodes(u8),
    Sentinel,
    Cluster,
}

impl Topology {
    /// The name in `SERVERS=` and in the report.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Nodes(count) => count.to_string(),
            Self::Sentinel => "sentinel".into(),
            Self::Cluster => "cluster".into(),
        }
    }

    /// Whether the fault `name` can happen to these servers in a round of `mix`.
    pub(crate) fn can_have(self, mix: Mix, name: &str) -> bool {
        match self {
            _ if mix == Mix::CalmFleet => false,
            Self::Nodes(_) => !node_faults(mix, Some(name)).is_empty(),
            Self::Sentinel | Self::Cluster => {
                replicated::faults(self, Some(name)).iter().any(|some| !some.is_empty())
            }
        }
    }
}

fn node_faults(mix: Mix, wanted: Option<&str>) -> Vec<faults::Fault<faults::OfNode>> {
    match mix {
        Mix::Queue => faults::selected(&[faults::LOST_QUEUE], wanted),
        _ if wanted == Some(faults::FORGETFUL.name) => vec![faults::FORGETFUL],
        _ => faults::selected(&faults::OF_NODES, wanted),
    }
}

pub(crate) enum Servers {
    Nodes(Vec<Node>),
    Replicated(Replicated),
}

/// How clients find the servers.
pub(crate) enum Addresses {
    /// Each node has several URLs.
    Nodes(Vec<[String; 3]>),
    Sentinels(Vec<String>),
    Cluster(Vec<String>),
}

impl Addresses {
    /// The environment variables of one call.
    pub(crate) fn variables(&self, rng: &mut Rng) -> Vec<(&'static str, String)> {
        let urls: Vec<String> = match self {
            Self::Nodes(nodes) => {
                nodes.iter().map(|urls| rng.one_of(&urls.each_ref()).clone()).collect()
            }
            Self::Sentinels(urls) | Self::Cluster(urls) => {
                let mut urls = urls.clone();
                rng.shuffle(&mut urls);
                urls.truncate(rng.one_of(&[1, 3]));
                urls
            }
        };
        let master =
            matches!(self, Self::Sentinels(_)).then(|| ("REDLOCK_RUN_SENTINEL", MASTER.into()));
        [("REDLOCK_RUN_URL", urls.join(" "))].into_iter().chain(master).collect()
    }
}

impl Servers {
    pub(crate) fn start(topology: Topology, rng: &mut Rng) -> Self {
        match topology {
            Topology::Nodes(count) => Self::Nodes((0..count).map(Node::start).collect()),
            Topology::Sentinel => Self::Replicated(Replicated::with_sentinels(rng.one_of(&[1, 2]))),
            Topology::Cluster => Self::Replicated(Replicated::cluster()),
        }
    }

    pub(crate) fn addresses(&self) -> Addresses {
        match self {
            Self::Nodes(nodes) => Addresses::Nodes(nodes.iter().map(Node::urls).collect()),
            Self::Replicated(servers) => servers.addresses(),
        }
    }

    /// The independent nodes, if the servers are such.
    pub(crate) fn nodes(&self) -> &[Node] {
        if let Self::Nodes(nodes) = self { nodes } else { &[] }
    }

    /// Injects faults until `end`, and heals them. `wanted` is the name of the only fault to
    /// inject.
    pub(crate) fn fail_until(
        &mut self,
        end: Moment,
        mix: Mix,
        wanted: Option<&str>,
        rng: &mut Rng,
    ) -> Vec<Outage> {
        match self {
            _ if mix == Mix::CalmFleet => Vec::new(),
            Self::Nodes(nodes) => node::inject_until(nodes, &node_faults(mix, wanted), end, rng),
            Self::Replicated(servers) => servers.inject_until(end, mix.keys(), wanted, rng),
        }
    }

    /// The locks and wait queues on all servers, one per line.
    pub(crate) fn describe_locks(&self) -> String {
        let keys: Vec<String> = match self {
            Self::Nodes(nodes) => nodes.iter().map(|node| node.server.redis.keys()).collect(),
            Self::Replicated(group) => {
                group.servers.iter().map(|server| server.redis.keys()).collect()
            }
        };
        let lines = keys
            .iter()
            .enumerate()
            .flat_map(|(number, keys)| keys.lines().map(move |line| (number, line)));
        let locks = lines.filter(|(_, line)| line.contains("token") || line.contains(":intent"));
        locks
            .map(|(number, line)| format!("\n    server {number}:{line}"))
            .collect::<Vec<_>>()
            .concat()
    }

    /// Whether all servers agree on the masters, and all replicas follow theirs.
    pub(crate) fn are_settled(&self) -> bool {
        match self {
            Self::Nodes(_) => true,
            Self::Replicated(servers) => servers.are_settled(),
        }
    }

    /// How many replicas have been promoted, and how many of those promotions the test has caused.
    pub(crate) fn failovers(&self) -> (usize, usize) {
        match self {
            Self::Nodes(_) => (0, 0),
            Self::Replicated(servers) => servers.failovers(),
        }
    }
}
