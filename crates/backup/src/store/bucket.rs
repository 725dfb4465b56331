//! Stores objects in S3. It needs only GET, PUT, DELETE and listings, which each service has.

use super::{
    documents::root_cause,
    objects::{Store, check_object_bytes, check_object_count},
    settings::SettingsReader,
    statuses::CorrectingConnector,
    versions,
};
use crate::error::{Result, refused};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::{
    BackoffConfig, Certificate, ClientOptions, Error, GetOptions, GetResult, ObjectStore as _,
    ObjectStoreExt as _, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, Checksum},
    list::{PaginatedListOptions, PaginatedListStore as _},
    path::Path,
};
use std::{
    cell::{Cell, OnceCell},
    io,
    ops::Range,
    time::Duration,
};
use swarm_backup_job::LifecycleFault;
use swarm_protocol::volumes::VolumeError;
use swarm_types::backups::BackupTarget;
use tokio::runtime::{Builder, Runtime};

/// A pack takes this long at 300 kbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(240);
/// The first request is small, and a person may wait for the error of a wrong endpoint.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// With the pauses between them, the retries outlast an outage of about ten seconds.
const RETRIES_MAX: usize = 8;
const DEFAULT_REGION: &str = "us-east-1";

pub(crate) struct Bucket {
    /// Its uploads carry a checksum, which Amazon demands for a bucket with Object Lock.
    client: AmazonS3,
    /// Set once the service has refused that checksum. The signature still covers the contents.
    client_without_checksums: OnceCell<AmazonS3>,
    builder: AmazonS3Builder,
    settings: SettingsReader,
    runtime: Runtime,
    url: String,
    prefix: String,
    is_first_request: Cell<bool>,
}

impl Bucket {
    pub(crate) fn new(target: &BackupTarget, name: &str, prefix: &str) -> Result<Self> {
        let invalid = |error: Error| {
            refused(format!("the settings for {} are invalid: {}", target.url, root_cause(&error)))
        };

        let is_plain_http = target.endpoint.starts_with("http://");
        let options = ClientOptions::new()
            .with_allow_http(is_plain_http)
            .with_no_system_certificates(is_plain_http)
            .with_timeout(REQUEST_TIMEOUT);
        let roots = Certificate::from_pem_bundle(target.ca_bundle.as_bytes()).map_err(invalid)?;
        let options = roots.into_iter().fold(options, ClientOptions::with_root_certificate);
        let region = if target.region.is_empty() { DEFAULT_REGION } else { &target.region };
        let backoff = BackoffConfig {
            init_backoff: Duration::from_millis(500),
            max_backoff: Duration::from_secs(2),
            base: 3.0,
        };

        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(region)
            .with_client_options(options.clone())
            .with_retry(RetryConfig {
                backoff,
                max_retries: RETRIES_MAX,
                retry_timeout: REQUEST_TIMEOUT + FIRST_REQUEST_TIMEOUT,
            })
            .with_http_connector(CorrectingConnector)
            .with_disable_bulk_delete(true);

        let endpoint = if target.endpoint.is_empty() {
            format!("https://s3.{region}.amazonaws.com")
        } else {
            let endpoint = url::Url::parse(&target.endpoint)
                .map_err(|error| refused(format!("the S3 endpoint is invalid: {error}")))?;
            endpoint.as_str().trim_end_matches('/').to_owned()
        };
        builder = builder.with_endpoint(&endpoint);

        if !target.access_key_id.is_empty() {
            builder = builder
                .with_access_key_id(&target.access_key_id)
                .with_secret_access_key(&target.secret_access_key);
        }
        if !target.session_token.is_empty() {
            builder = builder.with_token(&target.session_token);
        }

        // The signature needs the same digest, so this checksum costs nothing.
        let client = builder.clone().with_checksum_algorithm(Checksum::SHA256).build();
        Ok(Self {
            client: client.map_err(invalid)?,
            client_without_checksums: OnceCell::new(),
            builder,
            settings: SettingsReader {
                bucket_url: format!("{endpoint}/{name}"),
                region: region.to_owned(),
                options,
            },
            runtime: Builder::new_current_thread().enable_all().build()?,
            url: target.url.clone(),
            prefix: prefix.to_owned(),
            is_first_request: Cell::new(true),
        })
    }

    async fn upload(&self, path: &Path, data: Bytes) -> object_store::Result<()> {
        if let Some(client) = self.client_without_checksums.get() {
            return client.put(path, data.into()).await.map(drop);
        }

        match self.client.put(path, data.clone().into()).await {
            Err(error) if is_unsupported_checksum(&error) => {
                let client = self.builder.clone().build()?;
                let client = self.client_without_checksums.get_or_init(|| client);
                client.put(path, data.into()).await.map(drop)
            }
            outcome => outcome.map(drop),
        }
    }

