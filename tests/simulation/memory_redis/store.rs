//! The data of one Redis, and the commands that the scripts call.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Nil,
    Number(i64),
    Text(String),
    Status(String),
    Error(String),
    List(Vec<Reply>),
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Status("OK".into())
    }

    pub(crate) fn texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> Self {
        Self::List(texts.into_iter().cloned().map(Self::Text).collect())
    }

    pub(crate) fn encode(&self) -> String {
        match self {
            Self::Nil => "$-1\r\n".into(),
            Self::Number(number) => format!(":{number}\r\n"),
            Self::Text(text) => format!("${}\r\n{text}\r\n", text.len()),
            Self::Status(text) => format!("+{text}\r\n"),
            Self::Error(text) => format!("-{text}\r\n"),
            Self::List(items) => {
                format!(
                    "*{}\r\n{}",
                    items.len(),
                    items.iter().map(Self::encode).collect::<String>()
                )
            }
        }
    }
}

#[derive(Clone)]
enum Data {
    Text(String),
    List(VecDeque<String>),
    /// The scripts give every member the score 0.
    Sorted(BTreeSet<String>),
}

#[derive(Clone, Default)]
pub(crate) struct Store {
    data: BTreeMap<String, Data>,
    /// In ms since 1970.
    expiries: BTreeMap<String, i64>,
    /// The server's time since 1970. It stands still unless its owner sets it.
    pub(crate) clock: Duration,
    /// The keys that were read (false) or changed (true), in order. For `CLIENT TRACKING`.
    pub(crate) touched: Vec<(String, bool)>,
}

impl Store {
    pub(crate) fn millis(&self) -> i64 {
        self.clock.as_millis() as i64
    }

    fn has_expired(&self, key: &str) -> bool {
        self.expiries.get(key).is_some_and(|expiry| *expiry < self.millis())
    }

    /// Looks at a string without leaving a trace.
    pub(crate) fn peek(&self, key: &str) -> Option<&str> {
        match self.data.get(key) {
            Some(Data::Text(text)) if !self.has_expired(key) => Some(text),
            _ => None,
        }
    }

    fn delete(&mut self, key: &str) -> bool {
        self.expiries.remove(key);
        self.data.remove(key).inspect(|_| self.touched.push((key.into(), true))).is_some()
    }

    pub(crate) fn call(&mut self, words: &[String]) -> Reply {
        let (name, key) = (words[0].as_str(), words.get(1).map_or("", String::as_str));
        if self.has_expired(key) {
            self.delete(key);
        }
        let reply = self.carry_out(name, key, words.get(2..).unwrap_or_default());
        match (name, &reply) {
            ("TYPE" | "PTTL" | "GETRANGE", _) => self.touched.push((key.into(), false)),
            ("SET", Reply::Status(_)) | ("PEXPIRE", Reply::Number(1)) => {
                self.touched.push((key.into(), true));
            }
            _ => {}
        }
        match self.data.get(key) {
            Some(Data::List(list)) if list.is_empty() => drop(self.delete(key)),
            Some(Data::Sorted(set)) if set.is_empty() => drop(self.delete(key)),
            _ => {}
        }
        reply
    }

