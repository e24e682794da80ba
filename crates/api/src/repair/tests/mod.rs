mod reruns;
mod tasks_and_rows;

use std::collections::{BTreeMap, HashMap};

use proto::batch_v1::Job;
use proto::raftsman_v1::{BackfillRequest, TableCorrection};
use serde_json::{Value, json};

use super::code::{Fix, Source};
use super::model::{Model, decode, request, run_name};
use super::{Draft, Facts, accept, review, rows, tasks};
use crate::cron_backfill::rerun::Plan;
use crate::cron_backfill::{Action, progress, resume};
use crate::dependency::{COMPLETE, FAILED};
use crate::indexes::Indexes;
use crate::meta::Object;
use crate::parameters::Row;
use crate::retry::{self, Scope};
use crate::verdict::Verdict;
