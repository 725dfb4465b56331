//! Corrects the statuses of S3 services before `object_store` judges them.
//!
//! For example, `rclone serve s3` responds to a range with the right bytes and the right
//! `Content-Range`, but with 200 in place of 206. A listing that is none becomes an error.

use super::documents::check_listing_page;
use http::{StatusCode, header::CONTENT_RANGE};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpService, ReqwestConnector,
    },
};

#[derive(Debug)]
pub(super) struct CorrectingConnector;

impl HttpConnector for CorrectingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(CorrectingClient(client)))
    }
}

#[derive(Debug)]
struct CorrectingClient(HttpClient);

#[async_trait::async_trait]
impl HttpService for CorrectingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let mut response = self.0.execute(request).await?;

        if is_listing && response.status().is_success() {
            let (head, body) = response.into_parts();
            let page = body.bytes().await?;
            check_listing_page(&page)
                .map_err(|error| HttpError::new(HttpErrorKind::Decode, error))?;
            return Ok(HttpResponse::from_parts(head, page.into()));
        }

        let has_range = response.headers().contains_key(CONTENT_RANGE);
        *response.status_mut() = match response.status() {
            // `object_store` still compares that range with the one that it has asked for.
            StatusCode::OK if has_range => StatusCode::PARTIAL_CONTENT,
            // It would repeat the request for ten seconds, as after any other error of a server.
            StatusCode::NOT_IMPLEMENTED => StatusCode::BAD_REQUEST,
            status => status,
        };
        Ok(response)
    }
}