    fn carry_out(&mut self, name: &str, key: &str, rest: &[String]) -> Reply {
        let number = |at: usize| {
            rest[at].parse::<i64>().unwrap_or_else(|_| panic!("{name} {rest:?}: no integer"))
        };
        // The positions that the first two arguments select, as GETRANGE, LRANGE and ZRANGE count
        // them.
        let range = |length: usize| {
            let from_start = |index: i64| if index < 0 { index + length as i64 } else { index };
            let end = (from_start(number(1)) + 1).clamp(0, length as i64) as usize;
            (from_start(number(0)).max(0) as usize).min(end)..end
        };
        let option = |word: &str| rest.iter().skip(1).position(|it| it == word).map(|at| at + 1);
        let (clock, now) = (self.clock, self.millis());
        match name {
            "RPUSH" | "LPUSH" => {
                self.data.entry(key.into()).or_insert(Data::List(VecDeque::new()));
            }
            "ZADD" => drop(self.data.entry(key.into()).or_insert(Data::Sorted(BTreeSet::new()))),
            _ => {}
        }
        match (name, self.data.get_mut(key)) {
            ("TIME", _) => {
                Reply::texts(&[clock.as_secs().to_string(), clock.subsec_micros().to_string()])
            }
            ("TYPE", None) => Reply::Status("none".into()),
            ("TYPE", Some(Data::Text(_))) => Reply::Status("string".into()),
            ("TYPE", Some(Data::List(_))) => Reply::Status("list".into()),
            ("TYPE", Some(Data::Sorted(_))) => Reply::Status("zset".into()),
            ("DEL", _) => Reply::Number(self.delete(key).into()),
            ("PTTL", None) => Reply::Number(-2),
            ("PTTL", _) => Reply::Number(self.expiries.get(key).map_or(-1, |expiry| expiry - now)),
            ("PEXPIRE", Some(_)) if number(0) <= 0 => Reply::Number(self.delete(key).into()),
            ("PEXPIRE", Some(_)) => {
                self.expiries.insert(key.into(), now + number(0));
                Reply::Number(1)
            }
            ("SET", _) if option("PX").is_some_and(|at| number(at + 1) <= 0) => {
                Reply::Error("ERR invalid expire time in 'set' command".into())
            }
            ("SET", old) if option(if old.is_some() { "NX" } else { "XX" }).is_some() => Reply::Nil,
            ("SET", _) => {
                self.data.insert(key.into(), Data::Text(rest[0].clone()));
                if let Some(at) = option("PX") {
                    self.expiries.insert(key.into(), now + number(at + 1));
                } else if option("KEEPTTL").is_none() {
                    self.expiries.remove(key);
                }
                Reply::ok()
            }
            ("GETRANGE", None) => Reply::Text(String::new()),
            ("GETRANGE", Some(Data::Text(text))) => Reply::Text(text[range(text.len())].into()),
            ("RPUSH" | "LPUSH", Some(Data::List(list))) => {
                list.insert(if name == "LPUSH" { 0 } else { list.len() }, rest[0].clone());
                Reply::Number(list.len() as i64)
            }
            ("LPOP", Some(Data::List(list))) => list.pop_front().map_or(Reply::Nil, Reply::Text),
            ("LRANGE", Some(Data::List(list))) => Reply::texts(list.range(range(list.len()))),
            ("ZADD", Some(Data::Sorted(set))) => Reply::Number(set.insert(rest[1].clone()).into()),
            ("ZREM", Some(Data::Sorted(set))) => Reply::Number(set.remove(&rest[0]).into()),
            ("ZRANK", Some(Data::Sorted(set))) => set
                .iter()
                .position(|it| *it == rest[0])
                .map_or(Reply::Nil, |at| Reply::Number(at as i64)),
            ("ZRANGE", Some(Data::Sorted(set))) => {
                let range = range(set.len());
                Reply::texts(set.iter().take(range.end).skip(range.start))
            }
            // Only the form `[FROM (TO`, which the scripts use.
            ("ZRANGEBYLEX", Some(Data::Sorted(set))) => {
                Reply::texts(set.range(rest[0][1..].to_owned()..rest[1][1..].to_owned()))
            }
            ("PEXPIRE" | "ZREM", None) => Reply::Number(0),
            ("ZRANK" | "LPOP", None) => Reply::Nil,
            ("LRANGE" | "ZRANGE" | "ZRANGEBYLEX", None) => Reply::List(Vec::new()),
            (
                "GETRANGE" | "RPUSH" | "LPUSH" | "LPOP" | "LRANGE" | "ZADD" | "ZREM" | "ZRANK"
                | "ZRANGE" | "ZRANGEBYLEX",
                _,
            ) => Reply::Error(
                "WRONGTYPE Operation against a key holding the wrong kind of value".into(),
            ),
            ("CLUSTER", _) => Reply::Error("ERR This instance has cluster support disabled".into()),
            _ => panic!("the simulated Redis lacks {name} {key} {rest:?}"),
        }
    }
}
