//! Three masters of a Redis Cluster, each with a third of the keys.

use super::server::{BUS_OFFSET, SYNCS_AT_ONCE, Server};
use super::wait::{SOON, wait_until};

/// The masters in the order of their slots, then the replicas.
pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
}

/// Where each master's slots begin, and where the last ones end.
const SLOTS: [u16; 4] = [0, 5461, 10923, 16384];

/// In milliseconds. With a much longer node timeout, Valkey can leave a link between two new nodes
/// disconnected for longer than a test waits.
const MAX_NODE_TIMEOUT_WHILE_JOINING: u32 = 15_000;

impl Cluster {
    /// Starts three masters and `replicas` replicas. Replica n replicates master n.
    pub(crate) fn start(replicas: usize) -> Self {
        Self::start_with(replicas, &[])
    }

    /// Like `start`, with further options for each server.
    pub(crate) fn start_with(replicas: usize, options: &[&str]) -> Self {
        let servers: Vec<Server> = (0..3 + replicas).map(|_| start_with(options)).collect();
        let addresses: Vec<_> = servers.iter().map(address).collect();
        let (_, timeout): (String, u32) =
            servers[0].redis.query(&["CONFIG", "GET", "cluster-node-timeout"]);
        set_node_timeout(&servers, timeout.min(MAX_NODE_TIMEOUT_WHILE_JOINING));
        let cluster = Self::join(servers, &addresses);
        set_node_timeout(&cluster.servers, timeout);
        cluster
    }

    /// Joins `servers` into a cluster: three masters, then their replicas in the same order.
    /// `addresses` has the host, port and bus port of each.
    pub(crate) fn join(servers: Vec<Server>, addresses: &[[String; 3]]) -> Self {
        let replicas = servers.len() - 3;
        let first = &servers[0];
        for (server, slots) in servers.iter().zip(SLOTS.windows(2)) {
            let slots = (slots[0]..slots[1]).map(|slot| slot.to_string());
            let words: Vec<_> =
                ["CLUSTER", "ADDSLOTS"].map(str::to_owned).into_iter().chain(slots).collect();
            server.redis.query::<()>(&words);
        }
        for [host, port, bus] in &addresses[1..] {
            first.redis.send(&["CLUSTER", "MEET", host, port, bus]);
        }
        let cluster = Self { servers };
        cluster.wait_until_ready();
        for replica in 0..replicas {
            let master: String = cluster.servers[replica].redis.query(&["CLUSTER", "MYID"]);
            cluster.servers[3 + replica].redis.send(&["CLUSTER", "REPLICATE", &master]);
            wait_until("the replica is connected to its master", SOON, || {
                cluster.servers[3 + replica]
                    .redis
                    .query::<String>(&["INFO"])
                    .contains("master_link_status:up")
            });
            // A replica counts for locks only once it has acknowledged a write, which may take a
            // second.
            let master = &cluster.servers[replica].redis;
            master.send(&["FLUSHALL"]);
            wait_until("the replica has acknowledged a write", SOON, || {
                let links: String = master.query(&["INFO", "replication"]);
                links.contains("state=online,offset=") && !links.contains(",offset=0,")
            });
        }
        wait_until("each server knows all replicas", SOON, || {
            let known = |server: &Server| server.redis.query::<String>(&["CLUSTER", "NODES"]);
            cluster.servers.iter().all(|server| known(server).matches("slave ").count() == replicas)
        });
        cluster
    }

    fn wait_until_ready(&self) {
        let count = format!("cluster_known_nodes:{}", self.servers.len());
        wait_until("each server knows the others", SOON, || {
            self.servers.iter().all(|server| {
                let info: String = server.redis.query(&["CLUSTER", "INFO"]);
                info.contains("cluster_state:ok") && info.contains(&count)
            })
        });
    }

    /// Adds a replica of the master at `index`, and does not wait for its sync.
    pub(crate) fn add_replica(&self, index: usize) -> Server {
        let (new, [host, port, bus]) = (start(), address(&self.servers[index]));
        new.redis.send(&["CLUSTER", "MEET", &host, &port, &bus]);
        let master: String = self.servers[index].redis.query(&["CLUSTER", "MYID"]);
        wait_until("it follows its master", SOON, || {
            new.redis.try_query::<String>(&["CLUSTER", "REPLICATE", &master]).is_ok()
        });
        new
    }

    /// Sends the words of `line` to each server.
    pub(crate) fn send_to_all(&self, line: &str) {
        self.servers
            .iter()
            .for_each(|server| server.redis.send(&line.split(' ').collect::<Vec<_>>()));
    }

    /// A key of the master at `index`.
    pub(crate) fn key_on(&self, index: usize) -> String {
        let mut keys = (0..1000).map(|number| format!("job-{number}"));
        keys.find(|key| self.initial_master_of(key) == index).expect("a key")
    }

