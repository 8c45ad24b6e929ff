//! The committed code of the gRPC service is the one that its proto file gives.

use std::fs;
use std::path::Path;

use prost::Message as _;

#[test]
#[ignore = "full tier"]
fn the_generated_files_are_up_to_date() {
    let gateway = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let proto = gateway.join("../../proto");
    let described = protox::compile(["batchkv/v1/raw_kv.proto"], [proto]).unwrap();
    let generated = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::write(generated.join("batchkv.v1.bin"), described.encode_to_vec()).unwrap();
    tonic_prost_build::configure()
        .out_dir(generated)
        .build_client(false)
        .build_transport(false)
        .bytes(".")
        .extern_path(
            ".batchkv.v1.RawBatchRequest",
            "crate::grpc::messages::BatchRequest",
        )
        .extern_path(
            ".batchkv.v1.RawBatchResponse",
            "crate::grpc::messages::BatchResponse",
        )
        .compile_fds(described)
        .unwrap();
    let mut outdated = Vec::new();
    for name in ["batchkv.v1.rs", "batchkv.v1.bin"] {
        let committed = gateway.join("src/generated").join(name);
        let current = fs::read(generated.join(name)).unwrap();
        if fs::read(&committed).ok().as_ref() != Some(&current) {
            fs::write(&committed, current).unwrap();
            outdated.push(committed);
        }
    }
    assert!(
        outdated.is_empty(),
        "these files did not fit the proto file; the test has replaced them: {outdated:?}"
    );
}
