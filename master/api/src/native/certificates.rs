//! The HTTPS certificates that gateways serve.

use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_protocol::native::HostCertificates;

pub(crate) fn certificates(call: &RequestContext) -> Result<HostCertificates, ApiError> {
    let certificates = (call.api().master()?.certificates)();
    Ok(HostCertificates { certificates })
}
