//! The interface of `gateway.rs` for a program without the feature `gateway`: it refuses the flags.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use batchkv_security::AccessControl;
use batchkv_server::Observer;
use batchkv_server::config::Config;

use crate::features;
use crate::gateway_args::GatewayArgs;

/// No listeners.
#[derive(Debug)]
pub(crate) struct GatewaySettings;

/// No listeners.
pub(crate) struct Gateway {
    pub(crate) addresses: Vec<String>,
}

/// There is no such thread.
pub(crate) struct GatewayThread(Infallible);

impl GatewayArgs {
    pub(crate) fn validate(
        &self,
        _address: impl Fn(&str, &Option<String>) -> Result<Option<SocketAddr>, String>,
    ) -> Result<GatewaySettings, String> {
        features::check("--http-listen", self.http_listen.is_some(), false)?;
        features::check("--grpc-listen", self.grpc_listen.is_some(), false)?;
        Ok(GatewaySettings)
    }
}

impl GatewaySettings {
    pub(crate) fn bind(&self, _config: &Config) -> anyhow::Result<Gateway> {
        let addresses = Vec::new();
        Ok(Gateway { addresses })
    }
}

impl Gateway {
    pub(crate) fn start(
        self,
        _server: SocketAddr,
        _observer: Observer,
        _access: AccessControl,
    ) -> io::Result<Option<GatewayThread>> {
        Ok(None)
    }
}

impl GatewayThread {
    pub(crate) async fn stop(self) {
        match self.0 {}
    }
}
