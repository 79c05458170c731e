//! A *survey* asks the Sentinels for their views, and decides how long to wait for which answer.
//!
//! The Sentinel that leads a failover learns of a new replica, role or priority up to ten seconds
//! before the others do. If its view is missed, the old master grants locks that the new one lacks.
//! But a Sentinel that hangs adds the whole wait to every look-up, and so to renewals too.

use super::census::AgreeingViews;
use super::view::{SentinelInstance, SentinelView, ViewRequest};
use crate::client::address::{Address, Endpoint};
use crate::client::answers::Answers;
use crate::client::connection::{ConnectionSettings, Timeouts};
use crate::client::fault::Fault;
use crate::client::interrupt::NoInterrupt;
use crate::client::nodes::Nodes;
use crate::client::round::{RequestRound, wait_for_any_client};
use crate::clock::BootTime;
use std::time::Duration;

/// The Sentinels that the user has named.
pub struct Sentinels {
    /// The master's name in the Sentinels' configuration.
    pub master: String,
    pub nodes: Vec<ConnectionSettings>,
    pub timeouts: Timeouts,
}

pub(super) type SentinelAnswers = Answers<Option<SentinelView>>;

/// A client for the *peers*, which are the other Sentinels that one named Sentinel lists.
pub(super) struct PeerClient {
    endpoints: Vec<Endpoint>,
    nodes: Nodes,
}

struct PeerRound<'a> {
    /// The view of the named Sentinel that has listed the peers.
    listed_by: SentinelView,
    client: PeerClient,
    round: RequestRound<ViewRequest<'a>>,
}

pub(super) struct Survey<'a> {
    sentinels: &'a Sentinels,
    request: ViewRequest<'a>,
    named: &'a mut Nodes,
    named_round: RequestRound<ViewRequest<'a>>,
    /// Holds the client for the peers between two surveys.
    cached_peers: &'a mut Option<PeerClient>,
    peers: Option<PeerRound<'a>>,
}

impl<'a> Survey<'a> {
    /// Asks the named Sentinels, and waits until a majority agrees or none is left to answer.
    pub(super) fn await_majority(
        sentinels: &'a Sentinels,
        request: ViewRequest<'a>,
        named: &'a mut Nodes,
        cached_peers: &'a mut Option<PeerClient>,
    ) -> Self {
        let mut named_round = named.start_round(request, BootTime::NEVER);
        let _ = named.wait_for_answers(
            &mut named_round,
            BootTime::NEVER,
            &mut NoInterrupt,
            |answers| agreeing_views(answers).is_some() || majority_knows_no_master(answers),
        );
        Self { sentinels, request, named, named_round, cached_peers, peers: None }
    }

    /// Waits for the Sentinels beyond the majority.
    ///
    /// | what the answers show so far | the peers are asked | the wait ends |
    /// |---|---|---|
    /// | A replica seems dead to too few Sentinels. | yes | when the requests time out |
    /// | A replica that answers is exempt. | yes | after `time_to_object` |
    /// | anything else | no | after `time_to_object` |
    pub(super) fn await_objections(&mut self, time_to_object: Duration) {
        let deadline = BootTime::now() + time_to_object;
        while let Some(census) = self.census().filter(|_| !self.lacks_unannounced_replicas()) {
            let is_in_doubt = census.more_views_could_show_dead_replica();
            let needs_peers = is_in_doubt || census.exempts_live_replica();
            if needs_peers && self.has_unasked_peers() {
                self.ask_peers();
            } else if !self.receive_more(if is_in_doubt { BootTime::NEVER } else { deadline }) {
                break;
            }
        }
    }

    /// Waits until every Sentinel has answered or failed.
    pub(super) fn await_all(&mut self) {
        loop {
            if self.has_unasked_peers() {
                self.ask_peers();
            } else if !self.receive_more(BootTime::NEVER) {
                break;
            }
        }
    }

    /// Whether a Sentinel counts replicas that the request has not asked for.
    pub(super) fn lacks_unannounced_replicas(&self) -> bool {
        !self.request.includes_unannounced
            && self.census().is_some_and(|census| census.has_undescribed_replicas())
    }

