//! The addresses on which processes listen.

use std::collections::HashSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::proc_files;

/// The addresses on which these processes accept TCP connections, as far as `/proc` shows them.
#[must_use]
pub fn listening_addresses(processes: &[i32]) -> Vec<SocketAddr> {
    let open_files: HashSet<PathBuf> = processes
        .iter()
        .flat_map(|id| fs::read_dir(format!("/proc/{id}/fd")))
        .flatten()
        .flat_map(|entry| fs::read_link(entry?.path()))
        .collect();
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .flat_map(fs::read_to_string);
    let mut own: Vec<_> = tables
        .flat_map(|table| proc_files::listeners(&table))
        .filter(|(_, inode)| open_files.contains(&PathBuf::from(format!("socket:[{inode}]"))))
        .map(|(address, _)| SocketAddr::new(address.ip().to_canonical(), address.port()))
        .collect();
    own.sort();
    own.dedup();
    own
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn only_listening_sockets_of_the_processes_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let connected = TcpStream::connect(address).unwrap();
        let found = super::listening_addresses(&[std::process::id() as i32]);
        assert!(found.contains(&address), "{found:?}");
        assert!(!found.contains(&connected.local_addr().unwrap()));
        assert_eq!(super::listening_addresses(&[]), []);
    }
}
