//! The `--s3-*` flags, and the AWS variables that are their defaults.

use std::path::PathBuf;

use http_client::{CaError, Proxy, Trust};
use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::backup::{Error, credentials};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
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
    pub(super) s3_credentials_file: Option<PathBuf>,
    /// CA certificates to trust for the S3 service, in addition to the system's [default: AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_S3_CA")]
    s3_ca: Option<PathBuf>,
    /// Source of the S3 credentials: access keys, the EC2 metadata service, or AWS_WEB_IDENTITY_TOKEN_FILE with AWS_ROLE_ARN
    #[arg(long, value_name = "SOURCE", env = "RAFTSMAN_S3_AUTH", value_enum, default_value_t)]
    pub(super) s3_auth: Auth,
    /// Whether S3 requests go to HOST/BUCKET (path) or to BUCKET.HOST (virtual)
    #[arg(long, value_name = "STYLE", env = "RAFTSMAN_S3_ADDRESSING", value_enum, default_value_t)]
    s3_addressing: Addressing,
    /// Checksum header of S3 uploads. A bucket with Object Lock needs one
    #[arg(long, value_name = "ALGORITHM", env = "RAFTSMAN_S3_CHECKSUM", value_enum, default_value_t)]
    pub(super) s3_checksum: Checksum,
    /// Server-side encryption that S3 uploads request [default: the bucket's]
    #[arg(long, value_name = "TYPE", env = "RAFTSMAN_S3_SSE", value_parser = ["AES256", "aws:kms", "aws:kms:dsse"])]
    pub(super) s3_sse: Option<String>,
    /// ID, alias or ARN of the KMS key for --s3-sse
    #[arg(long, value_name = "KEY", env = "RAFTSMAN_S3_SSE_KMS_KEY_ID")]
    pub(super) s3_sse_kms_key_id: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, clap::ValueEnum)]
pub(super) enum Auth {
    #[default]
    Keys,
    InstanceRole,
    WebIdentity,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, clap::ValueEnum)]
enum Addressing {
    #[default]
    Path,
    Virtual,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, clap::ValueEnum)]
pub(super) enum Checksum {
    #[default]
    Md5,
    Sha256,
    Off,
}

pub(super) fn parse_endpoint(text: &str, setting: &str) -> Result<Url, Error> {
    let is_usable = |url: &Url| {
        let is_plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
        let is_uri = url.as_str().parse::<http::Uri>().is_ok() && url.fragment().is_none();
        matches!(url.scheme(), "http" | "https") && is_plain && is_uri
    };
    let expected = "expected https://HOST[:PORT] or http://HOST[:PORT], without credentials";
    Url::parse(text).ok().filter(is_usable).ok_or_else(|| Error::Setting(format!("invalid {setting}: {expected}")))
}

