//! Phrases that one program writes into a reason or an error, and that another program recognizes.
//!
//! Reasons are stored as free text, so the writer and the reader share these constants. The wording is permanent, because
//! the other program may be of another version. A cause that is not stored travels as a typed field instead.

/// The gateway's descriptions of a failed delivery attempt. A node with `hide_reasons` leaves them visible.
pub mod gateway {
    /// Precedes the address that could not be reached.
    pub const NO_CONNECTION_TO: &str = "no connection to ";
    /// Precedes the timeout that has expired, such as `1.5s`.
    pub const WITHIN: &str = " within ";
    /// The lookup of the receiver's name has timed out.
    pub const DNS_SILENT: &str = "DNS does not answer";
    /// Precedes the error from the lookup of the receiver's name.
    pub const DNS: &str = "DNS";
    /// Precedes the error from a TLS handshake.
    pub const HANDSHAKE_FAILED: &str = "TLS handshake failed";
    /// Precedes the error from an established connection.
    pub const CONNECTION_FAILED: &str = "the connection failed";
    /// The receiver has sent no HL7 acknowledgment.
    pub const NO_ACKNOWLEDGEMENT: &str = "no acknowledgement";
    /// The receiver's machine has not acknowledged the bytes that were sent.
    pub const TCP_UNACKNOWLEDGED: &str = "TCP got no acknowledgement";
    /// A webhook's HTTP response is missing or truncated.
    pub const NO_RESPONSE: &str = "no complete response";
    /// Writing the message has timed out.
    pub const NOT_READ: &str = "the peer did not read the message";
    /// The receiver has closed the connection.
    pub const CLOSED: &str = "the receiver closed the connection";
    /// Follows [`CLOSED`] if a message was in flight.
    pub const WITHOUT_ACKNOWLEDGEMENT: &str = " without an acknowledgement";
    /// The receiver has stored the message, and its application reply is missing.
    pub const COMMITTED: &str = "committed, unanswered: the receiver committed the message (CA)";
    /// Follows [`COMMITTED`] if the wait for the application reply is over.
    pub const AND_UNANSWERED: &str = " and has not answered";
    /// Follows [`COMMITTED`] in the reasons that earlier gateways wrote.
    pub const AND_CLOSED: &str = " and has closed the connection";
    /// The suffix of the reason text for a message that waits for an operator.
    pub const NOT_RESENT: &str = "; it is not resent automatically";
    /// The cluster has been silent for so long that another consumer may hold the grant.
    pub const REVOKED: &str = "given up: the grant may have been assigned to another consumer";
    /// The gateway has stopped, and the grace period for messages in flight is over.
    pub const CUT_OFF: &str = "given up: the gateway stopped before the receiver answered";
    /// Precedes an interface's name in the reasons that earlier gateways wrote.
    pub const SHARED_PAUSE: &str =
        "not sent: the shared connection is paused after a failed attempt for interface ";
    /// Precedes the code of an HL7 reply.
    pub const RECEIVER_ANSWERED: &str = "the receiver answered ";
    /// Precedes the status code of an HTTP response.
    pub const ENDPOINT_RESPONDED: &str = "the endpoint responded ";
    /// Precedes the sequence of a message that may itself be the cause of an outage.
    pub const MESSAGE_NUMBER: &str = "message #";
}

/// The CLI option that a node suggests when it refuses a change of stages. The web console replaces it with the name of
/// the equivalent checkbox.
pub const LIVE_OPTION: &str = "`--live`";
