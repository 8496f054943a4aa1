//! The JSON gateway: carries [calls](crate::call) over HTTP/1 and HTTP/2, with etcd's routes.

mod errors;
mod requests;
mod response;
mod routes;
mod serving;

pub use errors::error_response;
pub use requests::RequestBody;
pub use response::{JsonBody, JsonSink};
pub use routes::route_name;
pub use serving::serve;
