//! What a run and a hand-over cost over a real network, where only the number of round trips
//! counts.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use crate::cost;
use crate::etcd::Etcd;
use crate::programs::program;
use crate::server::Server;
use crate::table::quantile;

/// What the link adds to each round trip. It is long, so that the time on both machines is small
/// beside it.
const ROUND_TRIP: Duration = Duration::from_millis(100);

const RUNS: usize = 9;

/// The words in front of the command, for a server on this port.
type Lock<'a> = Box<dyn Fn(u16) -> Vec<String> + 'a>;

/// Prints the table.
pub(crate) fn show(server: &Server, etcd: Option<&Etcd>) {
    let ours = |program: String| -> Lock<'_> {
        Box::new(move |port| {
            let url = format!("redis://127.0.0.1:{port}");
            [&program, "--url", &url, "--key", "far", "--"].map(str::to_owned).into()
        })
    };
    let old = crate::programs::old_programs().pop();
    let rows = [
        ("redlock-run", Some((ours(program()), server.port))),
        ("OLD", old.map(|old| (ours(old), server.port))),
        (
            "etcdctl lock",
            etcd.map(|etcd| (Box::new(|port| etcd.lock_at(port)) as Lock<'_>, etcd.port)),
        ),
    ];
    println!(
        "\nThrough a link that adds {ROUND_TRIP:?} to each round trip, in round trips; connecting is not delayed"
    );
    println!("{:38}{:>8}{:>24}{:>24}", "", "a run", "hand-over, 1 waiter", "hand-over, 20 waiters");
    for (name, (lock, port)) in rows.into_iter().filter_map(|(name, row)| Some((name, row?))) {
        let (near, far) = (lock(port), lock(link_to(port)));
        let [run, one, twenty] = [run(&far) - run(&near), hand_over(&far, 1), hand_over(&far, 20)]
            .map(|seconds| seconds / ROUND_TRIP.as_secs_f64());
        println!("{name:38}{run:>8.1}{one:>24.1}{twenty:>24.1}");
    }
}

fn median(mut seconds: Vec<f64>) -> f64 {
    seconds.sort_by(f64::total_cmp);
    quantile(&seconds, 50)
}

/// The seconds that a run of `/bin/true` takes.
fn run(lock: &[String]) -> f64 {
    let words = [lock, &["/bin/true".to_owned()]].concat();
    let once = |_| {
        let began = Instant::now();
        cost::of(&words).expect("the run gets the lock");
        began.elapsed().as_secs_f64()
    };
    median((0..RUNS).map(once).collect())
}

/// The seconds from the end of one job to the start of the next, while up to `waiters` runs wait.
fn hand_over(lock: &[String], waiters: usize) -> f64 {
    let log = tempfile::NamedTempFile::new().expect("a file");
    // The job lasts so long that the run before it is back in the wait queue by its end.
    let job = "LC_ALL=C; echo $EPOCHREALTIME >>$0; sleep 0.6; echo $EPOCHREALTIME >>$0";
    let words = [lock, &["/bin/bash", "-c", job, &log.path().to_string_lossy()].map(str::to_owned)]
        .concat();
    thread::scope(|scope| {
        for _ in 0..=waiters {
            scope.spawn(|| {
                for _ in 0..RUNS.div_ceil(waiters + 1) {
                    cost::of(&words).expect("each run gets the lock");
                }
            });
        }
    });
    let log = std::fs::read_to_string(log.path()).expect("the log");
    let times: Vec<f64> = log.lines().map(|line| line.parse().expect("a time")).collect();
    median(times[1..].chunks_exact(2).map(|pair| pair[1] - pair[0]).collect())
}

/// Starts a proxy for the server on `port`, which lasts until this program ends. Returns the
/// proxy's port.
fn link_to(port: u16) -> u16 {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a loopback port");
    let own_port = listener.local_addr().expect("an address").port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", port)).expect("the server");
            carry(&client, &server);
            carry(&server, &client);
        }
    });
    own_port
}

/// Delivers all bytes half a round trip later, without slowing their flow.
fn carry(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a second handle"));
    let _ = to.set_nodelay(true);
    let (sender, under_way) = channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let _ = sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in under_way {
            sleep(due.saturating_duration_since(Instant::now()));
            let _ = to.write_all(&bytes);
        }
        let _ = to.shutdown(Shutdown::Write);
    });
}
