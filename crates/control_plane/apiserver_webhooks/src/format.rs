//! The body of a request: plain JSON, or a Slack message. Pure.

use serde_json::{Value, json};

use crate::webhook_event::{Details, Event, EventType, Format, Settings};

/// Bytes of one text in a Slack message. Escaping makes it at most five times as long, and a section holds 3,000 characters.
const SLACK_TEXT_MAX: usize = 580;

pub(super) fn body(event: &Event, settings: &Settings) -> Vec<u8> {
    let mut event = event.clone();
    event.data.url = link(&event.data, &settings.console_url);
    let body = match settings.format {
        Format::Json => serde_json::to_vec(&event),
        Format::Slack => serde_json::to_vec(&slack(&event)),
    };
    body.expect("all keys are strings")
}

/// Names and UIDs have been validated, and need no escaping.
fn link(data: &Details, base: &str) -> String {
    let Details { namespace, job, job_uid, cron_job, .. } = data;
    if base.is_empty() {
        String::new()
    } else if !job.is_empty() {
        format!("{base}/ui/jobs/{namespace}/{job}?uid={job_uid}")
    } else if !cron_job.is_empty() {
        format!("{base}/ui/cronjobs/{namespace}/{cron_job}")
    } else {
        format!("{base}/ui/")
    }
}

fn title(event: &Event) -> String {
    let Details { namespace, job, cron_job, .. } = &event.data;
    // Events that release 0.3 has stored have only the time in UTC.
    let time = event.data.scheduled_local_time.as_ref().or(event.data.scheduled_time.as_ref());
    let subject = match (cron_job.as_str(), job.as_str(), time) {
        ("", job, _) => format!("Job {namespace}/{job}"),
        (cron_job, "", Some(time)) => format!("CronJob {namespace}/{cron_job} (for {time})"),
        (cron_job, job, Some(time)) => format!("CronJob {namespace}/{cron_job} (Job {job}, for {time})"),
        (cron_job, "", None) => format!("CronJob {namespace}/{cron_job}"),
        (cron_job, job, None) => format!("CronJob {namespace}/{cron_job} (Job {job})"),
    };
    match event.r#type {
        EventType::Failed if event.data.root_cause.is_some() => format!("{subject} is blocked"),
        EventType::Failed => format!("{subject} failed"),
        EventType::Recovered => format!("{subject} recovered"),
        EventType::Late => format!("{subject} is late"),
        EventType::Missed => format!("{subject} missed its schedule"),
        EventType::Stuck if event.data.reason == api::files::STORING => format!("{subject} cannot store its files"),
        EventType::Stuck => format!("{subject} cannot start"),
        EventType::Succeeded => format!("{subject} succeeded"),
        EventType::Test => "Raftsman webhook test".to_owned(),
    }
}

/// Such as `Blocks 25 Jobs: a, b, ... Later steps: load.`
fn blocked(data: &Details) -> String {
    let jobs = data.blocked_count.map(|count| {
        let (noun, more) =
            (if count == 1 { "Job" } else { "Jobs" }, if count > data.blocked_jobs.len() { ", .." } else { "" });
        format!("Blocks {count} {noun}: {}{more}.", data.blocked_jobs.join(", "))
    });
    let cron_jobs = Some(data.blocked_cron_jobs.join(", ")).filter(|names| !names.is_empty());
    jobs.into_iter().chain(cron_jobs.map(|names| format!("Later steps: {names}."))).collect::<Vec<_>>().join(" ")
}

/// Text that users control appears only in `plain_text` objects and in the notification text, for which markup is turned off.
fn slack(event: &Event) -> Value {
    let plain = |text: &str| json!({"type": "plain_text", "text": text, "emoji": false});
    let data = &event.data;
    let (title, message) = (escape(&title(event)), escape(&data.message));
    let texts = [title.clone(), message.clone(), escape(&blocked(data)), escape(&data.next_step)];
    let texts = texts.iter().filter(|text| !text.is_empty());
    let mut blocks: Vec<Value> = texts.map(|text| json!({"type": "section", "text": plain(text)})).collect();
    let mut context = Vec::new();
    if !data.url.is_empty() {
        let link = format!("<{}|Open in the console>", data.url);
        context.push(json!({"type": "mrkdwn", "text": link, "verbatim": true}));
    }
    context.extend([&data.command, &event.id].into_iter().filter(|text| !text.is_empty()).map(|it| plain(&escape(it))));
    blocks.push(json!({"type": "context", "elements": context}));
    json!({
        "text": format!("{title}: {message}"),
        "mrkdwn": false,
        "parse": "none",
        "unfurl_links": false,
        "unfurl_media": false,
        "blocks": blocks,
    })
}

/// Escapes Slack's control characters. A zero-width space breaks up `@name` and `scheme://`, which Slack and services that
/// accept its format may link without any markup.
fn escape(text: &str) -> String {
    let text = api::text::line(text, SLACK_TEXT_MAX);
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('@', "@\u{200b}").replace("://", ":\u{200b}//")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhook_event::fixtures::{at, finished};

    fn rendered(message: &str, format: Format) -> Value {
        let job = finished("etl", "Failed", "", 1);
        let data = Details { message: message.into(), next_step: message.into(), ..Details::of_job(&job, None, at(1)) };
        let settings = Settings { format, console_url: "https://batch.example.com".into(), ..Settings::default() };
        serde_json::from_slice(&body(&Event::new(EventType::Failed, &["etl"], at(1), data), &settings)).unwrap()
    }

    #[test]
    fn json_links_to_the_attempt() {
        let payload = rendered("exit 1", Format::Json);
        assert_eq!((&payload["type"], &payload["data"]["message"]), (&json!("failed"), &json!("exit 1")));
        assert_eq!(payload["data"]["url"], "https://batch.example.com/ui/jobs/team/etl?uid=uid-etl");
    }

    #[test]
    fn user_text_is_never_a_mention_a_link_or_markup_in_slack() {
        let payload = rendered("<!channel> @here <https://example.org|click> *bold* \u{1b}[2J\u{202e}", Format::Slack);
        let text = payload.to_string();
        for forbidden in ["<!channel", "@here", "https://example.org", "\\u001b", "\u{202e}"] {
            assert!(!text.contains(forbidden), "{forbidden} in {text}");
        }
        assert_eq!(payload["mrkdwn"], false);
        assert_eq!(text.matches(r#""type":"mrkdwn""#).count(), 1, "only the link to the console is markup");
        assert_eq!(payload["blocks"][1]["text"]["type"], "plain_text");
    }

    #[test]
    fn a_long_message_fits_slacks_limits() {
        let payload = rendered(&"&".repeat(100_000), Format::Slack);
        let length = |text: &Value| text.as_str().unwrap().chars().count();
        assert!((0..3).all(|index| length(&payload["blocks"][index]["text"]["text"]) <= 3_000));
        assert!(length(&payload["text"]) <= 4_000);
    }
}
