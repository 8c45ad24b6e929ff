//! The service `batchkv.v1.RawKV`.

use std::sync::Arc;

use batchkv_client::{Batch, Outcome};
use batchkv_security::Rights;
use tonic::{Request, Response, Status};

use super::batch::execute;
use super::generated::raw_kv_server::RawKv;
use super::generated::{
    KeyValue, RawDeleteRequest, RawDeleteResponse, RawGetRequest, RawGetResponse, RawPutRequest,
    RawPutResponse, RawScanRequest, RawScanResponse,
};
use super::messages::{BatchRequest, BatchResponse};
use crate::fault::{Fault, FaultKind};
use crate::store::{Store, check_rights};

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
        let record = self.store.get(&key).await?;
        Ok(Response::new(RawGetResponse {
            not_found: record.is_none(),
            value: record.map(|record| record.value).unwrap_or_default(),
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
        if ttl > 0 {
            let text = format!("ttl is {ttl}, but records do not expire: leave it out");
            return Err(Fault::new(FaultKind::Unsupported, text).into());
        }
        self.store.put(&key, &value, None).await?;
        Ok(Response::new(RawPutResponse {}))
    }

    async fn raw_delete(
        &self,
        request: Request<RawDeleteRequest>,
    ) -> Result<Response<RawDeleteResponse>, Status> {
        let RawDeleteRequest { key, cf } = request.into_inner();
        check_family(&cf)?;
        self.store.delete(&key).await?;
        Ok(Response::new(RawDeleteResponse {}))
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
        let mut batch = Batch::new();
        batch.scan(start, limit).map_err(Fault::from)?;
        check_rights(Rights::READ)?;
        let answers = self.store.execute(batch).await?;
        let records = match answers.get(0) {
            Some(Outcome::Records(records)) => records,
            Some(outcome) => return Err(Fault::from(outcome).into()),
            None => return Err(Status::internal("the scan has no answer")),
        };
        let record = |(key, value): (&[u8], &[u8])| KeyValue {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
        };
        let records = records.iter().map(record).collect();
        Ok(Response::new(RawScanResponse { records }))
    }
}
