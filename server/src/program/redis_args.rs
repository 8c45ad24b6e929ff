//! The flags of the port for Redis' clients.

use std::net::{IpAddr, SocketAddr};

use batchkv_cli::listen_address::host_and_port;

use crate::features;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = crate::help::LISTENERS)]
pub(crate) struct RedisArgs {
    /// Serve clients that speak the protocol of Redis on this address; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    resp_listen: Option<String>,
    /// Address that Redis clients in Sentinel mode are told to connect to, if a NAT or a published port lies between
    /// [default: the host of --advertise, or else the address at which the client has arrived]
    #[arg(long, value_name = "HOST:PORT", requires = "resp_listen")]
    resp_advertise: Option<String>,
    /// Serve Redis clients on this second address, and tell --resp-advertise only to them. A container so serves its own
    /// network and a published port
    #[arg(long, value_name = "HOST:PORT", requires = "resp_advertise")]
    resp_external_listen: Option<String>,
    /// Refuse Redis transactions on several keys, which are atomic only for each key
    #[arg(long, requires = "resp_listen")]
    resp_single_key_transactions: bool,
}

#[derive(Debug)]
#[cfg_attr(not(feature = "resp"), allow(dead_code))]
pub(crate) struct RedisSettings {
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) external_listen: Option<SocketAddr>,
    pub(crate) advertise: Option<String>,
    pub(crate) has_single_key_transactions: bool,
}

impl RedisArgs {
    /// `address` checks the address of a flag.
    pub(crate) fn validate(
        &self,
        address: impl Fn(&str, &Option<String>) -> Result<Option<SocketAddr>, String>,
    ) -> Result<RedisSettings, String> {
        features::check(
            "--resp-listen",
            self.resp_listen.is_some(),
            cfg!(feature = "resp"),
        )?;
        if let Some(text) = &self.resp_advertise {
            check_advertise(text).map_err(|reason| format!("--resp-advertise {text}: {reason}"))?;
        }
        let listen = address("--resp-listen", &self.resp_listen)?;
        let external_listen = address("--resp-external-listen", &self.resp_external_listen)?;
        if let Some(external) = external_listen
            && external.port() != 0
            && listen.is_some_and(|it| it.port() == external.port())
        {
            return Err(format!(
                "--resp-external-listen {external}: choose another port than that of --resp-listen"
            ));
        }
        Ok(RedisSettings {
            listen,
            external_listen,
            advertise: self.resp_advertise.clone(),
            has_single_key_transactions: self.resp_single_key_transactions,
        })
    }
}

/// Checks an address at which others are to reach this server.
pub(crate) fn check_advertise(text: &str) -> Result<(), String> {
    let (host, _) = host_and_port(text)?;
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    if ip.is_ok_and(|ip| ip.is_unspecified()) {
        return Err("that address is unreachable; name an address of this server".to_owned());
    }
    Ok(())
}
