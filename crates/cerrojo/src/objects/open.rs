//! From a URL, or a user's client, to the objects of a bucket. It reads files with credentials, and sends no request.

use std::sync::Arc;

use object_store::ObjectStore;

use super::{
    address::{Address, Provider},
    aws, azure,
    cloud::Cloud,
    google,
    requests::Objects,
    variables::Variables,
};
use crate::net::url::Parsed;

/// Opens the bucket at an address. This reads files with credentials, and sends no request.
///
/// The caller has removed its own options, which `taken` lists. Any remaining option that the provider does not know is an error.
pub(crate) fn by_address(
    address: &mut Address,
    taken: &[&str],
    variables: &Variables,
) -> Parsed<Objects> {
    let known = [address.own_options(), taken].concat();
    let own: Vec<_> =
        known.iter().filter_map(|name| Some((*name, address.options.take(name)?))).collect();
    // A misspelt option is reported before the credentials that are missing because of it.
    address.options.nothing_left(&if known.is_empty() {
        "none".to_owned()
    } else {
        known.join(", ")
    })?;
    own.into_iter().try_for_each(|(name, value)| address.options.insert(name, value))?;
    let cloud = match address.provider {
        Provider::S3 => Some(aws::open(address, variables)?),
        Provider::Google => Some(google::open(address, variables)?),
        Provider::Azure => Some(azure::open(address, variables)?),
        Provider::Folder => None,
    };
    Ok(Objects { cloud, shown: format!("{}://{}", address.scheme, address.bucket) })
}

pub(crate) fn by_client(client: Arc<dyn ObjectStore>) -> Objects {
    let shown = client.to_string();
    Objects { cloud: Some(Cloud { client, lists_in_order: false, deleter: None }), shown }
}
