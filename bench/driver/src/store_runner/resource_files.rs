//! The files with a store's resources: the same as batchkv-server's, and one with the CPU time of its threads.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use batchkv_targets::StoreAddress;
use batchkv_telemetry::{Descendants, ProgramUse, Sampler, Series, ThreadSampler, csv_table};

use crate::observation::sampling::sampler_for;

pub(super) struct ResourceFiles {
    resources: File,
    sampler: Sampler,
    threads: Option<(File, ThreadSampler)>,
    cpu_secs: f64,
    system_secs: f64,
}

impl ResourceFiles {
    pub(super) fn create(path: &Path, address: &StoreAddress) -> anyhow::Result<Self> {
        let threads = threads_path(path).map(|path| with_header(&path, &ThreadSampler::header()));
        Ok(Self {
            resources: with_header(path, &csv_table::line(Sampler::columns()?))?,
            sampler: sampler_for(&[address.to_string()]),
            threads: threads
                .transpose()?
                .map(|file| (file, ThreadSampler::start())),
            cpu_secs: 0.0,
            system_secs: 0.0,
        })
    }

    pub(super) fn sample(&mut self) -> anyhow::Result<()> {
        let store = Descendants::now()?;
        // The time of a process that ends during the reading can be missed.
        self.cpu_secs = self.cpu_secs.max(store.cpu_secs);
        self.system_secs = self.system_secs.max(store.system_secs);
        let row = self.sampler.sample(ProgramUse {
            resident_bytes: store.resident_bytes,
            cpu_secs: self.cpu_secs,
            system_secs: self.system_secs,
        })?;
        let written = self.resources.write_all(Series::line(&row).as_bytes());
        written.context("cannot write the store's resources")?;
        let Some((file, sampler)) = &mut self.threads else {
            return Ok(());
        };
        let written = file.write_all(sampler.sample(&store.ids).as_bytes());
        written.context("cannot write the CPU time of the store's threads")
    }
}

/// The threads' file lies beside the resources' file, with `threads-` in place of `resources-`.
fn threads_path(resources: &Path) -> Option<PathBuf> {
    let (before, after) = resources.file_name()?.to_str()?.split_once("resources-")?;
    Some(resources.with_file_name(format!("{before}threads-{after}")))
}

fn with_header(path: &Path, header: &str) -> anyhow::Result<File> {
    let failure = || format!("cannot write {}", path.display());
    let mut file = File::create(path).with_context(failure)?;
    file.write_all(header.as_bytes()).with_context(failure)?;
    Ok(file)
}
