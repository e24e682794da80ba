//! The tasks of a Job.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{GetTaskPaceRequest, ListTasksRequest, ListTasksResponse, TaskPace};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// A page of the tasks of a Job, which may have been deleted.
    pub async fn list_tasks(&self, request: ListTasksRequest) -> Result<ListTasksResponse, Error> {
        self.call(PathAndQuery::from_static("/raftsman.v1.TaskService/List"), request).await
    }

    /// The time left and the stragglers of the Job with this UID. An empty `uid` means the existing Job of this name.
    pub async fn task_pace(&self, namespace: &str, name: &str, uid: &str) -> Result<TaskPace, Error> {
        let request = GetTaskPaceRequest { namespace: namespace.to_owned(), job: name.to_owned(), uid: uid.to_owned() };
        self.call(PathAndQuery::from_static("/raftsman.v1.TaskService/GetPace"), request).await
    }
}
