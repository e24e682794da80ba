//! The calls of `PodFileService`.

use http::uri::PathAndQuery;
use proto::raftsman_v1::{ListPodDirectoriesRequest, PodDirectories, PodDirectoryChunk, ReadPodDirectoryRequest};

use crate::client::{Client, Stream};
use crate::error::Error;

/// A Pod's directory as a tar archive.
pub struct DirectoryStream(Stream<PodDirectoryChunk>);

impl Client {
    /// The directories that nodes have of a Job's running Pods, and of those whose files could not be collected.
    pub async fn list_pod_directories(&self, request: ListPodDirectoriesRequest) -> Result<PodDirectories, Error> {
        self.read(PathAndQuery::from_static("/raftsman.v1.PodFileService/List"), request).await
    }

    /// Opens one of those directories.
    pub async fn read_pod_directory(&self, request: ReadPodDirectoryRequest) -> Result<DirectoryStream, Error> {
        self.stream(PathAndQuery::from_static("/raftsman.v1.PodFileService/Read"), request).await.map(DirectoryStream)
    }
}

impl DirectoryStream {
    /// The next chunk; `None` once the archive is complete.
    pub async fn next(&mut self) -> Result<Option<PodDirectoryChunk>, Error> {
        self.0.next().await
    }
}
