//! GetIndex and Read.

use std::sync::Arc;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, Id, State};
use apiserver_core::model::context::RequestContext;
use apiserver_core::storage::records::Record;
use bundle::chunk;
use proto::raftsman_v1::{BundleIndex, BundleRef};

use super::eviction::eviction_notice;
use super::objects::INDEX;
use super::replica::{chunk_at, object_name};
use super::service::{Files, SUBJECT};

impl Files {
    pub async fn get_index(&self, ctx: &RequestContext, at: &BundleRef) -> Result<Arc<BundleIndex>, StatusError> {
        Ok(self.sealed(ctx, at).await?.1)
    }

    /// A chunk as a zstd frame, or uncompressed if `is_raw`.
    pub async fn read(
        &self,
        ctx: &RequestContext,
        at: &BundleRef,
        position: u32,
        is_raw: bool,
    ) -> Result<Vec<u8>, StatusError> {
        let (record, index) = self.sealed(ctx, at).await?;
        let wanted = chunk_at(&index, position)?;
        match self.object(&record.value.directory, &object_name(&wanted)).await? {
            None => Err(self.report_lost(at, &record).await),
            Some(frame) if is_raw => {
                self.compute(move || chunk::decompress(&wanted, &frame)).await?.map_err(status::internal_error)
            }
            Some(frame) => Ok(frame),
        }
    }

    async fn sealed(
        &self,
        ctx: &RequestContext,
        at: &BundleRef,
    ) -> Result<(Record<Bundle>, Arc<BundleIndex>), StatusError> {
        let find = || {
            self.require_reader(ctx, &at.namespace, Id::parse(&at.id).group, &at.pod)?;
            let record = self.record(&at.namespace, &at.id)?.filter(|record| record.value.state != State::Open);
            record.ok_or_else(|| {
                let namespace_uid = self.handles.namespace_uid(&at.namespace).unwrap_or_default();
                match eviction_notice(&self.handles.caches, &namespace_uid, Id::parse(&at.id).group) {
                    Some(notice) => status::failure(404, "NotFound", notice),
                    None => status::not_found(SUBJECT, &at.id),
                }
            })
        };
        let record = self.lookup(find).await?;
        let index = self.index(&record.value, Box::pin(self.object(&record.value.directory, INDEX))).await?;
        match index {
            Some(index) => Ok((record, index)),
            None => Err(self.report_lost(at, &record).await),
        }
    }

    async fn report_lost(&self, at: &BundleRef, record: &Record<Bundle>) -> StatusError {
        if !record.value.lost
            && let Err(error) = self.rewrite(record, Bundle { lost: true, ..record.value.clone() }).await
        {
            return error;
        }
        let remedy = if Id::parse(&at.id).is_upload() { "upload the files again" } else { "run the Job again" };
        status::failure(
            404,
            "NotFound",
            format!("no server has the data of {} ({}); {remedy}", record.value.name, at.id),
        )
    }
}
