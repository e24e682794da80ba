//! `raftsman volume create`, `list` and `delete`.

use api::meta::Object;
use api::volumes::{self, ACCESS_MODES, READ_WRITE_ONCE};
use chrono::Utc;
use exit_code::Failure;
use proto::core_v1::PersistentVolumeClaim as Claim;
use serde_json::json;

use crate::connection::Connection;
use crate::failures::Failures;
use crate::listing::ListArgs;
use crate::name;
use crate::print::Table;
use crate::report::{ActionArgs, Report};
use crate::select::Target;
use crate::workload::delivery::{self, DeliveryArgs, Draft, DryRun};
use crate::workload::template::without_unset;
use crate::workload::values;

#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// The claim's name
    #[arg(value_parser = name::parse::<Claim>)]
    name: String,
    /// The capacity to request, such as 10Gi. It counts for quotas, but is not enforced
    #[arg(long, value_name = "QUANTITY", value_parser = values::memory)]
    size: String,
    /// The StorageClass [default: the cluster's default class]
    #[arg(long, alias = "storage-class", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    class: Option<String>,
    /// Pods on several nodes at once need ReadWriteMany and a shared class
    #[arg(long, value_name = "MODE", default_value = READ_WRITE_ONCE, value_parser = ACCESS_MODES)]
    access_mode: String,
    #[command(flatten)]
    delivery: DeliveryArgs,
    #[command(flatten)]
    connection: Connection,
}

pub async fn create(args: CreateArgs) -> Result<(), Failure> {
    let manifest = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": args.name},
        "spec": {
            "accessModes": [args.access_mode],
            "storageClassName": args.class,
            "resources": {"requests": {"storage": args.size}},
        },
    });
    let draft = Draft::<Claim>::new(without_unset(manifest), &args.connection)?;
    if args.delivery.dry_run != DryRun::None {
        return draft.dry_run(args.delivery, &args.connection).await;
    }
    let created = draft.create(&args.connection.open()?, false).await?;
    if let Some(format) = args.delivery.output {
        return delivery::print(&[delivery::to_value(&created)], format);
    }
    println!("{} created", name::reference::<Claim>(&args.name));
    Ok(())
}

pub async fn list(args: ListArgs<Claim>) -> Result<(), Failure> {
    let (session, mut failures) = (args.filter.connection.open()?, Failures::default());
    let claims = args.filter.find(&session, &mut failures).await?;
    args.print(claims, failures, table)
}

fn table(claims: &[Claim], is_wide: bool) -> Table {
    let header = ["NAME", "STATUS", "SIZE", "CLASS", "AGE", "ACCESS-MODES", "VOLUME"];
    let columns = if is_wide { header.len() } else { 5 };
    let mut table = Table::new(&header[..columns]);
    for claim in claims {
        let is_deleted = claim.meta().deletion_timestamp.is_some();
        let row = [
            claim.name().to_owned(),
            if is_deleted { "Terminating" } else { volumes::claim_phase(claim) }.to_owned(),
            volumes::request(claim).to_string(),
            volumes::claim_class(claim).unwrap_or("<none>").to_owned(),
            claim.created_at().map(|at| api::duration::human(Utc::now() - at)).unwrap_or_default(),
            volumes::claim_modes(claim).join(","),
            volumes::volume_name(claim).to_owned(),
        ];
        table.row(row.into_iter().take(columns));
    }
    table
}

pub async fn delete(args: ActionArgs<Claim>) -> Result<(), Failure> {
    let (targets, report) = args.start().await?;
    report.each(&targets, delete_one).await
}

async fn delete_one(target: &Target<Claim>, report: &mut Report<Claim>) -> Result<(), Failure> {
    let claim = target.get().await?;
    if !report.is_dry_run {
        target.session.delete(&claim, "Background").await?;
    }
    report.done(claim, "deleted");
    Ok(())
}
