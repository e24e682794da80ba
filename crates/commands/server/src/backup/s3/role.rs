//! Temporary credentials of an IAM role, which `object_store` fetches and renews. Only `--s3-auth` leads here.

use std::path::Path;
use std::time::Duration;

use http_client::Proxy;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};

use super::flags::{S3Flags, amazon_endpoint, parse_endpoint, variable};
use super::transfer::{self, Connector, permanent};
use crate::backup::Error;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of STS.
const TOKEN_BYTES_MAX: u64 = 20_000;
const RESPONSE_BYTES_MAX: usize = 32 << 10;

/// Through IMDSv2. A proxy would return the role of its own machine, so none is used.
pub(super) fn of_instance(flags: &S3Flags) -> Result<AwsCredentialProvider, Error> {
    let endpoint = endpoint("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://169.254.169.254".to_owned())?;
    let client = flags.http_client(&endpoint, Proxy::Direct)?;
    provider(AmazonS3Builder::new().with_metadata_endpoint(endpoint.trim_end_matches('/')), client)
}

pub(super) fn of_web_identity(flags: &S3Flags) -> Result<AwsCredentialProvider, Error> {
    let required = |name| variable(name).ok_or_else(|| Error::Setting(format!("--s3-auth web-identity needs {name}")));
    let (role, file) = (required("AWS_ROLE_ARN")?, required("AWS_WEB_IDENTITY_TOKEN_FILE")?);
    // A missing file fails the request instead, because its issuer may start after this server.
    if Path::new(&file).metadata().is_ok_and(|found| !found.is_file() || found.len() > TOKEN_BYTES_MAX) {
        return Err(Error::Setting(format!(
            "invalid AWS_WEB_IDENTITY_TOKEN_FILE {file}: expected a file of at most {TOKEN_BYTES_MAX} bytes"
        )));
    }
    let endpoint = endpoint("AWS_ENDPOINT_URL_STS", amazon_endpoint("sts", &flags.region()?))?;
    let builder = AmazonS3Builder::new()
        .with_config(Setting::RoleArn, role)
        .with_config(Setting::WebIdentityTokenFile, file)
        .with_config(Setting::RoleSessionName, variable("AWS_ROLE_SESSION_NAME").as_deref().unwrap_or("raftsman"))
        .with_config(Setting::StsEndpoint, &endpoint);
    provider(builder, flags.http_client(&endpoint, Proxy::FromEnvironment)?)
}

fn endpoint(name: &str, default: String) -> Result<String, Error> {
    parse_endpoint(&variable(name).unwrap_or(default), name).map(String::from)
}

/// `object_store` creates a provider only as a part of a bucket's client.
fn provider(builder: AmazonS3Builder, client: reqwest::Client) -> Result<AwsCredentialProvider, Error> {
    let built = builder
        .with_bucket_name("unused")
        .with_retry(RetryConfig { max_retries: 2, retry_timeout: TIMEOUT, ..RetryConfig::default() })
        .with_http_connector(Connector(HttpClient::new(Issuer(client))))
        .build();
    Ok(built.map_err(|error| Error::Setting(format!("--s3-auth: {error}")))?.credentials().clone())
}

/// The metadata service or STS.
#[derive(Debug)]
struct Issuer(reqwest::Client);

#[tonic::async_trait]
impl HttpService for Issuer {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_word = ["/api/token", "/security-credentials/"].iter().any(|end| request.uri().path().ends_with(end));
        let (head, body) = transfer::send(&self.0, request, TIMEOUT).await?.into_parts();
        let body = transfer::read(body, RESPONSE_BYTES_MAX).await?.trim_ascii().to_vec();
        // `object_store` puts these two responses into its next request, and panics if that is invalid.
        let is_valid = body.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-/".contains(byte));
        if is_word && head.status.is_success() && !is_valid {
            return Err(permanent("the response is not from an EC2 metadata service"));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