    /// Succeeds if the service confirms that the object is missing. The status 404 alone does not,
    /// because a proxy also sends it while the service restarts.
    async fn confirm_absence(&self, path: &Path, error: Error) -> object_store::Result<()> {
        let cause = root_cause(&error);
        if cause.ends_with("(NoSuchKey)") {
            return Ok(());
        }
        if cause.contains("NoSuchBucket") {
            return Err(error);
        }

        // A proxy may also replace the service's error with a page of its own.
        let options = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        let page = self.client.list_paginated(Some(path.as_ref()), options).await?;
        if page.result.objects.iter().any(|object| object.location == *path) {
            return Err(Error::Generic { store: "S3", source: error.into() });
        }
        Ok(())
    }

    fn request<T>(
        &self,
        verb: &str,
        path: &str,
        send: impl AsyncFnOnce(&Path) -> object_store::Result<T>,
    ) -> Result<T> {
        let path = Path::parse(format!("{}/{path}", self.prefix)).map_err(refused)?;
        let timeout = if self.is_first_request.replace(false) {
            FIRST_REQUEST_TIMEOUT
        } else {
            Duration::MAX
        };

        let describe = |cause: &str| format!("could not {verb} {}: {cause}", self.url);
        match self.runtime.block_on(async { tokio::time::timeout(timeout, send(&path)).await }) {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error @ Error::Generic { .. })) => {
                Err(VolumeError::Interrupted(describe(&root_cause(&error))))
            }
            Ok(Err(error)) => Err(refused(describe(&root_cause(&error)))),
            Err(_) => Err(VolumeError::Interrupted(describe(
                "the service does not respond; check the endpoint and the credentials",
            ))),
        }
    }
}

impl Store for Bucket {
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let options = GetOptions::new().with_range(range);
        let outcome = self.request("read from", path, async |path| {
            match self.client.get_opts(path, options).await {
                Err(error @ Error::NotFound { .. }) => {
                    self.confirm_absence(path, error).await.map(|()| None)
                }
                response => read_body(response?).await.map(Some),
            }
        })?;

        outcome
            .transpose()
            .map_err(|error| refused(format!("could not read {}/{path}: {error}", self.url)))
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let objects = self.request("list", folder, async |path| {
            let mut listing = self.client.list(Some(path));
            let mut objects = Vec::new();
            while check_object_count(objects.len()).is_ok()
                && let Some(object) = listing.try_next().await?
            {
                objects
                    .push((object.location.filename().unwrap_or_default().to_owned(), object.size));
            }
            Ok(objects)
        })?;

        check_object_count(objects.len())
            .map_err(|error| refused(format!("could not list {}/{folder}: {error}", self.url)))?;
        Ok(objects)
    }

    fn write(&self, path: &str, data: Bytes) -> Result {
        self.request("write to", path, async |path| self.upload(path, data).await)
    }

    fn remove(&self, path: &str) -> Result {
        self.request("delete from", path, async |path| match self.client.delete(path).await {
            Err(error @ Error::NotFound { .. }) => self.confirm_absence(path, error).await,
            outcome => outcome,
        })
    }

    fn find_lifecycle_fault(&self) -> Result<Option<LifecycleFault>> {
        let versioning = self.runtime.block_on(self.settings.read_versioning(&self.client));
        let lifecycle = self.runtime.block_on(self.settings.read_lifecycle(&self.client));
        versions::find_fault(&self.prefix, versioning, lifecycle)
    }
}

/// The inner error is that of an object above the limit, which no repetition of the request mends.
async fn read_body(response: GetResult) -> object_store::Result<io::Result<Bytes>> {
    let mut body = match check_object_bytes(response.range.end - response.range.start) {
        Ok(bytes) => Vec::with_capacity(bytes),
        Err(error) => return Ok(Err(error)),
    };

    // The body of a partial response may be longer than its range.
    let mut chunks = response.into_stream();
    while let Some(chunk) = chunks.try_next().await? {
        if let Err(error) = check_object_bytes((body.len() + chunk.len()) as u64) {
            return Ok(Err(error));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Ok(body.into()))
}

/// The services have no common code for a header that they do not know.
fn is_unsupported_checksum(error: &Error) -> bool {
    let cause = root_cause(error);
    ["(NotImplemented)", "(InvalidArgument)", "(InvalidRequest)"]
        .iter()
        .any(|code| cause.ends_with(code))
}
