//! Faults of server processes: they are killed, restarted, and moved to other addresses.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use batchkv_cluster::node::{JoinMode, StartError};
use batchkv_protocol::{Control, JoinAnswer, SendBuffer};
use batchkv_simulation::disk::Faulty;
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_simulation::{below, net, up_to};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use crate::server::{Limits, Reached, Server, durability};
use crate::sim_cluster::{LOOK_TIME, SimCluster, TIMEOUT, disk, has_weak_syncs, join_all};

/// The start of a process, in progress.
type Joining<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + 'a>>;

const PORT: u16 = 7000;
const PEER_PORT: u16 = 17_000;

/// The address of a machine after this many moves.
pub(crate) fn place(machine: u8, moves: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, moves, machine], PORT))
}

fn host(machine: usize) -> String {
    format!("kv{machine}")
}

/// A machine's host name, with its server's port.
pub(crate) fn name(machine: usize) -> String {
    format!("{}:{PORT}", host(machine))
}

/// Ends and restarts a process, sometimes after it has transferred its leaderships, and sometimes at another address.
/// With disks it may be all processes.
pub(crate) async fn befall(world: &Rc<SimCluster>, machine: usize) -> Result<(), String> {
    match below(4) {
        0 if world.has_disks => move_all(world).await,
        kind => restart(world, machine, kind < 2).await,
    }
}

/// Ends all processes and starts them at new addresses, as when containers are rescheduled.
async fn move_all(world: &Rc<SimCluster>) -> Result<(), String> {
    let all = 0..world.machines.len();
    for machine in all.clone() {
        world.end_process(machine).await;
        world.relocate(machine);
    }
    net::mend();
    let start = |machine| {
        world.spawn(async move |world| {
            sleep(up_to(Duration::from_millis(1500))).await;
            world.join(machine).await
        })
    };
    let started = join_all(all.map(start).collect()).await?;
    started.into_iter().collect()
}

/// Ends any process and starts it again. The cluster is whole before that. A majority of each group therefore survives
/// with its state.
async fn restart(world: &SimCluster, machine: usize, gracefully: bool) -> Result<(), String> {
    world.network.mend();
    net::mend();
    world
        .until("a whole cluster before a death", SimCluster::is_whole)
        .await?;
    let server = world.machines[machine].server.borrow().clone();
    if let (Some(server), true) = (server, gracefully) {
        server.member.transfer_leaderships().await;
        world.log(format!("machine {machine} has handed over"));
    }
    let Some(old) = world.end_process(machine).await else {
        return Ok(());
    };
    if below(2) == 0 {
        world.relocate(machine);
    }
    sleep(up_to(Duration::from_millis(1500))).await;
    world.restart(machine, old).await
}

impl SimCluster {
    /// Publishes the address of each machine's name.
    pub(crate) fn publish(&self) {
        for (number, machine) in self.machines.iter().enumerate() {
            net::set_name(&host(number), vec![machine.address.get().ip()]);
        }
    }

    /// Starts all servers with the same arguments, at once or one after the other. One of them founds the cluster.
    pub(crate) async fn found(self: &Rc<Self>) -> Result<(), String> {
        self.publish();
        let longest = Duration::from_millis([0, 50, 2000][below(3) as usize]);
        let start = |number| {
            self.spawn(async move |world| {
                sleep(up_to(longest)).await;
                world.join(number).await
            })
        };
        let started = (0..self.machines.len()).map(start).collect();
        let started = join_all(started).await?;
        started.into_iter().collect::<Result<(), String>>()?;
        self.until("a whole cluster", Self::is_whole).await
    }

    pub(crate) async fn start(&self, number: usize, entry: JoinMode) -> Result<(), String> {
        let machine = &self.machines[number];
        let address = machine.address.get();
        // Some servers advertise a host name, others an IP address.
        let known_as = match number % 2 {
            0 => host(number),
            _ => address.ip().to_string(),
        };
        let started = async {
            loop {
                let reached = Reached {
                    at: address,
                    address: format!("{known_as}:{PORT}"),
                    peer_address: format!("{known_as}:{PEER_PORT}"),
                };
                let durability = self.has_disks.then(|| durability(disk(number)));
                let machine = number as u64;
                let limits = Limits {
                    max_memory_bytes: self
                        .has_memory_limits
                        .then(|| self.limit_bytes.get()(number)),
                    eviction: self.eviction.get(),
                    move_bytes_per_second: self.move_bytes_per_second.get(),
                    dead_after: self.dead_after.get(),
                };
                let started = Server::start(
                    reached,
                    machine,
                    entry.clone(),
                    self.read_by,
                    durability,
                    limits,
                )
                .await;
                if !started.as_ref().is_err_and(StartError::is_transient) {
                    return started;
                }
            }
        };
        let started = timeout(TIMEOUT, started).await;
        let server = started.map_err(|_| format!("machine {number} is not taken in"))?;
        let server = server.map_err(|error| format!("machine {number}: {error}"))?;
        let id = server.member.id();
        self.log(format!("machine {number} is server {id}, at {address}"));
        machine.server.replace(Some(Rc::new(server)));
        Ok(())
    }

