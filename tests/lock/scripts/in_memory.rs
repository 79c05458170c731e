//! The simulation's Redis in memory gives the same replies to the table of scripts as a real one,
//! and ends with the same data.

#[allow(dead_code)] // Parts are used only by the simulation.
#[path = "../../simulation/memory_redis/mod.rs"]
mod memory_redis;

use std::time::{Duration, Instant};

use memory_redis::{Reply, Scripts, Store};
use redis::{RedisResult, Value};

use super::{KINDS, Row, TABLE, command, now, plant};
use crate::support::jobs::KEY;
use crate::support::{Client, Server};

/// The commands that read a key, whatever its type.
fn readings(key: &str) -> [Vec<String>; 5] {
    let all = |name| vec![name, key, "0", "-1"];
    [vec!["TYPE", key], vec!["PTTL", key], all("GETRANGE"), all("LRANGE"), all("ZRANGE")]
        .map(|words| words.into_iter().map(String::from).collect())
}

/// Copies the lock's key, which is all that [`plant`] has stored.
fn copy(redis: &Client) -> Store {
    let mut store = Store::default();
    store.clock = Duration::from_millis(now(redis).unsigned_abs());
    let mut call = |words: &[&str]| {
        store.call(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    };
    match &*redis.query::<String>(&["TYPE", KEY]) {
        "string" => call(&["SET", KEY, &redis.get(KEY).expect("a string")]),
        "list" => call(&["RPUSH", KEY, "theirs"]),
        _ => Reply::Nil,
    };
    call(&["PEXPIRE", KEY, &redis.pttl(KEY).to_string()]);
    store
}

fn shown(reply: RedisResult<Value>) -> String {
    reply.map_or_else(|error| format!("{:?}", error.code()), |value| format!("{value:?}"))
}

fn simulated_reply(reply: &Reply) -> String {
    shown(redis::parse_redis_value(reply.encode().as_bytes()).and_then(Value::extract_error))
}

/// Whether two texts are equal, except that times and TTLs may be `slack` apart, because the real
/// clock goes on.
fn are_alike(one: &str, other: &str, slack: Duration) -> bool {
    let numbers = |text: &str| -> Vec<u128> {
        // The state of `K:fence` is two numbers of 16 digits.
        let parts = text
            .as_bytes()
            .split(|byte| !byte.is_ascii_digit())
            .flat_map(|digits| digits.chunks(16));
        parts.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok()).collect()
    };
    let is_near = |(one, other): (u128, u128)| match one.max(other) {
        ..1000 => one == other,
        1_000_000_000_000_000.. => one.abs_diff(other) <= slack.as_micros(),
        _ => one.abs_diff(other) <= slack.as_millis(),
    };
    let words = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    words(one) == words(other) && numbers(one).into_iter().zip(numbers(other)).all(is_near)
}

#[test]
fn the_redis_of_the_simulation_runs_each_script_as_a_real_one_does() {
    let (server, scripts) = (Server::start(), Scripts::new().expect("scripts that compile"));
    let (redis, mut wrong) = (&server.redis, Vec::new());
    let mut connection = redis.connect().expect("a connection");
    let mut real_reply =
        |words: &[String]| shown(redis::Cmd::new().arg(words).query(&mut connection));
    for Row(name, arguments, ..) in TABLE {
        let mut kinds = KINDS.to_vec();
        while let Some(kind) = kinds.pop() {
            plant(redis, kind);
            let (began, mut store, words) =
                (Instant::now(), copy(redis), command(redis, name, arguments));
            // The second call meets the side keys that the first has left.
            let eval =
                |_| (real_reply(&words), simulated_reply(&scripts.eval(&mut store, &words[1..]).1));
            let mut pairs = [1, 2].map(eval).to_vec();
            for reading in words[3..][..words[2].parse().expect("a count")]
                .iter()
                .flat_map(|key| readings(key))
            {
                pairs.push((real_reply(&reading), simulated_reply(&store.call(&reading))));
            }
            let slack = began.elapsed() + Duration::from_millis(5);
            // A wake-up expires after a second, so a stall of the machine would change the data.
            if slack > Duration::from_millis(900) {
                kinds.push(kind);
            } else {
                pairs.retain(|(real, simulated)| !are_alike(real, simulated, slack));
                wrong.extend(
                    pairs.iter().map(|pair| format!("{name} {arguments:?} on {kind:?}: {pair:#?}")),
                );
            }
        }
    }
    assert!(wrong.is_empty(), "real, then simulated:\n{}", wrong.join("\n"));
}
