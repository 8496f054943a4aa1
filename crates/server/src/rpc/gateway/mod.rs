//! The JSON gateway: carries [calls](crate::rpc::call) over HTTP/1 and HTTP/2, with etcd's routes.

mod errors;
mod request_body;
mod requests;
mod response;
mod sink;

pub use errors::error_response;
pub use request_body::RequestBody;
pub use requests::JsonSource;
pub use response::JsonBody;
pub use sink::JsonSink;
