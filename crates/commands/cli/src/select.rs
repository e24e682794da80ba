//! Which objects a command applies to: names, `-l`, `--all` and `-A`.

use std::collections::HashSet;
use std::marker::PhantomData;

use api::meta::Object;
use api::selector::LabelSelector;
use clap::Args;
use client::{ListOptions, Resource};
use exit_code::Failure;

use super::connection::{Connection, Session};
use super::failures::Failures;
use super::name;

/// The selection of a command that only lists objects. By default it selects all of them.
#[derive(Debug, Args)]
pub struct Filter<K: Resource> {
    #[arg(value_name = "NAME", value_parser = name::parse::<K>)]
    #[arg(help = format!("{} names, each as NAME or {}/NAME", K::INFO.kind, K::INFO.singular()))]
    pub names: Vec<String>,
    /// Select by label, such as `team=data,tier!=test` or `env in (dev,test)`
    #[arg(short = 'l', long)]
    pub selector: Option<String>,
    /// Select from all namespaces
    #[arg(short = 'A', long, hide = !K::INFO.namespaced)]
    all_namespaces: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[arg(skip)]
    kind: PhantomData<K>,
}

impl<K: Resource> Filter<K> {
    pub fn spans_namespaces(&self) -> bool {
        self.all_namespaces && K::INFO.namespaced
    }

    /// The namespace of requests. Empty means all namespaces, or a kind that has none.
    pub fn namespace<'a>(&self, session: &'a Session) -> &'a str {
        if self.all_namespaces || !K::INFO.namespaced { "" } else { &session.namespace }
    }

    /// The objects that match the selector, regardless of names, sorted by namespace and name.
    pub async fn list(&self, session: &Session) -> Result<Vec<K>, client::Error> {
        let label_selector = self.selector.clone().unwrap_or_default();
        let options = ListOptions { label_selector, ..ListOptions::namespace(self.namespace(session)) };
        let mut objects = session.client.list::<K>(options).await?.items;
        objects.sort_by(|a, b| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())));
        Ok(objects)
    }

    /// The selected objects, in the order of the names.
    pub async fn find(&self, session: &Session, failures: &mut Failures) -> Result<Vec<K>, Failure> {
        let get = async |name: &str| session.client.get::<K>(self.namespace(session), name).await.map(|one| vec![one]);
        self.find_with(session, failures, get).await
    }

    /// Like [`Filter::find`]. `get` returns the objects that a name stands for in the session's namespace.
    pub async fn find_with(
        &self,
        session: &Session,
        failures: &mut Failures,
        get: impl AsyncFn(&str) -> Result<Vec<K>, client::Error>,
    ) -> Result<Vec<K>, Failure> {
        if self.names.is_empty() {
            return Ok(self.list(session).await?);
        }
        let needs_list = self.spans_namespaces() || self.selector.as_ref().is_some_and(|text| !text.is_empty());
        let listed = if needs_list { Some(self.list(session).await?) } else { None };
        let mut objects = Vec::new();
        for name in self.distinct_names() {
            let found = match &listed {
                Some(listed) => {
                    let named: Vec<K> = listed.iter().filter(|object| object.name() == name).cloned().collect();
                    if named.is_empty() { Err(not_found::<K>(name)) } else { Ok(named) }
                }
                None => get(name).await.map_err(Failure::from),
            };
            objects.extend(failures.check(found)?.into_iter().flatten());
        }
        let mut seen = HashSet::new();
        objects.retain(|object| seen.insert(object.uid().to_owned()));
        Ok(objects)
    }

    fn distinct_names(&self) -> Vec<&str> {
        let mut seen = HashSet::new();
        self.names.iter().map(String::as_str).filter(|name| seen.insert(*name)).collect()
    }
}

/// The same text as the API server's.
pub fn not_found<K: Resource>(name: &str) -> Failure {
    let resource = format!("{}.{}", K::INFO.resource, K::INFO.group);
    Failure::Failed(format!("{} {name:?} not found", resource.trim_end_matches('.')))
}

