//! A server that runs `EVAL` in Lua 5.4, and passes all other commands on to a real Redis.

use std::io::{self, BufRead, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::resp::is_called;
use crate::support::{Server, downloads};

pub(super) struct Front {
    pub(super) url: String,
    process: Child,
    lua: Arc<Mutex<Lua>>,
}

/// The process that runs `front.lua`. Its mutex makes scripts atomic among themselves and
/// against `BLPOP`.
struct Lua {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    broken_rules: Vec<String>,
}

impl Front {
    /// Reports the test as skipped if Lua 5.4 is not available.
    pub(super) fn of(server: &Server) -> Option<Self> {
        let mut command = Command::new(downloads::lua_5_4()?);
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lock/scripts/lua_5_4/front.lua"));
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Lua");
        let (input, output) = process.stdin.take().zip(process.stdout.take()).expect("pipes");
        let lua = Arc::new(Mutex::new(Lua {
            input,
            output: BufReader::new(output),
            broken_rules: Vec::new(),
        }));
        let socket = server.dir().join("front.sock");
        let (listener, redis, shared) =
            (UnixListener::bind(&socket).expect("a socket"), server.socket(), lua.clone());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (redis, lua) = (redis.clone(), shared.clone());
                thread::spawn(move || serve(&client, &redis, &lua));
            }
        });
        Some(Self { url: format!("unix://{}", socket.display()), process, lua })
    }

    /// The errors of Lua since the last call, including those that a script has caught.
    pub(super) fn broken_rules(&self) -> Vec<String> {
        std::mem::take(&mut self.lua.lock().expect("no panic").broken_rules)
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn serve(mut client: &UnixStream, redis: &Path, lua: &Mutex<Lua>) -> io::Result<()> {
    let (mut requests, mut redis) =
        (BufReader::new(client), BufReader::new(UnixStream::connect(redis)?));
    loop {
        let request = read_value(&mut requests)?;
        let reply = if is_called(&request, "EVAL") {
            lua.lock().expect("no panic").eval(&request, &mut redis)?
        } else if is_called(&request, "BLPOP") {
            pop_between_scripts(&request, &mut redis, lua)?
        } else if is_called(&request, "HELLO") || is_called(&request, "CLIENT") {
            // Notifications would be replies without a request.
            b"-ERR unknown command\r\n".to_vec()
        } else {
            ask(&mut redis, &request)?
        };
        client.write_all(&reply)?;
    }
}

/// Serves `BLPOP` by polling. Redis would pop between two commands of a script, which would then take
/// the vanished wake-up for another application's data.
fn pop_between_scripts(
    request: &[u8],
    redis: &mut BufReader<UnixStream>,
    lua: &Mutex<Lua>,
) -> io::Result<Vec<u8>> {
    let words: Vec<String> =
        redis::from_redis_value(redis::parse_redis_value(request).expect("RESP")).expect("words");
    let [_, keys @ .., timeout] = &words[..] else { panic!("invalid BLPOP: {words:?}") };
    let deadline = Instant::now() + Duration::from_secs_f64(timeout.parse().expect("seconds"));
    loop {
        for key in keys {
            let _no_script = lua.lock().expect("no panic");
            let element = ask(redis, &redis::cmd("LPOP").arg(key).get_packed_command())?;
            if element != b"$-1\r\n" {
                let header = format!("*2\r\n${}\r\n{key}\r\n", key.len());
                return Ok([header.into_bytes(), element].concat());
            }
        }
        if Instant::now() >= deadline {
            return Ok(b"*-1\r\n".to_vec());
        }
        thread::sleep(Duration::from_millis(10));
    }
}

impl Lua {
    fn eval(&mut self, request: &[u8], redis: &mut BufReader<UnixStream>) -> io::Result<Vec<u8>> {
        self.input.write_all(request)?;
        loop {
            let (word, value) = (read_value(&mut self.output)?, read_value(&mut self.output)?);
            match &*word {
                b"+call\r\n" => self.input.write_all(&ask(redis, &value)?)?,
                b"+done\r\n" => return Ok(value),
                _ => self.broken_rules.push(String::from_utf8_lossy(&value).into_owned()),
            }
        }
    }
}

fn ask(redis: &mut BufReader<UnixStream>, command: &[u8]) -> io::Result<Vec<u8>> {
    redis.get_mut().write_all(command)?;
    read_value(redis)
}

/// The bytes of the next value in RESP 2.
fn read_value(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let (kind, rest) = line.split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut bytes = line.as_bytes().to_vec();
    match (kind, rest.trim_end().parse::<usize>()) {
        ("$", Ok(length)) => {
            bytes.resize(line.len() + length + 2, 0);
            stream.read_exact(&mut bytes[line.len()..])?;
        }
        ("*", Ok(count)) => {
            (0..count).try_for_each(|_| read_value(stream).map(|member| bytes.extend(member)))?;
        }
        _ => {}
    }
    Ok(bytes)
}
