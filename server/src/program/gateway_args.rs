//! The flags of the gateway, which serves HTTP and gRPC clients.

use std::net::SocketAddr;

use crate::features;

/// The gateway's flags.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = crate::help::LISTENERS)]
pub(crate) struct GatewayArgs {
    /// Serve HTTP clients on this address: GET, PUT and DELETE of /v1/keys/KEY; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    http_listen: Option<String>,
    /// Serve gRPC clients on this address: the service batchkv.v1.RawKV; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    grpc_listen: Option<String>,
    /// Describe the gRPC services to clients that ask, such as grpcurl (reflection); always on if --grpc-listen is a
    /// loopback address
    #[arg(long)]
    grpc_reflection: bool,
}

/// The addresses to listen on.
#[derive(Debug)]
pub(crate) struct GatewaySettings {
    pub(crate) http: Option<SocketAddr>,
    pub(crate) grpc: Option<SocketAddr>,
    pub(crate) has_reflection: bool,
}

impl GatewayArgs {
    /// `address` checks the address of a flag.
    pub(crate) fn validate(
        &self,
        address: impl Fn(&str, &Option<String>) -> Result<Option<SocketAddr>, String>,
    ) -> Result<GatewaySettings, String> {
        let address = |flag, text: &Option<String>| {
            features::check(flag, text.is_some(), cfg!(feature = "gateway"))?;
            address(flag, text)
        };
        let grpc = address("--grpc-listen", &self.grpc_listen)?;
        Ok(GatewaySettings {
            http: address("--http-listen", &self.http_listen)?,
            grpc,
            has_reflection: self.grpc_reflection || grpc.is_some_and(|it| it.ip().is_loopback()),
        })
    }
}
