//! How often a lock changes hands among processes that all want it, beside the peers.

use std::thread;
use std::time::{Duration, Instant};

use crate::cost;
use crate::etcd::Etcd;
use crate::programs::program;
use crate::server::Server;
use crate::table::quantile;

/// Each starts a run of `/bin/true` as soon as its last one has ended.
const WORKERS: usize = 20;
/// Single rounds differ by a tenth, which is more than two versions do.
const ROUNDS: usize = 15;
const ROUND: Duration = Duration::from_secs(2);

/// Prints the table. The commands take turns in each round.
pub(crate) fn show(server: &Server, etcd: Option<&Etcd>) {
    let url = format!("redis://127.0.0.1:{}", server.port);
    let ours = |program: String| {
        [&program, "--url", &url, "--key", "contended", "--"].map(str::to_owned).into()
    };
    let contenders: [(&str, Option<Vec<String>>); 4] = [
        ("flock FILE", Some(["/usr/bin/flock", "flock.lock"].map(str::to_owned).into())),
        ("redlock-run, TCP", Some(ours(program()))),
        ("OLD, TCP", crate::programs::old_programs().pop().map(ours)),
        ("etcdctl lock, TCP", etcd.map(|etcd| etcd.lock.clone())),
    ];
    let mut rows: Vec<_> = contenders
        .into_iter()
        .filter_map(|(name, words)| {
            Some((name, [words?, vec!["/bin/true".to_owned()]].concat(), Vec::new()))
        })
        .collect();
    for _ in 0..ROUNDS {
        for (_, words, rates) in &mut rows {
            rates.push(rate(words));
        }
    }
    println!(
        "\nHand-overs a second among {WORKERS} processes: the median of {ROUNDS} rounds of {ROUND:?}"
    );
    for (name, _, mut rates) in rows {
        rates.sort_by(f64::total_cmp);
        println!("{name:38}{:>8.0}", quantile(&rates, 50));
    }
}

fn rate(words: &[String]) -> f64 {
    let began = Instant::now();
    let work = || {
        let mut runs = 0;
        while began.elapsed() < ROUND {
            cost::of(words).expect("each run gets the lock");
            runs += 1;
        }
        runs
    };
    let runs: u32 = thread::scope(|scope| {
        let workers: Vec<_> = (0..WORKERS).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().expect("no worker panics")).sum()
    });
    f64::from(runs) / began.elapsed().as_secs_f64()
}
