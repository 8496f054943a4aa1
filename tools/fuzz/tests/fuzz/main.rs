//! Tests of the fuzz targets.

mod seeds;
