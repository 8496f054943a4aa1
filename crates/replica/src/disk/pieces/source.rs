//! The callbacks through which a repair reaches other members and reports its progress.

use wire::peer::{PieceRequest, PieceResponse};

/// Sends a request to a peer or another directory; `None` if there is no response. The ids in the
/// request are left to the transport.
pub type Source<'a> = &'a dyn Fn(&PieceRequest) -> Option<PieceResponse>;

/// Receives the name of each file or batch that was restored.
pub type Report<'a> = &'a mut dyn FnMut(String);
