//! The Status with which a request fails.

use proto::meta_v1::Status;

pub fn bad_request(message: String) -> Status {
    failure(400, "BadRequest", message)
}

pub fn internal(message: String) -> Status {
    failure(500, "InternalError", message)
}

pub fn failure(code: i32, reason: &str, message: String) -> Status {
    Status { status: "Failure".to_owned(), code, reason: reason.to_owned(), message, ..Status::default() }
}
