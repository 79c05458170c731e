//! One uncontended cycle (take the lock, run `/bin/true`, release it), beside its competitors.

use std::{ffi::OsStr, path::Path, process::Command, time::Duration};

use crate::cost::{self, Cost, system_calls};
use crate::etcd::Etcd;
use crate::light;
use crate::programs::program;
use crate::server::Server;
use crate::table::{median, p10, p90, quantile};

/// The rows whose differences are the guard's, and the least that a guard can cost.
const FLOOR: &str = "C floor, unix socket";
const GUARDED_FLOOR: &str = "C floor with an idle guard";
const GUARDED: &str = "redlock-run, unix socket";
const UNGUARDED: &str = "redlock-run --no-guard, unix socket";

const FLOCK: &str = "flock FILE";
const OLD: &str = "OLD, unix socket";

/// What TLS costs.
const TCP: &str = "redlock-run, TCP";
const TLS: &str = "redlock-run, TLS";

/// Stands for a key that no round has used, whose tick is not done yet.
const NEW_KEY: &str = "NEW_KEY";

/// One row of the table: a command line that runs `/bin/true`, and what each round of it cost.
struct Contender {
    name: &'static str,
    words: Vec<String>,
    costs: Vec<Cost>,
}

impl Contender {
    fn new<'a>(name: &'static str, words: impl IntoIterator<Item = &'a str>) -> Self {
        let words = words.into_iter().chain(["/bin/true"]).map(str::to_owned).collect();
        Self { name, words, costs: Vec::new() }
    }

    /// The command line of one round.
    fn line(&self) -> Vec<String> {
        let fill_in = |word: &String| {
            if word == NEW_KEY { uuid::Uuid::new_v4().to_string() } else { word.clone() }
        };
        self.words.iter().map(fill_in).collect()
    }

    /// Sorted.
    fn times(&self) -> Vec<Duration> {
        let mut times: Vec<_> = self.costs.iter().map(|cost| cost.time).collect();
        times.sort_unstable();
        times
    }

    /// The median of what `figure` says of each round.
    fn median(&self, figure: impl Fn(&Cost) -> i64) -> i64 {
        let mut figures: Vec<_> = self.costs.iter().map(figure).collect();
        figures.sort_unstable();
        quantile(&figures, 50)
    }

    /// The median number of system calls. One trace is not enough, because timing decides how often
    /// a poll loop wakes up.
    fn median_system_calls(&self) -> Option<u64> {
        const TRACES: usize = 21;
        let mut counts: Vec<_> =
            (0..TRACES).map(|_| system_calls(&self.line())).collect::<Option<_>>()?;
        counts.sort_unstable();
        Some(quantile(&counts, 50))
    }
}

/// Prints the table. The commands take turns, in a new order each round: a machine that drifts then
/// does so for all of them alike.
pub(crate) fn compare(server: &Server, etcd: Option<&Etcd>, rounds: usize) {
    let floor = compile_floor();
    let tcp = format!("redis://127.0.0.1:{}", server.port);
    let tls = format!("rediss://127.0.0.1:{}", server.tls_port);
    let program = &program();
    // Another build to compare with.
    let old = crate::programs::old_programs().pop().unwrap_or_default();
    let idiom = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/idiom.sh");
    let unix = Server::URL;
    let mut contenders = vec![
        Contender::new("/bin/true alone", []),
        // With its path, like the others: to search for it, std would start it in a slower way.
        Contender::new(FLOCK, ["/usr/bin/flock", "flock.lock"]),
        Contender::new(FLOOR, [floor.as_str(), Server::SOCKET, "floor"]),
        Contender::new(GUARDED_FLOOR, [floor.as_str(), "-g", Server::SOCKET, "guarded"]),
        Contender::new(GUARDED, [program, "--url", unix, "--key", "unix", "--"]),
        Contender::new(
            "the same, a line that clap reads",
            [program, "--url", unix, "--key=clap", "--"],
        ),
        Contender::new(
            "--schedule and --time-limit, a new key",
            [
                program,
                "--url",
                unix,
                "-q",
                "--schedule",
                "0 3 * * *",
                "--time-limit",
                "6h",
                "--key",
                NEW_KEY,
                "--",
            ],
        ),
        Contender::new(TCP, [program, "--url", &tcp, "--key", "tcp", "--"]),
        Contender::new(
            TLS,
            [program, "--url", &tls, "--cacert", Server::CERTIFICATE, "--key", "tls", "--"],
        ),
        Contender::new(UNGUARDED, [program, "--no-guard", "--url", unix, "--key", "bare", "--"]),
        Contender::new(OLD, [old.as_str(), "--url", unix, "--key", "old", "--"]),
        Contender::new("redis-cli idiom in sh, unix socket", [idiom, Server::SOCKET, "idiom"]),
    ];
    contenders.extend(
        etcd.map(|etcd| Contender::new("etcdctl lock, TCP", etcd.lock.iter().map(String::as_str))),
    );
    contenders.retain(|contender| !contender.words[0].is_empty());
    take_turns(&mut contenders, rounds);
    let guard_adds = added(&contenders, GUARDED, UNGUARDED);
    let floor_adds = added(&contenders, GUARDED_FLOOR, FLOOR);
    let tls_adds = added(&contenders, TLS, TCP);
    println!(
        "One cycle around /bin/true, {rounds} interleaved rounds: milliseconds; how many times flock(1)'s time, as the"
    );
    println!(
        "median of the ratios in each round; and what does not drift: page faults, context switches, system calls"
    );
    println!(
        "{:38}{:>7}{:>8}{:>7}{:>9}{:>8}{:>9}{:>7}",
        "", "p10", "median", "p90", "x flock", "faults", "switches", "calls"
    );
    for contender in &contenders {
        let times = contender.times();
        let ratio = ratio(&contenders, contender.name, FLOCK)
            .map_or("-".to_owned(), |ratio| format!("{ratio:.2}"));
        let (faults, switches) =
            (contender.median(|cost| cost.faults), contender.median(|cost| cost.switches));
        let calls =
            contender.median_system_calls().map_or("-".to_owned(), |calls| calls.to_string());
        println!(
            "{:38}{:>7.2}{:>8.2}{:>7.2}{ratio:>9}{faults:>8}{switches:>9}{calls:>7}",
            contender.name,
            p10(&times),
            median(&times),
            p90(&times)
        );
    }
    if let (Some(guard), Some(floor)) = (guard_adds, floor_adds) {
        println!(
            "The guard adds {guard:.2}, an idle one {floor:.2}: medians of the differences in each round."
        );
    }
    if let Some(tls) = tls_adds {
        println!("TLS adds {tls:.2}.");
    }
    if let Some(ratio) = ratio(&contenders, GUARDED, OLD) {
        println!("A plain run takes {ratio:.3} times as long as with OLD.");
    }
}

