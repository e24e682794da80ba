//! The flags with which `job retry` and `cron run` change a Job. They mean what they mean for `job run`.

use clap::builder::NonEmptyStringValueParser;
use proto::raftsman_v1::JobChanges;

use super::values;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Changes")]
pub struct ChangesArgs {
    /// Memory to reserve and be limited to, such as 512Mi or 4Gi
    #[arg(long, value_name = "QUANTITY", value_parser = values::memory)]
    memory: Option<String>,
    /// After an OOM kill, run the task again with twice the memory, up to this much
    #[arg(long, value_name = "QUANTITY", value_parser = values::memory)]
    max_memory: Option<String>,
    /// CPUs to reserve and be limited to, such as 2 or 500m
    #[arg(long, visible_alias = "cpus", value_name = "QUANTITY", value_parser = values::cpu)]
    cpu: Option<String>,
    /// Number of GPUs
    #[arg(long, alias = "gpu", value_name = "N", value_parser = values::gpus)]
    gpus: Option<u16>,
    /// The resource that --gpus requests [default: the container's, or nvidia.com/gpu]
    #[arg(long, value_name = "NAME", requires = "gpus")]
    gpu_resource: Option<String>,
    /// The container image
    #[arg(long, value_name = "IMAGE", value_parser = NonEmptyStringValueParser::new())]
    image: Option<String>,
    /// Set an environment variable; NAME alone copies it from your environment. Repeatable
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = values::variable)]
    env: Vec<(String, String)>,
    /// Fail the Job after this long, such as 90s or 1h30m
    #[arg(long, value_name = "DURATION", value_parser = values::seconds)]
    timeout: Option<u32>,
    /// Fail a task whose command has run this long
    #[arg(long, value_name = "DURATION", value_parser = values::seconds_with_unit)]
    task_timeout: Option<u32>,
    /// Fail a task that has printed nothing for this long
    #[arg(long, value_name = "DURATION", value_parser = values::seconds_with_unit)]
    stall_timeout: Option<u32>,
    /// The container to change [default: the one that failed, or else the default container]
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    container: Option<String>,
}

impl ChangesArgs {
    pub fn changes(&self) -> JobChanges {
        JobChanges {
            container: self.container.clone().unwrap_or_default(),
            memory: self.memory.clone().unwrap_or_default(),
            cpu: self.cpu.clone().unwrap_or_default(),
            gpus: self.gpus.map(i32::from),
            gpu_resource: self.gpu_resource.clone().unwrap_or_default(),
            image: self.image.clone().unwrap_or_default(),
            env: self.env.iter().cloned().collect(),
            timeout_seconds: self.timeout.map(i64::from),
            task_timeout_seconds: self.task_timeout.map(i64::from),
            stall_timeout_seconds: self.stall_timeout.map(i64::from),
            max_memory: self.max_memory.clone().unwrap_or_default(),
            ..JobChanges::default()
        }
    }
}
