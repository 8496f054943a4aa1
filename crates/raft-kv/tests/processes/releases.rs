//! The data and the members of earlier releases.

mod released;
mod upgrade;
