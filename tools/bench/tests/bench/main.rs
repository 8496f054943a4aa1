//! Tests of the benchmark program.

mod compare;
