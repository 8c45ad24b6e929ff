//! Connects to a host that has several addresses: tries them concurrently, as in RFC 8305.

use crate::future_set::FutureSet;
use crate::net::system::{TcpStream, lookup};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;

/// Time after which the next address is tried while an attempt is still running (RFC 8305, section 5).
pub(crate) const STAGGER_TIME: Duration = Duration::from_millis(250);

/// Connects to `host` (`host:port`) at the first of its addresses that accepts.
///
/// ```no_run
/// # async fn example() -> std::io::Result<()> {
/// let stream = batchkv_client::dial::connect("localhost:8080").await?;
/// println!("{}", stream.peer_addr()?);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// When the name cannot be resolved, or when all addresses have failed; then it is the last error.
pub async fn connect(host: &str) -> io::Result<TcpStream> {
    let connected = first_to_succeed(&addresses(host).await?, TcpStream::connect).await;
    connected.map_err(|mut failures| failures.pop().unwrap_or_else(no_address))
}

/// The addresses of `host` (`host:port`): the system's first choice first, then IPv4 and IPv6 alternate.
pub(crate) async fn addresses(host: &str) -> io::Result<Vec<SocketAddr>> {
    let found = lookup(host).await?;
    match found.is_empty() {
        true => Err(no_address()),
        false => Ok(in_turn(found)),
    }
}

pub(crate) fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

/// Alternates between IPv4 and IPv6 and keeps the order within each. A family that is unreachable then costs little time.
fn in_turn(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let of_first = |address: &SocketAddr| address.is_ipv6() == addresses[0].is_ipv6();
    let (first, second): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(of_first);
    let mut ordered = Vec::with_capacity(addresses.len());
    for index in 0..first.len().max(second.len()) {
        ordered.extend(first.get(index));
        ordered.extend(second.get(index));
    }
    ordered
}

/// The result of the first attempt that succeeds. The next address is tried as soon as an attempt fails, or
/// [`STAGGER_TIME`] after the last one started.
///
/// # Errors
/// The errors of all attempts, in the order of the failures, when every address has failed.
pub(crate) async fn first_to_succeed<T, E, F>(
    addresses: &[SocketAddr],
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut untried = addresses.iter().peekable();
    let mut attempts = FutureSet::new();
    let mut failures = Vec::new();
    loop {
        if let Some(&address) = untried.next() {
            attempts.add(attempt(address));
        }
        tokio::select! {
            ended = attempts.next() => match ended {
                Some(Ok(reached)) => return Ok(reached),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(failures),
            },
            () = sleep(STAGGER_TIME), if untried.peek().is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use std::sync::Mutex;
    use std::time::Instant;

    fn address(number: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], number))
    }

    #[test]
    fn families_take_turns_and_keep_their_order() {
        let parse = |text: &str| text.parse::<SocketAddr>().unwrap();
        let found = ["[::1]:1", "[::2]:1", "[::3]:1", "1.0.0.1:1", "1.0.0.2:1"].map(parse);
        let ordered = ["[::1]:1", "1.0.0.1:1", "[::2]:1", "1.0.0.2:1", "[::3]:1"].map(parse);
        assert_eq!(in_turn(found.to_vec()), ordered);
    }

    #[tokio::test]
    async fn a_silent_address_does_not_delay_the_next() {
        let begun = Instant::now();
        let tried = Mutex::new(Vec::new());
        let addresses = [1, 2].map(address);
        let reached = first_to_succeed(&addresses, |address| {
            tried.lock().unwrap().push(begun.elapsed());
            async move {
                match address.port() {
                    1 => pending().await,
                    port => Ok::<_, ()>(port),
                }
            }
        });
        assert_eq!(reached.await, Ok(2));
        assert!(tried.lock().unwrap()[1] >= STAGGER_TIME);
    }

    #[tokio::test]
    async fn a_failed_address_starts_the_next_and_all_failures_are_reported() {
        let ports = [1, 2, 3].map(address);
        let failing = |address: SocketAddr| async move {
            match address.port() {
                3 => Ok(3),
                port => Err(port),
            }
        };
        assert_eq!(first_to_succeed(&ports, failing).await, Ok(3));
        assert_eq!(
            first_to_succeed(&ports[..2], failing).await,
            Err(vec![1, 2])
        );
        assert_eq!(first_to_succeed(&[], failing).await, Err(vec![]));
    }
}
