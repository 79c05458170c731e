//! Tracks which server currently serves a node (the configured address, the target of a cluster redirection, or the
//! master that Sentinels name), and how many of its replicas must confirm a lock.

use crate::clock::BootTime;
use crate::escape::escape;
use crate::node::address::{Address, Endpoint};
use crate::node::cluster::{Cluster, Replicas};
use crate::node::fault::Fault;
use crate::nss;
use crate::threads::spawn_quiet;
use nix::sys::eventfd::{EfdFlags, EventFd};
use redis::Value;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// How long the replica count is cached. A replica added meanwhile copies all locks before it can be promoted.
const REPLICAS_STAY: Duration = Duration::from_secs(10);

pub(in crate::node) struct Location {
    pub(in crate::node) address: Address,
    /// If set, connect only to this one of the host's IP addresses.
    pub(in crate::node) only: Option<SocketAddr>,
    /// The target of a cluster redirection, and whether it requires `ASKING`.
    moved: Option<(Endpoint, bool)>,
    /// What the last look-up found.
    place: Option<Place>,
    /// The look-up in progress. It outlives a request, so that retries do not start over with a slow name server.
    lookup: Option<Lookup>,
    /// Whether the server belongs to a cluster; `None` if not known yet.
    pub(in crate::node) in_cluster: Option<bool>,
    /// The servers of the cluster, as fallbacks for the configured address.
    others: Vec<Endpoint>,
    /// Which of `others` is in use, counted from 1; 0 means the configured address.
    other: usize,
    /// The replicas, and when they were counted.
    replicas: Option<(Replicas, BootTime)>,
}

impl Location {
    pub(in crate::node) const fn new(address: Address) -> Self {
        Self {
            address,
            only: None,
            moved: None,
            place: None,
            lookup: None,
            in_cluster: None,
            others: Vec::new(),
            other: 0,
            replicas: None,
        }
    }

    /// Where to connect.
    pub(in crate::node) fn endpoint(&self) -> &Endpoint {
        let other = || self.others.get(self.other.checked_sub(1)?);
        let moved = self.moved.as_ref().map(|(endpoint, _)| endpoint);
        moved.or_else(other).unwrap_or(&self.address.endpoint)
    }

    /// The name that the server's certificate must have.
    pub(in crate::node) fn host(&self) -> String {
        match self.endpoint() {
            Endpoint::Tcp(host, _) => host.clone(),
            _ => self.addresses().first().map(|address| address.ip().to_string()).unwrap_or_default(),
        }
    }

    pub(in crate::node) fn must_say_asking(&self) -> bool {
        self.moved.as_ref().is_some_and(|(_, asking)| *asking)
    }

    /// Forgets any redirection after a connection was closed.
    pub(in crate::node) fn go_back(&mut self) {
        if !self.has_sentinels() {
            self.replicas = None;
        }
        if self.moved.take().is_some() {
            self.lookup = None;
        }
    }

    /// Follows a cluster redirection. An empty host means the host of the current server.
    pub(in crate::node) fn go_to(&mut self, host: &str, port: u16, asking: bool) {
        let host = match self.endpoint() {
            Endpoint::Tcp(here, _) if matches!(host, "" | "?") => here.clone(),
            _ => host.to_owned(),
        };
        self.go_back();
        self.lookup = None;
        self.moved = Some((Endpoint::Tcp(host, port), asking));
    }

    /// After a server has not answered: the next connection goes to another one of its cluster.
    pub(in crate::node) fn look_elsewhere(&mut self) {
        if self.moved.is_none() && !self.others.is_empty() {
            self.other = (self.other + 1) % (self.others.len() + 1);
            self.lookup = None;
        }
    }

    /// The addresses that the last look-up found.
    pub(in crate::node) fn addresses(&self) -> &[SocketAddr] {
        self.place.as_ref().map_or(&[], |place| &place.addresses)
    }

    /// Whether the node is one of `endpoints`, by its name or by an IP address.
    pub(in crate::node) fn is_one_of(&self, endpoints: &[Endpoint]) -> bool {
        let mut found =
            self.addresses().iter().map(|address| Endpoint::Tcp(address.ip().to_string(), address.port()));
        endpoints.contains(&self.address.endpoint) || found.any(|address| endpoints.contains(&address))
    }

