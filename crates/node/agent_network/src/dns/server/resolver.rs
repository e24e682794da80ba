//! Responds to the queries that arrive on one socket: from the zone, or through the node's resolvers.

use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use hickory_proto::op::{Message, ResponseCode};

use super::forwards::Forwards;
use super::proxy;
use super::records::{self, Outcome};
use super::shared::Shared;
use crate::dns::lookup::Scope;
use crate::dns::message::Request;
use crate::dns::sockets::Transport;
use crate::dns::upstream::{Loopback, Upstream};

/// `None`: nothing is sent.
pub enum Response {
    Ready(Option<Vec<u8>>),
    Pending(BoxFuture<'static, Option<Vec<u8>>>),
}

pub struct Resolver {
    shared: Arc<Shared>,
    /// The socket's own.
    address: Ipv4Addr,
    transport: Transport,
    forwards: Arc<Forwards>,
}

impl Resolver {
    pub fn new(shared: Arc<Shared>, address: Ipv4Addr, transport: Transport) -> Resolver {
        Resolver { shared, address, transport, forwards: Forwards::new() }
    }

    /// A packet that makes the parser panic costs only its own response.
    pub fn respond(&self, bytes: Vec<u8>, client: SocketAddr) -> Response {
        let respond = || match Request::parse(bytes, self.transport) {
            Ok(request) => self.resolve(request, client),
            Err(response) => Response::Ready(response),
        };
        catch_unwind(AssertUnwindSafe(respond)).unwrap_or(Response::Ready(None))
    }

    fn resolve(&self, request: Request, client: SocketAddr) -> Response {
        let loaded = self.shared.loaded();
        let api_host = || {
            if proxy::listen_on_loopback(&self.shared, self.address) {
                return Some(self.address.to_string());
            }
            loaded.config.api_servers.first().map(|server| server.host.clone())
        };
        let host = Scope::Host { nameserver: Some(self.address), api_host: &api_host };
        let scope = if self.address.is_loopback() { host } else { Scope::PodNetwork };
        let partial = match records::respond(&request, loaded.zone.as_deref(), scope) {
            Outcome::Respond(response) => return Response::Ready(request.encode(response)),
            Outcome::Forward => None,
            Outcome::Complete(response, target) => Some((response, target)),
        };
        let Some(forward) = self.forwards.begin(client, &request.message.queries[0].name) else {
            return Response::Ready(over_limit(&self.shared, &request, client));
        };
        let (shared, upstream) = (self.shared.clone(), loaded.upstream.clone());
        let loopback = if self.address.is_loopback() { Loopback::Shared } else { Loopback::Separate };
        let pending = async move {
            let exchange = async {
                match partial {
                    None => upstream.forward(&request).await,
                    Some((response, target)) => complete(&upstream, &request, response, &target, loopback).await,
                }
            };
            let response = forward.evicted.run_until_cancelled(exchange).await;
            drop(forward);
            match response {
                Some(response) => response.or_else(|| failure(&request)),
                None => over_limit(&shared, &request, client),
            }
        };
        Response::Pending(pending.boxed())
    }
}

/// Stub resolvers do not follow a CNAME themselves. The code stays NOERROR even if the target lacks the type or does not exist:
/// musl fails the whole lookup when either of its two queries gets NXDOMAIN.
async fn complete(
    upstream: &Upstream,
    request: &Request,
    mut response: Message,
    target: &str,
    loopback: Loopback,
) -> Option<Vec<u8>> {
    response.answers.extend(upstream.resolve(target, request.message.queries[0].query_type, loopback).await?);
    request.encode(response)
}

/// Over UDP the query is dropped, so that the client retries after its timeout. After SERVFAIL it would retry at once, and give up.
fn over_limit(shared: &Shared, request: &Request, client: SocketAddr) -> Option<Vec<u8>> {
    shared.drops.count("queries over the forwarding limit", client);
    if request.transport == Transport::Tcp { failure(request) } else { None }
}

fn failure(request: &Request) -> Option<Vec<u8>> {
    request.encode(request.response(ResponseCode::ServFail))
}
