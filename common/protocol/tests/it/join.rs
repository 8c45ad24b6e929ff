//! The frames of joining servers: their bytes, and the invalid ones that are refused.

use crate::frames::control_body;
use batchkv_protocol::join::{Intent, Membership};
use batchkv_protocol::limits::ADDRESS_BYTES_MAX;
use batchkv_protocol::{Control, JoinAnswer, JoinRequest, Malformed, frame};

fn request(address: &str) -> Control {
    Control::JoinRequest(JoinRequest {
        durability: None,
        logins: batchkv_protocol::LoginPolicy::default(),
        eviction: batchkv_protocol::EvictionScope::default(),
        token: 7,
        address: address.to_owned(),
        peer_address: "h:2".to_owned(),
        machine: 300,
        intent: Intent::Return {
            cluster: 9,
            server: 4,
        },
    })
}

#[test]
fn golden_bytes() {
    let golden: [(Control, &[u8]); 9] = [
        (Control::JoinAnswer(JoinAnswer::NoCluster), b"\x15\x04"),
        (
            request("h:1"),
            b"\x14\x07\x03h:1\x03h:2\xfb\x2c\x01\x02\x09\x04",
        ),
        (
            Control::JoinAnswer(JoinAnswer::Joined {
                cluster: 9,
                server: 4,
                directory: 2,
            }),
            b"\x15\x00\x09\x04\x02",
        ),
        (
            Control::JoinAnswer(JoinAnswer::Ask {
                address: "h:3".to_owned(),
            }),
            b"\x15\x01\x03h:3",
        ),
        (
            Control::JoinAnswer(JoinAnswer::Wait {
                reason: "a".to_owned(),
            }),
            b"\x15\x02\x01a",
        ),
        (
            Control::JoinAnswer(JoinAnswer::Refused {
                reason: "b".to_owned(),
            }),
            b"\x15\x03\x01b",
        ),
        (
            Control::JoinAnswer(JoinAnswer::Undecided {
                reason: "c".to_owned(),
            }),
            b"\x15\x05\x01c",
        ),
        (Control::JoinAnswer(JoinAnswer::Yourself), b"\x15\x06"),
        (
            Control::JoinAnswer(JoinAnswer::Member {
                cluster: 9,
                server: 5,
                peer_address: "h:4".to_owned(),
                membership: Membership::Replaced,
            }),
            b"\x15\x07\x09\x05\x03h:4\x02",
        ),
    ];
    for (control, bytes) in golden {
        assert_eq!(control_body(&control), bytes);
        assert_eq!(frame::kind(bytes), Ok(frame::Kind::Control));
        assert_eq!(Control::decode(bytes), Ok(control));
    }
}

#[test]
fn addresses_have_bounds() {
    let longest = "h".repeat(ADDRESS_BYTES_MAX);
    assert!(Control::decode(&control_body(&request(&longest))).is_ok());
    for address in [String::new(), longest + "h"] {
        let decoded = Control::decode(&control_body(&request(&address)));
        assert_eq!(decoded, Err(Malformed::Control));
    }
}
