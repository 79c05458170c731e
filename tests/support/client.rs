//! The tests' own Redis client. Each query opens a new connection, so idle timeouts, restarts and
//! `CLIENT KILL` do not affect the test itself.

use std::fmt::{Debug, Write as _};
use std::io::{self, Read, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use redis::{ConnectionLike, FromRedisValue, Parser, RedisResult, ToRedisArgs, Value};
use socket2::Socket;

/// Makes a query to a stopped server fail instead of hanging the test.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A socket whose reads go on after EINTR, which a socket with a timeout can get from another test's
/// SIGCHLD. That signal normally goes to the thread that started the child, but to any thread while
/// that one blocks signals to spawn.
struct Uninterrupted(Socket);

impl Read for Uninterrupted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                done => return done,
            }
        }
    }
}

/// A connection for several commands. Unlike the redis crate's, it survives EINTR.
pub(crate) struct Connection {
    socket: Uninterrupted,
    parser: Parser,
}

impl ConnectionLike for Connection {
    fn req_packed_command(&mut self, command: &[u8]) -> RedisResult<Value> {
        self.socket.0.write_all(command)?;
        self.parser.parse_value(&mut self.socket)
    }

    fn req_packed_commands(
        &mut self,
        commands: &[u8],
        ignored: usize,
        wanted: usize,
    ) -> RedisResult<Vec<Value>> {
        self.socket.0.write_all(commands)?;
        for _ in 0..ignored {
            self.parser.parse_value(&mut self.socket)?.extract_error()?;
        }
        (0..wanted).map(|_| self.parser.parse_value(&mut self.socket)).collect()
    }

    fn get_db(&self) -> i64 {
        0
    }

    fn check_connection(&mut self) -> bool {
        redis::cmd("PING").exec(self).is_ok()
    }

    fn is_open(&self) -> bool {
        true
    }
}

/// A server's URL and password.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    url: String,
    password: Option<String>,
}

impl Client {
    /// A client of the server at `url` (no credentials in it).
    pub(crate) fn new(url: String, password: Option<String>) -> Self {
        Self { url, password }
    }

    /// Opens an authenticated connection.
    pub(crate) fn connect(&self) -> RedisResult<Connection> {
        let mut connection = Connection { socket: self.open_socket()?, parser: Parser::new() };
        if let Some(password) = &self.password {
            redis::cmd("AUTH").arg(password).exec(&mut connection)?;
        }
        Ok(connection)
    }

    /// Sends one command and returns the reply, errors included. The command is sent only once,
    /// even if a signal interrupts the wait for its reply.
    pub(crate) fn try_query<T: FromRedisValue>(
        &self,
        words: &[impl ToRedisArgs],
    ) -> RedisResult<T> {
        redis::Cmd::new().arg(words).query(&mut self.connect()?)
    }

    fn open_socket(&self) -> io::Result<Uninterrupted> {
        let socket: Socket = if let Some(path) = self.url.strip_prefix("unix://") {
            UnixStream::connect(path)?.into()
        } else {
            let address = self.url.trim_start_matches("redis://");
            TcpStream::connect_timeout(
                &address.parse().expect("an IP address and a port"),
                TIMEOUT,
            )?
            .into()
        };
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(Uninterrupted(socket))
    }

    /// Sends one command that must succeed.
    #[track_caller]
    pub(crate) fn query<T: FromRedisValue>(&self, words: &[impl ToRedisArgs + Debug]) -> T {
        self.try_query(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Sends one command that must succeed and whose reply does not matter.
    #[track_caller]
    pub(crate) fn send(&self, words: &[&str]) {
        self.query::<Value>(words);
    }

    /// The string at `key`.
    #[track_caller]
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.query(&["GET", key])
    }

    /// Whether `key` exists.
    #[track_caller]
    pub(crate) fn exists(&self, key: &str) -> bool {
        self.query(&["EXISTS", key])
    }

    /// `PTTL key` in milliseconds: −1 without expiry, −2 without the key.
    #[track_caller]
    pub(crate) fn pttl(&self, key: &str) -> i64 {
        self.query(&["PTTL", key])
    }

    /// How often the server has executed the command `name`. A script counts as `eval`, and the
    /// commands inside it count too: to count clients' requests, choose a command that no script
    /// uses.
    #[track_caller]
    pub(crate) fn calls(&self, name: &str) -> u64 {
        let info: String = self.query(&["INFO", "commandstats"]);
        let prefix = format!("cmdstat_{name}:calls=");
        info.lines()
            .find_map(|line| line.strip_prefix(&prefix))
            .and_then(|rest| rest.split(',').next())
            .map_or(0, |count| count.parse().expect("a count"))
    }

    /// Every key with its type, expiry and value, for the message of a failing test.
    pub(crate) fn keys(&self) -> String {
        self.try_keys().unwrap_or_else(|error| format!("  (cannot read the keys: {error})\n"))
    }

    fn try_keys(&self) -> RedisResult<String> {
        let mut shown = String::new();
        for key in self.try_query::<Vec<Vec<u8>>>(&["KEYS", "*"])? {
            let key = String::from_utf8_lossy(&key).into_owned();
            let kind: String = self.try_query(&["TYPE", &key])?;
            let left: i64 = self.try_query(&["PTTL", &key])?;
            let value: Value = match kind.as_str() {
                "string" => self.try_query(&["GET", &key])?,
                "list" => self.try_query(&["LRANGE", &key, "0", "-1"])?,
                "zset" => self.try_query(&["ZRANGE", &key, "0", "-1", "WITHSCORES"])?,
                _ => Value::Nil,
            };
            let _ = writeln!(shown, "  {key:?} {kind} pttl {left}: {value:?}");
        }
        Ok(shown)
    }
}
