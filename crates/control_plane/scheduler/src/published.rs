//! A separate scheduler process publishes its settings, because the controllers' process schedules while queues exist.

use std::time::Duration;

use api::proto::core_v1::ConfigMap;
use api::proto::meta_v1::ObjectMeta;
use chrono::TimeDelta;
use client::{Client, Error};
use tokio::sync::watch;

use crate::settings::{Settings, Strategy};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "scheduler-settings";
const KEYS: [&str; 3] = ["scoring-strategy", "reserve-after", "reservation-timeout"];
const INTERVAL: Duration = Duration::from_secs(3);

/// Writes the settings, and writes them again if they are deleted. Of several schedulers, the last to start decides.
pub async fn publish(client: Client, settings: Settings) {
    let text = |time: TimeDelta| pacing::duration::format(time.to_std().unwrap_or_default());
    let reserve_after = settings.reserve_after.map_or("never".to_owned(), text);
    let values = [format!("{:?}", settings.strategy), reserve_after, text(settings.reservation_timeout)];
    let metadata = Some(ObjectMeta { namespace: NAMESPACE.into(), name: NAME.into(), ..Default::default() });
    let new =
        ConfigMap { metadata, data: KEYS.map(str::to_owned).into_iter().zip(values).collect(), ..Default::default() };
    let mut is_written = false;
    loop {
        let result = match client.get::<ConfigMap>(NAMESPACE, NAME).await {
            Ok(old) if !is_written => client.update(ConfigMap { data: new.data.clone(), ..old }).await,
            Err(error) if error.is_not_found() => client.create(new.clone()).await,
            other => other,
        };
        is_written |=
            result.inspect_err(|error| tracing::warn!(%error, "cannot publish the scheduler's settings")).is_ok();
        tokio::time::sleep(INTERVAL * if is_written { 20 } else { 1 }).await;
    }
}

/// The published settings, once they have been read. They stay current while the receiver exists.
pub async fn follow(client: Client) -> watch::Receiver<Settings> {
    let (sender, mut settings) = watch::channel(Settings::default());
    tokio::spawn(async move {
        while !sender.is_closed() {
            match read(&client).await {
                Ok(settings) => drop(sender.send_replace(settings)),
                Err(error) => tracing::warn!(%error, "cannot read the scheduler's settings"),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    });
    settings.changed().await.unwrap_or_default();
    settings
}

async fn read(client: &Client) -> Result<Settings, Error> {
    let data = match client.get::<ConfigMap>(NAMESPACE, NAME).await {
        Err(error) if error.is_not_found() => return Ok(Settings::default()),
        other => other?.data,
    };
    let [strategy, reserve_after, timeout] = KEYS.map(|key| data.get(key).map_or("", String::as_str));
    let (time, default) = (|text| TimeDelta::from_std(pacing::duration::parse(text).ok()?).ok(), Settings::default());
    Ok(Settings {
        strategy: if strategy == "MostAllocated" { Strategy::MostAllocated } else { default.strategy },
        reserve_after: time(reserve_after).or(default.reserve_after).filter(|_| reserve_after != "never"),
        reservation_timeout: time(timeout).unwrap_or(default.reservation_timeout),
    })
}
