//! Snapshots in a bucket of S3 or a compatible service. The log archive uses the same settings.

mod flags;
mod role;
mod service;
mod transfer;

use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connection_error::{Cause, Defect};
use futures::TryStreamExt;
use http_client::Proxy;
use object_store::aws::{self, AmazonS3, AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpClient;
use object_store::path::{Path as Key, PathPart};
use object_store::prefix::PrefixStore;
use object_store::{
    Attribute, Attributes, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig, StaticCredentialProvider,
};
use sha2::{Digest, Sha256};

pub use self::flags::S3Flags;
use self::flags::{Auth, Checksum, is_label, variable};
use self::service::Service;
use self::transfer::Connector;
use super::name::Name;
use super::{Entry, Error, credentials};

/// Larger snapshots are uploaded in parts of this size. S3 allows 10,000 parts.
const PART_BYTES: u64 = 8 << 20;
const RETRIES: usize = 3;
/// Words in a service's error, in lower case, and what to do about it. Services share no error codes for these.
const HINTS: [(&str, &str); 4] = [
    ("content-md5", "try another --s3-checksum"),
    ("x-amz-checksum", "try another --s3-checksum"),
    ("virtual host", "try --s3-addressing virtual"),
    ("pathstyle", "try --s3-addressing virtual"),
];

/// An object or a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Url {
    bucket: String,
    key: Key,
}

impl S3Url {
    /// Parses what follows `s3://`.
    pub fn parse(text: &str) -> Result<S3Url, Error> {
        let (bucket, key) = text.split_once('/').unwrap_or((text, ""));
        let invalid = |why: &str| Error::Setting(format!("invalid S3 URL: {why}; expected s3://BUCKET/PREFIX"));
        if !is_label(bucket) {
            return Err(invalid("a bucket name has only letters, digits, dots and hyphens"));
        }
        let key = Key::parse(key).map_err(|_| invalid("the prefix has an empty, relative or unprintable segment"))?;
        Ok(S3Url { bucket: bucket.to_owned(), key })
    }

    pub fn join(&self, name: impl fmt::Display) -> S3Url {
        let name = name.to_string();
        // A name from a URL is taken as it is, as `parse` does.
        let last = PathPart::parse(&name).unwrap_or_else(|_| name.as_str().into());
        S3Url { bucket: self.bucket.clone(), key: self.key.parts().chain([last]).collect() }
    }

    /// Without its last segment.
    pub fn parent(&self) -> S3Url {
        let kept = self.key.parts().count().saturating_sub(1);
        S3Url { bucket: self.bucket.clone(), key: self.key.parts().take(kept).collect() }
    }

    /// The last segment; `None` for the bucket itself.
    pub fn file_name(&self) -> Option<&str> {
        self.key.filename()
    }

    fn error(&self, verb: &'static str, error: &object_store::Error) -> Error {
        let is_denied = matches!(error, object_store::Error::PermissionDenied { .. });
        let hint = match verb {
            "upload" if is_denied => {
                "; check the permissions, and set --s3-sse if the bucket policy requires encryption"
            }
            "delete" if is_denied => {
                "; allow s3:DeleteObject, or raise --snapshot-retention to outlast the bucket's lock"
            }
            _ => "",
        };
        Error::S3 { verb, url: self.to_string(), reason: reason(error) + hint }
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.key.as_ref().is_empty() { "" } else { "/" };
        write!(f, "s3://{}{separator}{}", self.bucket, self.key)
    }
}

/// The cause of an error, without credentials, and what to do about it.
pub(crate) fn reason(error: &object_store::Error) -> String {
    let cause = transfer::cause(error);
    let hint = match Cause::of(error) {
        Cause::ServerCertificate(Defect::WrongName) => {
            Some("the certificate needs the endpoint's host as a subjectAltName")
        }
        Cause::ServerCertificate(Defect::UnknownIssuer) => {
            Some("pass the certificate of the service or its CA with --s3-ca")
        }
        Cause::ServerCertificate(Defect::IsCa) => Some("pass the certificate of the service with --s3-ca"),
        _ => HINTS.iter().find(|(words, _)| cause.to_lowercase().contains(words)).map(|(_, hint)| *hint),
    };
    match hint {
        Some(hint) => format!("{cause}; {hint}"),
        None => cause,
    }
}

fn credential_provider(flags: &S3Flags) -> Result<AwsCredentialProvider, Error> {
    match flags.s3_auth {
        Auth::InstanceRole => role::of_instance(flags),
        Auth::WebIdentity => role::of_web_identity(flags),
        Auth::Keys => {
            let keys = credentials::load(flags.s3_credentials_file.as_deref(), variable)?;
            let keys = AwsCredential { key_id: keys.key_id, secret_key: keys.secret, token: keys.token };
            Ok(Arc::new(StaticCredentialProvider::new(keys)))
        }
    }
}

/// A client for one bucket.
pub struct Bucket(AmazonS3);

impl Bucket {
    /// Reads the credentials, so each use sees the current ones. Makes no request.
    pub fn open(url: &S3Url, flags: &S3Flags) -> Result<Bucket, Error> {
        Bucket::open_with_timeout(url, flags, transfer::STALL_MAX)
    }

