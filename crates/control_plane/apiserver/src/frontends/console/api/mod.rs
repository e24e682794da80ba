//! The console's private endpoints. The page's `types.ts` is generated from their responses; see `contract.rs`.
//!
//! ```text
//!  watch cache --> summaries.rs --> jobs, job_page, crons, nodes, queues -> live.rs --> GET  /ui/rows/KIND
//!  history -> pipeline.rs -------/
//!  log archive --> logs.rs, download.rs, explanation.rs ------------------------------> GET  /ui/api/...
//!  files -------> results.rs, parameters.rs, preview.rs ------------------------------> both of these
//!  all of these -> tasks.rs, task_scan.rs --------------------------------------------/
//!  registry   <--  actions.rs, runs.rs <----------------------------------------------- POST /ui/api/actions/...
//! ```
//!
//! Nothing here has a permission of its own: `call.rs` authorizes each read like the equivalent list or get.

mod actions;
mod call;
mod contract;
mod cron_groups;
mod crons;
mod download;
mod explanation;
mod findings;
mod graph;
mod job_page;
mod jobs;
mod live;
mod log_lines;
mod logs;
mod manifest;
mod nodes;
mod outdated;
mod parameters;
mod params;
mod pipeline;
mod plan;
mod pods;
mod preview;
mod queues;
mod results;
mod runs;
mod summaries;
mod task_scan;
mod tasks;
mod usage;
mod verdicts;
mod window;

use std::sync::Arc;
use std::time::Instant;

use api::status::{self, StatusError};
use apiserver_core::auth::OWN_GROUP;
use apiserver_core::metrics::{self, Requests};
use apiserver_core::model::context::RequestContext;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::any;
use axum::{Extension, Router};
use bytes::Bytes;
use call::{Call, Sources};
use contract::{Time, responses};
use http::{Method, Uri};
use live::{View, line};
use params::Params;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::Node;
use proto::kueue_v1beta2::LocalQueue;
use tracing::Instrument;

use crate::frontends::backends::Backends;
use crate::services::explain::Explainer;
use crate::services::tasks::Tasks;

/// The routes that return a stream of changes, each with its name in metrics.
const WATCHES: [(&str, &str); 11] = [
    ("/ui/rows/jobs", "jobs"),
    ("/ui/rows/history", "history"),
    ("/ui/rows/job", "job"),
    ("/ui/rows/results", "results"),
    ("/ui/rows/tasks", "tasks"),
    ("/ui/rows/crons", "crons"),
    ("/ui/rows/pipeline", "pipeline"),
    ("/ui/rows/nodes", "nodes"),
    ("/ui/rows/queues", "queues"),
    ("/ui/rows/queue", "queue"),
    ("/ui/api/logs", "logs"),
];
const GETS: [(&str, &str); 10] = [
    ("/ui/api/me", "me"),
    ("/ui/api/explain", "explain"),
    ("/ui/api/spec", "spec"),
    ("/ui/api/usage", "usage"),
    ("/ui/api/download", "download"),
    ("/ui/api/result", "result"),
    ("/ui/api/parameters", "parameters"),
    ("/ui/api/task", "task"),
    ("/ui/api/files", "files"),
    ("/ui/api/preview", "preview"),
];
const ACTIONS: &str = "/ui/api/actions/";

#[derive(Clone)]
struct Server {
    sources: Arc<Sources>,
    summaries: Arc<Summaries>,
    downloads: Arc<results::Downloads>,
    requests: Requests,
}

/// The tables that all open consoles share.
#[derive(Default)]
struct Summaries {
    jobs: summaries::Table<jobs::JobSummary>,
    pods: summaries::Table<pods::PodSummary>,
    crons: summaries::Table<crons::CronSummary>,
    nodes: summaries::Table<nodes::NodeSummary>,
    task_scans: task_scan::Scans,
}

/// Requests must carry an authenticated [`RequestContext`] in their extensions.
pub(crate) fn router(backends: &Backends, requests: Requests) -> Router {
    let (registry, archive) = (backends.registry.clone(), backends.log_archive.clone());
    let tasks = Tasks::new(registry.clone(), archive.clone(), backends.files.clone());
    let explainer = Explainer::new(registry.clone(), archive.clone(), tasks.clone());
    let (files, version) = (backends.files.clone(), backends.version.clone());
    let server = Server {
        sources: Arc::new(Sources {
            registry,
            archive,
            files,
            explainer,
            tasks,
            findings: backends.findings.clone(),
            version,
        }),
        summaries: Arc::default(),
        downloads: Arc::default(),
        requests,
    };
    let paths = WATCHES.iter().chain(&GETS).map(|(path, _)| *path).chain(["/ui/api/actions/{action}"]);
    paths.fold(Router::new(), |router, path| router.route(path, any(handle))).with_state(server)
}

