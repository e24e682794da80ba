//! Errors as etcd's clients know them: they tell errors apart by the text, so it is etcd's to the letter.

use proto::etcd;
use tonic::{Code, Status};

use crate::machine::{Failure, Refused};
use crate::raft::Unanswered;

/// Status of a failure of the machine.
pub fn failure(failure: Failure) -> Status {
    let code = match failure {
        Failure::EmptyKey
        | Failure::ValueProvided
        | Failure::LeaseProvided
        | Failure::KeyNotFound
        | Failure::TooManyOps
        | Failure::DuplicateKey
        | Failure::InvalidSort => Code::InvalidArgument,
        Failure::Compacted | Failure::FutureRevision | Failure::LeaseTtlTooLarge => Code::OutOfRange,
        Failure::LeaseNotFound => Code::NotFound,
        Failure::LeaseExists | Failure::NotEnabled | Failure::OtherDirectory | Failure::OlderDirectory => {
            Code::FailedPrecondition
        }
        Failure::NoSpace => Code::ResourceExhausted,
        Failure::Corrupt | Failure::RecordMissing => Code::DataLoss,
    };
    Status::new(code, failure.to_string())
}

/// Status of a refused read.
pub fn refused(refused: Refused) -> Status {
    match refused {
        Refused::Failure(refusal) => failure(refusal),
        Refused::Disk(error) => Status::data_loss(format!("raftsman: {error}")),
    }
}

/// Status of a proposal or a linearizable read without an answer.
pub fn unanswered(error: Unanswered) -> Status {
    let code = match error {
        Unanswered::Refused(refusal) => return failure(refusal),
        Unanswered::TooManyRequests => Code::ResourceExhausted,
        Unanswered::NoLeader | Unanswered::Unknown | Unanswered::TimedOut | Unanswered::Stopped => Code::Unavailable,
    };
    Status::new(code, format!("{}{error}", etcd::PREFIX))
}

/// Status of a call of the leader that went wrong: its own words, or that there is none to be reached.
pub fn of_leader(status: Status) -> Status {
    match etcd::Error::of(&status) {
        Some(_) => status,
        None => {
            tracing::debug!("cannot reach the leader: {}", status.message());
            no_leader()
        }
    }
}

/// Nobody leads.
pub fn no_leader() -> Status {
    unanswered(Unanswered::NoLeader)
}

/// The member is going down.
pub fn stopped() -> Status {
    unanswered(Unanswered::Stopped)
}

/// More is asked of this member at a time than it takes.
pub fn too_many_requests() -> Status {
    unanswered(Unanswered::TooManyRequests)
}

/// The machine answered another kind of command: a fault of ours.
pub fn mismatch() -> Status {
    Status::internal("raftsman: the state machine returned a response to a different request")
}