pub(super) fn amazon_endpoint(service: &str, region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{country}")
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

impl S3Flags {
    /// `None` for Amazon S3.
    pub fn endpoint(&self) -> Result<Option<Url>, Error> {
        let from_environment = || ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"].into_iter().find_map(variable);
        self.s3_endpoint
            .clone()
            .or_else(from_environment)
            .map(|text| parse_endpoint(&text, "--s3-endpoint"))
            .transpose()
    }

    /// These flags for another process on this machine, which has other variables and another working directory. Access keys
    /// in variables are not passed on.
    pub(crate) fn resolved(&self) -> S3Flags {
        let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
        let uses_file = self.s3_auth == Auth::Keys && variable("AWS_ACCESS_KEY_ID").is_none();
        let usual_file = uses_file.then(|| credentials::default_file(variable)).flatten();
        S3Flags {
            s3_endpoint: self.endpoint().ok().flatten().map(String::from),
            s3_region: self.region().ok(),
            s3_credentials_file: self.s3_credentials_file.clone().or(usual_file).map(absolute),
            s3_ca: self.ca_file().map(absolute),
            ..self.clone()
        }
    }

    /// The same service, with the credentials that `other` selects.
    pub(crate) fn with_credentials_of(&self, other: &S3Flags) -> S3Flags {
        S3Flags { s3_auth: other.s3_auth, s3_credentials_file: other.s3_credentials_file.clone(), ..self.clone() }
    }

    fn ca_file(&self) -> Option<PathBuf> {
        self.s3_ca.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from))
    }

    /// Checks the flags that need no file.
    pub fn check(&self) -> Result<(), Error> {
        let is_kms = self.s3_sse.as_ref().is_some_and(|sse| sse.starts_with("aws:kms"));
        let problem = match &self.s3_sse_kms_key_id {
            Some(_) if !is_kms => "--s3-sse-kms-key-id needs --s3-sse aws:kms or aws:kms:dsse",
            Some(key) if !(1..=2048).contains(&key.len()) || !key.bytes().all(|byte| byte.is_ascii_graphic()) => {
                "invalid --s3-sse-kms-key-id: expected a key's ID, alias or ARN of at most 2048 characters"
            }
            _ if self.s3_auth != Auth::Keys && self.s3_credentials_file.is_some() => {
                "--s3-credentials-file needs --s3-auth keys; remove it to use a role"
            }
            _ => return self.bucket_url("bucket").map(drop),
        };
        Err(Error::Setting(problem.to_owned()))
    }

    /// Without a final slash.
    pub(super) fn bucket_url(&self, bucket: &str) -> Result<String, Error> {
        let amazon = amazon_endpoint("s3", &self.region()?);
        let endpoint = self.endpoint()?.map_or(amazon, String::from);
        let endpoint = endpoint.trim_end_matches('/');
        if self.s3_addressing == Addressing::Path {
            return Ok(format!("{endpoint}/{bucket}"));
        }
        let url = endpoint.replacen("://", &format!("://{bucket}."), 1);
        let invalid =
            "--s3-addressing virtual needs a host name in --s3-endpoint, and a bucket name that is valid in DNS";
        Url::parse(&url).map(|_| url).map_err(|_| Error::Setting(invalid.to_owned()))
    }

    pub(super) fn region(&self) -> Result<String, Error> {
        let from_environment = || ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(variable);
        let region = self.s3_region.clone().or_else(from_environment).unwrap_or_else(|| "us-east-1".to_owned());
        if !is_label(&region) {
            return Err(Error::Setting(format!("invalid --s3-region {region:?}: expected a name such as eu-west-1")));
        }
        Ok(region)
    }

    pub(super) fn http_client(&self, url: &str, proxy: Proxy) -> Result<reqwest::Client, Error> {
        let mut trust = if url.starts_with("https:") { Trust::system() } else { Trust::default() };
        if let Some(path) = self.ca_file() {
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
        let built = http_client::builder(&trust, proxy).build();
        built.map_err(|error| Error::Setting(format!("cannot create the S3 client: {error}")))
    }
}

pub(super) fn is_label(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: S3Flags,
    }

    fn url(args: &str) -> String {
        let flags = Line::parse_from(["raftsman"].into_iter().chain(args.split(' '))).flags;
        flags.check().and(flags.bucket_url("b")).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn the_url_follows_the_region_and_the_addressing_style() {
        assert_eq!(url("--s3-region=eu-west-1"), "https://s3.eu-west-1.amazonaws.com/b");
        assert_eq!(url("--s3-region=cn-north-1 --s3-addressing=virtual"), "https://b.s3.cn-north-1.amazonaws.com.cn");
        assert_eq!(url("--s3-endpoint=http://a.example:1/s3/ --s3-region=cn-beijing"), "http://a.example:1/s3/b");
        assert_eq!(url("--s3-endpoint=http://a.example:1 --s3-addressing=virtual"), "http://b.a.example:1");
    }

    #[test]
    fn contradictory_flags_are_rejected() {
        assert!(url("--s3-endpoint=http://192.0.2.1 --s3-addressing=virtual").contains("needs a host name"));
        assert!(url("--s3-sse=AES256 --s3-sse-kms-key-id=k").contains("needs --s3-sse aws:kms"));
        assert!(url("--s3-sse=aws:kms --s3-sse-kms-key-id=").contains("invalid --s3-sse-kms-key-id"));
        assert!(url("--s3-auth=instance-role --s3-credentials-file=f").contains("needs --s3-auth keys"));
    }
}
