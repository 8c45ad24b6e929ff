//! The flags of the gateway, which serves HTTP and gRPC clients.

/// The gateway's flags.
#[derive(Debug, clap::Args)]
pub(crate) struct GatewayArgs {
    /// Serve HTTP clients on this address: GET, PUT and DELETE of /v1/keys/KEY; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) http_listen: Option<String>,
    /// Serve gRPC clients on this address: the service batchkv.v1.RawKV; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) grpc_listen: Option<String>,
    /// Describe the gRPC services to clients that ask, such as grpcurl (reflection); always on if --grpc-listen is a
    /// loopback address
    #[arg(long)]
    pub(crate) grpc_reflection: bool,
}
