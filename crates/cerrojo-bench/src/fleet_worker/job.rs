//! The arguments of a worker.

use cerrojo_bench::peer::Peer;

/// What one worker does; see [`cerrojo_bench::fleet::Job`].
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Job {
    /// The library.
    pub(super) peer: Peer,
    #[arg(long, value_delimiter = ',')]
    pub(super) nodes: Vec<u16>,
    #[arg(long)]
    pub(super) url: Option<String>,
    #[arg(long)]
    pub(super) name: String,
    #[arg(long)]
    pub(super) own_names: bool,
    #[arg(long)]
    pub(super) shared: bool,
    #[arg(long)]
    pub(super) tasks: u32,
    #[arg(long)]
    pub(super) rounds: usize,
    #[arg(long)]
    pub(super) hold: u64,
    #[arg(long)]
    pub(super) between: u64,
    #[arg(long)]
    pub(super) ttl: u64,
    #[arg(long)]
    pub(super) id: String,
    #[arg(long, requires = "counter_at")]
    pub(super) counter: Option<String>,
    #[arg(long)]
    pub(super) counter_at: Option<u16>,
    #[arg(long)]
    pub(super) format: Option<String>,
}