    /// Resolves the host name or asks the Sentinels. Returns `None` while that is in progress. `sets` is true if the
    /// pending request may set the lock's key.
    pub(in crate::node) fn find(
        &mut self,
        find_master: Option<&FindMaster>,
        sets: bool,
    ) -> Result<Option<Vec<SocketAddr>>, Fault> {
        let lookup = match (self.lookup.take(), self.endpoint().clone(), find_master.cloned()) {
            (Some(lookup), _, _) => Ok(lookup),
            (None, Endpoint::Tcp(host, port), _) => Lookup::start(move || resolve(&host, port)),
            (None, Endpoint::Master(_), Some(find)) => Lookup::start(move || find()),
            (None, _, _) => return Ok(None),
        };
        let lookup = lookup.map_err(|error| Fault::disconnected(&error))?;
        let Ok(found) = lookup.found.try_recv() else {
            self.lookup = Some(lookup);
            return Ok(None);
        };
        let place = match (found, self.place.take()) {
            (Err(fault), Some(before)) if self.has_sentinels() && fault.kind.is_temporary() && !sets => {
                before.without_sentinels()
            }
            (found, _) => found?,
        };
        if self.has_sentinels() {
            self.replicas = Some((place.replicas, BootTime::now()));
        }
        let addresses = self.only.map_or_else(|| place.addresses.clone(), |only| vec![only]);
        self.place = Some(place);
        Ok(Some(addresses))
    }

    /// Readable when the look-up is over.
    pub(in crate::node) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.lookup.as_ref().map(|lookup| lookup.done.as_fd())
    }

    pub(in crate::node) const fn has_sentinels(&self) -> bool {
        matches!(self.address.endpoint, Endpoint::Master(_))
    }

    /// Stores the reply to `CLUSTER NODES`. After an error reply (no cluster, or no permission), locks need no
    /// confirmation by replicas.
    pub(in crate::node) fn update_cluster(&mut self, reply: &Value, now: BootTime) {
        let cluster = Cluster::read(reply).ok();
        self.replicas = Some((cluster.as_ref().map(Cluster::replicas).unwrap_or_default(), now));
        self.in_cluster = Some(cluster.is_some() || self.in_cluster == Some(true));
        self.others = cluster.map(|cluster| cluster.endpoints()).unwrap_or_default();
    }

    /// Whether the replica count is stale, or excludes replicas that may have recovered.
    pub(in crate::node) fn must_count_replicas(&self, now: BootTime) -> bool {
        self.replicas.is_none_or(|(replicas, counted_at)| {
            replicas.needed < replicas.known || now.after(counted_at) > REPLICAS_STAY
        })
    }

    /// Stops requiring confirmation by replicas, for a user who may not run `WAIT`.
    pub(in crate::node) fn do_without_replicas(&mut self, now: BootTime) {
        self.replicas = Some((Replicas::default(), now));
    }

    pub(in crate::node) fn replicas(&self) -> Replicas {
        self.replicas.map(|(replicas, _)| replicas).unwrap_or_default()
    }
}

/// What a look-up finds.
#[derive(Clone, Debug)]
pub struct Place {
    /// In the order in which they are to be tried.
    pub(in crate::node) addresses: Vec<SocketAddr>,
    pub(in crate::node) replicas: Replicas,
}

impl Place {
    /// While the Sentinels are unreachable, a lock can still be renewed and released on the last known master: if all
    /// replicas confirm the request, none has been promoted. At least one must confirm, since a replica that was down
    /// may be back.
    fn without_sentinels(self) -> Self {
        let needed = self.replicas.needed_cut_off.max(self.replicas.known.min(1));
        Self { replicas: Replicas { needed, ..self.replicas }, ..self }
    }
}

/// Asks the Sentinels for the master. Blocks, so the renewer thread must not call it directly.
pub(in crate::node) type FindMaster = Arc<dyn Fn() -> Result<Place, Fault> + Send + Sync>;

/// A look-up in a thread of its own: the system's resolver has no deadline, and cannot be interrupted.
struct Lookup {
    /// Readable when it is over.
    done: Arc<EventFd>,
    found: Receiver<Result<Place, Fault>>,
}

impl Lookup {
    fn start(find: impl FnOnce() -> Result<Place, Fault> + Send + 'static) -> io::Result<Self> {
        let done = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?);
        let (sender, found) = channel();
        let over = Arc::clone(&done);
        spawn_quiet("resolver", move || {
            let _ = sender.send(find());
            let _ = over.write(1);
        })?;
        Ok(Self { done, found })
    }
}

/// Asks the system's resolver.
pub(in crate::node) fn resolve(host: &str, port: u16) -> Result<Place, Fault> {
    let reason = match nss::addresses(host, port) {
        Ok(addresses) if !addresses.is_empty() => {
            return Ok(Place { addresses, replicas: Replicas::default() });
        }
        Ok(_) => "the name has no address".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Fault::silent(format!("cannot resolve the name: {}", escape(reason.as_bytes()))))
}
