//! The JSON gateway: carries [calls](crate::call) over HTTP/1 and HTTP/2, with etcd's routes.

mod errors;
mod request_body;
mod requests;
mod response;
mod routes;
mod serving;
mod sink;

pub use errors::error_response;
pub use request_body::RequestBody;
pub use response::JsonBody;
pub use routes::route_name;
pub use serving::serve;
pub use sink::JsonSink;
