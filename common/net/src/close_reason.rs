//! Reasons for closing another node's link permanently, so that the node does not simply reconnect.

use bramble_core::remedy::{Operation, Remedy};
use quinn::{Connection, ConnectionError, VarInt};

/// The reason sent to a peer when its link is closed permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The node is not a member of the cluster any more.
    Removed,
    /// Another process with the same key is running.
    Cloned,
}

/// QUIC application error codes. They are part of the protocol.
const CODE_REMOVED: u32 = 71;
const CODE_CLONED: u32 = 72;
/// Generic close code, also used for many other close reasons. Older nodes (format version 1)
/// recognize a rejection by comparing its reason byte for byte. Neither the code nor the reason may
/// change, even if the user-facing text does.
const CODE_REJECTED: u32 = 1;
const REASON_REJECTED: &[u8] = b"this node was removed from the cluster";

impl CloseReason {
    fn code(self) -> u32 {
        match self {
            CloseReason::Removed => CODE_REMOVED,
            CloseReason::Cloned => CODE_CLONED,
        }
    }

    /// Returns the text that is sent with the code.
    pub fn reason(self) -> &'static str {
        match self {
            CloseReason::Removed => "this node was removed from the cluster",
            CloseReason::Cloned => "another machine runs with this node's key (a cloned disk?)",
        }
    }

    /// Returns what the node's operator can do.
    pub fn remedy(self) -> Remedy {
        match self {
            CloseReason::Removed => Remedy::run(
                "to rejoin with the current token, first, on this node",
                Operation::ResetIdentity,
            )
            .and_run("a restricted agent needs a new token", Operation::CreateAgentToken),
            CloseReason::Cloned => Remedy::run("give it a new identity", Operation::ResetIdentity),
        }
    }

    pub fn message(self) -> String {
        self.remedy().after(self.reason())
    }

    /// Closes a link with this reason.
    pub fn close(self, connection: &Connection) {
        connection.close(VarInt::from_u32(self.code()), self.reason().as_bytes());
    }

    /// Closes the link to a peer that was removed according to this node's state. The rejection is
    /// not authoritative, because only the leader can confirm a removal.
    pub fn reject_unconfirmed(connection: &Connection) {
        connection.close(VarInt::from_u32(CODE_REJECTED), REASON_REJECTED);
    }

    /// Returns whether a link was closed with [`CloseReason::reject_unconfirmed`].
    pub fn is_unconfirmed_rejection(error: &ConnectionError) -> bool {
        let ConnectionError::ApplicationClosed(close) = error else { return false };
        close.error_code == VarInt::from_u32(CODE_REJECTED) && close.reason == REASON_REJECTED
    }

    /// Returns the dismissal that closed a link, if any.
    pub fn of(error: &ConnectionError) -> Option<CloseReason> {
        let ConnectionError::ApplicationClosed(close) = error else { return None };
        [CloseReason::Removed, CloseReason::Cloned]
            .into_iter()
            .find(|rejection| close.error_code == VarInt::from_u32(rejection.code()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::ApplicationClose;

    fn closed(code: u32, reason: &'static [u8]) -> ConnectionError {
        let reason = reason.into();
        ConnectionError::ApplicationClosed(ApplicationClose { error_code: code.into(), reason })
    }

    #[test]
    fn a_dismissal_is_distinguished_from_an_unconfirmed_rejection() {
        let rows = [
            (closed(CODE_REMOVED, b"any words"), Some(CloseReason::Removed), false),
            (closed(CODE_CLONED, b""), Some(CloseReason::Cloned), false),
            (closed(CODE_REJECTED, b"this node was removed from the cluster"), None, true),
            (closed(CODE_REJECTED, b"this node does not answer that"), None, false),
            (ConnectionError::TimedOut, None, false),
        ];
        for (error, dismissal, is_unconfirmed) in rows {
            assert_eq!(CloseReason::of(&error), dismissal, "{error:?}");
            assert_eq!(CloseReason::is_unconfirmed_rejection(&error), is_unconfirmed, "{error:?}");
        }
    }
}
