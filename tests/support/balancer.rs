//! A load balancer whose connections lead to different servers, or are closed at chosen moments.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::{iter, thread};

use socket2::SockRef;

use super::resp;

/// What happens to one connection. A path is the socket of a server.
#[derive(Clone)]
pub(crate) enum Route {
    To(PathBuf),
    /// The connection is closed together with the first reply to SCAN.
    ForOnePage(PathBuf),
    /// The connection is closed when its first request arrives.
    HangUp,
}

/// Starts a balancer that runs until the test process exits, and returns its URL. Its connections
/// take the `routes` in order, and all further ones take the last.
pub(crate) fn start(routes: &[Route]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
    let url = format!("redis://{}", listener.local_addr().expect("its address"));
    let last = routes.last().expect("a route").clone();
    let routes = Vec::from(routes).into_iter().chain(iter::repeat(last));
    thread::spawn(move || {
        for (client, route) in listener.incoming().flatten().zip(routes) {
            thread::spawn(move || serve(&client, &route));
        }
    });
    url
}

fn serve(mut client: &TcpStream, route: &Route) -> io::Result<()> {
    let mut buffer = [0; 16 * 1024];
    let (Route::To(path) | Route::ForOnePage(path)) = route else {
        return client.read(&mut buffer).map(drop);
    };
    let mut server = UnixStream::connect(path)?;
    let (mut replies, mut recipient) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut replies, &mut recipient));
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        let request = &buffer[..length];
        if matches!(route, Route::ForOnePage(_)) && resp::is_called(request, "SCAN") {
            reply_and_close(client, UnixStream::connect(path)?, request)?;
            break;
        }
        server.write_all(request)?;
    }
    server.shutdown(Shutdown::Both)
}

/// Puts the reply and the hang-up into one packet, so that the client sees the hang-up before it
/// sends its next request.
fn reply_and_close(
    mut client: &TcpStream,
    mut server: UnixStream,
    request: &[u8],
) -> io::Result<()> {
    server.write_all(&[request, b"QUIT\r\n"].concat())?;
    let mut replies = Vec::new();
    server.read_to_end(&mut replies)?;
    SockRef::from(client).set_tcp_cork(true)?;
    client.write_all(replies.strip_suffix(b"+OK\r\n").expect("the reply to QUIT"))?;
    client.shutdown(Shutdown::Write)
}
