//! `raftsman certificate list`

use chrono::{TimeDelta, Utc};
use clap::Args;
use cli::print::{self, Format, Output, Table};
use data_dir::inventory::{self, AUTHORITIES};
use data_dir::managed;
use data_dir::member::{Host, MemberFiles};
use exit_code::Failure;
use proto::raftsman_v1::{CertificateListResponse, CertificateStatus};
use serde_json::{Value, json};

use super::{Target, timestamp};

#[derive(Debug, Args)]
pub struct ListArgs {
    /// List only the certificates in this server directory, without contacting a server
    #[arg(long, value_name = "DIR", conflicts_with = "data_dir")]
    pki_dir: Option<std::path::PathBuf>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    target: Target,
}

pub async fn run(args: ListArgs) -> Result<(), Failure> {
    let list = match &args.pki_dir {
        Some(directory) => local(&MemberFiles::at(directory))?,
        None => args.target.connection().open()?.client.list_certificates().await?,
    };
    match args.output.output {
        format @ (Format::Json | Format::Yaml) => print::value(&document(&list), format),
        Format::Name => {
            list.certificates.iter().for_each(|certificate| println!("{}/{}", certificate.owner, certificate.name));
            Ok(())
        }
        _ => {
            print!("{}", table(&list).render());
            notes(&list).iter().for_each(|note| eprintln!("{note}"));
            Ok(())
        }
    }
}

fn local(files: &MemberFiles) -> Result<CertificateListResponse, Failure> {
    let (server, managed) = (Host::of_certificates(files, "")?.name, managed::is_managed(files));
    let status = |(name, info): (&str, pki::Info)| {
        let is_authority = AUTHORITIES.contains(&name);
        CertificateStatus {
            kind: if is_authority { "CA" } else { "Server" }.to_owned(),
            not_after: info.not_after.timestamp(),
            expiring: info.is_expiring(Utc::now()),
            owner: if is_authority { info.common_name } else { server.clone() },
            name: name.to_owned(),
            issuer: info.issuer,
            renews: managed && !is_authority,
        }
    };
    let certificates = inventory::member(files).into_iter().map(status).collect();
    Ok(CertificateListResponse { managed, certificates, ..CertificateListResponse::default() })
}

fn state(certificate: &CertificateStatus) -> &'static str {
    if certificate.not_after <= Utc::now().timestamp() {
        "Expired"
    } else if certificate.expiring {
        "Expiring"
    } else {
        "Valid"
    }
}

fn table(list: &CertificateListResponse) -> Table {
    let mut table =
        Table::new(&["KIND", "OWNER", "CERTIFICATE", "STATUS", "EXPIRES", "REMAINING", "RENEWAL", "ISSUER"]);
    for certificate in &list.certificates {
        let remaining = TimeDelta::seconds((certificate.not_after - Utc::now().timestamp()).max(0));
        table.row([
            certificate.kind.clone(),
            certificate.owner.clone(),
            certificate.name.clone(),
            state(certificate).to_owned(),
            timestamp(certificate.not_after),
            api::duration::human(remaining),
            if certificate.renews { "automatic" } else { "manual" }.to_owned(),
            certificate.issuer.clone(),
        ]);
    }
    table
}

fn notes(list: &CertificateListResponse) -> Vec<String> {
    let mut notes = Vec::new();
    if list.certificates.iter().any(|certificate| certificate.kind != "CA" && !certificate.renews) {
        notes.push("Some certificates do not renew themselves; `raftsman pki adopt` changes that.".to_owned());
    }
    if !list.names.is_empty() {
        notes.push(format!("Extra names in the API certificates: {}", list.names.join(", ")));
    }
    if let Some(rotation) = &list.rotation {
        notes.push(format!("A CA rotation is in phase {} since {}.", rotation.phase, timestamp(rotation.since)));
        notes.extend(rotation.waiting_for.iter().map(|what| format!("It is waiting for {what}")));
    }
    if list.readmit_until != 0 {
        notes
            .push(format!("Nodes with an expired certificate are readmitted until {}.", timestamp(list.readmit_until)));
    }
    notes
}

fn document(list: &CertificateListResponse) -> Value {
    let time = |seconds: i64| (seconds != 0).then(|| timestamp(seconds));
    let certificate = |certificate: &CertificateStatus| {
        json!({
            "kind": certificate.kind,
            "owner": certificate.owner,
            "name": certificate.name,
            "issuer": certificate.issuer,
            "notAfter": timestamp(certificate.not_after),
            "status": state(certificate),
            "renews": certificate.renews,
        })
    };
    let rotation = list.rotation.as_ref().map(|rotation| {
        json!({
            "phase": rotation.phase,
            "since": timestamp(rotation.since),
            "retireAt": time(rotation.retire_at),
            "waitingFor": rotation.waiting_for,
        })
    });
    json!({
        "managed": list.managed,
        "lifetimeSeconds": (list.lifetime_seconds != 0).then_some(list.lifetime_seconds),
        "names": list.names,
        "rotation": rotation,
        "readmitUntil": time(list.readmit_until),
        "pendingServers": list.pending_servers,
        "pendingNodes": list.pending_nodes,
        "certificates": list.certificates.iter().map(certificate).collect::<Vec<_>>(),
    })
}
