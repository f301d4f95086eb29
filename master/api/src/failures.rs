//! Maps the failures of backups, image updates and volume transfers to responses: 503 if the client can
//! try again, and 409 if it has to change something first.

use crate::error::ApiError;
use bramble_master::backup::FullBackupError;
use bramble_master::image_updates::UpdateError;
use bramble_master::leader::LeaderError;
use bramble_master::streams::StreamError;
use std::fmt::Display;

fn response(error: &impl Display, is_retryable: bool) -> ApiError {
    let variant = if is_retryable { ApiError::Retryable } else { ApiError::Volume };
    variant(error.to_string())
}

pub(crate) fn volume_failure(error: StreamError) -> ApiError {
    let error = LeaderError::from(error);
    response(&error, error.is_retryable())
}

impl From<LeaderError> for ApiError {
    fn from(error: LeaderError) -> Self {
        response(&error, error.is_retryable())
    }
}

impl From<FullBackupError> for ApiError {
    fn from(error: FullBackupError) -> Self {
        response(&error, error.is_retryable())
    }
}

impl From<UpdateError> for ApiError {
    fn from(error: UpdateError) -> Self {
        response(&error, error.is_retryable())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_master::propose::ProposeError;

    #[test]
    fn only_failures_that_can_pass_by_themselves_are_503() {
        let deposed = || LeaderError::from(ProposeError::NotLeader);
        for (error, status) in [
            (ApiError::from(UpdateError::from(deposed())), 503),
            (FullBackupError::from(deposed()).context("cannot pause /db").into(), 503),
            (volume_failure(StreamError::ConnectionLost), 503),
            (volume_failure(StreamError::Failed("the disk is full".into())), 409),
            (FullBackupError::StillInUse.into(), 409),
        ] {
            assert_eq!(error.status(), status, "{error}");
        }
    }
}
