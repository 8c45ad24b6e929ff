//! Commands that await the store.

use std::sync::Arc;

use batchkv_client::{Batch, key_pages::KeyPager};
use batchkv_protocol::Answer;

use super::answers::Failure;
use super::replies::Replies;
use crate::dispatch::Store;

pub(super) async fn count(store: Arc<dyn Store>) -> Vec<u8> {
    let records = store.count_records().await;
    Replies::collect(false, |replies| match records {
        Ok(records) => replies.integer(records),
        Err(reason) => replies.refuse(reason),
    })
}

pub(super) async fn flush(store: Arc<dyn Store>) -> Vec<u8> {
    let deleted = delete_all(store).await;
    Replies::collect(false, |replies| match deleted {
        Ok(()) => replies.ok(),
        Err(failure) => replies.error(failure.to_string()),
    })
}

async fn delete_all(store: Arc<dyn Store>) -> Result<(), Failure> {
    let mut cursor: Option<String> = None;
    loop {
        let mut pager = KeyPager::new(store.partitioning(), b"", cursor.as_deref(), 1000)
            .expect("the store's cursor");
        let page = loop {
            let request = pager.request().expect("the store's cursor");
            let answers = store.clone().execute(request).await;
            let failure = |_| Failure::of(answers.to_answer(0)).unwrap_or(Failure::Elsewhere);
            if let Some(page) = pager.take(&answers).map_err(failure)? {
                break page;
            }
        };
        let mut batch = Batch::new();
        for key in &page.keys {
            batch.delete(key).expect("the store's key");
        }
        let answers = store.clone().execute(batch).await;
        (0..answers.len())
            .find_map(|at| Failure::of(answers.to_answer(at)))
            .map_or(Ok(()), Err)?;
        cursor = page.cursor;
        if cursor.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

pub(super) async fn get_range(
    store: Arc<dyn Store>,
    key: Vec<u8>,
    [first, last]: [i64; 2],
) -> Vec<u8> {
    let mut batch = Batch::new();
    if batch.get(&key).is_err() {
        return Replies::collect(false, |replies| replies.text(b""));
    }
    let answers = store.execute(batch).await;
    Replies::collect(false, |replies| {
        match (answers.to_answer(0), Failure::of(answers.to_answer(0))) {
            (_, Some(failure)) => replies.error(failure.to_string()),
            (Answer::Value(value), _) if !(first < 0 && first > last) => {
                let place = |at: i64| {
                    if at < 0 {
                        (at + value.len() as i64).max(0) as usize
                    } else {
                        at as usize
                    }
                };
                replies.text(
                    value
                        .get(place(first)..value.len().min(place(last) + 1))
                        .unwrap_or_default(),
                );
            }
            _ => replies.text(b""),
        }
    })
}
