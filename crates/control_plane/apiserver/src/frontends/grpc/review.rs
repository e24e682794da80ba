//! `ReviewService`: access reviews and token reviews. The rules are in `registry/review.rs`.

use std::sync::Arc;

use apiserver_core::auth::Authenticator;
use proto::authentication_v1::{SelfSubjectReview, TokenReview};
use proto::authorization_v1::{
    LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview,
};
use proto::raftsman_v1::review_service_server::ReviewService;
use tonic::{Request, Response, Status};

use super::context;
use crate::frontends::grpc_status::grpc;
use crate::registry::{Registry, StatusError};

pub(super) struct Service(pub Arc<Registry>, pub Arc<Authenticator>);

type Reply<T> = Result<Response<T>, Status>;

fn reply<T>(result: Result<T, StatusError>) -> Reply<T> {
    result.map(Response::new).map_err(grpc)
}

#[tonic::async_trait]
impl ReviewService for Service {
    async fn self_subject_review(&self, request: Request<SelfSubjectReview>) -> Reply<SelfSubjectReview> {
        reply(self.0.self_subject_review(&context(request.extensions()), request.into_inner()))
    }

    async fn self_subject_access_review(
        &self,
        request: Request<SelfSubjectAccessReview>,
    ) -> Reply<SelfSubjectAccessReview> {
        reply(self.0.self_access_review(&context(request.extensions()), request.into_inner()))
    }

    async fn self_subject_rules_review(
        &self,
        request: Request<SelfSubjectRulesReview>,
    ) -> Reply<SelfSubjectRulesReview> {
        reply(self.0.rules_review(&context(request.extensions()), request.into_inner()))
    }

    async fn subject_access_review(&self, request: Request<SubjectAccessReview>) -> Reply<SubjectAccessReview> {
        reply(self.0.access_review(request.into_inner()))
    }

    async fn local_subject_access_review(
        &self,
        request: Request<LocalSubjectAccessReview>,
    ) -> Reply<LocalSubjectAccessReview> {
        let ctx = context(request.extensions());
        let review = request.into_inner();
        let namespace = review.metadata.as_ref().map(|metadata| metadata.namespace.clone());
        let namespace = namespace.filter(|namespace| !namespace.is_empty()).unwrap_or_else(|| "default".to_owned());
        reply(self.0.local_access_review(&ctx, &namespace, review))
    }

    async fn token_review(&self, request: Request<TokenReview>) -> Reply<TokenReview> {
        reply(self.0.token_review(&self.1, request.into_inner()).await)
    }
}
