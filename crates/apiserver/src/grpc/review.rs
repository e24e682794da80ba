//! `ReviewService`: access reviews and token reviews. The rules are in `registry/review.rs`.

use std::sync::Arc;

use proto::authentication_v1::{SelfSubjectReview, TokenReview};
use proto::authorization_v1::{
    LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview,
};
use proto::raftsman_v1::review_service_server::ReviewService;
use tonic::{Request, Response, Status};

use crate::registry::Registry;

pub(super) struct Service(pub Arc<Registry>);

type Reply<T> = Result<Response<T>, Status>;

// SKELETON
#[tonic::async_trait]
impl ReviewService for Service {
    async fn self_subject_review(&self, request: Request<SelfSubjectReview>) -> Reply<SelfSubjectReview> {
        self.0.self_subject_review(&super::context(request.extensions())).map(Response::new).map_err(super::grpc)
    }

    async fn self_subject_access_review(&self, _: Request<SelfSubjectAccessReview>) -> Reply<SelfSubjectAccessReview> {
        Err(Status::unimplemented(""))
    }

    async fn self_subject_rules_review(&self, _: Request<SelfSubjectRulesReview>) -> Reply<SelfSubjectRulesReview> {
        Err(Status::unimplemented(""))
    }

    async fn subject_access_review(&self, _: Request<SubjectAccessReview>) -> Reply<SubjectAccessReview> {
        Err(Status::unimplemented(""))
    }

    async fn local_subject_access_review(
        &self,
        _: Request<LocalSubjectAccessReview>,
    ) -> Reply<LocalSubjectAccessReview> {
        Err(Status::unimplemented(""))
    }

    async fn token_review(&self, _: Request<TokenReview>) -> Reply<TokenReview> {
        Err(Status::unimplemented(""))
    }
}