async fn handle(
    State(server): State<Server>,
    Extension(ctx): Extension<RequestContext>,
    method: Method,
    uri: Uri,
    body: Body,
) -> Response {
    let find =
        |routes: &[(&str, &'static str)]| routes.iter().find(|(path, _)| *path == uri.path()).map(|route| route.1);
    let (verb, route) = match (find(&WATCHES), find(&GETS)) {
        (Some(route), _) => ("WATCH", route),
        (_, Some(route)) => ("GET", route),
        _ => ("POST", "actions"),
    };
    let (begun, inflight) = (Instant::now(), server.requests.begin(verb));
    let allowed = if verb == "POST" { Method::POST } else { Method::GET };
    let response = if method == allowed {
        serve(&server, ctx, route, &uri, body).instrument(tracing::debug_span!("console", route)).await
    } else {
        Err(status::method_not_allowed())
    };
    let response = response.unwrap_or_else(|error| crate::frontends::rest_status::error_response(&error));
    drop(inflight);
    let counted = metrics::Call { verb, group: OWN_GROUP, version: "v1", resource: "console", subresource: route };
    server.requests.answered(counted, response.status(), begun.elapsed());
    response
}

async fn serve(
    server: &Server,
    ctx: RequestContext,
    route: &str,
    uri: &Uri,
    body: Body,
) -> Result<Response, StatusError> {
    let call = Call::new(server.sources.clone(), ctx, Params::parse(uri)?);
    let caches = &call.registry().caches;
    if !caches.ready() || !call.params.follow {
        caches.consistent().await?;
    }
    let view = match route {
        "me" => return Ok(live::single(me(&call))),
        "explain" => return explanation::get(&call).await.map(live::single),
        "spec" => return manifest::get(&call).await.map(live::single),
        "usage" => return usage::get(&call).await.map(live::single),
        "logs" => return logs::serve(call).await,
        "download" => return download::serve(call).await,
        "result" => return results::download(call, &server.downloads).await,
        "parameters" => return parameters::get(call, &server.downloads).await.map(live::single),
        "task" => return tasks::details(&call).await.map(live::single),
        "files" => return preview::list(call, &server.downloads).await.map(live::single),
        "preview" => return preview::serve(call, &server.downloads).await,
        "actions" => return actions::perform(&call, uri.path().trim_start_matches(ACTIONS), body).await,
        "jobs" => Page::Jobs,
        "history" => Page::History,
        "job" => Page::Job(job_page::Memory::default()),
        "results" => Page::Results,
        "tasks" => Page::Tasks { is_scanning: false },
        "crons" => Page::Crons,
        "pipeline" => Page::Pipeline,
        "queues" => Page::Queues,
        "queue" => Page::Queue,
        _ => Page::Nodes,
    };
    live::serve(call, (server.summaries.clone(), view)).await
}

/// A live view, with what it remembers between updates.
enum Page {
    Jobs,
    History,
    Job(job_page::Memory),
    Results,
    Tasks { is_scanning: bool },
    Crons,
    Pipeline,
    Nodes,
    Queues,
    Queue,
}

impl View for (Arc<Summaries>, Page) {
    async fn compute(&mut self, call: &Call) -> Result<Bytes, StatusError> {
        let (tables, page) = self;
        Ok(match page {
            Page::Jobs => line(jobs::window(call, &tables.jobs)?),
            Page::History => line(jobs::history(call).await?),
            Page::Job(memory) => line(job_page::compute(call, &tables.jobs, &tables.pods, memory).await?),
            Page::Results => line(results::window(call).await?),
            Page::Tasks { is_scanning } => {
                let window = tasks::window(call, &tables.task_scans).await?;
                *is_scanning = window.scanned.is_some();
                line(window)
            }
            Page::Crons => line(crons::window(call, &tables.crons, &tables.jobs)?),
            Page::Pipeline => line(pipeline::compute(call).await?),
            Page::Nodes => line(nodes::window(call, &tables.nodes, &tables.pods)?),
            Page::Queues => line(queues::window(call)?),
            Page::Queue => line(queues::page(call)?),
        })
    }

    fn is_incomplete(&self) -> bool {
        matches!(self.1, Page::Tasks { is_scanning: true })
    }
}

responses!(
    /// `GET /ui/api/me`
    struct Me {
        user: String,
        /// The server's version.
        version: String,
        /// The server's clock.
        now: Time,
        /// The namespaces in which the caller may list Jobs or CronJobs, sorted.
        namespaces: Vec<String>,
        /// Whether the caller may list nodes.
        nodes: bool,
        /// Whether the caller may list LocalQueues in some namespace.
        queues: bool,
    }
);

fn me(call: &Call) -> Me {
    let mut namespaces = call.all_namespaces();
    namespaces.retain(|namespace| call.may_list::<Job>(namespace) || call.may_list::<CronJob>(namespace));
    Me {
        user: call.ctx.identity.name.clone(),
        version: call.sources.version.clone(),
        now: call.ctx.now.timestamp_millis(),
        namespaces,
        nodes: call.may_list::<Node>(""),
        queues: call.scope::<LocalQueue>("").is_ok(),
    }
}

/// Visits the body of each request and response.
#[cfg(test)]
pub(super) fn visit_types(types: &mut impl ts_rs::TypeVisitor) {
    types.visit::<Me>();
    types.visit::<actions::ActionResult>();
    types.visit::<crons::CronsWindow>();
    types.visit::<explanation::Explanation>();
    types.visit::<job_page::JobPage>();
    types.visit::<jobs::JobsWindow>();
    types.visit::<logs::LogMessage>();
    types.visit::<manifest::Manifest>();
    types.visit::<nodes::NodesWindow>();
    types.visit::<parameters::TaskParameters>();
    types.visit::<pipeline::Pipeline>();
    types.visit::<preview::ResultFiles>();
    types.visit::<queues::QueuePage>();
    types.visit::<queues::QueuesWindow>();
    types.visit::<results::Results>();
    types.visit::<runs::Backfill>();
    types.visit::<runs::BackfillResult>();
    types.visit::<tasks::TaskDetails>();
    types.visit::<tasks::TasksWindow>();
    types.visit::<usage::UsageFiles>();
}
