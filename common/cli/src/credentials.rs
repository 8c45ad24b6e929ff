//! The flags with which programs connect to servers that have TLS and users.

use std::path::PathBuf;
use std::sync::OnceLock;

use batchkv_security::{AccessControl, CredentialFiles, Credentials, PeerSettings, ServerFiles};

use crate::failure::PART_IS_MISSING;

/// A program has one identity, which all of its connections use.
static LOADED: OnceLock<Credentials> = OnceLock::new();

/// Each flag names it: a heading of the struct would also cover the flags that a program declares after these.
const HEADING: &str = "To servers with TLS and users";

/// The flags. They hold for all subcommands.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct CredentialArgs {
    /// Connect with TLS, and verify the servers' certificates against the CA in this file
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING, hide_short_help = true)]
    tls_ca: Option<PathBuf>,
    /// This program's own certificate. One from the CA by which the servers identify each other grants all rights
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING, hide_short_help = true)]
    tls_cert: Option<PathBuf>,
    /// The key of --tls-cert
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING, hide_short_help = true)]
    tls_key: Option<PathBuf>,
    /// File with the user's token [default: the file that BATCHKV_TOKEN_FILE names, or the token in BATCHKV_TOKEN]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING, hide_short_help = true)]
    token_file: Option<PathBuf>,
}

impl CredentialArgs {
    /// Checks that the program has what the flags need.
    ///
    /// # Errors
    /// When it was built without TLS.
    pub fn check(&self) -> Result<(), String> {
        let is_given = self.files() != CredentialFiles::default();
        if is_given && !batchkv_security::IS_BUILT_IN {
            return Err(format!(
                "--tls-ca, --token-file: {PART_IS_MISSING}; `cargo build --release` builds it"
            ));
        }
        Ok(())
    }

    /// Reads the files, for [`credentials`].
    ///
    /// # Errors
    /// When one of them is unusable.
    pub fn load(&self) -> Result<(), String> {
        self.check()?;
        let loaded = Credentials::load(&self.files()).map_err(|error| error.to_string())?;
        LOADED.get_or_init(|| loaded);
        Ok(())
    }

    /// Decides who may connect to the program itself. If it has a certificate, its listeners speak TLS.
    ///
    /// # Errors
    /// When one of the files is unusable.
    pub fn access(&self) -> Result<AccessControl, String> {
        let CredentialFiles {
            ca: Some(ca),
            certificate: Some(certificate),
            key: Some(key),
            ..
        } = self.files()
        else {
            return Ok(AccessControl::default());
        };
        let access = AccessControl::load(
            ServerFiles {
                certificate,
                key,
                ca,
                users: None,
                is_optional: false,
            },
            PeerSettings::default(),
        );
        access.map_err(|error| error.to_string())
    }

    fn files(&self) -> CredentialFiles {
        CredentialFiles {
            ca: self.tls_ca.clone(),
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            token: self.token_file.clone(),
        }
    }
}

/// What the program's flags say about its connections; plain ones if none was given.
#[must_use]
pub fn credentials() -> Credentials {
    LOADED.get().cloned().unwrap_or_default()
}