    /// Starts a process with the arguments that all servers have, at the first start and at every later one.
    pub(crate) async fn join(&self, number: usize) -> Result<(), String> {
        let own = name(number);
        let seeds = self.seeds().into_iter().filter(|seed| *seed != own);
        let entry = JoinMode::BootstrapOrJoin {
            seeds: seeds.collect(),
            partitions: self.partitions.get(),
            replicas: self.replicas.get(),
        };
        self.start(number, entry).await
    }

    /// Restarts a process after a kill. It gets a new id, unless a mutant is active.
    pub(crate) async fn restart(&self, number: usize, old: (u128, u64)) -> Result<(), String> {
        if !mutant::is(Mutant::OldName) {
            return self.join(number).await;
        }
        let seed = SocketAddr::from(([10, 0, 9, 9], 7000));
        let _answers =
            tokio::task::spawn_local(answer_as_old_member(net::Listener::bind(seed), old));
        let seeds = vec![seed.to_string()];
        self.start(number, JoinMode::Join { seeds }).await
    }

    /// Gives a stopped machine another address. Its name still resolves to the old one.
    pub(crate) fn move_address(&self, number: usize) {
        let machine = &self.machines[number];
        let IpAddr::V4(ip) = machine.address.get().ip() else {
            return;
        };
        let [.., moves, number_of_host] = ip.octets();
        machine.address.set(place(number_of_host, moves + 1));
    }

    /// Gives a stopped machine another address. Its name resolves to that address after a random delay.
    pub(crate) fn relocate(&self, number: usize) {
        self.move_address(number);
        let (machine, host) = (&self.machines[number], host(number));
        net::set_name(&host, vec![machine.address.get().ip()]);
        net::hide_name(&host, true);
        let late = up_to(Duration::from_millis(2500));
        self.log(format!(
            "machine {number} moves to {}, found after {late:?}",
            machine.address.get()
        ));
        tokio::task::spawn_local(async move {
            sleep(late).await;
            net::hide_name(&host, false);
        });
    }

    /// Kills a process, usually with a power loss of its machine. Returns the cluster's id and the server's. After a
    /// power loss the disk keeps at least what was synced; otherwise it keeps everything.
    pub(crate) async fn kill(&self, number: usize) -> Option<(u128, u64)> {
        self.end(number, below(4) == 0).await
    }

    /// Like [`kill`](Self::kill), for faults that must not lose acknowledged writes: with weak syncs the machine keeps
    /// its power.
    pub(crate) async fn end_process(&self, number: usize) -> Option<(u128, u64)> {
        self.end(number, below(4) == 0 || has_weak_syncs()).await
    }

    async fn end(&self, number: usize, has_power: bool) -> Option<(u128, u64)> {
        let server = self.machines[number].server.take()?;
        let id = server.member.id();
        let cluster = self
            .status(&server)
            .await
            .map_or(0, |status| status.cluster);
        self.log(format!("machine {number} kills server {id}"));
        self.network.node(id).close();
        net::kill(server.address);
        if self.has_disks {
            Faulty::end(&disk(number), has_power);
        }
        Some((cluster, id))
    }

    /// Restarts the servers that lost their membership, as an operator would, with a network on which they reach the
    /// cluster. Several starts may run at once, because one server may need another that loses its membership
    /// meanwhile.
    pub(crate) async fn revive(&self) -> Result<(), String> {
        let mut joining: Vec<Joining<'_>> = Vec::new();
        loop {
            for (number, server) in self.servers() {
                if server.is_lost.get() {
                    self.end_process(number).await;
                    net::mend();
                    joining.push(Box::pin(self.join(number)));
                }
            }
            if joining.is_empty() {
                return Ok(());
            }
            let joined = poll_fn(|cx| {
                let mut joined = Poll::Pending;
                joining.retain_mut(|join| match join.as_mut().poll(cx) {
                    Poll::Pending => true,
                    Poll::Ready(done) => {
                        joined = match joined {
                            Poll::Ready(Err(_)) => joined.clone(),
                            _ => Poll::Ready(done),
                        };
                        false
                    }
                });
                joined
            });
            if let Ok(joined) = timeout(LOOK_TIME, joined).await {
                joined?;
            }
        }
    }
}

/// Answers one join request with the server's former id.
async fn answer_as_old_member(mut listener: net::Listener, (cluster, server): (u128, u64)) {
    if let Some(mut stream) = listener.accept().await {
        let mut out = SendBuffer::default();
        let joined = JoinAnswer::Joined {
            cluster,
            server,
            directory: 0,
        };
        Control::JoinAnswer(joined).write(&mut out);
        let _left = stream.write_all(out.pending()).await;
        sleep(Duration::from_secs(5)).await;
    }
}
