//! The HTTPS certificates that gateways serve.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_protocol::native::HostCertificates;
use http::StatusCode;

pub(crate) fn certificates(call: &RequestContext) -> Result<Reply, ApiError> {
    let certificates = (call.api().master()?.certificates)();
    let response = HostCertificates { certificates };
    Ok(reply::json(StatusCode::OK, &response))
}