    /// Combines the views so far. Returns `None` unless most named Sentinels agree on a master.
    pub(super) fn census(&self) -> Option<AgreeingViews<'_>> {
        let of_peers = self.peers.as_ref().map(PeerRound::views).unwrap_or_default();
        Some(agreeing_views(&self.named_round.answers)?.with_peers(of_peers))
    }

    /// Returns why Sentinels have not answered, once for each address.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let of_peers = self.peers.iter().flat_map(|peers| peers.round.answers.faults());
        let mut faults: Vec<_> =
            self.named_round.answers.faults().chain(of_peers).cloned().collect();
        faults.sort_by(|a, b| a.node.cmp(&b.node));
        faults.dedup_by(|a, b| a.node == b.node);
        faults
    }

    /// Gives up on the missing answers, and returns those of the named Sentinels.
    pub(super) fn finish(self) -> SentinelAnswers {
        if let Some(mut peers) = self.peers {
            peers.client.nodes.close_pending_connections(&peers.round);
            *self.cached_peers = Some(peers.client);
        }
        self.named.close_pending_connections(&self.named_round);
        self.named_round.answers
    }

    /// Whether the user has named only some Sentinels, and the others have not been asked yet.
    fn has_unasked_peers(&self) -> bool {
        self.peers.is_none()
            && self.census().is_some_and(|census| census.sentinel_count() > self.named.count())
    }

    fn ask_peers(&mut self) {
        let answers = &self.named_round.answers;
        let Some(census) = agreeing_views(answers) else { return };
        let listed_by = census.view_with_most_peers();
        let is_its_index = |index: &usize| {
            view_at(answers, *index).is_some_and(|view| std::ptr::eq(view, listed_by))
        };
        let index = (0..answers.len()).find(is_its_index).unwrap_or_default();
        let endpoints: Vec<_> =
            listed_by.peers.iter().filter_map(SentinelInstance::address).collect();
        let cached = self.cached_peers.take().filter(|client| client.endpoints == endpoints);
        let mut client =
            cached.unwrap_or_else(|| PeerClient::new(self.sentinels, index, endpoints));
        // If a firewall blocks the peers, time must remain to connect to the master.
        let limit = BootTime::now() + self.sentinels.timeouts.connect / 2;
        let round = client.nodes.start_round(self.request, limit);
        let mut peers = PeerRound { listed_by: listed_by.clone(), client, round };
        // This starts the look-ups of host names, without which there would be nothing to poll.
        peers.client.nodes.collect_answers(&mut peers.round);
        self.peers = Some(peers);
    }

    /// Waits until the connection to a named Sentinel or a peer makes progress. Returns false if no
    /// answer is missing, or if `until` has passed.
    fn receive_more(&mut self, until: BootTime) -> bool {
        let mut rounds = vec![(&mut *self.named, &mut self.named_round)];
        rounds.extend(self.peers.as_mut().map(|peers| (&mut peers.client.nodes, &mut peers.round)));
        if BootTime::now() >= until || rounds.iter().all(|(_, round)| round.is_complete()) {
            return false;
        }
        let _ =
            wait_for_any_client(rounds.iter().map(|(nodes, _)| &**nodes), until, &mut NoInterrupt);
        for (nodes, round) in rounds {
            nodes.collect_answers(round);
        }
        true
    }
}

impl PeerClient {
    /// Creates a client with the login and the TLS settings of the named Sentinel at `index`.
    fn new(sentinels: &Sentinels, index: usize, endpoints: Vec<Endpoint>) -> Self {
        let model = &sentinels.nodes[index];
        let access = |endpoint: &Endpoint| ConnectionSettings {
            address: Address { endpoint: endpoint.clone(), ..model.address.clone() },
            tls: model.tls.as_ref().map(|tls| tls.also_accepting_host_of(&model.address.endpoint)),
            ..model.clone()
        };
        Self {
            nodes: Nodes::new(endpoints.iter().map(access).collect(), sentinels.timeouts),
            endpoints,
        }
    }
}

impl PeerRound<'_> {
    /// Returns the views of the peers, and that of the Sentinel which has listed them.
    ///
    /// A peer's address may lead to a different Sentinel, even to the listing one again. A Sentinel
    /// never lists itself among its peers. So if a reply lists the peer that we meant to ask, the
    /// reply comes from a different Sentinel and is dropped.
    fn views(&self) -> Vec<&SentinelView> {
        let genuine = |(index, peer)| {
            view_at(&self.round.answers, index)
                .filter(|view| !view.peers.iter().any(|other| other.is_same_server(peer)))
        };
        let of_peers = self.listed_by.peers.iter().enumerate().filter_map(genuine);
        of_peers.chain([&self.listed_by]).collect()
    }
}

fn view_at(answers: &SentinelAnswers, index: usize) -> Option<&SentinelView> {
    answers.get(index)?.as_ref()?.as_ref().ok()?.reply.as_ref()
}

fn agreeing_views(answers: &SentinelAnswers) -> Option<AgreeingViews<'_>> {
    AgreeingViews::new(answers.len(), &answers.replies().flatten().collect::<Vec<_>>())
}

pub(super) fn majority_knows_no_master(answers: &SentinelAnswers) -> bool {
    answers.has_majority(|answer| matches!(answer, Ok(None)))
}
