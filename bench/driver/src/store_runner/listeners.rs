//! The addresses on which a store's processes listen.

use std::collections::HashSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The state LISTEN in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// As far as `/proc` shows them. They serve only messages.
pub(super) fn of(processes: &[i32]) -> Vec<SocketAddr> {
    let open_files: HashSet<PathBuf> = processes
        .iter()
        .flat_map(|id| fs::read_dir(format!("/proc/{id}/fd")))
        .flatten()
        .flat_map(|entry| fs::read_link(entry?.path()))
        .collect();
    let tables: String = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .flat_map(fs::read_to_string)
        .collect();
    let listeners = tables.lines().filter_map(listener);
    let mut own: Vec<_> = listeners
        .filter(|(_, file)| open_files.contains(file))
        .map(|(address, _)| address)
        .collect();
    own.sort();
    own.dedup();
    own
}

/// A listening socket's address, and its name among the open files. The table shows addresses as words in the machine's order.
fn listener(line: &str) -> Option<(SocketAddr, PathBuf)> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let &[_, local, _, LISTENING, _, _, _, _, _, inode, ..] = columns.as_slice() else {
        return None;
    };
    let (digits, port) = local.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..digits.len()).step_by(8) {
        bytes.extend(
            u32::from_str_radix(digits.get(at..at + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        );
    }
    let ip = match bytes[..] {
        [a, b, c, d] => IpAddr::from([a, b, c, d]),
        _ => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    let address = SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?);
    Some((address, format!("socket:[{inode}]").into()))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn only_listening_sockets_of_the_processes_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let connected = TcpStream::connect(address).unwrap();
        let found = super::of(&[std::process::id() as i32]);
        assert!(found.contains(&address), "{found:?}");
        assert!(!found.contains(&connected.local_addr().unwrap()));
        assert_eq!(super::of(&[]), []);
    }
}
