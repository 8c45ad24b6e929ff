//! The program `batchkv-client`. Its code is in the crate `batchkv_driver`.

fn main() -> std::process::ExitCode {
    batchkv_driver::main()
}
