//! Refuses a change whose client has asked for a dry run that the handler would not perform.

use super::error::ApiError;
use super::transport::query::Query;
use bramble_protocol::operations::Endpoint;

const PARAMETER: &str = "dryRun";

/// # Errors
/// The parameter is misspelled, invalid or contradictory, or the endpoint does not support it.
pub(super) fn check(endpoint: &Endpoint, query: &Query) -> Result<(), ApiError> {
    let is_parameter = |name: &str| name.replace(['-', '_'], "").eq_ignore_ascii_case(PARAMETER);
    let is_off = |value: &str| value == "0" || value.eq_ignore_ascii_case("false");
    let is_requested =
        query.pairs().iter().any(|(name, value)| is_parameter(name) && !is_off(value));
    let problem = if !is_requested {
        return Ok(());
    } else if endpoint.parameter(PARAMETER).is_none() {
        "this operation does not support dryRun. Omit the parameter to apply the change"
    } else if !query.flag(PARAMETER) {
        "invalid dryRun parameter. Use dryRun=true or dryRun=false"
    } else {
        return Ok(());
    };
    Err(ApiError::Argument(format!("nothing was changed: {problem}")))
}
