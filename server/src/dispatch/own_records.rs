//! Deletes many records of a server that has all records. It takes their keys from the engine, without the pages of a listing.

use std::sync::Arc;

use batchkv_protocol::{Counters, Operation, Refusal};
use batchkv_store::{ExportCursor, Exportable, PackedKeys};

use super::{Dispatcher, KeyChoice, is_durable};
use crate::dispatch::batch_executor::BatchExecutor;
use crate::executor::own_operations;

/// Other connections of the thread wait for one page. `dashmap` reads a whole partition for each page, so pages are not shorter.
const PAGE_KEYS: usize = 8192;

/// Tells the engine of a mass delete, which ends when this is dropped.
struct MassDelete<X: BatchExecutor + ?Sized>(Arc<X>);

impl<X: BatchExecutor + ?Sized> MassDelete<X> {
    fn begin(executor: &Arc<X>) -> Self {
        if let Some(engine) = executor.records() {
            engine.begin_mass_delete();
        }
        Self(Arc::clone(executor))
    }

    /// Ends it, and corrects the count of an engine on disk. Both may read all remaining records, so another thread does them.
    async fn finish(self) {
        let finish = move || {
            let files = self.0.records().and_then(Exportable::on_disk);
            files.map_or(Ok(()), |files| files.recount())
        };
        let counted = tokio::task::spawn_blocking(finish).await;
        if let Err(error) = counted.unwrap_or_else(|error| Err(error.into())) {
            tracing::error!("the records were not counted: {error}");
        }
    }
}

impl<X: BatchExecutor + ?Sized> Drop for MassDelete<X> {
    fn drop(&mut self) {
        if let Some(engine) = self.0.records() {
            engine.end_mass_delete();
        }
    }
}

impl<X: BatchExecutor + ?Sized> Dispatcher<X> {
    /// See [`Store::delete_own`](super::Store::delete_own).
    pub(super) async fn delete_from(
        &self,
        engine: &dyn Exportable,
        prefix: &[u8],
        is_chosen: Option<KeyChoice<'_>>,
    ) -> Result<(), Refusal> {
        if prefix.is_empty() && is_chosen.is_none() && self.executor.allows_clearing() {
            return self.clear().await;
        }
        // A cache evicts until the engine has freed memory. That must not hit records that are meant to stay.
        let is_cache = self.executor.evictor().is_some();
        let is_mass_delete = prefix.is_empty() && (is_chosen.is_none() || !is_cache);
        let is_chosen = is_chosen.unwrap_or(&|_| true);
        if self.executor.disk_refusal() == Some(Refusal::DiskFailed) {
            // The log may have lost deletes, so the engine's keys may not be all.
            return Err(Refusal::DiskFailed);
        }
        let log = self.executor.commit_wait().map(|log| (log, log.enter()));
        let wait_for_log = async || match log {
            Some((log, entered)) if !is_durable(log, log.mark(entered)).await => {
                Err(Refusal::Unsettled)
            }
            _ => Ok(()),
        };
        let mass_delete = is_mass_delete.then(|| MassDelete::begin(&self.executor));
        let delete_all = async {
            for partition in 0..self.partitioning.partitions() {
                let mut cursor = Some(ExportCursor::default());
                while let Some(from) = cursor {
                    cursor = self.delete_page(engine, partition, &from, prefix, is_chosen)?;
                    if log.is_some_and(|(log, _)| !log.has_capacity()) {
                        wait_for_log().await?;
                    }
                    tokio::task::yield_now().await;
                }
            }
            Ok(())
        };
        let deleted: Result<(), Refusal> = delete_all.await;
        if let Some(mass_delete) = mass_delete {
            mass_delete.finish().await;
        }
        deleted?;
        wait_for_log().await
    }

    /// Deletes all records on another thread, without reading their keys.
    async fn clear(&self) -> Result<(), Refusal> {
        let counters = Counters {
            deletes: self.executor.usage().records,
            ..Counters::default()
        };
        let executor = Arc::clone(&self.executor);
        let partitions = self.partitioning.partitions();
        let cleared = tokio::task::spawn_blocking(move || {
            let _mass_delete = MassDelete::begin(&executor);
            if let Some(engine) = executor.records() {
                (0..partitions).for_each(|partition| engine.clear(partition));
            }
        });
        (self.count)(counters, 0);
        cleared.await.map_err(|error| {
            tracing::error!("not all records were deleted: {error}");
            Refusal::Unsettled
        })
    }

    /// Returns the cursor of the next page.
    fn delete_page(
        &self,
        engine: &dyn Exportable,
        partition: u32,
        cursor: &ExportCursor,
        prefix: &[u8],
        is_chosen: KeyChoice<'_>,
    ) -> Result<Option<ExportCursor>, Refusal> {
        let (keys, next) = PackedKeys::read(engine, partition, cursor, prefix, PAGE_KEYS)?;
        let chosen = keys.iter().filter(|(key, _)| is_chosen(key));
        let deletes = chosen.map(|(key, _)| Operation::Delete { key: key.into() });
        let mut counters = Counters::default();
        let deleted = own_operations::apply_all(partition, deletes, |chunk, results| {
            self.executor.apply_own(chunk, results, &mut counters);
        });
        (self.count)(counters, counters.refused);
        deleted.map(|()| next)
    }
}
