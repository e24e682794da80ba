//! The revisions of scheduled snapshots. They order the snapshots of a cluster, whatever the clock that named them.

use futures::{StreamExt, stream};

use super::location::Location;
use super::name::Name;
use super::s3::{Bucket, S3Flags, S3Url};
use super::{Error, directory};

const READS_AT_ONCE: usize = 8;
/// A download ends here at the latest. That is the header of a store with about 15,000 files.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// The revision of each snapshot, in the order of `names`.
pub async fn read(location: &Location, names: Vec<Name>, s3: &S3Flags) -> Result<Vec<Result<i64, Error>>, Error> {
    let names = stream::iter(names);
    Ok(match location {
        Location::Path(path) => {
            let read = |name: Name| async move { directory::revision(&path.join(name.to_string())).await };
            names.then(read).collect().await
        }
        Location::S3(url) => {
            let bucket = Bucket::open(url, s3)?;
            names.map(|name| of_object(&bucket, url.join(name))).buffered(READS_AT_ONCE).collect().await
        }
    })
}

async fn of_object(bucket: &Bucket, url: S3Url) -> Result<i64, Error> {
    let invalid = || Error::S3 { verb: "read", url: url.to_string(), reason: "it has no valid header".to_owned() };
    let (mut header, mut revision) = (Vec::new(), None);
    let download = bucket.download(&url, |chunk| {
        header.extend_from_slice(chunk);
        revision = store::backup::revision(&header[..]).ok();
        // An error ends the download.
        if revision.is_some() || header.len() > HEADER_BYTES_MAX { Err(invalid()) } else { Ok(()) }
    });
    let error = download.await.err();
    revision.ok_or_else(|| error.unwrap_or_else(invalid))
}