    /// The URL of one server. A client discovers the others from it.
    pub(crate) fn url(&self, server: usize) -> String {
        self.servers[server].tcp_url()
    }

    /// The index of the master that `key`'s slot is initially assigned to.
    pub(crate) fn initial_master_of(&self, key: &str) -> usize {
        let slot: u16 = self.servers[0].redis.query(&["CLUSTER", "KEYSLOT", key]);
        SLOTS.iter().rposition(|first| *first <= slot).expect("a slot")
    }

    /// Moves the slot of `key` to the master at `index`, with all keys in it.
    pub(crate) fn move_slot(&self, key: &str, index: usize) {
        self.open_slot(key, &self.servers[index]);
        self.close_slot(key, &self.servers[index]);
    }

    /// Moves all keys in the slot of `key` from their first master to `target`, and leaves the slot
    /// open.
    pub(crate) fn open_slot(&self, key: &str, target: &Server) {
        let (from, slot) = (&self.servers[self.initial_master_of(key)].redis, self.slot_of(key));
        let [old, new]: [String; 2] =
            [from, &target.redis].map(|redis| redis.query(&["CLUSTER", "MYID"]));
        target.redis.send(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &old]);
        from.send(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &new]);
        let keys: Vec<String> = from.query(&["CLUSTER", "GETKEYSINSLOT", &slot, "1000"]);
        let migrate =
            ["MIGRATE", "127.0.0.1", &target.port().to_string(), "", "0", "10000", "KEYS"]
                .map(str::to_owned);
        from.query::<()>(&[&migrate[..], &keys].concat());
    }

    /// Finishes what `open_slot` has begun.
    pub(crate) fn close_slot(&self, key: &str, target: &Server) {
        let new: String = target.redis.query(&["CLUSTER", "MYID"]);
        for server in std::iter::once(target).chain(&self.servers[..3]) {
            server.redis.send(&["CLUSTER", "SETSLOT", &self.slot_of(key), "NODE", &new]);
        }
    }

    pub(crate) fn slot_of(&self, key: &str) -> String {
        self.servers[0].redis.query::<u16>(&["CLUSTER", "KEYSLOT", key]).to_string()
    }

    /// Adds a master without slots, and returns its index.
    pub(crate) fn add_master(&mut self) -> usize {
        let (new, [host, port, bus]) = (start(), address(&self.servers[0]));
        new.redis.send(&["CLUSTER", "MEET", &host, &port, &bus]);
        self.servers.push(new);
        self.wait_until_ready();
        wait_until("all handshakes are over", SOON, || {
            self.all_list(|nodes| !nodes.contains("handshake"))
        });
        self.servers.len() - 1
    }

    /// Removes the server at `index` as `redis-cli --cluster del-node` does, which leaves it running.
    pub(crate) fn remove(&mut self, index: usize) -> Server {
        let server = self.servers.remove(index);
        let id: String = server.redis.query(&["CLUSTER", "MYID"]);
        for other in &self.servers {
            // From Redis 7.2 on, the first server may already have told the others.
            let _ = other.redis.try_query::<()>(&["CLUSTER", "FORGET", &id]);
        }
        assert!(self.all_list(|nodes| !nodes.contains(&id)));
        server.redis.send(&["CLUSTER", "RESET", "SOFT"]);
        server
    }

    /// Whether `holds` is true of each server's reply to `CLUSTER NODES`.
    pub(crate) fn all_list(&self, holds: impl Fn(&str) -> bool) -> bool {
        self.servers
            .iter()
            .all(|server| holds(&server.redis.query::<String>(&["CLUSTER", "NODES"])))
    }

    /// Every key that any master has.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.servers[..3]
            .iter()
            .flat_map(|server| server.redis.query::<Vec<String>>(&["KEYS", "*"]))
            .collect()
    }
}

/// The host, port and bus port of a server.
fn address(server: &Server) -> [String; 3] {
    ["127.0.0.1".to_owned(), server.port().to_string(), (server.port() + BUS_OFFSET).to_string()]
}

fn start() -> Server {
    start_with(&[])
}

fn start_with(options: &[&str]) -> Server {
    // The node timeout is long enough for a busy machine, and the validity factor lets a replica
    // take over however far it lags.
    let failover = ["--cluster-node-timeout", "3000", "--cluster-replica-validity-factor", "0"];
    let replicas = ["--cluster-migration-barrier", "9"];
    Server::start_in_cluster(&[&failover[..], &SYNCS_AT_ONCE, &replicas, options].concat())
}

fn set_node_timeout(servers: &[Server], millis: u32) {
    for server in servers {
        server.redis.send(&["CONFIG", "SET", "cluster-node-timeout", &millis.to_string()]);
    }
}
