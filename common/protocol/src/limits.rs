//! Every limit of the protocol, in one place. The receiver checks data from a peer against these limits before it reserves
//! memory for it.

use std::time::Duration;

/// Longest key, in bytes. The shortest has 1.
pub const KEY_BYTES_MAX: usize = 65_535;
/// Longest value, in bytes. The shortest has 0.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Length of the version after a value.
pub const VERSION_BYTES: usize = size_of::<u64>();
/// Longest value together with its version, as clusters store and send it, in bytes.
pub const VERSIONED_VALUE_BYTES_MAX: usize = VALUE_BYTES_MAX + VERSION_BYTES;

/// Longest update, listing, or answer to one of them, in bytes: the longest value and the fields before it.
pub(crate) const UPDATE_BYTES_MAX: usize = VALUE_BYTES_MAX + 32;

/// Longest value of a counter, in bytes.
pub const NUMBER_BYTES_MAX: usize = "-9223372036854775808".len();

/// Latest deadline, in milliseconds since 1970.
pub const DEADLINE_MILLIS_MAX: u64 = i64::MAX as u64;

/// Most keys in a page of a listing.
pub const LIST_KEYS_MAX: u32 = 10_000;

/// Longest frame with more than one answer, including the length prefix. It is small enough to stay in the second-level
/// cache while it is processed. Frames of 16 KiB cost a third of the throughput.
pub const FRAME_BYTES: usize = 64 << 10;
/// Longest frame with more than one operation, including the length prefix. A server keeps one such frame for each peer that
/// reads its answers too slowly.
pub const REQUEST_FRAME_BYTES: usize = 16 << 10;
/// Most bytes in a frame besides the key and value of a single operation or answer.
pub const FRAME_OVERHEAD_BYTES_MAX: usize = 96;
/// Longest frame: a single operation with the longest key and value.
pub const FRAME_BYTES_MAX: usize = KEY_BYTES_MAX + UPDATE_BYTES_MAX + FRAME_OVERHEAD_BYTES_MAX;

/// Most operations in one request, over all its frames.
pub const OPERATIONS_PER_REQUEST_MAX: usize = 1 << 16;
/// Most groups in one request, over all its frames: one per operation.
pub const GROUPS_PER_REQUEST_MAX: usize = OPERATIONS_PER_REQUEST_MAX;
/// Length of the bytes that replace the operations in a group that opens a session. No operation is shorter.
pub(crate) const OPENING_BYTES: usize = 3;
/// Most operations in one group, and most answers in one piece of a group. Their counts have 16 bits.
pub const OPERATIONS_PER_GROUP_MAX: usize = u16::MAX as usize;
/// Most records that a scan can ask for.
pub const SCAN_RECORDS_MAX: u32 = 10_000;
/// Most bytes of records in the answer to a scan: about as much as the longest value. A single record may be longer.
pub const SCAN_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Most requests on a connection that are begun but not completely sent.
pub const REQUESTS_OPEN_MAX: usize = 64;
/// Most unanswered requests of a client on one connection. Later requests wait in the client.
pub const REQUESTS_UNANSWERED_MAX: usize = 1024;

/// Most partitions of a map. With this many, a server's hello still fits a frame of [`FRAME_BYTES`].
pub const PARTITIONS_MAX: u32 = 4096;
/// Default number of partitions of a cluster.
pub const PARTITIONS_DEFAULT: u32 = 16;
/// Most servers of a map.
pub const SERVERS_MAX: u32 = 1024;
/// Highest epoch of a partition. It fits one 64-bit word together with the owner.
pub const EPOCH_MAX: u64 = u64::MAX >> SERVERS_MAX.ilog2();
/// Longest address of a server, `host:port`, in bytes. A host name has at most 253.
pub const ADDRESS_BYTES_MAX: usize = 259;

/// Most members of a partition in a status for operators: wanted replicas and replicas that are being added.
pub const MEMBERS_MAX: usize = 16;
/// Highest number of replicas per partition.
pub const REPLICAS_MAX: u32 = 7;

/// Longest text in an error frame, in bytes.
pub const ERROR_TEXT_BYTES_MAX: usize = 512;

/// Most bytes that a server uses for the buffers of all its connections. It closes a connection that needs more. The memory
/// for records has its own limit.
pub const BUFFER_BYTES_MAX: u64 = 1 << 30;

/// Most bytes of a connection's groups that wait for a later answer; a single group may be longer. At this limit the server
/// stops reading from the connection.
pub const PARKED_BYTES_MAX: u64 = 4 << 20;

/// Size of a socket's send buffer, on both sides. It is enough for 10 Gbit/s with a round trip of 150 µs. On loopback the data
/// in flight still fits a second-level cache. The kernel's default is megabytes, and both sides would then wait for memory.
pub const SOCKET_SEND_BYTES: usize = 256 << 10;
/// Most unsent bytes in a socket's send buffer, besides one chunk, while the network cannot take more. More would only add
/// memory and latency, not throughput.
pub const SOCKET_UNSENT_BYTES: u32 = 16 << 10;

/// Full size of the receive buffer of a server's socket. It is enough for 15 Gbit/s per connection with a round trip of 100 µs.
/// It also holds three segments of the loopback interface: a segment that does not fit the free space waits for a timer of
/// 200 ms. The kernel uses up to twice as much memory.
pub const SOCKET_RECEIVE_BYTES: usize = 192 << 10;

/// Timeout for three events:
/// - a peer sends its hello;
/// - a frame is complete after its first byte has come;
/// - a peer reads at least one byte of the data that is pending for it.
pub const FRAME_TIME_MAX: Duration = Duration::from_secs(30);
/// Time that a stopping server gives its clients to receive their last answers.
pub const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// A partition's entry in a hello: a 32-bit owner and a 64-bit epoch as variable-length integers.
const MAP_ENTRY_BYTES_MAX: usize = 5 + 9;
/// A server's entry in a map: its number, and its address with a length prefix.
const SERVER_ENTRY_BYTES_MAX: usize = 5 + 3 + ADDRESS_BYTES_MAX;

const _: () = {
    assert!(REQUEST_FRAME_BYTES <= FRAME_BYTES && FRAME_BYTES < FRAME_BYTES_MAX);
    assert!(
        PARTITIONS_MAX as usize * MAP_ENTRY_BYTES_MAX + FRAME_OVERHEAD_BYTES_MAX <= FRAME_BYTES
    );
    assert!(
        PARTITIONS_MAX as usize * MAP_ENTRY_BYTES_MAX
            + SERVERS_MAX as usize * SERVER_ENTRY_BYTES_MAX
            + FRAME_OVERHEAD_BYTES_MAX
            <= FRAME_BYTES_MAX
    );
    assert!(PARTITIONS_MAX.is_power_of_two() && SERVERS_MAX <= PARTITIONS_MAX);
    assert!(ERROR_TEXT_BYTES_MAX + FRAME_OVERHEAD_BYTES_MAX <= FRAME_BYTES);
    // A group's length has 24 bits.
    assert!(FRAME_BYTES_MAX < 1 << 24);
};

/// Largest integer that takes one byte on the wire.
pub(crate) const ONE_BYTE_MAX: u8 = 250;
