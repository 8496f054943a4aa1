//! The grammar of the command member.

use clap::Subcommand;

#[derive(Clone, Debug, Subcommand)]
pub enum MemberCommand {
    /// Show id, status, name and addresses of each member
    List {
        /// Linearizable (l), or serializable (s): what the asked member has
        #[arg(long, default_value = "l")]
        consistency: String,
    },
    /// Show who joins, learns, votes, leaves or is safe to stop; how far each is behind, and for how long
    Status,
    /// Show how a member catches up, until it has; one that joins is a voter then
    Wait {
        /// Id in hexadecimal, or name
        member: String,
    },
    /// Add a member that is started afterwards; `raft-kv server --join` does both
    Add {
        /// The name that it will have
        name: String,
        /// URLs at which the other members reach it, separated by commas
        #[arg(long, required = true, value_delimiter = ',')]
        peer_urls: Vec<String>,
        /// Let it get all data, and not vote until it is promoted
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member; it ends by itself, and is safe to stop when this is answered
    Remove {
        /// Id in hexadecimal, or name
        member: String,
    },
    /// Tell all members where one has moved
    Update {
        /// Id in hexadecimal, or name
        member: String,
        /// URLs at which the other members reach it, separated by commas
        #[arg(long, required = true, value_delimiter = ',')]
        peer_urls: Vec<String>,
    },
    /// Make a voter of a learner that has caught up
    Promote {
        /// Id in hexadecimal, or name
        member: String,
    },
}
