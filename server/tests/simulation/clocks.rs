//! Faults of wall clocks: all differ a little and step often, and one may be wrong by an hour.

use std::rc::Rc;
use std::time::Duration;

use batchkv_simulation::{below, clock, up_to};
use tokio::time::sleep;

use crate::sim_cluster::{REPLICAS, SimCluster};

/// The largest error of a good clock.
const OFFSET_MILLIS_MAX: u64 = 300;
/// The largest error of a cluster's time. A member knows the others' clocks only by delayed messages.
pub(crate) const SKEW_MILLIS: u64 = OFFSET_MILLIS_MAX + 50;
pub(crate) const HOUR_MILLIS: i64 = 3_600_000;

/// Steps clocks until the world has ended.
pub(crate) async fn step(world: Rc<SimCluster>) {
    let machines = world.machines.len() as u64;
    let (wrong, error) = (
        below(machines),
        [HOUR_MILLIS, HOUR_MILLIS, -HOUR_MILLIS][below(3) as usize],
    );
    // A single voter that starts alone has no other clock than its own.
    let may_be_wrong = world.replicas.get() >= REPLICAS;
    // Of two clocks a member follows the earlier one.
    world.may_expire_late.set(may_be_wrong && error < 0);
    while !world.ended.get() {
        let machine = below(machines);
        let offset = match may_be_wrong && machine == wrong && below(3) > 0 {
            true => error,
            false => below(2 * OFFSET_MILLIS_MAX) as i64 - OFFSET_MILLIS_MAX as i64,
        };
        world.log(format!(
            "machine {machine}: its clock is off by {offset} ms"
        ));
        clock::set_offset(machine, offset);
        sleep(up_to(Duration::from_millis(800))).await;
    }
}