/// Prints what further nodes cost.
pub(crate) fn compare_nodes(rounds: usize) {
    let addresses = light::nodes(5);
    let program = &program();
    let run_on = |count: usize| {
        let urls = addresses[..count].iter().flat_map(|address| ["--url", address.as_str()]);
        let names = ["redlock-run, 1 light node", "3 light nodes", "5 light nodes"];
        Contender::new(
            names[count / 2],
            [program, "--key", "job"].into_iter().chain(urls).chain(["--"]),
        )
    };
    let mut contenders = vec![run_on(1), run_on(3), run_on(5)];
    take_turns(&mut contenders, rounds);
    let (first, last) = (contenders[0].name, contenders[2].name);
    let adds = added(&contenders, last, first).unwrap_or_default() / 4.0;
    println!("\nOne cycle with several nodes, each of which answers at once");
    println!("{:38}{:>8}{:>8}{:>8}", "", "p10", "median", "p90");
    for contender in &contenders {
        let times = contender.times();
        println!(
            "{:38}{:>8.2}{:>8.2}{:>8.2}",
            contender.name,
            p10(&times),
            median(&times),
            p90(&times)
        );
    }
    println!("Each further node adds {adds:.2}.");
}

/// Runs all of them so many times, interleaved. What does not work here is left out.
fn take_turns(contenders: &mut Vec<Contender>, rounds: usize) {
    // Also warms the page cache.
    contenders.retain(|contender| {
        let works = cost::of(&contender.line()).is_some();
        if !works {
            eprintln!("bench: left out, it does not work here: {}", contender.words.join(" "));
        }
        works
    });
    let mut dice = 0x9e37_79b9_7f4a_7c15_u64;
    let mut order: Vec<usize> = (0..contenders.len()).collect();
    for _ in 0..rounds {
        shuffle(&mut order, &mut dice);
        for &turn in &order {
            let cost = cost::of(&contenders[turn].line()).expect("what worked before works again");
            contenders[turn].costs.push(cost);
        }
    }
}

/// What one contender takes longer than another, in milliseconds: the median of the differences in
/// each round, which a drift of the machine touches less than the difference of the medians.
fn added(contenders: &[Contender], with: &str, without: &str) -> Option<f64> {
    pairwise(contenders, with, without, |with, without| (with - without) * 1e3)
}

/// How many times as long one contender takes as another, in the same way.
fn ratio(contenders: &[Contender], one: &str, other: &str) -> Option<f64> {
    pairwise(contenders, one, other, |one, other| one / other)
}

/// The median of what `compare` makes of the seconds of two contenders in each round.
fn pairwise(
    contenders: &[Contender],
    one: &str,
    other: &str,
    compare: fn(f64, f64) -> f64,
) -> Option<f64> {
    let costs =
        |name| contenders.iter().find(|contender| contender.name == name).map(|found| &found.costs);
    let pairs = costs(one)?.iter().zip(costs(other)?);
    let mut compared: Vec<f64> = pairs
        .map(|(one, other)| compare(one.time.as_secs_f64(), other.time.as_secs_f64()))
        .collect();
    compared.sort_by(f64::total_cmp);
    (!compared.is_empty()).then(|| quantile(&compared, 50))
}

/// Compiles `benches/floor.c` into the current directory and returns the program's path.
fn compile_floor() -> String {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/floor.c");
    let compiled = Command::new("cc")
        .args([OsStr::new("-O2"), OsStr::new("-o"), OsStr::new("floor"), source.as_os_str()])
        .status()
        .is_ok_and(|status| status.success());
    assert!(compiled, "cc cannot compile {}", source.display());
    "./floor".to_owned()
}

/// Fisher and Yates, with xorshift for the dice: no more chance is needed here.
fn shuffle(order: &mut [usize], dice: &mut u64) {
    for last in (1..order.len()).rev() {
        *dice ^= *dice << 13;
        *dice ^= *dice >> 7;
        *dice ^= *dice << 17;
        #[expect(clippy::cast_possible_truncation, reason = "a remainder by a usize")]
        let other = (*dice % (last as u64 + 1)) as usize;
        order.swap(last, other);
    }
}
