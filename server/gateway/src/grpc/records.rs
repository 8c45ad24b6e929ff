//! The service `batchkv.v1.RawKV`.

use std::sync::Arc;

use batchkv_client::{Answers, Expiry, Outcome, Update};
use tonic::{Request, Response, Status};

use super::batch::execute;
use super::generated::raw_kv_server::RawKv;
use super::generated::{
    KeyValue, RawDeleteRequest, RawDeleteResponse, RawGetRequest, RawGetResponse, RawKeysRequest,
    RawKeysResponse, RawPutRequest, RawPutResponse, RawScanRequest, RawScanResponse,
    RawUpdateRequest, RawUpdateResponse,
};
use super::messages::{BatchRequest, BatchResponse};
use super::updates::{response_of, update_of};
use crate::fault::{Fault, FaultKind};
use crate::operations::{execute_one, keys, plain, update};
use crate::store::Store;

/// Executes the calls on the store.
pub(super) struct Records {
    store: Arc<Store>,
}

impl Records {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self { store }
    }
}

/// Clients of TiKV name a column family. There is only one.
fn check_family(family: &str) -> Result<(), Fault> {
    match family {
        "" | "default" => Ok(()),
        _ => Err(Fault::new(
            FaultKind::Invalid,
            format!("there is no column family {family:?}: allowed are \"default\" and none"),
        )),
    }
}

#[tonic::async_trait]
impl RawKv for Records {
    async fn raw_get(
        &self,
        request: Request<RawGetRequest>,
    ) -> Result<Response<RawGetResponse>, Status> {
        let RawGetRequest { key, cf } = request.into_inner();
        check_family(&cf)?;
        let record = plain(&self.store, |batch| batch.get(&key)).await?;
        Ok(Response::new(RawGetResponse {
            not_found: !record.existed,
            value: record.value.unwrap_or_default(),
        }))
    }

    async fn raw_put(
        &self,
        request: Request<RawPutRequest>,
    ) -> Result<Response<RawPutResponse>, Status> {
        let RawPutRequest {
            key,
            value,
            cf,
            ttl,
        } = request.into_inner();
        check_family(&cf)?;
        if ttl == 0 {
            plain(&self.store, |batch| batch.put(&key, &value)).await?;
        } else {
            let expiry = Expiry::In(ttl.saturating_mul(1000));
            update(&self.store, &key, Update::put(&value).expiry(expiry)).await?;
        }
        Ok(Response::new(RawPutResponse {}))
    }

    async fn raw_delete(
        &self,
        request: Request<RawDeleteRequest>,
    ) -> Result<Response<RawDeleteResponse>, Status> {
        let RawDeleteRequest { key, cf } = request.into_inner();
        check_family(&cf)?;
        plain(&self.store, |batch| batch.delete(&key)).await?;
        Ok(Response::new(RawDeleteResponse {}))
    }

    async fn raw_update(
        &self,
        request: Request<RawUpdateRequest>,
    ) -> Result<Response<RawUpdateResponse>, Status> {
        let request = request.into_inner();
        let outcome = update(&self.store, &request.key, update_of(&request)?).await?;
        Ok(Response::new(response_of(outcome)))
    }

    async fn raw_keys(
        &self,
        request: Request<RawKeysRequest>,
    ) -> Result<Response<RawKeysResponse>, Status> {
        let request = request.into_inner();
        let page = keys(&self.store, &request.prefix, &request.cursor, request.limit).await?;
        Ok(Response::new(RawKeysResponse {
            keys: page.keys,
            cursor: page.cursor.unwrap_or_default(),
        }))
    }

    async fn raw_batch(
        &self,
        request: Request<BatchRequest>,
    ) -> Result<Response<BatchResponse>, Status> {
        let response = execute(&self.store, request.into_inner()).await?;
        Ok(Response::new(response))
    }

    async fn raw_scan(
        &self,
        request: Request<RawScanRequest>,
    ) -> Result<Response<RawScanResponse>, Status> {
        let RawScanRequest { start_key, limit } = request.into_inner();
        // The shortest key has one byte.
        let start: &[u8] = if start_key.is_empty() {
            b"\0"
        } else {
            &start_key
        };
        let record = |(key, value): (&[u8], &[u8])| KeyValue {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
        };
        let read = |answers: &Answers| match answers.get(0)? {
            Outcome::Records(records) => Some(records.iter().map(record).collect()),
            _ => None,
        };
        let records = execute_one(&self.store, |batch| batch.scan(start, limit), read).await?;
        Ok(Response::new(RawScanResponse { records }))
    }
}
