//! Table tests of what the views of several Sentinels mean together.

use super::{AgreeingViews, SentinelInstance, SentinelView};
use crate::client::sentinel::view::ManualFailover::{Begun, NamesNewMaster};

/// A word for each replica: its id, its host, and `+` up, `-` silent, `0` priority 0, `m` the
/// old master or `p` just promoted.
fn view(sentinel_count: usize, replicas: &str) -> SentinelView {
    let instance = |word: &str| {
        let state = match &word[2..] {
            "-" => ("last-ok-ping-reply", "9000"),
            "0" => ("slave-priority", "0"),
            "m" | "p" => ("role-reported", "master"),
            _ => ("flags", "slave"),
        };
        let follows = ("master-host", if word.ends_with('m') { "?" } else { "M" });
        let facts = [("runid", &word[..1]), ("ip", &word[1..2]), ("port", "1"), state, follows];
        SentinelInstance(
            facts.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        )
    };
    let replicas = replicas.split_whitespace().map(instance).collect();
    SentinelView {
        master: instance("MM+"),
        replicas,
        sentinel_count,
        reaches_master: true,
        ..SentinelView::default()
    }
}

#[test]
fn only_a_majority_of_all_sentinels_exempts_a_silent_replica() {
    for (named, peers, expected) in [
        (&["aa+ bb-", "aa+ bb-", "aa+ bb+"][..], &[][..], "[Candidate, Down]"),
        (&["aa+ bb-", "aa+ bb+", "aa+ bb+"], &[], "[Candidate, Candidate]"),
        (&["aa+ bb-"], &[], "[Candidate, Candidate]"),
        (&["aa+ bb-"], &["aa+ bb+"], "[Candidate, Candidate]"),
        (&["aa+ bb-"], &["aa+ bb-"], "[Candidate, Down]"),
        // Two were reset; or have not met a new replica yet.
        (&["bb- aa+", "aa+", "aa+"], &[], "[Down, Candidate]"),
        (&["bb+ aa+", "aa+", "aa+"], &[], "[Candidate, Candidate]"),
        // One spells the address differently.
        (&["ax+", "aa+", "aa+"], &[], "[Candidate]"),
        (&["aa+ bb0"], &[], "[Candidate, Barred]"),
        (&["aa+ bb0", "aa+ bb0", "aa+ bb-"], &[], "[Candidate, Barred]"),
        (&["aa+ bb0", "aa+ bb0", "aa+ bb+"], &[], "[Candidate, Candidate]"),
        (&["aa+ bbm"], &[], "[Candidate, FormerMaster]"),
        (&["bbm"], &[], "[Candidate]"),
        (&["aa+ bbp"], &[], "[Candidate, Candidate]"),
        (&["aa+ bbm", "aa+ bbm", "aa+ bb+"], &[], "[Candidate, Candidate]"),
    ] {
        let views = |texts: &[&str]| texts.iter().map(|text| view(3, text)).collect::<Vec<_>>();
        let of_peers = views(peers);
        let views = views(named);
        let census = AgreeingViews::new(views.len(), &Vec::from_iter(&views)).unwrap();
        let replicas = census.with_peers(of_peers.iter().chain(&views[..1]).collect()).replicas();
        let standings: Vec<_> = replicas.all.iter().map(|one| one.eligibility).collect();
        assert_eq!(format!("{standings:?}"), expected, "{named:?} {peers:?}");
    }
}

#[test]
fn a_replica_that_most_list_as_down_must_confirm_only_if_a_manual_failover_may_promote_it() {
    // The leader's master, its replicas and its failover, and how many replicas must confirm.
    for (master, replicas, manual_failover, expected) in [
        ("MM+", "aa+ bb+", None, 1),
        ("MM+", "aa+ bb+", Some(Begun), 2),
        ("MM+", "aa+ bb-", Some(Begun), 1),
        ("bb+", "aa+ MM+", Some(NamesNewMaster), 2),
        ("bb-", "aa+ MM+", Some(NamesNewMaster), 1),
        ("aa+", "bb+ MM+", Some(NamesNewMaster), 1),
        // The others have followed, and `bb` is the old master.
        ("MM+", "aa+ bb+", Some(NamesNewMaster), 1),
    ] {
        let (most, master) = (view(3, "aa+ bb-"), view(3, master).replicas.remove(0));
        let leader = SentinelView { master, manual_failover, ..view(3, replicas) };
        let all_named = AgreeingViews::new(3, &[&leader, &most, &most]).unwrap();
        let one_named = AgreeingViews::new(1, &[&most]).unwrap();
        for census in [all_named, one_named.with_peers(vec![&leader, &most, &most])] {
            let is_named = census.manual_leader_against_majority().is_some();
            let found = (census.replicas().required_confirmations(), is_named);
            assert_eq!(found, (expected, expected == 2), "{replicas} {manual_failover:?}");
        }
    }
}

#[test]
fn every_server_counts_that_a_sentinel_with_another_master_knows() {
    for (of_majority, master, replicas, expected) in [
        ("aa+", "bb+", "MM+ aa+", 2),
        ("aa+", "aa+", "MM+ bb+", 2),
        ("", "bb+", "MM+", 1),
        // This Sentinel has missed a failover, and the old master is dead or cut off.
        ("aa+", "bb-", "MM+ aa+", 1),
        ("aa+ bb-", "bb+", "MM- aa-", 1),
    ] {
        let most = view(3, of_majority);
        let rival =
            SentinelView { master: view(3, master).replicas.remove(0), ..view(3, replicas) };
        let census = AgreeingViews::new(3, &[&rival, &most, &most]).unwrap();
        assert_eq!(census.replicas().required_confirmations(), expected, "{master} {replicas}");
    }
}

