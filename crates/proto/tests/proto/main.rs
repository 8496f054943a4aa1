//! Tests of the wire format.

mod wire;