/// The selection of a command that acts on objects. It must be explicit.
#[derive(Debug, Args)]
pub struct Selection<K: Resource> {
    #[command(flatten)]
    pub filter: Filter<K>,
    #[arg(long, conflicts_with_all = ["names", "selector"])]
    #[arg(help = format!("Select all {}s{}", K::INFO.kind, if K::INFO.namespaced { " in the namespace" } else { "" }))]
    all: bool,
}

/// One object of a [`Selection`].
pub struct Target<K> {
    /// Its namespace is the object's.
    pub session: Session,
    pub name: String,
    /// The object, if `-l` or `--all` selected it. `None`: the user named it, and it may not exist.
    pub listed: Option<K>,
}

impl<K: Resource> Target<K> {
    pub fn listed(session: &Session, object: K) -> Self {
        Target {
            session: session.in_namespace(object.namespace()),
            name: object.name().to_owned(),
            listed: Some(object),
        }
    }

    pub async fn get(&self) -> Result<K, client::Error> {
        match &self.listed {
            Some(object) => Ok(object.clone()),
            None => self.session.client.get(&self.session.namespace, &self.name).await,
        }
    }
}

fn is_valid_name(word: &str) -> bool {
    api::names::dns_subdomain(name::cron_job_in(word).unwrap_or(word)).is_empty()
}

/// For a command whose success would be misleading if nothing matches.
pub fn required<K: Resource>(targets: Vec<Target<K>>) -> Result<Vec<Target<K>>, Failure> {
    if targets.is_empty() { Err(Failure::Failed(format!("no matching {}s found", K::INFO.kind))) } else { Ok(targets) }
}

impl<K: Resource> Selection<K> {
    pub fn is_single_name(&self) -> bool {
        self.filter.names.len() == 1
    }

    /// Whether neither names, `-l` nor `--all` were given.
    pub fn is_absent(&self) -> bool {
        self.filter.names.is_empty() && self.filter.selector.is_none() && !self.all
    }

    /// Checks the flags, connects, and lists the objects unless they are named.
    pub async fn targets(&self) -> Result<Vec<Target<K>>, Failure> {
        self.validate().map_err(Failure::Usage)?;
        let session = self.filter.connection.open()?;
        if self.filter.names.is_empty() {
            let objects = self.filter.list(&session).await?;
            return Ok(objects.into_iter().map(|object| Target::listed(&session, object)).collect());
        }
        let session = session.in_namespace(self.filter.namespace(&session));
        let named = |name: &str| Target { session: session.clone(), name: name.to_owned(), listed: None };
        Ok(self.filter.distinct_names().into_iter().map(named).collect())
    }

    fn validate(&self) -> Result<(), String> {
        let (filter, kind) = (&self.filter, K::INFO.kind);
        if filter.names.is_empty() && !self.is_absent() && K::INFO.namespaced {
            filter.connection.reject_empty_namespace()?;
        }
        let problem = match (filter.names.is_empty(), &filter.selector) {
            (false, Some(_)) => "names cannot be combined with --selector; use one or the other".to_owned(),
            (false, None) if filter.spans_namespaces() => {
                "names cannot be combined with --all-namespaces; use --namespace, or select with -l or --all".to_owned()
            }
            (false, None) => match filter.names.iter().find(|word| !is_valid_name(word)) {
                Some(word) if filter.names.len() > 1 => {
                    format!("{word:?} is not a valid {kind} name, so nothing was done; is a flag missing or misplaced?")
                }
                _ => return Ok(()),
            },
            (true, None) if !self.all => format!("no {kind} specified; pass one or more names, -l SELECTOR or --all"),
            (true, None) => return Ok(()),
            (true, Some(text)) => match LabelSelector::parse(text) {
                Ok(selector) if !selector.is_empty() => return Ok(()),
                Ok(_) => format!("--selector is empty; use --all to select every {kind}"),
                Err(error) => format!("invalid --selector {text:?}: {error}"),
            },
        };
        Err(problem)
    }
}