#[test]
fn a_live_replica_must_confirm_if_one_sentinel_names_it_as_the_master() {
    for behind in [view(3, "aa+ bbm"), view(3, "aa+ bb0")] {
        for (promoted, is_exempt) in behind.replicas.iter().zip([true, false]) {
            let leader = SentinelView { master: promoted.clone(), ..view(3, "MM+") };
            let all_named = AgreeingViews::new(3, &[&leader, &behind, &behind]).unwrap();
            let one_named = AgreeingViews::new(1, &[&behind]).unwrap().with_peers(vec![&leader]);
            assert_eq!(all_named.exempts_live_replica(), is_exempt);
            assert_eq!(one_named.exempts_live_replica(), is_exempt);
        }
    }
}

#[test]
fn a_dissenter_is_outvoted_only_if_it_cannot_be_the_one_that_is_right() {
    // A view is its epoch, its number of Sentinels, and its replicas. Two Sentinels have the first
    // view. The results are those with all three Sentinels named, and with one of the two.
    for (of_most, of_dissenter, is_outvoted) in [
        // A lower epoch.
        ("2 3 aa+", "1 3 MM+", [true, true]),
        ("2 3 aa+", "1 1 ", [true, true]),
        ("2 3 aa+", "1 3 ", [true, true]),
        ("2 3 aa+", "1 3 yy+", [false, true]),
        ("2 4 aa+", "1 3 MM+", [false, false]),
        // An equal epoch.
        ("2 3 aa+", "2 1 MM+", [true, true]),
        ("2 3 ", "2 1 ", [true, true]),
        ("2 3 aa+", "2 3 ", [true, true]),
        ("2 3 aa+", "2 3 MM+", [false, false]),
        ("2 3 aa+", "2 3 yy+", [false, true]),
        ("2 4 aa+", "2 1 ", [false, true]),
        // The two are new.
        ("0 2 ", "0 1 yy+", [false, false]),
        ("0 2 ", "0 3 yy+", [false, false]),
        ("0 3 ", "0 3 ", [false, false]),
        ("0 3 aa+", "0 3 MM- aa-", [false, false]),
        // A higher or unknown epoch.
        ("2 3 aa+", "3 3 MM+", [false, false]),
        ("2 3 aa+", "3 1 ", [false, false]),
        ("2 3 aa+", "? 1 ", [false, false]),
        ("? 3 aa+", "0 1 ", [false, false]),
        ("? 3 aa+", "? 1 ", [false, false]),
    ] {
        let parse = |text: &str| SentinelView {
            epoch: text[..1].parse().ok(),
            ..view(text[2..3].parse().unwrap(), &text[4..])
        };
        let most = parse(of_most);
        let dissenter =
            SentinelView { master: view(1, "xx+").replicas.remove(0), ..parse(of_dissenter) };
        let all_named =
            AgreeingViews::new(3, &[&dissenter, &most, &most]).unwrap().with_peers(vec![]);
        let one_named =
            AgreeingViews::new(1, &[&most]).unwrap().with_peers(vec![&dissenter, &most, &most]);
        let adds_nothing = |census: AgreeingViews| {
            census.replicas().required_confirmations() == most.replicas.len()
        };
        assert_eq!(
            [all_named, one_named].map(adds_nothing),
            is_outvoted,
            "{of_most} against {of_dissenter}"
        );
    }
}

#[test]
fn without_a_doubt_the_peers_add_only_the_servers_that_they_reach() {
    for (named, (count, peer), expected) in [
        ("aa+", (3, "aa+ bb+"), "[Candidate, Candidate]"),
        ("aa+", (3, "aa+ bb0"), "[Barred, Candidate]"),
        ("aa+", (6, "aa+ bb-"), "[Candidate]"),
        ("aa+", (3, "aa-"), "[Candidate]"),
        ("aa+", (3, "aa0"), "[Candidate]"),
    ] {
        let (named, other) = (view(3, named), view(count, peer));
        let census =
            AgreeingViews::new(1, &[&named]).unwrap().with_peers(vec![&other, &other, &named]);
        let standings: Vec<_> = census.replicas().all.iter().map(|one| one.eligibility).collect();
        assert_eq!(
            (format!("{standings:?}").as_str(), census.sentinel_count()),
            (expected, 3),
            "{peer}"
        );
    }
}

#[test]
fn a_named_sentinel_is_recognised_as_the_only_live_peer_that_it_does_not_list() {
    let listing = |peers| SentinelView { peers: view(1, peers).replicas, ..view(4, "") };
    let first = listing("bb+ cc+ dd-");
    for (second, is_b) in [
        ("aa+ cc+ dd-", true),
        ("aa+ cc+", true),
        ("aa+ bb+", false),
        ("aa+", false),
        ("bb+ cc+", false),
    ] {
        let other = listing(second);
        let census = AgreeingViews::new(2, &[&first, &other]).unwrap();
        assert_eq!(census.has_named_view_of(&first.peers[0]), is_b, "{second}");
    }
}
