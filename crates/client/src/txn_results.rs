//! Typed access to the results of a transaction.

use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{DeleteRangeResponse, PutResponse, RangeResponse, TxnResponse};

/// The results of the operations in a [`TxnResponse`].
///
/// `n` counts the operations of the branch that ran, from 0. Each method returns `None` if that
/// branch has no such operation, or one of another kind. Other crates cannot implement this trait.
pub trait TxnResults: sealed::Sealed {
    /// Returns the result of a [`Get`](crate::Get).
    fn get_result(&self, n: usize) -> Option<&RangeResponse>;

    /// Returns the result of a [`Put`](crate::Put).
    fn put_result(&self, n: usize) -> Option<&PutResponse>;

    /// Returns the result of a [`Delete`](crate::Delete).
    fn delete_result(&self, n: usize) -> Option<&DeleteRangeResponse>;

    /// Returns the result of a nested [`Txn`](crate::Txn).
    fn txn_result(&self, n: usize) -> Option<&TxnResponse>;
}

impl TxnResults for TxnResponse {
    fn get_result(&self, n: usize) -> Option<&RangeResponse> {
        match self.responses.get(n)?.response.as_ref()? {
            Response::ResponseRange(response) => Some(response),
            _ => None,
        }
    }

    fn put_result(&self, n: usize) -> Option<&PutResponse> {
        match self.responses.get(n)?.response.as_ref()? {
            Response::ResponsePut(response) => Some(response),
            _ => None,
        }
    }

    fn delete_result(&self, n: usize) -> Option<&DeleteRangeResponse> {
        match self.responses.get(n)?.response.as_ref()? {
            Response::ResponseDeleteRange(response) => Some(response),
            _ => None,
        }
    }

    fn txn_result(&self, n: usize) -> Option<&TxnResponse> {
        match self.responses.get(n)?.response.as_ref()? {
            Response::ResponseTxn(response) => Some(response),
            _ => None,
        }
    }
}

mod sealed {
    pub trait Sealed {}

    impl Sealed for super::TxnResponse {}
}
