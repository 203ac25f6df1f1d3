//! Ties a request to its method and its answer.

/// A message that etcd answers.
pub(crate) trait Call: prost::Message + Clone + 'static {
    type Answer: prost::Message + Default + 'static;
    /// The method that it is for.
    const PATH: &'static str;
}
