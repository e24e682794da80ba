//! Snapshots in a bucket of S3 or a compatible service. The log archive uses the same settings.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use http_client::{CaError, Proxy, Trust};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use reqwest::Url;
use sha2::{Digest, Sha256};

use super::name::Name;
use super::{Entry, Error, credentials};

/// Larger snapshots are uploaded in parts of this size. S3 allows 10,000 parts.
const PART_BYTES: u64 = 8 << 20;
/// The longest wait for a response or its next bytes. It includes sending one part.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
const RETRIES: usize = 3;
/// An error includes the response's body, which can be a whole web page.
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone, Debug, Default, clap::Args)]
pub struct S3Flags {
    /// URL of an S3-compatible service [default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or Amazon S3]
    #[arg(long, value_name = "URL", env = "RAFTSMAN_S3_ENDPOINT")]
    s3_endpoint: Option<String>,
    /// Region of the S3 bucket [default: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1]
    #[arg(long, value_name = "REGION", env = "RAFTSMAN_S3_REGION")]
    s3_region: Option<String>,
    /// S3 credentials in the format of ~/.aws/credentials [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY,
    /// AWS_SHARED_CREDENTIALS_FILE, or ~/.aws/credentials]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_S3_CREDENTIALS_FILE")]
    s3_credentials_file: Option<PathBuf>,
    /// CA certificates to trust for the S3 service, in addition to the system's [default: AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_S3_CA")]
    s3_ca: Option<PathBuf>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

impl S3Flags {
    /// `None` for Amazon S3.
    pub fn endpoint(&self) -> Result<Option<Url>, Error> {
        let from_environment = || ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"].into_iter().find_map(variable);
        let Some(text) = self.s3_endpoint.clone().or_else(from_environment) else { return Ok(None) };
        let is_usable = |url: &Url| {
            let is_plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
            let is_uri = url.as_str().parse::<http::Uri>().is_ok() && url.fragment().is_none();
            matches!(url.scheme(), "http" | "https") && is_plain && is_uri
        };
        let invalid = "invalid --s3-endpoint: expected https://HOST[:PORT] or http://HOST[:PORT], without credentials";
        Url::parse(&text).ok().filter(is_usable).map(Some).ok_or_else(|| Error::Setting(invalid.to_owned()))
    }

    /// Checks the flags that need no file.
    pub fn check(&self) -> Result<(), Error> {
        self.endpoint().and(self.region()).map(drop)
    }

    fn region(&self) -> Result<String, Error> {
        let from_environment = || ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(variable);
        let region = self.s3_region.clone().or_else(from_environment).unwrap_or_else(|| "us-east-1".to_owned());
        if !is_label(&region) {
            return Err(Error::Setting(format!("invalid --s3-region {region:?}: expected a name such as eu-west-1")));
        }
        Ok(region)
    }

    fn http_client(&self, endpoint: Option<&Url>) -> Result<reqwest::Client, Error> {
        let is_tls = endpoint.is_none_or(|url| url.scheme() == "https");
        let mut trust = if is_tls { Trust::system() } else { Trust::default() };
        if let Some(path) = self.s3_ca.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from)) {
            match trust.add_file(&path) {
                Ok(()) | Err(CaError::Invalid { added: 1.., .. }) => {}
                Err(CaError::Unreadable(error)) => {
                    return Err(Error::Setting(format!("cannot read --s3-ca {}: {error}", path.display())));
                }
                Err(_) => {
                    return Err(Error::Setting(format!("--s3-ca {} contains no PEM certificate", path.display())));
                }
            }
        }
        let proxy = endpoint.map_or(Proxy::FromEnvironment, Proxy::for_url);
        let built = http_client::builder(&trust, proxy).read_timeout(READ_TIMEOUT).build();
        built.map_err(|error| Error::Setting(format!("cannot create the S3 client: {error}")))
    }
}

fn is_label(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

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

    pub fn join(&self, name: Name) -> S3Url {
        S3Url { bucket: self.bucket.clone(), key: self.key.parts().chain([name.to_string().into()]).collect() }
    }

    /// The last segment; `None` for the bucket itself.
    pub fn file_name(&self) -> Option<&str> {
        self.key.filename()
    }

    fn error(&self, verb: &'static str, error: &object_store::Error) -> Error {
        Error::S3 { verb, url: self.to_string(), reason: reason(error) }
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.key.as_ref().is_empty() { "" } else { "/" };
        write!(f, "s3://{}{separator}{}", self.bucket, self.key)
    }
}

/// S3's error code and message if it responded, and otherwise the innermost cause.
pub(crate) fn reason(error: &object_store::Error) -> String {
    let text = error.to_string();
    let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split_once('<').map(|(value, _)| value);
    // The rest of the body is left out, because a signature error repeats the request with its session token.
    let reason = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        _ => {
            let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
            causes.last().map_or_else(String::new, ToString::to_string)
        }
    };
    reason.chars().map(|char| if char.is_control() { ' ' } else { char }).take(REASON_CHARS_MAX).collect()
}

#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

/// A client for one bucket.
pub struct Bucket(AmazonS3);

impl Bucket {
    /// Reads the credentials, so each use sees the current ones. Makes no request.
    pub fn open(url: &S3Url, flags: &S3Flags) -> Result<Bucket, Error> {
        let endpoint = flags.endpoint()?;
        let credentials = credentials::load(flags.s3_credentials_file.as_deref(), variable)?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&url.bucket)
            .with_region(flags.region()?)
            .with_access_key_id(credentials.key_id)
            .with_secret_access_key(credentials.secret)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() })
            .with_http_connector(Connector(flags.http_client(endpoint.as_ref())?));
        if let Some(token) = credentials.token {
            builder = builder.with_token(token);
        }
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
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

    pub(crate) async fn delete(&self, url: &S3Url) -> Result<(), Error> {
        match self.0.delete(&url.key).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(url.error("delete", &error)),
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
    pub(crate) async fn upload(&self, file: &File, bytes: u64, url: &S3Url) -> Result<(), Error> {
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
            self.delete(url).await?;
            let reason = "the stored object differed from what was sent, and has been deleted".to_owned();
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
