//! The flags of the port for Redis' clients.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use batchkv_cli::listen_address::host_and_port;

use batchkv_server::config::RedisConfig;

use crate::features;

const NAME_BYTES_MAX: usize = 128;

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
    /// Answer as a Redis sentinel on this address, usually with port 26379. Libraries ask there for a server that works
    #[arg(long, value_name = "HOST:PORT", requires = "resp_listen")]
    sentinel_listen: Option<String>,
    /// Address of the sentinel port for clients that use --resp-advertise
    #[arg(long, value_name = "HOST:PORT", requires_all = ["sentinel_listen", "resp_advertise"])]
    sentinel_advertise: Option<String>,
    /// Second sentinel port, for the clients of --resp-external-listen
    #[arg(long, value_name = "HOST:PORT", requires_all = ["sentinel_advertise", "resp_external_listen"])]
    sentinel_external_listen: Option<String>,
    /// Name by which Redis clients in Sentinel mode ask for the primary; the same on all members [default: batchkv]
    #[arg(long, value_name = "NAME", requires = "resp_listen", value_parser = service_name)]
    sentinel_name: Option<String>,
}

#[derive(Debug)]
#[cfg_attr(not(feature = "resp"), allow(dead_code))]
pub(crate) struct RedisListen {
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) external_listen: Option<SocketAddr>,
    pub(crate) sentinel_listen: Option<SocketAddr>,
    pub(crate) sentinel_external_listen: Option<SocketAddr>,
}

impl RedisArgs {
    pub(crate) fn config(&self) -> RedisConfig {
        RedisConfig {
            address: self.resp_advertise.clone(),
            sentinel_address: self.sentinel_advertise.clone(),
            sentinel_name: self.sentinel_name.clone(),
            has_single_key_transactions: self.resp_single_key_transactions,
        }
    }

    /// `address` checks the address of a flag.
    pub(crate) fn validate(
        &self,
        address: impl Fn(&str, &Option<String>) -> Result<Option<SocketAddr>, String>,
    ) -> Result<RedisListen, String> {
        features::check(
            "--resp-listen",
            self.resp_listen.is_some(),
            cfg!(feature = "resp"),
        )?;
        for (flag, text) in [
            ("--resp-advertise", &self.resp_advertise),
            ("--sentinel-advertise", &self.sentinel_advertise),
        ] {
            if let Some(text) = text {
                check_advertise(text).map_err(|reason| format!("{flag} {text}: {reason}"))?;
            }
        }
        // The server tells these listeners apart by their ports.
        let mut flags_by_port = HashMap::new();
        let mut listener = |flag, text| {
            let address = address(flag, text)?;
            if let Some(address) = address
                && address.port() != 0
                && let Some(other) = flags_by_port.insert(address.port(), flag)
            {
                return Err(format!(
                    "{flag} {address}: choose another port than that of {other}"
                ));
            }
            Ok(address)
        };
        Ok(RedisListen {
            listen: listener("--resp-listen", &self.resp_listen)?,
            external_listen: listener("--resp-external-listen", &self.resp_external_listen)?,
            sentinel_listen: listener("--sentinel-listen", &self.sentinel_listen)?,
            sentinel_external_listen: listener(
                "--sentinel-external-listen",
                &self.sentinel_external_listen,
            )?,
        })
    }
}

/// Blanks and commas separate the fields of Sentinel's events and of `INFO`.
fn service_name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b',';
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "use 1 to {NAME_BYTES_MAX} ASCII characters without blanks and commas, such as mymaster"
    ))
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