    /// A request fails after `stall` without progress, and is not retried later than that.
    pub(crate) fn open_with_timeout(url: &S3Url, flags: &S3Flags, stall: Duration) -> Result<Bucket, Error> {
        flags.check()?;
        let endpoint = flags.bucket_url(&url.bucket)?;
        let service = Service {
            credentials: credential_provider(flags)?,
            client: flags.http_client(&endpoint, Proxy::FromEnvironment)?,
            region: flags.region()?,
            sends_md5: flags.s3_checksum == Checksum::Md5,
            stall,
        };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&url.bucket)
            // This only means that the endpoint includes the bucket.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(endpoint)
            // `Service` signs. Without credentials, the builder would default to the metadata service.
            .with_skip_signature(true)
            .with_credentials(service.credentials.clone())
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: RETRIES, retry_timeout: stall, ..RetryConfig::default() })
            .with_http_connector(Connector(HttpClient::new(service)));
        if flags.s3_checksum == Checksum::Sha256 {
            builder = builder.with_checksum_algorithm(aws::Checksum::SHA256);
        }
        for (name, value) in [("server_side_encryption", &flags.s3_sse), ("sse_kms_key_id", &flags.s3_sse_kms_key_id)] {
            if let Some(value) = value {
                builder = builder.with_config(name.parse().expect("object_store has this setting"), value);
            }
        }
        builder.build().map(Bucket).map_err(|error| url.error("open", &error))
    }

    /// The objects below `prefix`, as a store of their own.
    pub(crate) fn below(self, prefix: &S3Url) -> Arc<dyn ObjectStore> {
        Arc::new(PrefixStore::new(self.0, prefix.key.clone()))
    }

    pub async fn list(&self, prefix: &S3Url) -> Result<Vec<Entry>, Error> {
        let listed = self.0.list_with_delimiter(Some(&prefix.key)).await;
        let objects = listed.map_err(|error| prefix.error("list", &error))?.objects.into_iter();
        let entry = |object: object_store::ObjectMeta| {
            Some(Entry { name: Name::parse(object.location.filename()?)?, bytes: object.size })
        };
        Ok(objects.filter_map(entry).collect())
    }

    /// Stores a JSON document at `path` below `prefix`.
    pub async fn put_json(&self, prefix: &S3Url, path: &str, json: String) -> Result<(), Error> {
        let key: Key = prefix.key.parts().chain(path.split('/').map(Into::into)).collect();
        let attributes = Attributes::from_iter([(Attribute::ContentType, "application/json")]);
        let stored = self.0.put_opts(&key, json.into(), attributes.into()).await;
        stored.map(drop).map_err(|error| prefix.error("upload", &error))
    }

    pub(crate) async fn delete(&self, url: &S3Url) -> Result<(), Error> {
        match self.0.delete(&url.key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(url.error("delete", &error)),
        }
    }

    /// Without the permission to list, S3 denies the request for an absent object. That is an error here.
    pub async fn exists(&self, url: &S3Url) -> Result<bool, Error> {
        match self.0.get(&url.key).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(url.error("read", &error)),
        }
    }

    /// Passes the object to `sink` in chunks.
    pub async fn download(&self, url: &S3Url, mut sink: impl FnMut(&[u8]) -> Result<(), Error>) -> Result<(), Error> {
        let failed = |error| match error {
            object_store::Error::NotFound { .. } => Error::NoSuchObject { url: url.to_string() },
            error => url.error("download", &error),
        };
        let mut chunks = self.0.get(&url.key).await.map_err(failed)?.into_stream();
        while let Some(chunk) = chunks.try_next().await.map_err(failed)? {
            sink(&chunk)?;
        }
        Ok(())
    }

    /// Uploads `file`, and reads it back. S3 shows an object only when it is complete.
    pub async fn upload(&self, file: &File, bytes: u64, url: &S3Url) -> Result<(), Error> {
        let failed = |error| url.error("upload", &error);
        let mut sent = Sha256::new();
        if bytes <= PART_BYTES {
            self.0.put(&url.key, read_part(file, 0, bytes, &mut sent)?.into()).await.map_err(failed)?;
        } else {
            let mut upload = self.0.put_multipart(&url.key).await.map_err(failed)?;
            let uploaded = async {
                for offset in (0..bytes).step_by(PART_BYTES as usize) {
                    upload.put_part(read_part(file, offset, bytes, &mut sent)?.into()).await.map_err(failed)?;
                }
                upload.complete().await.map_err(failed)
            };
            if let Err(error) = uploaded.await {
                if let Err(left) = upload.abort().await {
                    tracing::warn!("{}", url.error("abort the upload of", &left));
                }
                return Err(error);
            }
        }
        let mut stored = Sha256::new();
        self.download(url, |chunk| {
            stored.update(chunk);
            Ok(())
        })
        .await?;
        if stored.finalize() != sent.finalize() {
            let outcome = match self.0.delete(&url.key).await {
                Ok(()) => "has been deleted".to_owned(),
                Err(error) => format!("cannot be deleted: {}", reason(&error)),
            };
            let reason = format!("the stored object differed from what was sent, and {outcome}");
            return Err(Error::S3 { verb: "upload", url: url.to_string(), reason });
        }
        Ok(())
    }
}

fn read_part(file: &File, offset: u64, bytes: u64, hash: &mut Sha256) -> Result<Vec<u8>, Error> {
    let mut part = vec![0; (bytes - offset).min(PART_BYTES) as usize];
    file.read_exact_at(&mut part, offset).map_err(Error::file("read", Path::new("the temporary snapshot")))?;
    hash.update(&part);
    Ok(part)
}
