use std::fmt::Write;

use super::*;

/// A node of two cores, one of them busy in user mode, with samples every second from 0 to `secs`
/// behind `start`; it moves 1,000 bytes each way a second.
pub(crate) fn samples(start: f64, secs: u64) -> Series {
    let mut text = String::from(
        "unix_time,user_secs,system_secs,softirq_secs,steal_secs,memory_used_bytes,\
         process_memory_bytes,process_cpu_secs,received_bytes,sent_bytes,received_packets,\
         sent_packets,segments_sent,retransmissions,context_switches,link_busy_secs,\
         core_0_user_secs,core_0_system_secs,core_0_softirq_secs,core_0_steal_secs,\
         core_1_user_secs,core_1_system_secs,core_1_softirq_secs,core_1_steal_secs\n",
    );
    for t in 0..=secs {
        let (time, bytes) = (start + t as f64, 1000 * t);
        let _ = writeln!(
            text,
            "{time},{t},0,0,0,5e9,1e6,{t},{bytes},{bytes},{t},{t},{bytes},0,7,0,{t},0,0,0,0,0,0,0"
        );
    }
    Series::from_csv(&text).unwrap()
}

#[test]
fn seconds_between_samples_are_on_the_windows_axis() {
    let node = NodeSeries {
        name: "node3".into(),
        role: Role::Server,
        address: None,
        samples: samples(99.5, 4),
    };
    let csv = to_csv(std::slice::from_ref(&node), 100.0, 5, "5e.all");
    let rows: Vec<&str> = csv.lines().skip(1).collect();
    // The samples end within the fourth second.
    assert_eq!(rows.len(), 3, "{csv}");
    assert_eq!(
        rows[0],
        "1,101.000,node3,server,2,1.000,0.000,0.000,0.000,1.000,5000000000,1000000,1000,1000,1,1,0,0,0.000,0,0,5e.all"
    );
    assert_eq!(csv.lines().next().unwrap().split(',').count(), 22);
    let part = node.part(100.0, 3.0, 300).unwrap();
    assert_eq!((part.cpu_ns_per_op, part.bytes_per_op), (1e7, 20.0));
    let idle = node.part(100.0, 3.0, 0).unwrap();
    assert_eq!((idle.cpu_ns_per_op, idle.bytes_per_op), (0.0, 0.0));
    let cut_off = node.part(100.0, 9.0, 300).unwrap();
    assert_eq!(cut_off.usage.secs, 3.5);
    assert!(node.part(103.0, 4.0, 300).is_none() && node.part(99.5, 0.0, 0).is_none());
}
