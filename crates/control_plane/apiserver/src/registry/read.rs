//! Gets, lists and watches: served from the watch cache, with the freshness that the reader asks for.

use std::sync::Arc;

use api::selector::FieldSelector;
use api::status;
use apiserver_core::auth::Permit;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::Target;
use apiserver_core::storage::cache::{CachedObject, Filter, Watcher};

use super::{Freshness, ListOptions, Listed, Registry, StatusError, WatchOptions, WatchStart, page};

impl Registry {
    /// One object.
    ///
    /// # Errors
    /// 403, 404, 500 for a Secret that cannot be decrypted.
    pub async fn get(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        freshness: Freshness,
    ) -> Result<Arc<CachedObject>, StatusError> {
        self.freshen(freshness).await?;
        let found = self.current(ctx, &permit)?;
        found.require_readable()?;
        Ok(found)
    }

    /// Waits until the cache is as new as the reader wants.
    async fn freshen(&self, freshness: Freshness) -> Result<(), StatusError> {
        match freshness {
            Freshness::Any if self.caches.ready() => Ok(()),
            Freshness::Any | Freshness::Consistent => self.caches.consistent().await.map(|_| ()),
            Freshness::NotOlderThan(revision) | Freshness::Exact(revision) => self.caches.reached(revision).await,
        }
    }

    /// The objects of the permit's namespace (empty: of all namespaces) that the selectors match.
    ///
    /// # Errors
    /// 400 for a field that cannot be selected by, 403, 410 Expired for an old token or exact revision, 504 for a revision that
    /// the store has not reached.
    pub async fn list(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        options: &ListOptions,
    ) -> Result<Listed, StatusError> {
        self.list_within(ctx, permit, options, usize::MAX).await
    }

    /// As [`Registry::list`]. If the options have a limit, a page also ends before its objects exceed `bytes`.
    pub(crate) async fn list_within(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        options: &ListOptions,
        bytes: usize,
    ) -> Result<Listed, StatusError> {
        let size = page::Size::new(options.limit, bytes);
        let target = permit.target();
        let filter = filter(target, options.labels.clone(), options.fields.clone())?;
        self.authorizer.require_all(&ctx.identity, &permit, &filter)?;
        if !options.continue_token.is_empty() {
            let token = page::Token::parse(&options.continue_token)?;
            return self.page(target, &filter, size, token).await;
        }
        if let Freshness::Exact(revision) = options.freshness {
            return self.page(target, &filter, size, page::Token::first(revision)).await;
        }
        self.freshen(options.freshness).await?;
        let view = self.caches.kind(target.resource).select(&filter, self.caches.revision());
        let mut listed = Listed { items: view.objects, revision: view.revision, ..Listed::default() };
        page::cut(&mut listed, target, &filter, size);
        Ok(listed)
    }

    async fn page(
        &self,
        target: Target<'_>,
        filter: &Filter,
        size: page::Size,
        token: page::Token,
    ) -> Result<Listed, StatusError> {
        let mut listed = page::read(self.committer.storage(), &self.caches, target, filter, size, token).await?;
        page::cut(&mut listed, target, filter, size);
        Ok(listed)
    }

    /// Checks that a watch after `revision` would miss nothing. A revision that the store has not reached comes from another
    /// cluster, or from before a restore.
    ///
    /// # Errors
    /// 410 Expired, so that the client lists again; the store's errors.
    pub(crate) async fn require_past(&self, revision: i64) -> Result<(), StatusError> {
        if revision <= self.caches.revision() {
            return Ok(());
        }
        match self.caches.store_revision().await? {
            current if current >= revision => Ok(()),
            current => Err(status::expired(format!(
                "resource version {revision} is newer than the current one, {current}; restart the watch without a resource version"
            ))),
        }
    }

    /// Watches what [`Registry::list`] would list. The stream ends after an error item, or when the server drains.
    ///
    /// # Errors
    /// As [`Registry::list`]; a start that is compacted away is an error item of the stream.
    pub async fn watch(
        &self,
        ctx: &RequestContext,
        permit: Permit<'_>,
        options: WatchOptions,
    ) -> Result<Watcher, StatusError> {
        let target = permit.target();
        let filter = filter(target, options.labels, options.fields)?;
        self.authorizer.require_all(&ctx.identity, &permit, &filter)?;
        let watcher = match options.start {
            WatchStart::After(revision) => {
                if !self.caches.ready() {
                    self.caches.consistent().await?;
                }
                Watcher::after(self.caches.clone(), target.resource, filter, revision)
            }
            start => {
                self.freshen(match start {
                    WatchStart::InitialNotOlderThan(revision) => Freshness::NotOlderThan(revision),
                    WatchStart::Any => Freshness::Any,
                    _ => Freshness::Consistent,
                })
                .await?;
                Watcher::initial(self.caches.clone(), target.resource, filter)
            }
        };
        Ok(watcher.with_bookmarks(options.bookmarks))
    }
}

/// What a list or watch wants; every field must be one that this kind can be selected by.
fn filter(
    target: Target<'_>,
    labels: Option<api::selector::LabelSelector>,
    fields: Option<FieldSelector>,
) -> Result<Filter, StatusError> {
    let labels = labels.filter(|labels| !labels.is_empty());
    let mut fields = fields.filter(|fields| !fields.is_empty());
    if !target.name.is_empty() {
        fields = fields.or_else(|| Some(FieldSelector::equal("metadata.name", target.name)));
    }
    if let Some(fields) = &fields {
        let known = target.resource.info.fields;
        for term in fields.terms() {
            let common = term.field == "metadata.name" || term.field == "metadata.namespace";
            if !common && !known.contains(&term.field.as_str()) {
                return Err(status::bad_request(format!("field label not supported: {}", term.field)));
            }
        }
    }
    Ok(Filter { namespace: target.namespace.to_string(), labels, fields })
}
