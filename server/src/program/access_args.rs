//! The flags that decide who may connect.

use std::path::PathBuf;

use batchkv_security::{PeerSettings, ServerFiles};
use clap::ValueEnum;

use crate::features;

/// The flags of TLS and users.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "TLS and users")]
pub(crate) struct AccessArgs {
    /// This server's certificate, in PEM. All listeners then use TLS
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The key of --tls-cert
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// The CA that signed --tls-cert
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// The CA by which servers identify each other; use it for this cluster only. Only its certificates then grant all rights
    /// [default: --tls-ca, if `batchkv-admin certificates` made it]
    #[arg(long, value_name = "FILE")]
    tls_peer_ca: Option<PathBuf>,
    /// The certificate that this server shows to other servers, with serverAuth and clientAuth [default: --tls-cert]
    #[arg(long, value_name = "FILE")]
    tls_peer_cert: Option<PathBuf>,
    /// The key of --tls-peer-cert
    #[arg(long, value_name = "FILE")]
    tls_peer_key: Option<PathBuf>,
    /// File of users, which `batchkv-admin user add` writes. Clients then need a user's token
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Whether clients and servers without TLS or a token are refused [default: required]
    #[arg(long, value_enum, value_name = "MODE")]
    tls_mode: Option<TlsMode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum TlsMode {
    /// They are refused
    Required,
    /// They are accepted; use this to enable TLS in a running cluster, one server at a time
    Optional,
}

impl AccessArgs {
    /// The server's files; `None` if everybody may connect. `connects`: whether the server connects to others or to itself.
    pub(crate) fn validate(
        &self,
        connects: bool,
    ) -> Result<Option<(ServerFiles, PeerSettings)>, String> {
        let tls = [
            ("--tls-cert", &self.tls_cert),
            ("--tls-key", &self.tls_key),
            ("--tls-ca", &self.tls_ca),
        ];
        let given = tls.iter().find(|(_, file)| file.is_some());
        let given = given.map(|(flag, _)| *flag);
        let others = [
            ("--auth-file", self.auth_file.is_some()),
            ("--tls-peer-ca", self.tls_peer_ca.is_some()),
            ("--tls-peer-cert", self.tls_peer_cert.is_some()),
            ("--tls-peer-key", self.tls_peer_key.is_some()),
            ("--tls-mode", self.tls_mode.is_some()),
        ];
        let other = others.iter().find(|(_, is_given)| *is_given);
        let Some(flag) = given.or(other.map(|(flag, _)| *flag)) else {
            return Ok(None);
        };
        features::check(flag, true, cfg!(feature = "tls"))?;
        let [Some(certificate), Some(key), Some(ca)] = tls.map(|(_, file)| file.clone()) else {
            let missing = { tls.iter() }.filter(|(_, file)| file.is_none());
            let missing: Vec<&str> = missing.map(|(flag, _)| *flag).collect();
            return Err(format!(
                "{flag}: add {}, too; `batchkv-admin certificates` makes the files",
                missing.join(" and ")
            ));
        };
        if self.tls_peer_cert.is_some() != self.tls_peer_key.is_some() {
            return Err("--tls-peer-cert and --tls-peer-key belong together: name both".to_owned());
        }
        let peers = PeerSettings {
            ca: self.tls_peer_ca.clone(),
            identity: self.tls_peer_cert.clone().zip(self.tls_peer_key.clone()),
            connects,
        };
        let files = ServerFiles {
            certificate,
            key,
            ca,
            users: self.auth_file.clone(),
            is_optional: self.tls_mode == Some(TlsMode::Optional),
        };
        Ok(Some((files, peers)))
    }

    /// What a server lacks that strangers may reach; `None` if it lacks nothing.
    pub(crate) fn missing_for_strangers(&self) -> Option<String> {
        let missing = [
            ("--tls-cert", self.tls_cert.is_none()),
            ("--auth-file", self.auth_file.is_none()),
            (
                "--tls-mode required",
                self.tls_mode == Some(TlsMode::Optional),
            ),
        ];
        let missing = { missing.iter() }.filter(|(_, is_missing)| *is_missing);
        let missing: Vec<&str> = missing.map(|(flag, _)| *flag).collect();
        (!missing.is_empty()).then(|| missing.join(" and "))
    }
}
