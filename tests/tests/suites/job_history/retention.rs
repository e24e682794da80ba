//! Records on etcd.

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use tests::cluster::Daemon;
use tests::job_history::{create_and_delete, history, idle_job, idle_jobs, metric, wait_for_keys};
use tests::members::{Members, Program, Setup};
use tests::store_client::block_on;

#[test]
fn on_etcd_records_fit_its_limits_and_do_not_block_deletions_under_an_alarm() {
    let etcd = Members::start_with(Setup { count: 1, ..Setup::of(Program::Etcd) });
    let (pki, api) = (etcd.pki().join(etcd.name(0)).display().to_string(), format!("{}:6443", etcd.host(0)));
    let args = ["apiserver", "--pki-dir", &pki, "--listen-api", &api, "--store-endpoints", &etcd.client_url(0)];
    let _server = Daemon::start(etcd.folder(), "apiserver", &args);
    let client = etcd.admin(0, "default");
    create_and_delete(&client, &idle_jobs("together", 99), 99);
    create_and_delete(&client, &idle_jobs("apart", 100), 1);
    assert_eq!(history(&client, &["--limit", "0"]).len(), 199);
    wait_for_keys(&etcd, 200);

    client.create(&idle_job("last"));
    block_on(async {
        let store = etcd.store(0);
        let member_id = store.status().await.unwrap().header.unwrap().member_id;
        let alarm = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm: AlarmType::Nospace.into() };
        store.maintenance().alarm(alarm).await.unwrap();
    });
    client.delete("job", "last");
    assert_eq!(metric(&client, "raftsman_history_dropped_total", "alarm"), 1.0);
    assert_eq!(history(&client, &["--limit", "0"]).len(), 199);
}
