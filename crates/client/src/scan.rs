//! Reads a large collection page by page, so that neither side holds all of it.

use proto::RootList;
use proto::raftsman_v1::ListRequest;

use crate::client::{Client, ListOptions};
use crate::error::Error;
use crate::resource::Resource;

/// The server reads a whole page from the store before it cuts the response to 4 MiB. So pages start small, and then follow
/// the number of objects that fit.
const PAGE_MIN: i64 = 16;
const PAGE_MAX: i64 = 500;

impl Client {
    /// Visits each matching object once. If the store is compacted meanwhile, the remaining pages show a later state.
    pub async fn scan<K: Resource>(&self, options: ListOptions, mut visit: impl FnMut(K)) -> Result<(), Error> {
        let ListOptions { namespace, label_selector, field_selector } = options;
        let mut request =
            ListRequest { namespace, label_selector, field_selector, limit: PAGE_MIN, ..Default::default() };
        loop {
            let next = match self.read::<_, K::List>(K::path("List"), request.clone()).await {
                Ok(list) => {
                    let metadata = list.metadata().cloned();
                    let items = list.into_items();
                    request.limit = i64::try_from(items.len() * 3 / 2).unwrap_or(PAGE_MAX).clamp(PAGE_MIN, PAGE_MAX);
                    items.into_iter().for_each(&mut visit);
                    metadata
                }
                Err(Error::Api { status }) if status.metadata.as_ref().is_some_and(|it| !it.r#continue.is_empty()) => {
                    status.metadata
                }
                Err(error) => return Err(error),
            };
            request.r#continue = next.unwrap_or_default().r#continue;
            if request.r#continue.is_empty() {
                return Ok(());
            }
        }
    }
}
